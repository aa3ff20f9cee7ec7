//! Checks a log against the sends, acknowledgments and deliveries of a run, without doing I/O. The caller
//! passes in the log's records in offset order, and gets a [`Verdict`].
//!
//! Violations in the log:
//! - *lost*: acknowledged, but not in the log.
//! - *duplicated*: the same record number at a second offset.
//! - *reordered*: within a partition, a lower number after a higher one from the same producer.
//! - *misplaced*: stored at a different offset than acknowledged, or in a partition that it was not sent to.
//! - *corrupt*: has this run's header, but was never sent or has damaged padding.
//!
//! Violations per consumer group:
//! - *missed*: in the log, but never delivered.
//! - *vanished*: delivered, but not in the log.
//! - *changed*: a different record was delivered at that offset.
//!
//! An unacknowledged record may be in the log at most once. Consumer groups deliver at least once, so
//! redeliveries are counted but are not violations.

mod deliveries;
mod ledger;
#[cfg(test)]
mod tests;

use std::collections::HashMap;

use serde::Serialize;

pub use self::deliveries::Deliveries;
pub use self::ledger::{SendHistory, SendStatus};
use crate::record::RecordId;

/// Further violations are counted, but not described.
const MAX_DESCRIBED_VIOLATIONS: usize = 20;

/// A record read from the log.
#[derive(Debug, Clone, Copy)]
pub struct LogRecord {
    /// Its partition.
    pub partition: i32,
    /// Its offset.
    pub offset: i64,
    /// The record's ID, or `None` if the value is not in this tool's format.
    pub id: Option<RecordId>,
    /// Whether the padding is undamaged.
    pub is_intact: bool,
}

/// Compares the log with each producer's send history and each group's deliveries.
#[derive(Debug)]
pub struct LogChecker {
    run: u64,
    send_histories: Vec<SendHistory>,
    groups: Vec<Deliveries>,
    /// The highest number so far, by producer and partition.
    highest_numbers: HashMap<(u32, i32), u64>,
    counts: LogCounts,
    violations: Vec<String>,
}

/// Record and violation counts for the log.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize)]
pub struct LogCounts {
    /// Records of this run in the log.
    pub in_log: u64,
    /// Records of this run that are in the log but were never acknowledged.
    pub unacknowledged_in_log: u64,
    /// Records that this run did not write.
    pub foreign: u64,
    /// Acknowledged records that are missing from the log.
    pub lost: u64,
    /// Extra occurrences of a record in the log.
    pub duplicated: u64,
    /// A lower number after a higher one.
    pub reordered: u64,
    /// Records at an unexpected partition or offset.
    pub misplaced: u64,
    /// Records that are damaged or were never sent.
    pub corrupt: u64,
}

/// Delivery and violation counts for one consumer group.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct GroupCounts {
    /// The group's id.
    pub group: String,
    /// Distinct offsets of this run that were delivered.
    pub delivered: u64,
    /// Repeated deliveries of an offset.
    pub redelivered: u64,
    /// In the log, but never delivered.
    pub missed: u64,
    /// Delivered, but not in the log.
    pub vanished: u64,
    /// Deliveries that differ from the log's record at that offset.
    pub changed: u64,
}

/// The result of the check.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Verdict {
    /// Records handed to the client.
    pub sent: u64,
    /// Acknowledged by the broker.
    pub acked: u64,
    /// Reported as failed by the client.
    pub failed: u64,
    /// Still pending at the end of the run.
    pub unresolved: u64,
    /// The counts for the log.
    #[serde(flatten)]
    pub log: LogCounts,
    /// The counts for each consumer group.
    pub groups: Vec<GroupCounts>,
    /// Descriptions of the first violations.
    #[serde(rename = "faults")]
    pub violations: Vec<String>,
}

impl Verdict {
    /// Whether the check passed. Failed sends are not violations. A run without any acknowledged record
    /// proves nothing, and does not pass.
    #[must_use]
    pub fn passed(&self) -> bool {
        let log = &self.log;
        let log_is_good = log.lost + log.duplicated + log.reordered + log.misplaced + log.corrupt == 0;
        let groups_are_good =
            self.groups.iter().all(|group| group.missed + group.vanished + group.changed == 0);
        self.acked > 0 && log_is_good && groups_are_good
    }
}

impl LogChecker {
    /// Creates a checker from the send histories and deliveries of `run`.
    #[must_use]
    pub fn new(run: u64, send_histories: Vec<SendHistory>, groups: Vec<Deliveries>) -> Self {
        Self {
            run,
            send_histories,
            groups,
            highest_numbers: HashMap::new(),
            counts: LogCounts::default(),
            violations: Vec::new(),
        }
    }

