//! Deterministic, single-threaded simulation of whole clusters from a seed. It runs the production code of
//! the quorum, controller, broker lifecycle, partitions, reassignments, log directory moves, fetchers,
//! coordinators and inter-broker requests. Only clocks, disks and the network are simulated
//! (`ottla_testkit`). `faults` injects failures, and `checker` checks the invariants after every event. After
//! the faults end, the cluster must converge.
//!
//! - `OTTLA_SIMULATION_SEED=n` replays one seed and prints its trace.
//! - `OTTLA_SIMULATION_SEEDS=n` runs `n` seeds, starting at `OTTLA_SIMULATION_FIRST`. The default is a fresh
//!   seed, which CI derives from the commit (`OTTLA_FRESH_SEED`).
//! - `OTTLA_SIMULATION_TRANSACTIONS=1` enables transactions in every run.

mod actors;
mod broker;
mod checker;
mod client;
mod coordinator;
mod faults;
mod handovers;
mod keyed;
mod last_replica;
mod members;
mod node;
mod packet;
mod policy_changes;
mod reassignments;
mod senders;
mod slow_disks;
mod topics;
mod world;

use std::time::Instant;

use ottla_common::fault_injection::{Invariant, with_disabled};
use ottla_log::testing::{LogInvariant as LogRule, with_invariant_disabled as breaking_log};
use ottla_quorum::testing::{RaftInvariant as QuorumRule, with_disabled as breaking_quorum};
use ottla_testkit::seeds::{SeedGuard, env_number, fresh, from_environment};

use world::SimulatedCluster;

const SEED: &str = "OTTLA_SIMULATION_SEED";
/// The minimum number of events before the faults end.
const MIN_EVENTS: u64 = 5_000;
/// The number of seeds in the fast tier. There is no time limit, so that a slow machine finds the same
/// failures.
const DEFAULT_SEED_COUNT: u64 = 30;
/// An injected bug must be detected within this many seeds.
const MAX_SEEDS_TO_DETECT: u64 = 3_000;

/// The variant of a run: an injected bug, or a special workload without one. Quorum bugs are injected in
/// `ottla_quorum`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Scenario {
    Baseline,
    /// Bug: the leader acknowledges a write before it is replicated.
    AckUnreplicated,
    /// Bug: a follower fetches from its log end without truncating a divergent tail.
    NoTruncation,
    /// Bug: unsynced writes are treated as durable.
    CountUnsynced,
    /// Bug: the leader ignores adding replicas in the effective min ISR, while the controller counts them.
    IgnoreAddingReplicas,
    /// Bug: truncation does not move the cleaner checkpoint back.
    StaleCleanerCheckpoint,
    /// Bug: the high watermark confirms an offset commit regardless of the leader epoch.
    IgnoreLeaderEpoch,
    /// Transactions and a consumer group.
    Transactions,
    /// A share group and a streams group.
    ShareAndStreams,
    /// Bug: a leader appends a transaction's first batch without verifying it with the coordinator.
    NoVerification,
    /// Bug: in transaction version 1, an EndTxn arrives during the next transaction.
    LateEndTxn,
    /// Bug: a coordinator returns a stable offset without confirming that it is still the leader.
    NoLeadershipCheck,
    /// A cluster of 30 brokers instead of three or four.
    LargeCluster,
    /// A cluster of 30 brokers whose only fault is that the standby controllers pause.
    StalledQuorum,
    /// Transactions without node failures, where the coordinator often misses a leader change.
    MovingCoordinator,
    /// Transactions, a compacted topic and a backup.
    Backup,
    /// Half of the faults are slow or stalled disks.
    SlowDisks,
    /// Every run has the topic whose cleanup policy changes, and the rolls of releases up to 0.2.0.
    PolicyChanges,
    /// Most faults stop a partition's followers, and then cut its leader's power. ELR is always enabled.
    LastReplica,
    /// Bug: the same with ELR disabled, held to the same guarantee.
    LastReplicaWithoutElr,
}

impl Scenario {
    const TRANSACTION_BUGS: [Self; 3] = [Self::NoVerification, Self::LateEndTxn, Self::NoLeadershipCheck];

    fn strands_leaders(self) -> bool {
        matches!(self, Self::LastReplica | Self::LastReplicaWithoutElr)
    }

