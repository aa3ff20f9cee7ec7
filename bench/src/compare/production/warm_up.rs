//! Runs a load in rounds until the nodes' CPU time per record is steady.

use super::Options;
use super::deployment::Deployment;
use super::load::{Load, Rate};
use super::round::{self, RECORD_BYTES, Round, fixed_rate, records_in};

const SHORT_ROUND_SECONDS: u64 = 5;
const LONG_ROUND_SECONDS: u64 = 30;
const SHORT_ROUNDS: usize = 12;
/// The assumed peak in MB/s before the first round.
const INITIAL_PEAK: u16 = 20;
/// The largest ratio between the CPU time per record of two steady rounds.
const MAX_CPU_RATIO: f64 = 1.1;
/// The topic is replaced at this size, so that a long warm-up does not fill the disk.
const MAX_TOPIC_BYTES: u64 = 2_000_000_000;

/// All warm-up rounds of one load on one deployment.
#[derive(Default)]
pub(super) struct WarmUp {
    rounds: Vec<Round>,
}

impl WarmUp {
    /// Adds at least one round. The time limit includes the rounds of earlier calls.
    pub fn run(&mut self, deployment: &mut Deployment, load: Load, options: &Options) -> anyhow::Result<()> {
        let fixed_records = match fixed_rate(load) {
            Some(rate) => options.warm_up.map(|seconds| rate * u64::from(seconds)),
            None => options.peak_mb.map(records_in),
        };
        if let Some(records) = fixed_records {
            return self.add_round(deployment, load, records);
        }

        let mut topic_bytes = 0;
        loop {
            let records = fixed_rate(load).unwrap_or_else(|| self.peak_rate()) * self.round_seconds();
            self.add_round(deployment, load, records)?;
            topic_bytes += records * RECORD_BYTES;

            let is_finished = self.is_finished(options.warm_up, options.max_warm_up);
            // At the peak, the writeback of these records would slow the measurement down.
            if topic_bytes >= MAX_TOPIC_BYTES || (is_finished && load.rate == Rate::Peak) {
                deployment.delete_topic()?;
                deployment.create_topic(load.partitions)?;
                topic_bytes = 0;
            }
            if is_finished {
                return Ok(());
            }
        }
    }

    /// The time under load.
    pub fn seconds(&self) -> f64 {
        self.rounds.iter().map(|round| round.usage.seconds).sum()
    }

    /// The most records per second of any round.
    #[allow(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "a small positive rate")]
    pub fn peak_rate(&self) -> u64 {
        let rates = self.rounds.iter().map(|round| round.produced.records_per_second.ceil() as u64);
        rates.max().unwrap_or_else(|| records_in(INITIAL_PEAK))
    }

    /// A constant CPU use alone is not enough, because cold JVMs use all that a small machine has.
    pub fn is_steady(&self) -> bool {
        let [.., previous, last] = self.rounds.as_slice() else { return false };
        let [before, after] = [previous, last].map(|round| round.usage.cpu_seconds() / round.records as f64);
        let is_compiling = previous.usage.is_compiling() || last.usage.is_compiling();
        !is_compiling && before.max(after) <= MAX_CPU_RATIO * before.min(after)
    }

    /// Short rounds let a native broker finish early. A JVM needs long ones, because each round's new
    /// connections keep its compilers busy.
    fn round_seconds(&self) -> u64 {
        if self.rounds.len() < SHORT_ROUNDS { SHORT_ROUND_SECONDS } else { LONG_ROUND_SECONDS }
    }

    fn is_finished(&self, fixed_seconds: Option<u16>, max_seconds: u16) -> bool {
        match fixed_seconds {
            Some(seconds) => self.seconds() >= f64::from(seconds),
            None => self.is_steady() || self.seconds() >= f64::from(max_seconds),
        }
    }

    fn add_round(&mut self, deployment: &mut Deployment, load: Load, records: u64) -> anyhow::Result<()> {
        let round = round::run(deployment, load, records, &[])?;
        eprintln!(
            "  warm-up: {:.0} records/s, {:.2} cores ({:.2} for JIT), {:.2} cores idle",
            round.produced.records_per_second,
            round.usage.node_cores,
            round.usage.jit_cores,
            round.usage.idle_cores
        );
        self.rounds.push(round);
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::super::meter::Usage;
    use super::*;
    use crate::compare::tool::ProducerSummary;

    fn warm_up(rounds: &[(u64, f64, f64)]) -> WarmUp {
        let rounds = rounds.iter().map(|&(records, node_cores, jit_cores)| Round {
            records,
            produced: ProducerSummary { records, records_per_second: records as f64 / 5.0, p99_ms: 1.0 },
            lag: Duration::ZERO,
            end_to_end: None,
            usage: Usage { seconds: 5.0, node_cores, jit_cores, ..Usage::default() },
        });
        WarmUp { rounds: rounds.collect() }
    }

    #[test]
    fn two_rounds_must_agree_on_the_cpu_time_per_record() {
        assert!(warm_up(&[(100, 1.7, 0.8), (100, 1.0, 0.04), (100, 0.95, 0.0)]).is_steady());
        assert!(!warm_up(&[(100, 1.0, 0.0)]).is_steady());
        assert!(!warm_up(&[(100, 1.0, 0.0), (100, 1.2, 0.0)]).is_steady());
        assert!(!warm_up(&[(100, 1.7, 0.0), (150, 1.7, 0.0)]).is_steady());
    }

    #[test]
    fn a_jvm_that_keeps_compiling_warms_up_until_the_limit() {
        let compiling = warm_up(&[(100, 1.7, 0.3); 2]);
        assert!(!compiling.is_finished(None, 11));
        assert!(compiling.is_finished(None, 10));
    }

    #[test]
    fn rounds_get_longer_after_the_first_minute() {
        assert_eq!(warm_up(&[(100, 1.7, 0.3); 11]).round_seconds(), 5);
        assert_eq!(warm_up(&[(100, 1.7, 0.3); 12]).round_seconds(), 30);
    }

    #[test]
    fn a_fixed_warm_up_does_not_end_early() {
        let steady = warm_up(&[(100, 1.0, 0.0); 2]);
        assert!(steady.is_finished(None, 300));
        assert!(!steady.is_finished(Some(20), 300));
    }
}