    /// Checks the next record of the log. Offsets must ascend within each partition.
    pub fn check_record(&mut self, log_record: LogRecord) {
        let id_in_run = log_record.id.filter(|id| id.run == self.run);
        self.compare_with_deliveries(&log_record, id_in_run);
        let Some(id) = id_in_run else {
            self.counts.foreign += 1;
            return;
        };

        self.counts.in_log += 1;
        if !log_record.is_intact {
            self.counts.corrupt += 1;
            self.report_violation(format!("corrupt: {} is damaged", describe_record(&log_record, id)));
        }
        self.compare_with_sends(&log_record, id);
    }

    /// Finishes the check. Call this after the last record.
    #[must_use]
    pub fn verdict(mut self) -> Verdict {
        let mut verdict = Verdict::default();
        for sends in std::mem::take(&mut self.send_histories) {
            for (number, record) in sends.records() {
                verdict.sent += 1;
                match record.status() {
                    SendStatus::Acked(_) => verdict.acked += 1,
                    SendStatus::Failed => verdict.failed += 1,
                    SendStatus::Pending => verdict.unresolved += 1,
                }
                if matches!(record.status(), SendStatus::Acked(_)) && !record.is_found() {
                    self.counts.lost += 1;
                    let producer = sends.producer();
                    let partition = record.partition();
                    self.report_violation(format!(
                        "lost: producer {producer} number {number}, acknowledged by partition {partition}"
                    ));
                }
            }
        }

        for group in std::mem::take(&mut self.groups) {
            let counts = group.into_counts();
            if counts.missed + counts.vanished + counts.changed > 0 {
                self.report_violation(format!(
                    "group {}: {} missed, {} vanished, {} changed",
                    counts.group, counts.missed, counts.vanished, counts.changed
                ));
            }
            verdict.groups.push(counts);
        }

        Verdict { log: self.counts, violations: self.violations, ..verdict }
    }

    fn compare_with_deliveries(&mut self, log_record: &LogRecord, id_in_run: Option<RecordId>) {
        for group in &mut self.groups {
            group.compare_with_log(log_record.partition, log_record.offset, id_in_run);
        }
    }

    fn compare_with_sends(&mut self, log_record: &LogRecord, id: RecordId) {
        let sends = self.send_histories.iter_mut().find(|sends| sends.producer() == id.producer);
        let Some(record) = sends.and_then(|sends| sends.get_mut(id.number)) else {
            self.counts.corrupt += 1;
            return self
                .report_violation(format!("corrupt: {} was never sent", describe_record(log_record, id)));
        };
        if record.mark_found() {
            self.counts.duplicated += 1;
            return self.report_violation(format!(
                "duplicated: {} is in the log already",
                describe_record(log_record, id)
            ));
        }

        let status = record.status();
        let partition = record.partition();
        match status {
            SendStatus::Acked(Some(offset))
                if offset != log_record.offset || partition != log_record.partition =>
            {
                self.counts.misplaced += 1;
                self.report_violation(format!(
                    "misplaced: {}, acknowledged at {partition}/{offset}",
                    describe_record(log_record, id)
                ));
            }
            _ if partition != log_record.partition => {
                self.counts.misplaced += 1;
                self.report_violation(format!(
                    "misplaced: {}, sent to partition {partition}",
                    describe_record(log_record, id)
                ));
            }
            SendStatus::Acked(_) => {}
            SendStatus::Pending | SendStatus::Failed => self.counts.unacknowledged_in_log += 1,
        }

        self.compare_order(log_record, id);
    }

    fn compare_order(&mut self, log_record: &LogRecord, id: RecordId) {
        let highest = self.highest_numbers.entry((id.producer, log_record.partition)).or_insert(id.number);
        let previous = *highest;
        *highest = previous.max(id.number);

        if id.number < previous {
            self.counts.reordered += 1;
            self.report_violation(format!(
                "reordered: {} comes after number {previous}",
                describe_record(log_record, id)
            ));
        }
    }

    fn report_violation(&mut self, description: String) {
        if self.violations.len() < MAX_DESCRIBED_VIOLATIONS {
            self.violations.push(description);
        }
    }
}

fn describe_record(log_record: &LogRecord, id: RecordId) -> String {
    format!("{}/{}: producer {} number {}", log_record.partition, log_record.offset, id.producer, id.number)
}
