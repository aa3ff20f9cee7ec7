//! Restores each restore point into real logs, and compares them with the cluster's committed data.
//!
//! A restore point is a cluster state that a backup can restore. Packs are the objects that store its record
//! batches.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use ottla_backup::restore::{GroupOffset, RestoreOptions, restore_log};
use ottla_backup::{BackupError, PartitionKey, PointId, RestorePointSelector};
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_log::{Log, Offset};
use ottla_testkit::{FaultyDisk, Rng};
use ottla_wire::Uuid;
use ottla_wire::batch::{Batch, batches, crc32c};

use super::super::SimHandle;
use super::super::ledger::{TransactionModel, are_transactions_exempt};
use super::downloads::{check_faulty_downloads, read_all};
use super::environment::DAY_MS;
use super::losses::check_damaged_restore;
use super::{Backups, INTERVAL_MS, READER_GROUP, RETENTION_MS};
use crate::partition::{Isolation, Partition};
use crate::simulation::checker::{Checker, PartitionId, Violation, ensure};
use crate::simulation::topics::{COMPACTED_TOPIC, TOPIC, TXN_DATA_PARTITIONS, TXN_DATA_TOPIC};

/// The offset and the leader epoch of each key's last record.
pub(super) type LatestRecordByKey = BTreeMap<Option<Bytes>, (i64, i32)>;

/// The data committed before the coordinator started on a restore point. A complete restore point must
/// contain all of it.
#[derive(Default)]
pub(super) struct Expectation {
    end_offsets: BTreeMap<PartitionId, i64>,
    transactions: Vec<i64>,
    /// The index of the first sample of the compacted topic that was taken for this restore point.
    first_sample: usize,
    /// Whether fault injection had already stopped.
    faults_stopped: bool,
}

struct RestoredCluster {
    id: PointId,
    is_complete: bool,
    needs_lost_pack: bool,
    logs: BTreeMap<PartitionId, (Log, Vec<Batch>)>,
    offsets: Vec<GroupOffset>,
}

impl Expectation {
    pub(super) fn now(sim: &SimHandle, backups: &Backups) -> Self {
        let transactions = sim.0.transaction_model.borrow().committed();
        Self {
            end_offsets: backups.high_watermarks.clone(),
            transactions,
            first_sample: backups.compacted_samples.len(),
            faults_stopped: !sim.0.faults_enabled.get(),
        }
    }
}

impl Backups {
    /// Checks restore point `id`, and any earlier ones that were published without their coordinator seeing
    /// the response.
    pub(super) fn check_up_to(
        &mut self,
        id: PointId,
        expectation: &Expectation,
        transaction_model: &TransactionModel,
        checker: &mut Checker,
    ) -> Result<(), Violation> {
        let no_expectation = Expectation::default();
        let mut expectation = expectation;
        let mut next = self.is_retained(id).then_some(id.sequence);
        while let Some(sequence) = next {
            let restored = self.restore(sequence)?;
            let checked = restored.check(expectation, &self.compacted_samples, transaction_model, checker);
            checked.map_err(|reason| format!("point {}: {reason}", restored.id.sequence))?;
            self.checked.insert(restored.id, restored.checksum());
            checker.counters.restored_points += 1;
            checker.counters.complete_points += u64::from(restored.is_complete);
            self.has_caught_up |=
                expectation.faults_stopped && restored.is_complete && !restored.needs_lost_pack;

            let previous = sequence - 1;
            let is_unchecked = previous > 0 && self.checked.keys().all(|point| point.sequence != previous);
            next = (is_unchecked && self.age_ms(restored.id) < RETENTION_MS).then_some(previous);
            expectation = &no_expectation;
        }

        // Recheck the oldest retained restore point, which garbage collection is most likely to damage.
        let retained = self.checked.iter().rev().take_while(|(point, _)| self.is_retained(**point));
        let Some((oldest, checksum)) = retained.last() else { return Ok(()) };
        ensure(self.restore(oldest.sequence)?.checksum() == *checksum, || format!("{oldest:?} has changed"))
    }

    fn is_retained(&self, id: PointId) -> bool {
        self.age_ms(id) <= RETENTION_MS
    }

