//! Aggregates the events of one client process, and verifies its records with `LogChecker`. Does no I/O.

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::{Duration, Instant};

use super::client::protocol::{ClientEvent, ClientJob, FlushOutcome, RUN, RecordLocation};
use super::outcome::{ErrorSummaries, ErrorSummary};
use crate::checker::{Deliveries, LogChecker, LogRecord, SendHistory};
use crate::record::RecordId;

/// The delivery guarantees that follow from a client's configuration.
#[derive(Debug, Clone, Copy)]
pub(super) struct ExpectedGuarantees {
    pub no_loss: bool,
    pub idempotent: bool,
    pub read_committed: bool,
}

impl ExpectedGuarantees {
    pub const ALL: Self = Self { no_loss: true, idempotent: true, read_committed: true };
}

/// Event statistics since the last [`ClientStats::take_window`].
#[derive(Debug, Default)]
pub(super) struct StatsWindow {
    pub acks: EventTimes,
    pub deliveries: EventTimes,
    pub reads: EventTimes,
}

#[derive(Debug, Default)]
pub(super) struct EventTimes {
    pub count: u64,
    pub last: Option<Instant>,
    pub longest_gap: Duration,
    latencies_ms: BTreeMap<u64, u64>,
}

pub(super) struct ClientStats {
    job: ClientJob,
    producers: Vec<ProducerStats>,
    groups: Vec<(Deliveries, Positions)>,
    /// How far every group has to read.
    expected: Positions,
    log: Vec<RecordLocation>,
    pub window: StatsWindow,
    /// By operation.
    pub errors: ErrorSummaries,
    /// Whether the last command has ended.
    pub is_done: bool,
}

struct ProducerStats {
    sends: SendHistory,
    flushed: u64,
    /// Acknowledged records that do not count as written until the next flush or transaction commit.
    unflushed: Vec<RecordLocation>,
    aborted: Vec<Range<u64>>,
}

/// The highest record number and offset, by producer and partition. With `acks=0`, only the number is known.
#[derive(Clone)]
struct Positions(Vec<Vec<(Option<u64>, i64)>>);

impl ClientStats {
    pub fn new(job: ClientJob) -> Self {
        let partitions = job.partitions as usize;
        let expected = Positions(vec![vec![(None, -1); partitions]; job.producers as usize]);
        let group =
            |index: u32| (Deliveries::new(index.to_string(), RUN, &vec![0; partitions]), expected.clone());
        let producer = |index| ProducerStats {
            sends: SendHistory::new(index),
            flushed: 0,
            unflushed: Vec::new(),
            aborted: Vec::new(),
        };

        Self {
            producers: (0..job.producers).map(producer).collect(),
            groups: (0..job.groups).map(group).collect(),
            expected,
            log: Vec::new(),
            window: StatsWindow::default(),
            errors: ErrorSummaries::new(),
            is_done: true,
            job,
        }
    }

    pub fn apply(&mut self, event: ClientEvent, now: Instant) {
        match event {
            ClientEvent::Acked { record, latency_ms } => {
                self.window.acks.add(latency_ms, now);
                if let Some(producer) = self.producers.get_mut(record.producer as usize) {
                    producer.unflushed.push(record);
                }
            }
            ClientEvent::Delivered { group, record, latency_ms } => {
                self.window.deliveries.add(latency_ms, now);
                self.record_delivery(group, record);
            }
            ClientEvent::Read { record } => {
                self.window.reads.add(0, now);
                if !self.job.shares_key(record.number) {
                    self.log.push(record);
                }
            }
            ClientEvent::Flushed { producer, count, outcome } => self.record_flush(producer, count, outcome),
            ClientEvent::Error { operation, message } => self.add_error(operation, message),
            ClientEvent::Done => self.is_done = true,
        }
    }

    pub fn add_error(&mut self, operation: String, example: String) {
        self.errors.entry(operation).or_insert(ErrorSummary { count: 0, example }).count += 1;
    }

    pub fn take_window(&mut self) -> StatsWindow {
        std::mem::take(&mut self.window)
    }

    /// Whether every group has received the last acknowledged record of each producer and partition.
    pub fn groups_caught_up(&self) -> bool {
        self.groups.iter().all(|(_, positions)| positions.covers(&self.expected))
    }

    /// Requires the groups to receive every record that the `read` command returned, even unacknowledged
    /// ones.
    pub fn expect_all_log_records(&mut self) {
        self.expected.0.iter_mut().for_each(|partitions| partitions.fill((None, -1)));
        self.log.iter().for_each(|record| self.expected.advance(record));
    }