    fn needs_transactions(self) -> bool {
        matches!(self, Self::Transactions | Self::ShareAndStreams | Self::MovingCoordinator | Self::Backup)
            || Self::TRANSACTION_BUGS.contains(&self)
    }
}

/// An additional topic that only some runs have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ExtraTopic {
    Nothing,
    /// A topic that starts with one replica.
    Growing,
    /// A compacted topic whose logs get truncated below the cleaner checkpoint.
    Compacted,
    /// A topic that transactions write to and a consumer group subscribes to.
    Transactions,
    /// A topic whose cleanup policy changes, and whose replicas move and crash together.
    Changing,
}

/// The configuration of a simulated cluster.
#[derive(Debug, Clone, Copy)]
struct Settings {
    voters: i32,
    fsyncs_before_ack: bool,
    elr: bool,
    /// Whether retention deletes old records.
    has_retention: bool,
    /// Whether a broker delays its shutdown while the cluster cannot stay available without it.
    delays_shutdown: bool,
    /// The number of log directories per node, each on its own disk.
    directories: usize,
    extra_topic: ExtraTopic,
    /// Whether the transactional topic is compacted, with a short retention for markers.
    cleans_markers: bool,
    /// Whether followers leave gaps between their segments, as releases up to 0.2.0 do.
    rolls_with_gaps: bool,
    /// Whether recovery points are checkpointed every minute, as by default, instead of every five seconds.
    checkpoints_rarely: bool,
    /// The level of `transaction.version`. At level 0 the log does not record a transaction's version, and a
    /// new coordinator assumes version 1.
    transaction_version: i16,
    scenario: Scenario,
}

ottla_testkit::counters! {
    /// Event counts, used to check the coverage of a run.
    struct Counters {
        // The number of seeds run.
        schedules,
        events,
        elections,
        leader_changes,
        truncations,
        snapshots,
        // ISR shrinks.
        shrinks,
        isr_expansions,
        // Shutdowns that the controller approved.
        permits,
        planned_stops,
        acked,
        deletions,
        commits,
        // Group coordinator loads.
        loads,
        refused_commits,
        generations,
        member_commits,
        member_deaths,
        // Successful LeaveGroup requests.
        departures,
        committed_transactions,
        aborted_transactions,
        abandoned_transactions,
        // Runs whose logs were checked against the transaction model.
        compared_ledgers,
        broker_requests,
        // Moves of the transaction coordinator.
        handovers,
        acquired_partitions,
        group_conversions, acquired_tasks, finished_records, redeliveries,
        kills,
        power_cuts,
        last_replica_power_cuts,
        pauses,
        // Network partitions.
        cuts,
        full_disks,
        new_disks,
        voter_changes,
        reassignments,
        replication_factor_increases_from_one,
        cleanings,
        policy_changes,
        // Completed moves of the topic whose policy changes.
        moves_to_new_replicas,
        crashes_of_all_replicas,
        // Rolled segments whose records a replica has lost.
        lost_segments,
        // Logs in which recovery kept a gap that it could not explain.
        unverified_gaps,
        // Truncations below the cleaner checkpoint.
        truncations_below_clean,
        moves,
        canceled_moves,
        resumed_moves,
        broken_disks,
        stops,
        // Dropped packets.
        lost,
        // Duplicated packets.
        doubled,
        exempt_partitions,
        restored_points, complete_points,
        fetches_during_slow_work, stall_handovers, stall_rejoins,
    }
}

impl Counters {
    /// Whether every common kind of event has occurred.
    fn all_happened(&self) -> bool {
        let never = |(_, value): &(_, u64)| *value == 0;
        let rare = [
            "doubled",
            "lost",
            "exempt_partitions",
            "last_replica_power_cuts",
            "acquired_tasks",
            "finished_records",
            "redeliveries",
            "restored_points",
            "complete_points",
            "fetches_during_slow_work",
            "stall_handovers",
            "stall_rejoins",
        ];
        !self.values().into_iter().filter(|(name, _)| !rare.contains(name)).any(|value| never(&value))
    }
}