    /// The time from a restore point to the newest checked one. A clock jump counts as one backup interval.
    fn age_ms(&self, id: PointId) -> i64 {
        let times = self.checked.range(id..).map(|(point, _)| point.time.0);
        let steps = [id.time.0].into_iter().chain(times.clone()).zip(times).map(|(from, to)| to - from);
        steps.map(|step| if step.abs() > DAY_MS / 2 { INTERVAL_MS } else { step }).sum()
    }

    /// Restores from a copy of the store that still has all packs. If packs were lost, also checks that a
    /// restore from the damaged store misses only their records.
    fn restore(&self, sequence: u64) -> Result<RestoredCluster, Violation> {
        let intact = self.environment.repository_with_lost_packs();
        let damaged = intact.is_some().then(|| self.environment.repository());
        let repository = intact.unwrap_or_else(|| self.environment.repository());

        let restore = async {
            let id = repository
                .state_at(sequence)
                .await?
                .ok_or_else(|| BackupError::unavailable("it has expired"))?
                .id();
            let catalog = repository
                .choose(RestorePointSelector { time: Some(id.time), allows_partial: true })
                .await?
                .catalog;
            if catalog.id() != id {
                return Err(BackupError::Unavailable(format!("its time selects {:?}", catalog.id())));
            }

            let options = RestoreOptions { now: id.time, retention_hold_ms: 0, allows_damaged: false };
            let plan = repository.plan_cluster(&catalog, options).await?;
            let mut logs = BTreeMap::new();
            let mut needs_lost_pack = false;
            let mut rng = Rng::new(id.time.0.unsigned_abs() ^ plan.bytes());
            let is_new = !self.checked.contains_key(&id);

            for topic in &plan.topics {
                for (index, _) in (0..).zip(&topic.partitions) {
                    let partition = &plan.partitions[&PartitionKey::new(Uuid::from_bytes(topic.id), index)];
                    let destination = (Arc::new(FaultyDisk::in_memory()) as _, Path::new("/restored"));
                    let log = restore_log(&repository, partition, destination, id.time).await?;
                    let batches = read_all(&log);
                    if is_new && rng.one_in(4) {
                        check_faulty_downloads(&repository, partition, &log, &mut rng).await?;
                    }
                    if let Some(damaged) = &damaged {
                        needs_lost_pack |= check_damaged_restore(damaged, partition, &batches).await?;
                    }
                    logs.insert((topic.name.as_str().into(), index), (log, batches));
                }
            }

            let offsets = repository.group_offsets(&catalog).await?;
            Ok(RestoredCluster {
                id,
                is_complete: catalog.problem().is_none(),
                needs_lost_pack,
                logs,
                offsets,
            })
        };

        restore
            .now_or_never()
            .unwrap()
            .map_err(|error: BackupError| format!("cannot restore point {sequence}: {error}"))
    }
}

impl RestoredCluster {
    fn checksum(&self) -> u32 {
        crc32c(
            &self
                .logs
                .values()
                .flat_map(|(_, all)| all)
                .map(|batch| &*batch.bytes)
                .collect::<Vec<_>>()
                .concat(),
        )
    }

    fn check(
        &self,
        expectation: &Expectation,
        compacted_samples: &[(i64, LatestRecordByKey)],
        transaction_model: &TransactionModel,
        checker: &Checker,
    ) -> Result<(), Violation> {
        for (id, (log, log_batches)) in self
            .logs
            .iter()
            .filter(|(id, _)| &*id.0 != OFFSETS_TOPIC && !checker.is_partition_exempt(&id.0, id.1))
        {
            // Exclude the transaction markers added by the restore, which have the restore point's timestamp.
            let original: Vec<_> =
                log_batches.iter().filter(|batch| batch.header.max_timestamp != self.id.time.0).collect();
            let end = log.end_offset().0 - i64::try_from(log_batches.len() - original.len()).unwrap();
            checker.check_restored(id, log.start_offset().0..end, &original)?;

            let expected = expectation.end_offsets.get(id).copied().filter(|_| self.is_complete).unwrap_or(0);
            ensure(end >= expected, || format!("{id:?} ends at {end}, but {expected} was committed before"))?;
        }

        for commit in self.offsets.iter().filter(|commit| {
            commit.group == READER_GROUP && !checker.is_partition_exempt(TOPIC, commit.partition.index)
        }) {
            let end = self.logs[&(TOPIC.into(), commit.partition.index)].0.end_offset().0;
            ensure(commit.offset <= end, || format!("{commit:?} is beyond the data, which ends at {end}"))?;
        }

        if !self.is_complete {
            return Ok(());
        }

        self.check_compacted_topic(&compacted_samples[expectation.first_sample..])?;
        if are_transactions_exempt(checker) {
            Ok(())
        } else {
            self.check_transactions(expectation, transaction_model)
        }
    }

