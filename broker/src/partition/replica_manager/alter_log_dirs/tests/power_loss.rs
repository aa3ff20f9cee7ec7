//! Power loss at every step of a move.

use ottla_log::testing::FaultyDisk;

use super::{Fixture, NOW};

const DURABLE: &[(&str, &str)] = &[("log.flush.interval.messages", "1"), ("log.segment.bytes", "1048576")];

/// Cuts the power after `changes` disk operations of a move. After the restart, each committed record must
/// exist exactly once, and the move must complete. Returns whether it had finished before the power loss.
fn power_cut(overrides: &[(&str, &str)], changes: usize, seed: u64, append_every: usize) -> bool {
    let mut fixture = Fixture::new(overrides);
    (0..10).for_each(|_| assert!(fixture.append()));
    fixture.partition().flush(NOW).unwrap();
    fixture
        .partitions
        .directories()
        .iter()
        .for_each(|directory| fixture.partitions.sync_new_partitions(directory));
    fixture.partitions.checkpoint_all().unwrap();

    let durable = fixture.partition().leadership().durable_acks;
    let mut committed = 10;
    fixture.disk.fail_after_changes(Some(changes));
    let began = fixture.move_to(1).is_ok();
    let mut finished = false;
    for at in 0..60 {
        if !began || fixture.partitions.directories().iter().any(|directory| directory.is_offline()) {
            break;
        }
        finished = fixture.step().is_none();
        fixture.confirm_assignments();
        if at % append_every == 0 {
            fixture.append();
        }
        if durable {
            committed = committed.max(usize::try_from(fixture.partition().high_watermark().0).unwrap());
        }
    }

    let image = fixture.image.clone();
    fixture.partitions = Fixture::new(&[]).partitions;
    fixture.disk.fail_after_changes(None);
    fixture.disk.cut_power(seed).unwrap();
    fixture.disk = FaultyDisk::new(fixture.dir.path()).unwrap();
    fixture.image = image;
    let files: Vec<_> = (0..3).flat_map(|directory| fixture.files(directory)).collect();
    fixture.reload();

    let recovered = fixture.values();
    assert!(recovered.len() >= committed, "{} of {committed} are left of {files:#?}", recovered.len());
    assert_eq!(recovered, fixture.expected[..recovered.len()]);
    let log_count = |directory| fixture.names(directory).iter().filter(|name| *name == "t-0").count();
    assert_eq!((0..3).map(log_count).sum::<usize>(), 1, "there is one log");

    fixture.expected.truncate(recovered.len());
    fixture.confirm_assignments();
    if fixture.is_stored_in(0) && fixture.step().is_none() {
        fixture.move_to(1).unwrap();
    }
    assert!(fixture.finish(4) && fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
    finished
}

#[test]
fn power_loss_at_any_step_leaves_one_log_with_all_committed_records() {
    let fixed_seed = std::env::var("OTTLA_SEED").ok().map(|seed| seed.parse::<u64>().unwrap());
    for (overrides, append_every) in [(DURABLE, 1), (DURABLE, 7), (&[], 3)] {
        let mut finished = false;
        for changes in 0..400 {
            let seeds = fixed_seed.map_or(vec![0, 1, 2], |seed| vec![seed]);
            finished = seeds.into_iter().all(|seed| {
                std::panic::catch_unwind(|| power_cut(overrides, changes, seed, append_every)).unwrap_or_else(
                    |panic| {
                        eprintln!(
                            "failed with OTTLA_SEED={seed}, {changes} changes, an append every {append_every}"
                        );
                        std::panic::resume_unwind(panic)
                    },
                )
            });
            if finished {
                break;
            }
        }
        assert!(finished, "the last run finished its move");
    }
}
