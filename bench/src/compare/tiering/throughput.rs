//! Compares one consumer's remote read with parallel ranged GETs of the same objects.

use std::ops::Range;
use std::time::Instant;

use anyhow::{Context as _, ensure};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use ottla_store::Store;

use super::Options;
use super::deployment::TieredFixture;
use crate::compare::GIB;
use crate::compare::store::reader::{CheckingReader, FETCH_BYTES};
use crate::compare::store::report::Report;
use crate::compare::store::server::KEY_PREFIX;
use crate::load::MB;
use crate::usage;

const RANGE_BYTES: u64 = 4 << 20;
const MAX_MANIFEST_BYTES: usize = 1 << 20;

/// An object key and a byte range.
type ObjectRange = (String, Range<u64>);

struct ReadPass {
    bytes: u64,
    mb_per_second: f64,
    downloaded_per_byte: f64,
    requests_per_gib: f64,
    busy_cores: f64,
}

pub(super) fn measure(
    options: &Options,
    fixture: &mut TieredFixture,
    report: &mut Report,
) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let store = fixture.deployment.store.client()?;
    let ranges = runtime.block_on(ranges(&*store, &fixture.partition.topic))?;
    let mut reader = CheckingReader::open(&fixture.partition, FETCH_BYTES)?;

    for _ in 0..options.pairs {
        let raw = timed(fixture, || runtime.block_on(download(&*store, &ranges, options.parallel_gets)))?;
        let before = fixture.deployment.cluster.cpu_seconds()?;
        let read = timed(fixture, || reader.read(0..fixture.local_start))?;
        let cpu = fixture.deployment.cluster.cpu_seconds()? - before;
        ensure!(read.bytes == raw.bytes, "read {} bytes, but the objects have {}", read.bytes, raw.bytes);

        let sides = [&read, &raw];
        report.pair("read: MB/s, consumer / raw GETs", sides.map(|side| side.mb_per_second));
        report.pair("read: bytes downloaded per byte read", sides.map(|side| side.downloaded_per_byte));
        report.pair("read: store requests per GiB", sides.map(|side| side.requests_per_gib));
        report.pair("read: busy cores of the machine", sides.map(|side| side.busy_cores));
        report.value("read: broker CPU s/GiB", cpu * GIB / read.bytes as f64);
    }
    Ok(())
}

fn timed(fixture: &TieredFixture, read: impl FnOnce() -> anyhow::Result<u64>) -> anyhow::Result<ReadPass> {
    fixture.take_traffic(0)?;

    let host_cpu_before = usage::host_cpu_seconds()?;
    let start = Instant::now();
    let bytes = read()?;
    let seconds = start.elapsed().as_secs_f64();

    let traffic = fixture.take_traffic(bytes)?;
    Ok(ReadPass {
        bytes,
        mb_per_second: bytes as f64 / MB / seconds,
        downloaded_per_byte: traffic.downloaded as f64 / bytes as f64,
        requests_per_gib: traffic.requests as f64 * GIB / bytes as f64,
        busy_cores: (usage::host_cpu_seconds()? - host_cpu_before) / seconds,
    })
}

/// Splits all remote segments of a topic into ranges.
async fn ranges(store: &dyn Store, topic: &str) -> anyhow::Result<Vec<ObjectRange>> {
    let prefix = format!("{KEY_PREFIX}{topic}-");
    let mut ranges = Vec::new();
    for key in store.list(KEY_PREFIX).await?.iter().filter(|key| key.starts_with(&prefix)) {
        let Some(segment) = key.strip_suffix(".rsm-manifest") else { continue };
        let manifest: serde_json::Value = serde_json::from_slice(&store.get(key, MAX_MANIFEST_BYTES).await?)?;
        let size = manifest.pointer("/chunkIndex/originalFileSize").and_then(serde_json::Value::as_u64);
        let size = size.with_context(|| format!("{key} has no originalFileSize"))?;

        let starts = (0..size.div_ceil(RANGE_BYTES)).map(|index| index * RANGE_BYTES);
        ranges.extend(starts.map(|start| (format!("{segment}.log"), start..size.min(start + RANGE_BYTES))));
    }
    Ok(ranges)
}

async fn download(store: &dyn Store, ranges: &[ObjectRange], parallel: u16) -> anyhow::Result<u64> {
    let requests = stream::iter(ranges).map(|(key, range)| store.get_range(key, range.clone()));
    let bodies = requests.buffer_unordered(parallel.into());
    Ok(bodies.try_fold(0, async |sum, body| Ok(sum + body.len() as u64)).await?)
}