    /// Compares the log with the acknowledgments and deliveries, and clears them.
    pub fn take_violations(&mut self, guarantees: ExpectedGuarantees) -> ErrorSummaries {
        let aborted = self.log.iter().filter(|record| self.is_aborted(record)).count() as u64;

        let send_histories = self.producers.drain(..).map(|producer| producer.sends).collect();
        let mut checker =
            LogChecker::new(RUN, send_histories, self.groups.drain(..).map(|(group, _)| group).collect());
        for record in &self.log {
            let partition = record.partition;
            let offset = record.offset;
            checker.check_record(LogRecord { partition, offset, id: Some(id_of(record)), is_intact: true });
        }
        let verdict = checker.verdict();

        let misdelivered =
            verdict.groups.iter().map(|group| group.missed + group.vanished + group.changed).sum();
        let checks = [
            ("lost", verdict.log.lost, guarantees.no_loss),
            ("duplicated", verdict.log.duplicated, guarantees.idempotent),
            ("reordered", verdict.log.reordered, guarantees.idempotent),
            ("misplaced", verdict.log.misplaced, guarantees.idempotent),
            ("corrupt", verdict.log.corrupt, true),
            ("aborted but visible", aborted, guarantees.read_committed),
            ("misdelivered", misdelivered, true),
        ];
        let violated = checks.into_iter().filter(|(_, count, is_guaranteed)| *count > 0 && *is_guaranteed);
        violated
            .map(|(name, count, _)| {
                let example = verdict
                    .violations
                    .iter()
                    .find(|violation| violation.starts_with(name))
                    .or(verdict.violations.last());
                (
                    format!("records {name}"),
                    ErrorSummary { count, example: example.cloned().unwrap_or_default() },
                )
            })
            .collect()
    }

    fn record_delivery(&mut self, group: usize, record: RecordLocation) {
        if let Some((deliveries, positions)) = self.groups.get_mut(group)
            && !self.job.shares_key(record.number)
        {
            deliveries.record_delivery(record.partition, record.offset, id_of(&record));
            positions.advance(&record);
        }
    }

    fn record_flush(&mut self, index: u32, count: u64, outcome: FlushOutcome) {
        let Some(producer) = self.producers.get_mut(index as usize) else { return };
        let numbers = std::mem::replace(&mut producer.flushed, count)..count;
        numbers.clone().for_each(|number| producer.sends.record_send(self.job.partition_of(index, number)));

        let acked = std::mem::take(&mut producer.unflushed);
        match outcome {
            FlushOutcome::Committed => {
                for record in acked.iter().filter(|record| !self.job.shares_key(record.number)) {
                    producer.sends.record_ack(record.number, record.offset);
                    self.expected.advance(record);
                }
            }
            FlushOutcome::Aborted => producer.aborted.push(numbers),
            FlushOutcome::Unknown => {}
        }
    }

    fn is_aborted(&self, record: &RecordLocation) -> bool {
        let producer = self.producers.get(record.producer as usize);
        producer.is_some_and(|state| state.aborted.iter().any(|numbers| numbers.contains(&record.number)))
    }
}

fn id_of(record: &RecordLocation) -> RecordId {
    RecordId { run: RUN, producer: record.producer, number: record.number }
}

impl Positions {
    fn advance(&mut self, record: &RecordLocation) {
        let partitions = self.0.get_mut(record.producer as usize);
        if let Some((number, offset)) =
            partitions.and_then(|entries| entries.get_mut(usize::try_from(record.partition).ok()?))
        {
            *number = Some(record.number).max(*number);
            *offset = record.offset.max(*offset);
        }
    }

    fn covers(&self, other: &Self) -> bool {
        let mut pairs = self.0.iter().flatten().zip(other.0.iter().flatten());
        pairs.all(|(position, other)| position.0 >= other.0 && position.1 >= other.1)
    }
}

impl EventTimes {
    fn add(&mut self, latency_ms: u64, now: Instant) {
        self.count += 1;
        *self.latencies_ms.entry(latency_ms).or_default() += 1;
        if let Some(last) = self.last.replace(now) {
            self.longest_gap = self.longest_gap.max(now - last);
        }
    }

    pub fn max_ms(&self) -> Option<f64> {
        self.latencies_ms.last_key_value().map(|(latency, _)| *latency as f64)
    }

    pub fn p99_ms(&self) -> Option<f64> {
        let mut seen = 0;
        let (latency, _) = self.latencies_ms.iter().find(|(_, count)| {
            seen += *count;
            seen * 100 >= self.count * 99
        })?;
        Some(*latency as f64)
    }
}
