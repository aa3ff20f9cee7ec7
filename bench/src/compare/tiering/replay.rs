//! Measures read amplification: the bytes that the broker downloads for a slow and a fast consumer of many
//! remote partitions.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use ottla_wire::Records;
use ottla_wire::batch::batches;
use ottla_wire::messages::FetchRequest;

use super::Options;
use super::deployment::{TieredDeployment, in_parallel};
use crate::compare::store::partition::Partition;
use crate::compare::store::reader::FETCH_BYTES;
use crate::compare::store::report::Report;
use crate::connection::Connection;
use crate::load::MB;
use crate::requests::{FETCH_VERSION, fetch};

const PARTITIONS: usize = 64;
/// The default `fetch.max.bytes` of consumers.
const RESPONSE_BYTES: i32 = 50 << 20;
const SLOW_MB_PER_SECOND: f64 = 2.0;
const ALLOWED_RATIO: f64 = 1.5;
const STALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Lets the last downloads finish.
const SETTLE_TIME: Duration = Duration::from_secs(1);

#[derive(Clone)]
struct Position<'a> {
    partition: &'a Partition,
    offset: i64,
    local_start: i64,
    had_records: bool,
}

struct Replay {
    consumed_mb: f64,
    downloaded_mb: f64,
    seconds: f64,
}

pub(super) fn measure(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let mut deployment = TieredDeployment::start(options, 1)?;
    let partitions = deployment.write_segments("replay", PARTITIONS, options.replay_mb)?;
    in_parallel(&partitions, Partition::upload)?;
    let positions = in_parallel(&partitions, |partition| {
        Ok(Position { partition, offset: 0, local_start: partition.retain_locally(1)?, had_records: false })
    })?;
    deployment.store.endpoint.set_delay(options.delay_ms);

    let cache_mb = options.cache_bytes() as f64 / MB;
    let actual_and_limit = |run: &Replay| [run.downloaded_mb, ALLOWED_RATIO * run.consumed_mb + cache_mb];
    for _ in 0..options.pairs {
        let slow = replay(&mut deployment, positions.clone(), SLOW_MB_PER_SECOND, options.slow_mb.into())?;
        report.pair(
            "replay, slow: MB, downloaded / 1.5 times the consumed plus the cache",
            actual_and_limit(&slow),
        );
        report.value("replay, slow: bytes downloaded per byte read", slow.downloaded_mb / slow.consumed_mb);

        let fast = replay(&mut deployment, positions.clone(), f64::INFINITY, f64::INFINITY)?;
        report.pair(
            "replay, fast: MB, downloaded / 1.5 times the consumed plus the cache",
            actual_and_limit(&fast),
        );
        report.value("replay, fast: bytes downloaded per byte read", fast.downloaded_mb / fast.consumed_mb);
        report.value("replay, fast: MB/s", fast.consumed_mb / fast.seconds);
    }
    Ok(())
}

/// Consumes up to `max_mb` from a broker with an empty cache.
fn replay(
    deployment: &mut TieredDeployment,
    mut positions: Vec<Position<'_>>,
    mb_per_second: f64,
    max_mb: f64,
) -> anyhow::Result<Replay> {
    deployment.restart()?;
    deployment.store.endpoint.take_traffic();
    let mut connection = positions.first().context("there are no partitions")?.partition.connect()?;

    let start = Instant::now();
    let mut last_progress = start;
    let mut consumed_mb = 0.0;
    while !positions.is_empty() && consumed_mb < max_mb {
        let bytes = poll(&mut connection, &mut positions)?;
        if bytes > 0 {
            last_progress = Instant::now();
        }
        ensure!(last_progress.elapsed() < STALL_TIMEOUT, "{} partitions return no records", positions.len());

        // As in a fetch session, the partitions with records move to the end.
        positions.retain(|position| position.offset < position.local_start);
        positions.sort_by_key(|position| position.had_records);

        consumed_mb += bytes as f64 / MB;
        let due = Duration::try_from_secs_f64(consumed_mb / mb_per_second)?;
        std::thread::sleep(due.saturating_sub(start.elapsed()));
    }
    let seconds = start.elapsed().as_secs_f64();

    std::thread::sleep(SETTLE_TIME);
    let downloaded_mb = deployment.store.endpoint.take_traffic().downloaded as f64 / MB;
    ensure!(downloaded_mb >= consumed_mb, "read {consumed_mb} MB, but the store sent only {downloaded_mb}");
    Ok(Replay { consumed_mb, downloaded_mb, seconds })
}

/// Fetches once, advances the positions, and returns the bytes received. A partition that is still loading
/// returns no records.
fn poll(connection: &mut Connection, positions: &mut [Position<'_>]) -> anyhow::Result<usize> {
    let topics = positions
        .iter()
        .flat_map(|position| fetch(&position.partition.topic, position.offset, FETCH_BYTES).topics);
    let request = FetchRequest { topics: topics.collect(), ..fetch("", 0, RESPONSE_BYTES) };
    let rows =
        connection.call(&request, FETCH_VERSION)?.responses.into_iter().flat_map(|topic| topic.partitions);

    let mut bytes = 0;
    for (position, row) in positions.iter_mut().zip(rows) {
        let Some(Records::Bytes(records)) = row.records else { continue };
        for batch in batches(&records) {
            let header = batch?.header;
            ensure!(header.base_offset == position.offset, "offset {} is missing", position.offset);
            position.offset = header.next_offset();
        }
        position.had_records = !records.is_empty();
        bytes += records.len();
    }
    Ok(bytes)
}
