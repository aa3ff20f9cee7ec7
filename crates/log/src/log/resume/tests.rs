use super::*;
use crate::disk::OpenMode;
use crate::testing::FaultyDisk;
use crate::{AppendOrigin, LogConfig, LogOpenOptions, TimestampMs, names};
use ottla_wire::batch::BatchBuilder;
use std::io::IoSlice;
use std::sync::Arc;

const NOW: TimestampMs = TimestampMs(1_000_000);
const DIR: &str = "/logs/topic-0";

/// A log with the default settings, for testing resume points (recovery checkpoints within the active
/// segment).
struct Fixture {
    disk: FaultyDisk,
    log: Log,
}

impl Fixture {
    fn with_kib(kib: usize) -> Self {
        let disk = FaultyDisk::in_memory();
        disk.create_dir_all(Path::new("/logs")).unwrap();
        disk.make_durable();
        let mut fixture = Self { log: open(&disk, LogOpenOptions::default()), disk };
        fixture.append_kib(kib);
        fixture
    }

    fn append_kib(&mut self, kib: usize) {
        (0..kib).for_each(|_| self.append(BatchBuilder::new(0), &[7; 950], AppendOrigin::Client));
    }

    fn append(&mut self, mut batch: BatchBuilder, value: &[u8], origin: AppendOrigin) {
        batch.push_at(0, NOW.0 + self.log.end.0, Some(&[0; 4]), Some(value), &[]);
        let epoch = LeaderEpoch(i32::try_from(self.log.end.0 / 100).unwrap());
        self.log.append_as_leader(batch.build(), epoch, origin, NOW).unwrap();
    }

    /// Runs the periodic check, and returns whether it wrote a resume point.
    fn tick(&mut self) -> bool {
        let flush = self.log.prepare_resume_point().unwrap();
        flush.map(|flush| self.log.complete_flush(&flush, flush.run(), NOW).unwrap()).is_some()
    }

    /// Ticks up to twice, so that the log counts as idle. Returns whether a resume point was written.
    fn tick_until_idle(&mut self) -> bool {
        self.tick() || self.tick()
    }

    fn checkpoints(&self) -> LogOpenOptions {
        LogOpenOptions { recovery_point: self.log.recovery_checkpoint(), ..LogOpenOptions::default() }
    }

    /// Opens the log as after `kill -9`, and returns the bytes read.
    fn restart(&mut self, options: LogOpenOptions) -> u64 {
        let before = self.disk.bytes_read();
        let end = self.log.end;
        self.log = open(&self.disk, options);
        let read = self.disk.bytes_read() - before;
        assert_eq!(self.log.end, end);
        self.log.active_segment().unwrap().check_indexes(&self.log.config);
        read
    }

    fn assert_resumes(&mut self) {
        let read = self.restart(self.checkpoints());
        let size = self.log.size();
        println!("read {read} of {size} bytes");
        assert!(read <= size / 20, "read {read} of {size} bytes");
    }

    fn assert_recovers_in_full(&mut self, options: LogOpenOptions) {
        assert!(self.restart(options) >= self.log.size());
        assert!(!self.has_resume_point_file());
    }

    fn has_resume_point_file(&self) -> bool {
        self.disk.len(&self.log.dir.join(RESUME_POINT)).unwrap().is_some()
    }

    fn overwrite(&self, name: &str, at: u64, bytes: &[u8]) {
        let file = self.disk.open(&self.log.dir.join(name), OpenMode::Write).unwrap();
        file.write_at(&[IoSlice::new(bytes)], at).unwrap();
    }
}

fn open(disk: &FaultyDisk, options: LogOpenOptions) -> Log {
    Log::open(DIR.into(), LogConfig::default(), Arc::new(disk.clone()), options, NOW).unwrap()
}

fn first_segment(extension: &str) -> String {
    names::file_name(Offset::ZERO, extension)
}

