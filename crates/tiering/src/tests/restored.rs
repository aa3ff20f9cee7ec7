//! Records restored from a backup are uploaded to tiered storage newest first, while new records are uploaded
//! as usual.

use super::*;

/// Offsets 0 to 9 are in a backup, and 10 and 11 are in the tier.
fn restoring() -> (TieringFixture, Log) {
    let config = LogConfig {
        retention_ms: 1,
        is_downloading_backup: true,
        retention_hold_epoch: Some(LeaderEpoch(7)),
        ..replica(&[], 1).config().clone()
    };
    let open_options =
        LogOpenOptions { restored_range: Some((Offset(0), Offset(10))), ..LogOpenOptions::default() };
    let mut log =
        Log::open("/data/t-0".into(), config, Arc::new(FaultyDisk::in_memory()), open_options, NOW).unwrap();
    log.append_as_follower(batches(10..12, 7).concat().into(), NOW).unwrap();
    log.roll(NOW).unwrap();
    log.flush(NOW).unwrap();

    let mut tier = TieringFixture::new();
    tier.offload(&mut log);
    (tier, log)
}

fn import(
    tier: &mut TieringFixture,
    log: &mut Log,
    start: i64,
    open_transactions: &[(i64, Offset)],
    content: &[Bytes],
) {
    let offsets = Offset(start)..tier.remote.contiguous_start(log.backup_end());
    let mut prefix = log.begin_staging(&offsets, open_transactions, NOW).unwrap();
    prefix.push(&content.concat().into()).unwrap();
    let mut staged = prefix.into_staged().unwrap();
    while let Some((export, _)) = staged.export_next().unwrap() {
        tier.upload(export);
    }

    assert_eq!(tier.remote.contiguous_start(log.backup_end()), offsets.start);
    let epochs = tier.remote.missing_epochs(&Lineage::of(&log.view()));
    log.prepend_epochs(log.generation(), &epochs);
}

#[test]
fn gaps_epochs_and_aborted_transactions_span_the_chunks() {
    let (mut tier, mut log) = restoring();
    let older = vec![transactional(1, 5), transactional(2, 6)];
    let newer = [vec![marker(5, 6, false), marker(6, 5, false)], batches(8..10, 2)].concat();
    import(&mut tier, &mut log, 4, &[(5, Offset(1)), (6, Offset(2))], &newer);
    import(&mut tier, &mut log, 0, &[], &older);

    tier.assert_reads(&log, 0, &[older, newer, batches(10..12, 7)].concat());
    assert_eq!(tier.aborted(&log, 0..2).unwrap(), [5]);
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(2)), Some((LeaderEpoch(2), Offset(10))));
}

#[test]
fn no_read_has_both_copies_of_a_repeated_abort_marker() {
    let (mut tier, mut log) = restoring();
    let empty_batch = |offset| BatchBuilder::new(offset).leader_epoch(0).build();
    let replaced = [transactional(0, 5), marker(1, 5, false), empty_batch(2), empty_batch(3)];
    let intact = [vec![marker(4, 5, false)], batches(5..10, 0)].concat();
    import(&mut tier, &mut log, 4, &[(5, Offset(0))], &intact);
    import(&mut tier, &mut log, 0, &[], &replaced);

    assert_eq!(tier.read(&log, 1, MIB).unwrap().next_offset, Offset(4));
    assert_eq!(tier.read(&log, 2, MIB).unwrap().next_offset, Offset(10));
    assert_eq!(tier.aborted(&log, 2..10).unwrap(), [5]);
}

#[test]
fn nothing_expires_during_the_download_or_while_retention_is_suspended() {
    let (mut tier, mut log) = restoring();
    assert_eq!(tier.view(&log).log_start_after_retention(), Offset(0));

    import(&mut tier, &mut log, 0, &[], &batches(0..10, 0));
    log.update_config(LogConfig { is_downloading_backup: false, ..log.config().clone() });
    assert_eq!(tier.view(&log).log_start_after_retention(), Offset(0));

    log.update_config(LogConfig { retention_hold_epoch: None, ..log.config().clone() });
    assert_eq!(tier.view(&log).log_start_after_retention(), Offset(12));
}
