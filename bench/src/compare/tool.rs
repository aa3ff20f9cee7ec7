//! A running Kafka command line tool, and the parsing of its output.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};

use super::child_command;

/// A child process that is killed on drop.
pub(super) struct Tool {
    child: Child,
    log: PathBuf,
}

/// A summary line of `kafka-producer-perf-test`.
#[derive(Debug, PartialEq)]
pub(super) struct ProducerSummary {
    pub records: u64,
    pub records_per_second: f64,
    pub p99_ms: f64,
}

/// The summary line of `kafka-consumer-perf-test`.
#[derive(Debug, PartialEq)]
pub(super) struct ConsumerSummary {
    pub records: u64,
    /// Excludes the time to join the group.
    pub records_per_second: f64,
}

impl Tool {
    pub fn spawn(command: &[String], log: &Path) -> anyhow::Result<Self> {
        let file = File::create(log)?;
        let child = child_command(command, None)?.stdout(file.try_clone()?).stderr(file).spawn()?;
        Ok(Self { child, log: log.to_owned() })
    }

    /// Standard output and standard error so far.
    pub fn output(&self) -> anyhow::Result<String> {
        Ok(std::fs::read_to_string(&self.log)?)
    }

    /// Waits for a successful exit and returns the output.
    pub fn finish(&mut self, timeout: Duration) -> anyhow::Result<String> {
        let deadline = Instant::now() + timeout;
        while !self.has_finished()? {
            ensure!(Instant::now() < deadline, "not finished after {timeout:?}: {}", tail(&self.output()?));
            std::thread::sleep(Duration::from_millis(20));
        }
        self.output()
    }

    /// An unsuccessful exit is an error.
    pub fn has_finished(&mut self) -> anyhow::Result<bool> {
        let Some(status) = self.child.try_wait()? else { return Ok(false) };
        ensure!(status.success(), "{status}: {}", tail(&self.output()?));
        Ok(true)
    }
}

impl Drop for Tool {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl ProducerSummary {
    /// Returns the steady-state summary if there is one, and otherwise the total. The tool exits with 0 even
    /// if records failed, so this checks the count.
    pub fn parse(output: &str, expected: u64) -> anyhow::Result<Self> {
        let mut summaries = output.lines().filter_map(Self::parse_line);
        let total = summaries.next().with_context(|| format!("no producer summary: {}", tail(output)))?;
        let records = total.records;
        ensure!(records == expected, "{records} of {expected} records were acknowledged: {}", tail(output));
        Ok(summaries.next().unwrap_or(total))
    }

    fn parse_line(line: &str) -> Option<Self> {
        let before = |unit: &str| line.split_once(unit)?.0.rsplit(' ').next()?.parse::<f64>().ok();
        Some(Self {
            records: line.split(' ').next()?.parse().ok()?,
            records_per_second: before(" records/sec")?,
            p99_ms: before(" ms 99th")?,
        })
    }
}

impl ConsumerSummary {
    /// The tool exits with 0 even if it times out, so this checks the count.
    pub fn parse(output: &str, expected: u64) -> anyhow::Result<Self> {
        let summary = output.lines().find_map(Self::parse_line);
        let summary = summary.with_context(|| format!("no consumer summary: {}", tail(output)))?;
        ensure!(summary.records == expected, "the consumer read {} of {expected} records", summary.records);
        Ok(summary)
    }

    fn parse_line(line: &str) -> Option<Self> {
        let column = |index| line.split(", ").nth(index);
        Some(Self { records: column(4)?.parse().ok()?, records_per_second: column(9)?.parse().ok()? })
    }
}

/// The latest record count that `kafka-consumer-perf-test` printed. It can omit the last interval.
pub(super) fn consumed_count(output: &str) -> u64 {
    output.lines().rev().find_map(|line| line.split(", ").nth(4)?.parse().ok()).unwrap_or(0)
}

/// Checks the output of a consumer that exited with 0, which it also does when it times out.
pub(super) fn check_consumed(output: &str, expected: u64) -> anyhow::Result<()> {
    let records = consumed_count(output);
    let is_complete = records > 0 && !has_timed_out(output);
    ensure!(is_complete, "the consumer reported only {records} of {expected} records");
    Ok(())
}

pub(super) fn has_timed_out(consumer_output: &str) -> bool {
    consumer_output.contains("Exiting before consuming")
}

fn tail(output: &str) -> String {
    output.lines().skip(output.lines().count().saturating_sub(5)).collect::<Vec<_>>().join("\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_producer_summary_must_cover_every_record() {
        let window =
            "50 records sent, 9.0 records/sec (0.01 MB/sec), 5.0 ms avg latency, 9.0 ms max latency.";
        let rest = "records sent, 976.500000 records/sec (0.95 MB/sec), 5.00 ms avg latency, \
                    40.00 ms max latency, 4 ms 50th, 8 ms 95th, 12 ms 99th, 30 ms 99.9th.";
        let total = format!("{window}\n100 {rest}\n");
        let expected = ProducerSummary { records: 100, records_per_second: 976.5, p99_ms: 12.0 };

        assert_eq!(ProducerSummary::parse(&total, 100).unwrap(), expected);
        assert_eq!(
            ProducerSummary::parse(&format!("{total}80 steady state {rest}"), 100).unwrap().records,
            80
        );
        assert!(ProducerSummary::parse(&total, 101).is_err());
        assert!(ProducerSummary::parse(window, 50).is_err());
    }

    #[test]
    fn the_consumer_summary_excludes_the_rebalance_and_must_cover_every_record() {
        let output = "start.time, end.time, data.consumed.in.MB, MB.sec, data.consumed.in.nMsg, nMsg.sec, \
                      rebalance.time.ms, fetch.time.ms, fetch.MB.sec, fetch.nMsg.sec\n\
                      2026-01-01 10:00:00:000, 2026-01-01 10:00:04:000, 1.0, 0.25, 1024, 256.0, \
                      3000, 1000, 1.0, 1024.0\n";

        let expected = ConsumerSummary { records: 1024, records_per_second: 1024.0 };
        assert_eq!(ConsumerSummary::parse(output, 1024).unwrap(), expected);
        assert!(ConsumerSummary::parse(output, 1025).is_err());
        assert!(ConsumerSummary::parse("", 0).is_err());
    }

    #[test]
    fn a_consumer_that_timed_out_is_an_error() {
        let line = "2026-01-01 10:00:00:000, 0, 0.0977, 1.0000, 100, 976.0000, 0, 5, 1.0000, 976.0000\n";
        assert_eq!(consumed_count(line), 100);
        assert!(check_consumed(line, 100).is_ok());
        let short = format!("{line}WARNING: Exiting before consuming the expected number of records");
        assert!(check_consumed(&short, 200).is_err());
        assert!(check_consumed("", 200).is_err());
    }
}