    /// Checks the compacted topic against its leader. The backup may have extra keys, because a replica that
    /// is compacted and then truncated loses keys.
    fn check_compacted_topic(&self, samples: &[(i64, LatestRecordByKey)]) -> Result<(), Violation> {
        let Some((log, log_batches)) = self.logs.get(&(COMPACTED_TOPIC.into(), 0)) else { return Ok(()) };
        let end = log.end_offset().0;
        let restored = latest_record_by_key(log_batches);
        let samples: Vec<_> = samples.iter().filter(|(at, _)| *at == end).map(|(_, view)| view).collect();
        let matches =
            samples.iter().any(|view| view.iter().all(|(key, record)| restored.get(key) == Some(record)));
        ensure(matches, || format!("{COMPACTED_TOPIC} has {restored:?} at {end}, its leader had {samples:?}"))
    }

    fn check_transactions(
        &self,
        expectation: &Expectation,
        transaction_model: &TransactionModel,
    ) -> Result<(), Violation> {
        let mut visible = BTreeMap::<_, Vec<i64>>::new();
        for (index, (log, log_batches)) in (0..TXN_DATA_PARTITIONS)
            .filter_map(|index| Some((index, self.logs.get(&(TXN_DATA_TOPIC.into(), index))?)))
        {
            let aborted = log.aborted_transactions(log.start_offset(), log.end_offset()).unwrap();
            for (position, batch) in log_batches
                .iter()
                .enumerate()
                .filter(|(_, batch)| !batch.header.is_control() && batch.header.record_count > 0)
            {
                let producer = batch.header.producer_id;
                let offset = batch.header.base_offset;
                let has_marker = log_batches[position..]
                    .iter()
                    .any(|later| later.header.is_control() && later.header.producer_id == producer);
                ensure(has_marker, || {
                    format!("the transaction at {offset} of {TXN_DATA_TOPIC}-{index} has no marker")
                })?;

                if !aborted.iter().any(|txn| {
                    txn.producer_id == producer && (txn.first_offset.0..txn.last_offset.0).contains(&offset)
                }) {
                    let value = batch.records().unwrap().next().unwrap().unwrap().value.unwrap();
                    visible.entry(index).or_default().push(str::from_utf8(&value).unwrap().parse().unwrap());
                }
            }
        }

        for (group, expected) in transaction_model.check_prefix(&visible, &expectation.transactions)? {
            let actual =
                self.offsets.iter().find(|commit| *commit.group == *group).map(|commit| commit.offset);
            ensure(actual == expected, || format!("{group} has the offset {actual:?}, not {expected:?}"))?;
        }
        Ok(())
    }
}

fn latest_record_by_key(log_batches: &[Batch]) -> LatestRecordByKey {
    let mut latest = LatestRecordByKey::new();
    for batch in log_batches {
        let records = batch.records().unwrap().map(Result::unwrap);
        latest
            .extend(records.map(|record| (record.key, (record.offset, batch.header.partition_leader_epoch))));
    }
    latest
}

/// The leader's end offset and latest record per key, or `None` if the partition cannot be sampled for a
/// backup. The map is empty if the disk has failed.
pub(super) fn sample_leader(partition: &Partition) -> Option<(i64, LatestRecordByKey)> {
    let sample = partition.backup_sample()?;
    let mut log_batches = Vec::<Batch>::new();
    loop {
        let next = log_batches.last().map_or(sample.start, |batch| Offset(batch.header.next_offset()));
        match partition
            .read(next, 1 << 20, Isolation::ReadUncommitted, true)
            .ok()
            .and_then(|read| read.records.read().ok())
        {
            None => return Some((sample.end.0, LatestRecordByKey::new())),
            Some(records) if records.is_empty() => {
                return Some((sample.end.0, latest_record_by_key(&log_batches)));
            }
            Some(records) => log_batches.extend(batches(&records).map(Result::unwrap)),
        }
    }
}
