//! Harness operations on resume points, which are recovery checkpoints within the active segment. A recovery
//! from a resume point is compared with a full recovery.

use super::{LogHarness, NOW, Op};
use crate::checkpoint::{self, RESUME_POINT};
use crate::disk::Disk;
use crate::log::Log;
use crate::names;
use crate::testing::{FaultyDisk, Rng};
use std::sync::Arc;

impl LogHarness {
    /// Applies a random operation, which often involves a resume point.
    pub(in crate::log) fn step_with_resume_points(&mut self, rng: &mut Rng) {
        let back = u16::try_from(rng.below(12)).unwrap();
        match rng.below(30) {
            0..=3 => self.write_resume_point(|_| ()),
            4 => self.write_resume_point(|harness| harness.append(Some(0), 2, 400, back)),
            5 if rng.one_in(3) => self.write_resume_point(|harness| harness.apply(&Op::Roll)),
            5 => self.write_resume_point(|harness| harness.truncate(back)),
            6 => {
                self.disk.set_space_left(Some(rng.below(300)));
                self.write_resume_point(|_| ());
                self.disk.set_space_left(None);
            }
            7 => self.lose_power_during_resume_point(rng),
            8 => self.as_older_release(|harness| harness.truncate_and_fetch_again(back)),
            9 => self.as_older_release(|harness| {
                harness.truncate(back);
                (0..6).for_each(|_| harness.apply(&Op::random(rng)));
            }),
            10 => self.apply(&Op::KillAndOpen),
            _ => self.apply(&Op::random(rng)),
        }
    }

    fn write_resume_point(&mut self, concurrent_op: impl FnOnce(&mut Self)) {
        let Some(flush) = self.log_mut().prepare_resume_point().unwrap() else { return };
        concurrent_op(self);
        self.log_mut().complete_flush(&flush, flush.run(), NOW).unwrap();
        self.record_flush();
        if self.flushed.0 % 5 != 0 {
            self.checkpoints.recovery_point = self.log().recovery_checkpoint();
        }
    }

    /// Fails at a random step of the write, and then at a random step of the recovery.
    fn lose_power_during_resume_point(&mut self, rng: &mut Rng) {
        let mut log = self.log.take().unwrap();
        self.disk.fail_after_changes(Some(rng.below(16)));
        let flush = log.prepare_resume_point().ok().flatten();
        drop(flush.map(|flush| log.complete_flush(&flush, flush.run(), NOW)));
        drop(log);

        self.disk.fail_after_changes(Some(rng.below(12)));
        drop(self.try_open(false));

        self.disk.cut_power(rng.next_u64()).unwrap();
        self.disk = FaultyDisk::new(self.dir.path()).unwrap();
        self.open(false);
        self.check_after_crash();
    }

    /// Runs `operation` like Apache Kafka or an older release, which change the log but leave the resume
    /// point file in place.
    fn as_older_release(&mut self, operation: impl FnOnce(&mut Self)) {
        let path = self.path().join(RESUME_POINT);
        let Ok(saved) = self.disk.read(&path) else { return };
        operation(self);
        checkpoint::replace(&self.disk, &path, &saved).unwrap();
        self.lose_power(self.end().0.unsigned_abs() * 4);
        self.check_after_crash();
    }

    fn truncate_and_fetch_again(&mut self, back: u16) {
        let history = self.history.clone();
        self.truncate(back);
        for raw in &history[self.history.len()..] {
            self.log_mut().append_as_follower(raw.clone(), NOW).unwrap();
        }
        self.history = history;
    }

    /// If there is a resume point, recovers a copy of the log without it.
    pub(super) fn recover_copy_without_resume_point(&self) -> Option<Log> {
        let dir = self.path();
        let copy = FaultyDisk::in_memory();
        self.disk.len(&dir.join(RESUME_POINT)).unwrap()?;

        copy.create_dir_all(&dir).unwrap();
        for name in self.disk.list(&dir).unwrap().iter().filter(|name| *name != RESUME_POINT) {
            let path = dir.join(name);
            checkpoint::replace(&copy, &path, &self.disk.read(&path).unwrap()).unwrap();
        }

        Some(Log::open(dir, self.config.clone(), Arc::new(copy), self.open_options(false), NOW).unwrap())
    }

    pub(super) fn compare_with_full_recovery(&mut self, fully_recovered: &Log) {
        let log = self.log();
        let bounds = |log: &Log| (log.start, log.end, log.recovery_point, log.size());
        assert_eq!(
            (bounds(log), log.epochs.entries()),
            (bounds(fully_recovered), fully_recovered.epochs.entries())
        );
        if lacks_state_of_deleted_segments(fully_recovered) {
            // The resume point then has more state than a full recovery, so it can only be checked against
            // the model.
            return;
        }

        let aborted = |log: &Log| log.active_segment().unwrap().txn_index().read().unwrap();
        assert_eq!(
            (aborted(log), log.first_open_txn_offset()),
            (aborted(fully_recovered), fully_recovered.first_open_txn_offset())
        );
        assert_eq!(log.active_producers(), fully_recovered.active_producers());
        for (actual, expected) in log.producers.entries().into_iter().zip(fully_recovered.producers.entries())
        {
            // The earlier batches of a producer from a snapshot are looked up on demand.
            let is_partial = [log, fully_recovered]
                .iter()
                .any(|log| log.producers.has_partial_history(actual.producer_id));
            assert_eq!(actual.last_batch(), expected.last_batch());
            assert!(is_partial || actual == expected, "{actual:?} differs from {expected:?}");
        }

        self.resumed_recoveries += usize::from(log.resume.offset.is_some());
    }
}

/// Whether the first segment has no producer snapshot, as after a power loss that tore it.
fn lacks_state_of_deleted_segments(log: &Log) -> bool {
    let first = *log.segments.keys().next().unwrap();
    first.0 > 0 && log.disk.len(&log.dir.join(names::file_name(first, names::SNAPSHOT))).unwrap().is_none()
}