#[test]
fn recovery_reads_at_most_five_percent_of_an_idle_log() {
    let mut fixture = Fixture::with_kib(4096);
    fixture.assert_recovers_in_full(fixture.checkpoints());

    assert!(fixture.tick_until_idle());
    fixture.assert_resumes();

    // The worst case: the log grows by slightly less than the threshold for a new resume point.
    fixture.append_kib(130);
    assert!(!fixture.tick_until_idle());
    fixture.assert_resumes();

    fixture.append_kib(5);
    assert!(fixture.tick_until_idle());
    fixture.assert_resumes();
}

#[test]
fn a_resume_point_survives_a_power_loss_and_a_clean_restart() {
    for seed in 0..10 {
        let mut fixture = Fixture::with_kib(100);
        assert!(fixture.tick_until_idle());

        fixture.disk.sync_dir(Path::new(DIR)).unwrap();
        fixture.disk.cut_power(seed).unwrap();
        fixture.assert_resumes();

        fixture.log.close_clean(NOW).unwrap();
        fixture.log =
            open(&fixture.disk, LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() });
        assert!(!fixture.log.wants_resume_point());
        fixture.assert_resumes();
    }
}

#[test]
fn sync_count_depends_on_data_volume_not_on_time() {
    let mut fixture = Fixture::with_kib(100);
    assert!(fixture.tick_until_idle());

    let before = fixture.disk.syncs();
    for _ in 0..60 {
        fixture.append_kib(1);
        fixture.tick_until_idle();
    }
    for _ in 0..15 {
        fixture.append_kib(1024);
        fixture.tick();
    }
    assert_eq!(fixture.disk.syncs(), before);

    fixture.append_kib(1100);
    assert!(fixture.tick(), "a busy log also gets a resume point");
    assert_eq!(fixture.disk.syncs(), before + 4);
}

#[test]
fn producers_and_transactions_equal_those_of_a_full_recovery() {
    let mut fixture = Fixture::with_kib(200);
    let batch = |id, sequence| BatchBuilder::new(0).producer(id, 0, sequence).transactional(true);
    for sequence in 0..7 {
        (1..=3).for_each(|id| fixture.append(batch(id, sequence), b"data", AppendOrigin::Client));
    }

    // One transaction ends before the resume point, one after it, and one stays open.
    fixture.append(batch(1, -1).control(true), &[0; 6], AppendOrigin::Coordinator);
    assert!(fixture.tick_until_idle());

    let written = fixture.disk.read(&fixture.log.dir.join(RESUME_POINT)).unwrap();
    let golden = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/fixtures/ottla-resume-point-v0");
    assert_eq!(written, std::fs::read(golden).unwrap(), "a change of the format needs a new version");

    fixture.append(batch(2, -1).control(true), &[0; 6], AppendOrigin::Coordinator);
    let state = |log: &Log| {
        let unstable: Vec<_> = (0..=log.end.0).map(|at| log.first_unstable_offset(Offset(at))).collect();
        (log.producers.entries(), unstable, log.aborted_transactions(log.start, log.end).unwrap())
    };

    fixture.assert_resumes();
    let resumed = state(&fixture.log);

    fixture.overwrite(&first_segment(names::TXN_INDEX), 5, &[0xff]);
    fixture.assert_recovers_in_full(fixture.checkpoints());
    assert_eq!(resumed, state(&fixture.log));
}

#[test]
fn a_changed_file_causes_a_full_recovery() {
    let mut fixture = Fixture::with_kib(100);
    let last_epoch = fixture.log.active_segment().unwrap().last_batch().unwrap().unwrap().position + 15;

    for (name, at) in [
        (RESUME_POINT.to_owned(), 1),
        (RESUME_POINT.to_owned(), 85),
        (first_segment(names::INDEX), 50),
        (first_segment(names::TIME_INDEX), 50),
        (first_segment(names::LOG), last_epoch),
    ] {
        assert!(fixture.tick_until_idle());
        fixture.overwrite(&name, at, &[0x7f]);
        fixture.assert_recovers_in_full(fixture.checkpoints());
    }
}