fn run(seed: u64, scenario: Scenario) -> Result<Counters, String> {
    let prints_trace = env_number(SEED).is_some();
    let run = || SimulatedCluster::new(seed, scenario, prints_trace)?.run().map(|(counters, _)| counters);
    match scenario {
        Scenario::IgnoreAddingReplicas => with_disabled(Invariant::CountAddingReplicas, run),
        Scenario::StaleCleanerCheckpoint => breaking_log(LogRule::ResetCleanerOffset, run),
        Scenario::IgnoreLeaderEpoch => with_disabled(Invariant::CheckLeaderEpoch, run),
        _ => run(),
    }
}

#[test]
fn a_cluster_loses_no_data_and_converges() {
    if std::env::var("OTTLA_SIMULATION_LOG").is_ok() {
        drop(tracing_subscriber::fmt().with_writer(std::io::stdout).without_time().try_init());
    }

    let first = env_number("OTTLA_SIMULATION_FIRST").unwrap_or_else(fresh);
    let seeds = from_environment("OTTLA_SIMULATION", first, DEFAULT_SEED_COUNT);
    println!("seeds from {first} on");

    let is_baseline = env_number("OTTLA_SIMULATION_TRANSACTIONS").is_none();
    let start = Instant::now();
    let mut total = Counters::default();
    let is_covered = |total: &Counters| seeds.len() < 50 || !is_baseline || total.all_happened();

    // A few hundred seeds can miss the rarest event by chance. The run then continues until it happens.
    let extra = (first..).skip(seeds.len()).take(1_500);
    for (done, seed) in seeds.iter().copied().chain(extra).enumerate() {
        if done >= seeds.len() && is_covered(&total) {
            break;
        }

        let _seed_guard = SeedGuard(SEED, seed);
        match run(seed, if is_baseline { Scenario::Baseline } else { Scenario::Transactions }) {
            Ok(counters) => total.add(&counters),
            Err(violation) => panic!("{SEED}={seed}: {violation}"),
        }
        if total.schedules % 500 == 0 {
            println!("{:?} {total:?}", start.elapsed());
        }
    }

    println!("{:?} {total:?}", start.elapsed());
    assert!(is_covered(&total), "an event type was never exercised: {total:?}");
}

/// Runs `seed_count` seeds, unless the environment sets another number, and panics at the first violation.
fn run_seeds(scenario: Scenario, seed_count: u64) -> Counters {
    let first = env_number("OTTLA_SIMULATION_FIRST").unwrap_or_else(fresh);
    let mut total = Counters::default();
    for seed in from_environment("OTTLA_SIMULATION", first, seed_count) {
        let _seed_guard = SeedGuard(SEED, seed);
        total.add(&run(seed, scenario).unwrap_or_else(|violation| panic!("{SEED}={seed}: {violation}")));
    }

    println!("from seed {first} on: {total:?}");
    total
}

#[test]
fn slow_and_stalled_disks_lose_nothing_and_their_replicas_rejoin() {
    let total = run_seeds(Scenario::SlowDisks, DEFAULT_SEED_COUNT / 3);
    let events = [total.fetches_during_slow_work, total.stall_handovers, total.stall_rejoins];
    assert!(total.schedules < 100 || !events.contains(&0), "an event type was never exercised: {total:?}");
}

#[test]
fn share_groups_and_streams_groups_keep_their_invariants() {
    let total = run_seeds(Scenario::ShareAndStreams, DEFAULT_SEED_COUNT / 3);
    assert!(
        total.schedules < 50
            || ![total.acquired_tasks, total.finished_records, total.redeliveries].contains(&0)
    );
}

#[test]
fn detects_injected_share_group_and_streams_group_bugs() {
    use Invariant::{AcknowledgeAcquiredOnly, AwaitRevocation, AwaitTask, FenceShareLeader, LimitDeliveries};
    for invariant in [AwaitTask, AwaitRevocation, AcknowledgeAcquiredOnly, LimitDeliveries, FenceShareLeader]
    {
        assert_detected(&format!("{invariant:?}"), |seed| {
            let baseline = || run(seed, Scenario::ShareAndStreams);
            with_disabled(invariant, baseline)
                .or_else(|violation| baseline().map_or(Ok(Counters::default()), |_| Err(violation)))
        });
    }
}

