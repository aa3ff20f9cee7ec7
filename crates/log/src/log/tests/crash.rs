//! Seeded power losses and random operations, checked against a model. Set `OTTLA_SEED` to replay a run.

use crate::config::LogConfig;
use crate::log::harness::{LogHarness, Op};
use crate::testing::{LogInvariant, Rng, with_invariant_disabled};
use proptest::prelude::*;
use std::panic::{AssertUnwindSafe, catch_unwind};

const SEEDS: u64 = 1000;

fn small_config(compact: bool, segment_bytes: u32) -> LogConfig {
    LogConfig {
        segment_bytes,
        index_interval_bytes: 300,
        retention_ms: -1,
        retention_bytes: 12_000,
        compact,
        ..LogConfig::default()
    }
}

/// Runs two rounds of random operations, each followed by a power loss and recovery.
fn power_cut(seed: u64) {
    power_cut_with(seed, false);
}

fn power_cut_with(seed: u64, compact: bool) {
    let mut rng = Rng::new(seed);
    let segment_bytes = 5_000 + u32::try_from(rng.below(5_000)).unwrap();
    let mut harness = LogHarness::new(small_config(compact, segment_bytes));

    for _ in 0..2 {
        for _ in 0..10 + rng.below(50) {
            harness.apply(&Op::random(&mut rng));
        }
        harness.lose_power(rng.next_u64());
        harness.check_after_crash();
    }

    harness.apply(&Op::CloseAndOpen);
    harness.check();
}

#[test]
fn power_cuts_leave_a_prefix_with_everything_flushed() {
    if let Ok(seed) = std::env::var("OTTLA_SEED") {
        return power_cut(seed.parse().expect("OTTLA_SEED is a number"));
    }

    let threads = 4;
    std::thread::scope(|scope| {
        for first in 0..threads {
            scope.spawn(move || (first..SEEDS).step_by(4).for_each(run_and_report_seed));
        }
    });
}

/// A compacted log syncs before each roll, so it needs no marker to stay a gapless prefix.
#[test]
fn power_cuts_leave_no_gap_in_a_compacted_log() {
    for seed in 0..200 {
        assert!(catch_unwind(|| power_cut_with(seed, true)).is_ok(), "failed with seed {seed}");
    }
}

fn run_and_report_seed(seed: u64) {
    if let Err(panic) = catch_unwind(|| power_cut(seed)) {
        eprintln!("failed with OTTLA_SEED={seed}");
        std::panic::resume_unwind(panic);
    }
}

/// Mutation test: the power loss test must fail if recovery does not truncate.
#[test]
fn power_cut_test_fails_if_recovery_does_not_truncate() {
    let hook = std::panic::take_hook();
    std::panic::set_hook(Box::new(|_| {}));

    let detected = (0..100)
        .filter(|seed| {
            with_invariant_disabled(LogInvariant::TruncateCorrupt, || {
                catch_unwind(AssertUnwindSafe(|| power_cut(*seed))).is_err()
            })
        })
        .count();
    std::panic::set_hook(hook);

    assert!(detected >= 15, "only {detected} of 100 power cuts were noticed");
}

/// Returns how many recoveries started at a resume point (a checkpoint within the active segment). The
/// harness compares each with a full recovery.
fn power_cuts_with_resume_points(seed: u64) -> usize {
    let mut rng = Rng::new(seed);
    let segment_bytes = 10_000 + u32::try_from(rng.below(40_000)).unwrap();
    let mut harness = LogHarness::new(LogConfig { flush_bytes: 1, ..small_config(false, segment_bytes) });

    for _ in 0..2 {
        for _ in 0..10 + rng.below(50) {
            harness.step_with_resume_points(&mut rng);
        }
        harness.lose_power(rng.next_u64());
        harness.check_after_crash();
    }
    harness.resumed_recoveries
}

#[test]
fn resumed_recoveries_equal_full_recoveries() {
    if let Ok(seed) = std::env::var("OTTLA_SEED") {
        power_cuts_with_resume_points(seed.parse().expect("OTTLA_SEED is a number"));
        return;
    }

    let run = |seed| {
        catch_unwind(|| power_cuts_with_resume_points(seed))
            .unwrap_or_else(|_| panic!("failed with OTTLA_SEED={seed}"))
    };
    let resumed: usize = (0..500).map(run).sum();
    println!("{resumed} recoveries started at a resume point");
    assert!(resumed >= 500);
}

fn op() -> impl Strategy<Value = Op> {
    any::<u64>().prop_map(|seed| Op::random(&mut Rng::new(seed)))
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 150, failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn any_operations_leave_the_log_equal_to_the_model(ops in prop::collection::vec(op(), 1..80), size in 5_000u32..9_000) {
        let mut harness = LogHarness::new(small_config(false, size));
        for op in &ops {
            harness.apply(op);
        }
        harness.check();

        harness.apply(&Op::KillAndOpen);
        harness.check();
        harness.apply(&Op::CloseAndOpen);
        harness.check();
    }
}
