use crate::disk::StdDisk;
use crate::log::harness::bytes_of;
use crate::log::*;
use crate::types::AppendOrigin;
use ottla_wire::batch::{BatchBuilder, Record};

const NOW: TimestampMs = TimestampMs(1_000);

struct LogPair {
    dir: tempfile::TempDir,
    original: Log,
    copy: Log,
}

fn open(path: PathBuf, start: Offset) -> Log {
    let config = LogConfig { segment_bytes: 1_000, retention_ms: -1, ..LogConfig::default() };
    let options = LogOpenOptions { log_start_offset: start, ..LogOpenOptions::default() };
    Log::open(path, config, Arc::new(StdDisk), options, NOW).unwrap()
}

impl LogPair {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let original = open(dir.path().join("t-0"), Offset::ZERO);
        let copy = open(dir.path().join("t-0.0-future"), Offset::ZERO);
        Self { dir, original, copy }
    }

    /// Appends records under an epoch, from a producer whose sequence numbers equal the offsets.
    fn append(&mut self, epoch: i32, records: i64) {
        for _ in 0..records {
            let sequence = i32::try_from(self.original.end_offset().0).unwrap();
            let mut batch = BatchBuilder::new(0).producer(9, 0, sequence);
            batch.push(Record { timestamp: NOW.0, value: Some(vec![7; 90].into()), ..Record::default() });
            self.original
                .append_as_leader(batch.build(), LeaderEpoch(epoch), AppendOrigin::Client, NOW)
                .unwrap();
        }
    }

    fn catch_up(&mut self) {
        while self.copy.end_offset() < self.original.end_offset() {
            let slice = self.original.read(self.copy.end_offset(), 500, Offset::MAX, true).unwrap();
            self.copy.append_as_follower(bytes_of(&slice), NOW).unwrap();
        }
    }

    /// Truncates the copy if it diverges from the original. Returns whether it did.
    fn truncate_if_diverged(&mut self, below: Offset) -> bool {
        let diverging = self.copy.diverging_offset(&self.original, below);
        if let Some(offset) = diverging {
            self.copy.truncate_or_reset_to(offset, NOW).unwrap();
        }
        diverging.is_some()
    }
}

fn content(log: &Log) -> Vec<u8> {
    let mut at = log.start_offset();
    let mut all = Vec::new();
    while at < log.end_offset() {
        let slice = log.read(at, 1 << 20, Offset::MAX, true).unwrap();
        all.extend_from_slice(&bytes_of(&slice));
        at = slice.next_offset;
    }
    all
}

#[test]
fn copy_replaces_the_original_and_inherits_its_state() {
    let mut pair = LogPair::new();
    pair.append(1, 30);
    pair.original.begin_epoch(LeaderEpoch(4));
    pair.original.advance_start_offset(Offset(25)).unwrap();
    pair.original.drop_below_start(NOW).unwrap();

    assert!(pair.truncate_if_diverged(Offset::MAX), "the original begins later");
    pair.catch_up();

    let end = pair.original.end_offset();
    pair.copy.inherit_state_from(&pair.original).unwrap();
    assert_eq!((pair.copy.start_offset(), pair.copy.end_offset()), (Offset(25), end));
    assert_eq!(pair.copy.end_offset_for_epoch(LeaderEpoch(4)), Some((LeaderEpoch(4), end)));
    assert_eq!(pair.copy.active_producers(), pair.original.active_producers());

    let old = pair.dir.path().join("t-0.1-delete");
    let new = pair.dir.path().join("t-0");
    pair.original.rename(&old).unwrap();
    pair.copy.rename(&new).unwrap();
    pair.append(5, 3);
    pair.catch_up();
    assert_eq!(content(&pair.copy), content(&pair.original), "both work after the rename");

    pair.copy.flush(NOW).unwrap();
    let before = content(&pair.copy);
    drop(pair.copy);
    assert_eq!(content(&open(new, Offset(25))), before);
}

#[test]
fn lagging_copy_cannot_replace_the_original() {
    let mut pair = LogPair::new();
    pair.append(1, 2);
    pair.catch_up();
    pair.append(1, 1);

    assert!(pair.copy.inherit_state_from(&pair.original).is_err());
}

#[test]
fn copy_is_truncated_to_the_diverging_offset() {
    let mut pair = LogPair::new();
    pair.append(1, 10);
    pair.append(2, 10);
    pair.catch_up();
    assert!(!pair.truncate_if_diverged(Offset::MAX));

    pair.original.truncate_to(Offset(14), NOW).unwrap();
    pair.append(3, 10);
    assert!(pair.truncate_if_diverged(Offset::MAX));
    assert_eq!(pair.copy.end_offset(), Offset(14));
    pair.catch_up();

    // Offsets from 18 on are rewritten in the same epoch. Epochs cannot reveal that, so the caller passes the
    // offset.
    pair.original.truncate_to(Offset(18), NOW).unwrap();
    pair.append(3, 20);
    assert!(pair.truncate_if_diverged(Offset(18)));
    pair.catch_up();
    assert_eq!(content(&pair.copy), content(&pair.original));

    pair.original.truncate_fully_and_start_at(Offset(5), NOW).unwrap();
    pair.append(7, 2);
    assert!(pair.truncate_if_diverged(Offset(5)));
    assert_eq!(pair.copy.end_offset(), Offset(5));
}

#[test]
fn pending_deletions_follow_a_directory_rename() {
    let mut pair = LogPair::new();
    pair.append(1, 30);
    pair.original.advance_start_offset(Offset(25)).unwrap();
    assert!(pair.original.drop_below_start(NOW).unwrap() > 0);

    let to = pair.dir.path().join("elsewhere");
    pair.original.rename(&to).unwrap();
    pair.original.purge(i64::MAX).unwrap();

    let remaining = std::fs::read_dir(&to)
        .unwrap()
        .filter(|entry| entry.as_ref().unwrap().file_name().to_string_lossy().ends_with(".deleted"));
    assert_eq!(remaining.count(), 0);
}
