//! Damaged and missing objects.

use super::*;

/// Every bit flip, every inverted byte and every truncation, each with a description.
fn corruptions(intact: &[u8]) -> impl Iterator<Item = (String, Vec<u8>)> {
    (0..intact.len()).flat_map(move |position| {
        let flipped = [1, 2, 4, 8, 16, 32, 64, 128, 255].map(|mask| {
            let mut damaged = intact.to_vec();
            damaged[position] ^= mask;
            (format!("byte {position} xor {mask}"), damaged)
        });
        flipped.into_iter().chain([(format!("length {position}"), intact[..position].to_vec())])
    })
}

#[test]
fn any_damaged_byte_of_a_segment_gives_an_error_or_the_right_batches() {
    let all = [batches(0..6, 1), batches(6..12, 3)].concat();
    let (tier, log) = TieringFixture::of(&all, 4);
    let key = tier.keys(1).log;

    for (corruption, damaged) in corruptions(&tier.object(&key)) {
        tier.put(&key, damaged);
        tier.clear_cache();

        let mut errors = 0;
        for (from, index) in (4..8).zip(4..) {
            match tier.read(&log, from, MIB) {
                Ok(found) => {
                    let end = usize::try_from(found.next_offset.0).unwrap();
                    assert!(
                        end > index && found.batches == all[index..end].concat(),
                        "{corruption}, from {from}"
                    );
                }
                Err(error) => {
                    assert!(
                        error.is_corruption() && error.to_string().contains(&key),
                        "{corruption}: {error}"
                    );
                    errors += 1;
                }
            }
        }
        assert!(errors > 0, "{corruption} is not detected");
    }
}

#[test]
fn a_damaged_offset_index_does_not_change_what_is_read() {
    let all = sized_batches(0..4, 0, 66_000);
    let (tier, log) = TieringFixture::of(&all, 4);
    let key = tier.keys(0).indexes;

    // The object starts with the three entries of the offset index.
    for (corruption, damaged) in corruptions(&tier.object(&key)[..24]) {
        tier.put(&key, damaged);
        tier.clear_cache();
        assert!(tier.read(&log, 2, 1).unwrap().batches == all[2], "{corruption}");
    }
}

#[test]
fn a_damaged_object_is_not_kept_in_the_cache() {
    let (tier, log) = TieringFixture::of(&[transactional(0, 7), marker(1, 7, false)], 2);
    let read = || tier.read(&log, 0, MIB).and_then(|_| tier.aborted(&log, 0..2));
    let keys = tier.keys(0);

    for key in [keys.manifest, keys.log, keys.indexes] {
        let intact = tier.object(&key);
        tier.put(&key, vec![0x55; intact.len()]);
        tier.clear_cache();
        assert!(matches!(read(), Err(TieringError::Unreadable { object, .. }) if object == key), "{key}");

        tier.put(&key, intact);
        assert_eq!(read(), Ok(vec![7]), "{key}");
    }
}

#[test]
fn a_missing_segment_is_never_skipped() {
    let (mut tier, log) = TieringFixture::of(&batches(0..3, 0), 1);
    block_on(tier.segments.delete(&[tier.segment(1)])).unwrap();
    let error = tier.read(&log, 1, MIB).unwrap_err();
    assert!(!error.is_corruption() && error.to_string().contains(&tier.keys(1).manifest), "{error}");

    tier.set_state(&tier.segment(1), DeleteStarted);
    let missing = TieringError::NoSegment(Offset(1));
    assert_eq!(tier.read(&log, 1, MIB).unwrap_err(), missing);
    assert_eq!(tier.aborted(&log, 0..1).unwrap_err(), missing);
    assert_eq!(block_on(tier.reader(&log).find_timestamp(TimestampMs(1))).unwrap_err(), missing);
}
