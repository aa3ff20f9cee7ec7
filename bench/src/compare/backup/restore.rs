//! Restores a backup of one partition into new brokers, and times the first requests and the download. A
//! backup stores its record batches in objects called packs.

use std::time::Instant;

use anyhow::ensure;
use futures::{StreamExt as _, TryStreamExt as _, stream};

use super::Options;
use super::deployment::{BackedUpBroker, Broker, Bucket, ComparisonRole};
use crate::compare::store::partition::{Partition, directory, segments};
use crate::compare::store::reader::{CheckingReader, FETCH_BYTES};
use crate::compare::store::report::Report;
use crate::compare::store::wait_for;
use crate::compare::{READY_TIMEOUT, first_ack};
use crate::load::MB;

const TOPIC: &str = "history";
const NEW_CLUSTER_ID: &str = "q1Sh-9_ISia_zwGINzRvyQ";
const SEGMENT_BYTES: u64 = 1 << 30;
const MAX_PACK_BYTES: usize = 64 << 20;

/// A backup whose source cluster has been deleted.
pub(super) struct StoredBackup {
    bucket: Bucket,
    log_bytes: u64,
    end_offset: i64,
}

pub(super) fn recovery(options: &Options, small: &StoredBackup, report: &mut Report) -> anyhow::Result<()> {
    let large = StoredBackup::write(options, "large", 10 * options.backup_mb)?;
    report.pair("recovery: MB in the backup", [&large, small].map(|backup| backup.log_bytes as f64 / MB));
    for _ in 0..options.pairs {
        let sides = [large.time_first_requests(options)?, small.time_first_requests(options)?];
        report.pair(
            "recovery: ms to the first produce and fetch, large / small",
            sides.map(|seconds| seconds.1 * 1e3),
        );
        report.pair("recovery: ms to the first produce", sides.map(|seconds| seconds.0 * 1e3));
    }
    Ok(())
}

pub(super) fn download(options: &Options, backup: &StoredBackup, report: &mut Report) -> anyhow::Result<()> {
    for _ in 0..options.pairs {
        let raw = backup.raw_rate(options)?;
        let [received, synced, including_startup] =
            backup.time_download(options)?.map(|seconds| backup.log_bytes as f64 / MB / seconds);

        report.pair("download: MB/s, restore / raw GETs", [synced, raw]);
        report.pair("download: MB/s without the final sync", [received, raw]);
        report.pair("download: MB/s from the broker's start", [including_startup, raw]);
    }
    Ok(())
}

impl StoredBackup {
    pub fn write(options: &Options, name: &str, megabytes: u32) -> anyhow::Result<Self> {
        let mut source = BackedUpBroker::start(options, name, ComparisonRole::Measured, None)?;
        source.bucket.store.endpoint.set_delay(0);

        let partition = Partition::write(&mut source.broker.cluster, TOPIC, megabytes, SEGMENT_BYTES)?;
        source.wait_until_backed_up()?;

        let log_bytes: u64 = segments(&partition.directory)?.values().sum();
        let uploaded = source.bucket.store.endpoint.take_traffic().uploaded;
        ensure!(uploaded >= log_bytes, "the log has {log_bytes} bytes, but only {uploaded} were uploaded");

        source.bucket.store.endpoint.set_delay(options.delay_ms);
        Ok(Self { end_offset: partition.end_offset()?, log_bytes, bucket: source.bucket })
    }

    /// Starts a restoring broker on an empty disk. Returns the broker, the partition that it will restore,
    /// and the start time.
    fn restore(&self, options: &Options) -> anyhow::Result<(Broker, Partition, Instant)> {
        let Bucket { client, runtime, store } = &self.bucket;
        // Delete the restore plan that the previous, killed broker left in the bucket.
        runtime.block_on(client.delete(&self.bucket.list("restores")?))?;

        let mut properties = store.properties("ottla.restore.store.");
        properties.push(("ottla.restore.brokers".to_owned(), "1".to_owned()));
        let mut broker = Broker::format(options, ComparisonRole::Measured, NEW_CLUSTER_ID, &properties)?;
        let node = broker.node()?;
        let partition =
            Partition { topic: TOPIC.into(), leader: node.address(), directory: directory(node, TOPIC) };

        store.endpoint.take_traffic();
        let start = Instant::now();
        node.start(None)?;
        Ok((broker, partition, start))
    }

    /// Returns the seconds until the first produce is acknowledged, and until offset 0 is fetched. Kills the
    /// broker afterward.
    fn time_first_requests(&self, options: &Options) -> anyhow::Result<(f64, f64)> {
        let (mut broker, partition, start) = self.restore(options)?;
        let acknowledged = first_ack::wait(partition.leader, TOPIC, start + READY_TIMEOUT);
        broker.cluster.pids().and(acknowledged)?;
        let produced = start.elapsed().as_secs_f64();

        let mut reader = CheckingReader::open(&partition, FETCH_BYTES)?;
        // Until the replica has the restore plan, a fetch can fail.
        wait_for("offset 0", || match reader.fetch(&mut 0) {
            Err(_) if start.elapsed() < READY_TIMEOUT => Ok(false),
            bytes => Ok(bytes? > 0),
        })?;
        let fetched = start.elapsed().as_secs_f64();

        let end = partition.end_offset()?;
        ensure!(end > self.end_offset, "the restored log ends at {end}, not after {}", self.end_offset);
        Ok((produced, fetched))
    }

    /// Returns three durations in seconds: from the start of the download until all bytes are received, from
    /// the start of the download until the segments are synced, and from broker startup until they are
    /// synced.
    fn time_download(&self, options: &Options) -> anyhow::Result<[f64; 3]> {
        let (mut broker, partition, start) = self.restore(options)?;
        let mut time_of = |what, condition: &mut dyn FnMut() -> bool| {
            wait_for(what, || broker.cluster.pids().map(|_| condition()))
                .map(|()| start.elapsed().as_secs_f64())
        };
        let is_complete = || {
            segments(&partition.directory).is_ok_and(|sizes| sizes.values().sum::<u64>() >= self.log_bytes)
        };
        let staging = partition.directory.join("restore");

        let mut bytes = 0;
        let began = time_of("the download to start", &mut || staging.exists() || is_complete())?;
        ensure!(!is_complete(), "the download was too short to time; raise --backup-mb");
        let received = time_of("the store to send the log", &mut || {
            bytes += self.bucket.store.endpoint.take_traffic().downloaded;
            bytes >= self.log_bytes
        })?;
        let synced = time_of("the restored segments", &mut || is_complete() && !staging.exists())?;

        CheckingReader::open(&partition, FETCH_BYTES)?.read(0..self.end_offset)?;
        Ok([received - began, synced - began, synced])
    }

    /// The baseline download rate in MB/s, using parallel GETs of all pack objects.
    fn raw_rate(&self, options: &Options) -> anyhow::Result<f64> {
        let packs = self.bucket.list("packs")?;
        let start = Instant::now();
        let requests = stream::iter(&packs).map(|key| self.bucket.client.get(key, MAX_PACK_BYTES));
        let bodies = requests.buffer_unordered(options.parallel_gets.into());
        let sum = bodies.try_fold(0, async |sum, body| Ok(sum + body.len() as u64));
        let bytes: u64 = self.bucket.runtime.block_on(sum)?;
        ensure!(bytes >= self.log_bytes, "the packs have only {bytes} of {} bytes", self.log_bytes);
        Ok(bytes as f64 / MB / start.elapsed().as_secs_f64())
    }
}
