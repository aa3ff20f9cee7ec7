//! A missing pack costs only its own records, and none while the source cluster has them.

use std::ops::Range;

use futures::future::{BoxFuture, ready};
use ottla_log::{Log, LogConfig, Opening};
use ottla_quorum::MetadataImage;

use super::*;
use crate::protocol::ProblemKind;
use crate::restore::{DownloadTarget, VerifyOptions, download, verify};
use crate::state::{LostRange, lost_ranges};

/// A replica whose restore allows damage.
struct ConsentingLog {
    log: Log,
    lost: Vec<String>,
}

impl DownloadTarget for ConsentingLog {
    fn append(&mut self, _: usize, batches: Bytes) -> Result<(), BackupError> {
        self.log.append_as_follower(batches, TERMS.now).map(drop).map_err(BackupError::unavailable)
    }

    fn accept_loss(
        &mut self,
        _: usize,
        offsets: Range<Offset>,
        _: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        self.lost.push(format!("{}..{}", offsets.start, offsets.end));
        Box::pin(ready(Ok(())))
    }
}

fn lost(start: i64, end: i64) -> LostRange {
    LostRange { topic: "t".into(), partition: 0, offsets: Offset(start)..Offset(end) }
}

fn remove_pack(backup: &Backup, extent: usize) {
    backup.store.remove(&backup.repository.pack_key(backup.newest().packs().nth(extent).unwrap()));
}

/// Returns the number of its steps.
fn audit_pass(backup: &mut Backup) -> usize {
    let mut steps = 0;
    loop {
        let report = block_on(backup.coordinator.next_audit().unwrap().run()).unwrap();
        let ends_pass = report.ends_pass();
        backup.coordinator.repair(report);
        steps += 1;
        if ends_pass {
            return steps;
        }
    }
}

#[test]
fn transactions_around_a_lost_pack_keep_their_outcome() {
    let mut backup = Backup::new(1, settings());
    backup.log().append_transactional(1, "committed");
    backup.log().append_transactional(2, "aborted");
    backup.log().append_transactional(3, "aborted-later");
    backup.point();
    backup.log().end_transaction(1, true);
    backup.log().end_transaction(2, false);
    backup.log().append_transactional(2, "lost");
    backup.point_with("lost");
    backup.log().append_transactional(2, "next");
    backup.log().end_transaction(2, true);
    backup.log().end_transaction(3, false);
    backup.point();
    remove_pack(&backup, 1);

    assert_fails(backup.plan(NEWEST), &["t-0 (offsets 3 to 6)", "ottla.restore.allow.damaged"]);
    let terms = RestoreTerms { allows_damaged: true, ..TERMS };
    let plan = block_on(backup.repository.plan_cluster(&backup.newest(), terms)).unwrap();
    assert_eq!(plan.lost, [lost(3, 7)]);

    let disk = Arc::new(FaultyDisk::in_memory());
    let log = Log::open(
        Path::new("/logs/t-0").to_owned(),
        LogConfig::default(),
        disk,
        Opening::default(),
        TERMS.now,
    )
    .unwrap();
    let mut target = ConsentingLog { log, lost: Vec::new() };
    let partition = &plan.partitions[&key(0)];
    let results =
        block_on(download(&backup.repository, &[(partition, partition.offsets.clone())], &mut target));
    assert_eq!(results, Ok(vec![Ok(())]));
    assert_eq!(target.lost, ["3..7"]);
    assert_eq!(target.log.first_open_offset(), None);

    let read = |offset: Offset| {
        let records = target.log.read(offset, 1, Offset::MAX, true).unwrap().records.read().unwrap();
        committed(offset, &records, &target.log.aborted_transactions(offset, offset.plus(1)).unwrap())
    };
    assert_eq!((0..10).map(Offset).filter_map(read).collect::<Vec<_>>(), ["0:committed", "7:next"]);
    assert_eq!(partition.read_replacement(Offset(4)).unwrap().next.offset, Offset(7));
}

#[test]
fn adjacent_losses_share_one_metadata_entry() {
    let mut image = MetadataImage::default();
    for range in [lost(0, 2), lost(2, 5), lost(7, 8)] {
        let entry = range.entry(&image).unwrap();
        image.apply(&entry.record()).unwrap();
    }

    assert_eq!(lost(2, 5).entry(&image), None);
    assert_eq!(crate::state::values(&image, "t").unwrap().len(), 2);
    assert_eq!(lost_ranges(&image), [lost(0, 5), lost(7, 8)]);
}

#[test]
fn the_audit_finds_a_pack_on_any_page_and_only_that_is_uploaded_again() {
    // Each read of eight batches fills a pack.
    let settings = BackupSettings { pack_bytes: 500, retention_ms: 86_400_000, ..settings() };
    let mut backup = Backup::new(1, settings);
    for _ in 0..60 {
        (0..160).for_each(|_| backup.log().append("x"));
        backup.point();
    }
    let check = |backup: &Backup| {
        let options = VerifyOptions { max_bytes: 1, progress: &|_, _| () };
        block_on(verify(&backup.repository, &backup.plan(NEWEST).unwrap(), options))
    };
    remove_pack(&backup, 1100);
    assert_fails(check(&backup), &["is missing", "offsets 8800 to 8807"]);

    assert_eq!(audit_pass(&mut backup), 2);
    assert!(backup.coordinator.problems().contains_key(&ProblemKind::MissingPacks));
    let repaired = backup.point().sequence;

    assert_eq!(backup.newest().packs().filter(|it| it.sequence == repaired).count(), 1);
    assert!(backup.coordinator.problems().is_empty());
    check(&backup).unwrap();
}

#[test]
fn a_missing_pack_of_a_compacted_log_is_replaced_by_a_new_copy() {
    let mut backup = Backup::new(1, settings());
    backup.log().append("k=old");
    backup.point_with("k=new");
    backup.log().clean(0..1);
    remove_pack(&backup, 0);

    audit_pass(&mut backup);
    assert!((0..5).any(|_| backup.try_point().unwrap().problem.is_none()));
    assert_eq!(backup.restored(NEWEST), "1:k=new");
}

#[test]
fn a_missing_point_is_bridged_by_a_new_catalog() {
    let mut backup = Backup::new(1, BackupSettings { retention_ms: 3_600_000, ..settings() });
    let [_, missing, _] = ["a", "b", "c"].map(|it| backup.point_with(it));
    backup.store.remove(&backup.repository.point_key(missing.sequence));

    audit_pass(&mut backup);
    backup.point();
    assert_eq!(backup.restored(NEWEST), "0:a 1:b 2:c");
}
