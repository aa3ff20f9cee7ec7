//! Compares the number of object store PUTs when the same data goes to many partitions and to few. Both
//! brokers run concurrently, because CPU contention does not affect the counts as long as the producers
//! sustain their rate.

use std::time::{Duration, Instant, UNIX_EPOCH};

use ottla_wire::batch::{BatchBuilder, Record};

use super::deployment::{BackedUpBroker, Broker, ComparisonRole};
use super::{Options, RECORD_BYTES};
use crate::compare::coordinators::{TOPIC, create_topic, produce_to};
use crate::compare::store::join;
use crate::compare::store::report::Report;
use crate::connection::Connection;
use crate::load::MB;

/// Also the number of batches in a request.
const FEW_PARTITIONS: u16 = 100;

pub(super) fn measure(options: &Options, report: &mut Report) -> anyhow::Result<()> {
    let mut many = start(options, "many", ComparisonRole::Measured, options.partitions)?;
    let mut few = start(options, "few", ComparisonRole::Baseline, FEW_PARTITIONS.into())?;
    let bytes = f64::from(options.puts_rate) * MB * f64::from(options.seconds);
    let run = |side: &mut BackedUpBroker, partitions| {
        side.run(|broker| produce(options, broker, partitions, bytes))
    };

    for _ in 0..options.pairs {
        let sides = std::thread::scope(|scope| {
            let baseline = scope.spawn(|| run(&mut few, FEW_PARTITIONS.into()));
            anyhow::Ok([run(&mut many, options.partitions)?, join(baseline)?])
        })?;

        let rates = sides.each_ref().map(|side| side.0);
        let work = sides.each_ref().map(|side| &side.1);
        report.pair("puts: PUTs, many partitions / 100", work.map(|side| side.puts as f64));
        report.pair("puts: points", work.map(|side| side.restore_points as f64));
        report.pair("puts: bytes uploaded per byte produced", work.map(|side| side.upload_amplification));
        report.pair("puts: MB/s produced", rates);

        if rates.iter().any(|rate| *rate < 0.95 * f64::from(options.puts_rate)) {
            report.warn("puts: a producer fell behind".to_owned());
        }
    }
    Ok(())
}

/// Writes to every partition once, so that creating their files is not measured.
fn start(
    options: &Options,
    name: &str,
    side: ComparisonRole,
    partitions: i32,
) -> anyhow::Result<BackedUpBroker> {
    let mut backed_up = BackedUpBroker::start(options, name, side, None)?;
    create_topic(backed_up.broker.cluster.first_address()?, TOPIC, partitions)?;
    produce(options, &backed_up.broker, partitions, f64::from(partitions) * f64::from(RECORD_BYTES))?;
    backed_up.wait_until_backed_up()?;
    Ok(backed_up)
}

/// Writes single-record batches to the partitions round-robin. A client library would build larger batches
/// for fewer partitions. Returns the MB/s and the bytes produced.
fn produce(options: &Options, broker: &Broker, partitions: i32, bytes: f64) -> anyhow::Result<(f64, f64)> {
    let mut connection = Connection::open(broker.cluster.first_address()?, "backup")?;
    let mut batch = BatchBuilder::new(0);
    let timestamp = i64::try_from(UNIX_EPOCH.elapsed()?.as_millis())?;
    batch.push(Record {
        timestamp,
        value: Some(vec![b'x'; RECORD_BYTES as usize].into()),
        ..Record::default()
    });
    let mut batches = (0..partitions).cycle().zip(std::iter::repeat(batch.build()));

    let start = Instant::now();
    let mut sent = 0.0;
    while sent < bytes {
        produce_to(&mut connection, None, TOPIC, batches.by_ref().take(FEW_PARTITIONS.into()))?;
        sent += f64::from(FEW_PARTITIONS) * f64::from(RECORD_BYTES);
        let due = Duration::try_from_secs_f64(sent / MB / f64::from(options.puts_rate))?;
        std::thread::sleep(due.saturating_sub(start.elapsed()));
    }

    Ok((sent / MB / start.elapsed().as_secs_f64(), sent))
}
