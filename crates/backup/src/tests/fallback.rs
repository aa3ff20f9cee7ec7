//! A restored cluster's own backup stands in for the restored records, and serves nothing beyond them.

use super::*;
use crate::restore::PartitionPlan;

#[test]
fn the_restored_part_ends_within_an_extent() {
    let mut backup = BackupFixture::new(1, settings());
    backup.log().append("a");
    backup.log().append_transactional(1, "aborted");
    backup.log().end_transaction(1, false);
    backup.log().append("b");
    backup.log().append_transactional(2, "new");
    backup.append_and_create_point("new");
    let catalog = backup.newest_catalog();

    let part = PartitionPlan::restored_part(&catalog, key(0), Offset(4)).unwrap();

    let slice = block_on(part.read(&backup.repository, Offset::ZERO, None)).unwrap();
    assert_eq!((batches(&slice.batches).count(), slice.next.offset), (4, Offset(4)));
    assert_eq!(
        backup.records(&RestorePlan { partitions: [(key(0), part.clone())].into(), ..Default::default() }),
        "0:a 3:b"
    );

    backup.store.remove(&backup.repository.pack_key(catalog.packs().next().unwrap()));
    let (filler, lost) = block_on(part.read_past_corruption(&backup.repository, Offset::ZERO)).unwrap();
    assert_eq!(lost, Offset(0)..Offset(4));
    assert_eq!(batches(&filler.batches).last().unwrap().unwrap().header.next_offset(), 4);
}

#[test]
fn a_backup_that_lacks_restored_records_is_no_substitute() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");

    assert_eq!(PartitionPlan::restored_part(&backup.newest_catalog(), key(0), Offset(2)), None);
}

#[test]
fn offsets_are_lost_only_if_all_of_their_extents_are_damaged() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.append_and_create_point("b");
    let part = PartitionPlan::restored_part(&backup.newest_catalog(), key(0), Offset(2)).unwrap();
    super::losses::remove_pack(&backup, 0);

    for (end, is_intact) in [(1, false), (2, true)] {
        let offsets = Offset(0)..Offset(end);
        assert_eq!(block_on(part.has_intact_part(&backup.repository, &offsets)), Ok(is_intact));
    }
}