#[test]
fn the_same_seed_produces_the_same_trace() {
    for (seed, scenario) in
        (0..9).zip([Scenario::Baseline, Scenario::Transactions, Scenario::ShareAndStreams].repeat(3))
    {
        let digest = || SimulatedCluster::new(seed, scenario, false)?.run().map(|(_, digest)| digest);
        let _seed_guard = SeedGuard(SEED, seed);
        assert_eq!(digest(), digest());
    }
}

/// Asserts that some seed fails with the injected bug, and passes without it.
fn assert_detected(bug: &str, run_with_bug: impl Fn(u64) -> Result<Counters, String>) {
    let first = env_number("OTTLA_SIMULATION_FIRST").unwrap_or(0);
    let fails = |seed: u64| {
        let violation = run_with_bug(seed).err()?;
        run(seed, Scenario::Baseline).is_ok().then_some((seed, violation))
    };
    let Some((seed, violation)) = (first..first + MAX_SEEDS_TO_DETECT).find_map(fails) else {
        panic!("{bug} is not detected by any seed")
    };
    println!("{bug}: seed {seed}: {violation}");
}

#[test]
fn detects_injected_replication_bugs() {
    for scenario in [
        Scenario::AckUnreplicated,
        Scenario::NoTruncation,
        Scenario::CountUnsynced,
        Scenario::IgnoreAddingReplicas,
    ] {
        assert_detected(&format!("{scenario:?}"), |seed| run(seed, scenario));
    }
}

#[test]
fn detects_injected_compaction_and_offset_commit_bugs() {
    for scenario in [Scenario::StaleCleanerCheckpoint, Scenario::IgnoreLeaderEpoch] {
        assert_detected(&format!("{scenario:?}"), |seed| run(seed, scenario));
    }
}

#[test]
fn detects_injected_coordinator_bugs() {
    for invariant in [Invariant::AwaitReplication, Invariant::RollBackFailedAppend] {
        assert_detected(&format!("{invariant:?}"), |seed| {
            with_disabled(invariant, || run(seed, Scenario::Baseline))
        });
    }
}

/// Like `assert_detected`, with transactions and a consumer group. `run_with_bug` receives the baseline run.
fn assert_detected_by_actors(
    bug: impl std::fmt::Debug,
    run_with_bug: impl Fn(u64, &dyn Fn() -> Result<Counters, String>) -> Result<Counters, String>,
) {
    assert_detected(&format!("{bug:?}"), |seed| {
        let baseline = || run(seed, Scenario::Transactions);
        run_with_bug(seed, &baseline)
            .or_else(|violation| baseline().map_or(Ok(Counters::default()), |_| Err(violation)))
    });
}

#[test]
fn detects_injected_transaction_bugs() {
    for scenario in Scenario::TRANSACTION_BUGS {
        assert_detected_by_actors(scenario, |seed, _| run(seed, scenario));
    }

    for invariant in [
        Invariant::ResumeMarkers,
        Invariant::RetryMarkers,
        Invariant::WriteMarkersViaGroupCoordinator,
        Invariant::AbortTimedOutTxns,
        Invariant::SkipDeletedPartitions,
    ] {
        assert_detected_by_actors(invariant, |_, baseline| with_disabled(invariant, baseline));
    }
}

#[test]
fn a_late_marker_is_found_within_200_seeds() {
    assert_detected_within_200_seeds(
        Invariant::FenceLateMarkers,
        Scenario::Transactions,
        &["has the offset", "shows"],
    );
}

#[test]
fn a_stale_coordinator_epoch_is_found_within_200_seeds() {
    let symptoms = ["current transaction coordinator is refused"];
    assert_detected_within_200_seeds(Invariant::DetectSkippedEpochs, Scenario::MovingCoordinator, &symptoms);
}

#[test]
fn a_fetch_session_that_misses_a_wakeup_or_a_change_is_found() {
    assert_detected_within_200_seeds(Invariant::WakeFetchSessions, Scenario::Baseline, &["was not woken"]);
    assert_detected_within_200_seeds(
        Invariant::MarkFetchSessionsDirty,
        Scenario::Baseline,
        &["a fetch session skips"],
    );
}

#[test]
fn transactions_survive_a_coordinator_that_moves_away_and_back() {
    let total = run_seeds(Scenario::MovingCoordinator, DEFAULT_SEED_COUNT / 10);
    assert!(total.schedules < 10 || total.handovers > 0);
}