#[test]
fn mismatched_checkpoints_cause_a_full_recovery() {
    let mut fixture = Fixture::with_kib(200);
    assert!(fixture.tick_until_idle());
    fixture
        .assert_recovers_in_full(LogOpenOptions { recovery_point: Offset(199), ..LogOpenOptions::default() });

    assert!(fixture.tick_until_idle());
    fixture.assert_recovers_in_full(LogOpenOptions {
        cleaned_up_to: Some(Offset(200)),
        ..fixture.checkpoints()
    });

    fixture.log.advance_start_offset(Offset(150)).unwrap();
    assert!(fixture.tick_until_idle());
    fixture.assert_recovers_in_full(fixture.checkpoints());
    assert_eq!(fixture.log.epoch_at(Offset::ZERO), Some(LeaderEpoch(0)));
}

#[test]
fn space_that_apache_kafka_preallocated_is_dropped() {
    let mut fixture = Fixture::with_kib(200);
    assert!(fixture.tick_until_idle());
    let size = fixture.log.size();
    fixture.overwrite(&first_segment(names::LOG), size, &[0; 4096]);
    fixture.overwrite(&first_segment(names::INDEX), 239_999, &[0]);
    fixture.overwrite(&first_segment(names::TIME_INDEX), 239_999, &[0]);
    fixture.assert_resumes();
    assert_eq!(fixture.log.size(), size);
}

#[test]
fn rolling_or_truncating_below_the_resume_point_deletes_it() {
    let mut fixture = Fixture::with_kib(100);
    assert!(fixture.tick_until_idle());

    fixture.append_kib(20);
    fixture.log.truncate_to(Offset(100), NOW).unwrap();
    fixture.assert_resumes();

    fixture.log.rename(Path::new("/logs/moved-0")).unwrap();
    fixture.log.truncate_to(Offset(99), NOW).unwrap();
    assert!(!fixture.has_resume_point_file() && fixture.tick_until_idle());

    fixture.log.roll(NOW).unwrap();
    fixture.append_kib(100);
    assert!(!fixture.has_resume_point_file() && fixture.tick_until_idle());

    fixture.log.truncate_fully_and_start_at(Offset(500), NOW).unwrap();
    assert!(!fixture.has_resume_point_file());
}

#[test]
fn an_index_that_was_damaged_before_the_resume_point_causes_a_full_recovery() {
    let mut fixture = Fixture::with_kib(100);
    assert!(!fixture.tick());
    let flush = fixture.log.prepare_resume_point().unwrap().unwrap();

    let index = first_segment(names::INDEX);
    let size = fixture.disk.len(&fixture.log.dir.join(&index)).unwrap().unwrap();
    fixture.overwrite(&index, size - 4, &[0x7f]);

    fixture.log.complete_flush(&flush, flush.run(), NOW).unwrap();
    assert!(fixture.has_resume_point_file());
    fixture.assert_recovers_in_full(fixture.checkpoints());
}

#[test]
fn recovery_removes_the_corrupt_batch_that_made_a_truncation_fail() {
    let mut fixture = Fixture::with_kib(103);
    assert!(fixture.tick_until_idle());
    fixture.append_kib(5);

    // Below the resume point, but after the index entry from which the truncation searches.
    let checkpoints = fixture.checkpoints();
    let (_, position) = fixture.log.view().position_of(Offset(101)).unwrap();
    fixture.overwrite(&first_segment(names::LOG), position, &[0xff; 20]);

    assert!(fixture.log.truncate_to(Offset(104), NOW).is_err());
    assert_eq!(open(&fixture.disk, checkpoints).end, Offset(101));
}

#[test]
fn a_truncation_replays_the_producers_from_the_resume_point() {
    let mut fixture = Fixture::with_kib(0);
    let append = |fixture: &mut Fixture, producer, sequence| {
        fixture.append(BatchBuilder::new(0).producer(producer, 0, sequence), b"value", AppendOrigin::Client);
    };
    append(&mut fixture, 1, 0);
    fixture.append_kib(4096);
    assert!(fixture.tick_until_idle());
    append(&mut fixture, 2, 0);
    let end = fixture.log.end;
    let producers = fixture.log.active_producers();
    append(&mut fixture, 1, 1);

    let before = fixture.disk.bytes_read();
    fixture.log.truncate_to(end, NOW).unwrap();

    assert!(fixture.disk.bytes_read() - before < fixture.log.size() / 20);
    assert_eq!(fixture.log.active_producers(), producers);
}