#[test]
fn every_point_of_a_backup_restores_consistently() {
    let total = run_seeds(Scenario::Backup, DEFAULT_SEED_COUNT / 5);
    assert!(
        total.schedules < 10 || (total.schedules..total.restored_points).contains(&total.complete_points)
    );
}

#[test]
fn detects_injected_backup_bugs_within_200_seeds() {
    let find = |invariant, symptoms: &[&str]| {
        assert_detected_within_200_seeds(invariant, Scenario::Backup, symptoms);
    };
    find(Invariant::PauseTxnCoordinators, &["shows in", "has the offset"]);
    find(Invariant::CaptureCommittedOffsetsFirst, &["is beyond the data"]);
    find(
        Invariant::AwaitHighWatermarkInEpoch,
        &["was committed before", "is beyond the data", "shows in", "has the offset"],
    );
    find(Invariant::CompareBackupEpochs, &["its leader had", "no complete point"]);
}

/// The violation must have one of the `symptoms`, so that an unrelated bug does not count.
fn assert_detected_within_200_seeds(invariant: Invariant, scenario: Scenario, symptoms: &[&str]) {
    let run_with_bug = |seed| with_disabled(invariant, || run(seed, scenario));
    assert_fails_within_200_seeds(invariant, scenario, symptoms, run_with_bug);
}

/// Asserts that a seed fails with one of the `symptoms`, and passes in `scenario` without the bug.
fn assert_fails_within_200_seeds(
    invariant: impl std::fmt::Debug,
    scenario: Scenario,
    symptoms: &[&str],
    run_with_bug: impl Fn(u64) -> Result<Counters, String>,
) {
    let first = env_number("OTTLA_SIMULATION_FIRST").unwrap_or(0);
    let violation = |seed: u64| {
        run_with_bug(seed).err().filter(|_| run(seed, scenario).is_ok()).map(|violation| (seed, violation))
    };

    let detection = (first..first + 200).find_map(violation);
    println!("{invariant:?}: {detection:?}");

    let Some((_, violation)) = detection else { panic!("no seed detects that {invariant:?} is broken") };
    assert!(symptoms.iter().any(|symptom| violation.contains(symptom)), "{violation}");
}

#[test]
fn thirty_brokers_lose_nothing_and_a_stalled_quorum_fences_none() {
    let first = env_number("OTTLA_SIMULATION_FIRST").unwrap_or_else(fresh);
    for seed in from_environment("OTTLA_LARGE_SIMULATION", first, 1) {
        for scenario in [Scenario::LargeCluster, Scenario::StalledQuorum] {
            let outcome = run(seed, scenario);
            assert!(outcome.is_ok(), "OTTLA_LARGE_SIMULATION_SEED={seed}, {scenario:?}: {outcome:?}");
        }
    }
}

#[test]
fn detects_log_recovery_that_loses_transaction_state() {
    for invariant in [LogRule::SnapshotTransactions, LogRule::ReplayAborted] {
        assert_detected_by_actors(invariant, |_, baseline| breaking_log(invariant, baseline));
    }
}

#[test]
fn detects_injected_consumer_group_bugs() {
    for invariant in
        [Invariant::AwaitRelease, Invariant::AwaitRevocation, Invariant::CommitOwnedPartitionsOnly]
    {
        assert_detected_by_actors(invariant, |_, baseline| with_disabled(invariant, baseline));
    }
}

#[test]
fn detects_injected_log_directory_move_bugs() {
    for invariant in
        [Invariant::TruncateFutureLog, Invariant::AwaitFutureLogCatchUp, Invariant::NotifyController]
    {
        assert_detected(&format!("{invariant:?}"), |seed| {
            with_disabled(invariant, || run(seed, Scenario::Baseline))
        });
    }
}

#[test]
fn detects_injected_quorum_bugs() {
    use QuorumRule::{CountFlushed, NewEpoch, PersistVotes, RequireMajority, Truncate};
    for invariant in [PersistVotes, NewEpoch, CountFlushed, Truncate, RequireMajority] {
        assert_detected(&format!("{invariant:?}"), |seed| {
            breaking_quorum(invariant, || run(seed, Scenario::Baseline))
        });
    }
}
