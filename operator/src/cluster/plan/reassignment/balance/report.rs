//! Fills `status.balance`.

use super::{
    super::{Move, ReassignmentInputs, name},
    model::{BalanceStep, Goal, LoadModel, PartitionModel},
    search::BalanceSearch,
};
use crate::{cluster::spec::reassignment::BalanceSettings, context::load::BrokerSpace};
use ottla_api::balance::{BalanceStatus, BrokerBalance, RequestedCopy};

const MAX_LISTED_STEPS: usize = 20;

fn signed(number: impl TryInto<i64>) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}

fn mebibytes(bytes: impl TryInto<i64>) -> String {
    format!("{} MiB", signed(bytes) >> 20)
}

/// A new status that carries over today's moved bytes, minus the requested moves that never started.
pub fn initial_status(inputs: &ReassignmentInputs<'_>) -> BalanceStatus {
    let todays_status = inputs.resource.balance_status.as_ref().filter(|status| status.day == inputs.today);
    let has_started = |requested_move: &&RequestedCopy| {
        inputs
            .image
            .partition(&requested_move.topic, requested_move.partition)
            .is_some_and(|partition| partition.replicas.contains(&requested_move.broker))
    };

    let failed = todays_status
        .iter()
        .flat_map(|status| &status.requested)
        .filter(|requested_move| !has_started(requested_move));
    let moved_bytes = failed
        .fold(todays_status.map_or(0, |status| status.moved_bytes), |sum, requested_move| {
            sum.saturating_sub(requested_move.bytes)
        })
        .max(0);
    BalanceStatus { day: inputs.today.clone(), moved_bytes, ..BalanceStatus::default() }
}

pub fn set_measuring(status: &mut BalanceStatus, settings: &BalanceSettings) {
    "Measuring".clone_into(&mut status.state);
    status.message =
        format!("the operator needs {} minute(s) of load reports from all brokers", settings.window_minutes);
}

/// Counts the replica moves of a batch against the daily limit on moved bytes.
pub fn record_moved_bytes(status: &mut BalanceStatus, model: &LoadModel, steps: &[BalanceStep]) {
    let requested = steps.iter().filter(|step| step.goal == Goal::Disk).filter_map(|step| {
        let partition = model.partitions.get(step.partition)?;
        Some(RequestedCopy {
            topic: partition.topic.to_string(),
            partition: partition.index,
            broker: step.to,
            bytes: signed(partition.load.size),
        })
    });

    status.requested = requested.collect();
    status.moved_bytes = status.moved_bytes.saturating_add(copied_bytes(model, steps));
}

fn copied_bytes(model: &LoadModel, steps: &[BalanceStep]) -> i64 {
    let replica_moves = steps.iter().filter(|step| step.goal == Goal::Disk);
    signed(
        replica_moves
            .filter_map(|step| model.partitions.get(step.partition))
            .map(|partition| u128::from(partition.load.size))
            .sum::<u128>(),
    )
}

/// Adds the broker loads and the proposed steps to `status`.
pub fn describe(
    status: &mut BalanceStatus,
    (before, after): (&LoadModel, &LoadModel),
    steps: &[BalanceStep],
    in_progress: &[Move],
) {
    let is_in_progress = |partition: &&PartitionModel| {
        in_progress
            .iter()
            .any(|ongoing| ongoing.partition == partition.index && ongoing.topic == partition.topic)
    };
    let in_progress_bytes: u128 = before
        .partitions
        .iter()
        .filter(is_in_progress)
        .map(|partition| u128::from(partition.load.size))
        .sum();
    let leader_changes = steps.iter().filter(|step| step.goal == Goal::Traffic).count();

    status.traffic_spread_percent = before.spread_percent(Goal::Traffic);
    status.disk_spread_percent = before.spread_percent(Goal::Disk);
    status.leader_changes = signed(leader_changes);
    status.replica_moves = signed(steps.len() - leader_changes + in_progress.len());
    status.remaining_bytes = copied_bytes(before, steps).saturating_add(signed(in_progress_bytes));

    let brokers = before.brokers.iter().zip(after.brokers.values()).map(|((id, old), new)| BrokerBalance {
        id: *id,
        traffic: signed(old.traffic),
        traffic_after: signed(new.traffic),
        disk_bytes: signed(old.disk),
        disk_bytes_after: signed(new.disk),
        capacity_bytes: signed(old.space.capacity),
    });
    status.brokers = brokers.collect();
    status.steps =
        steps.iter().take(MAX_LISTED_STEPS).filter_map(|planned| describe_step(before, planned)).collect();
}

fn describe_step(
    model: &LoadModel,
    BalanceStep { goal, partition, from, to }: &BalanceStep,
) -> Option<String> {
    let partition = model.partitions.get(*partition)?;
    let name = name(&partition.topic, partition.index);
    Some(match goal {
        Goal::Traffic => format!("{name}: change the leader from broker {from} to {to}"),
        Goal::Disk => format!("{name}: move {} from broker {from} to {to}", mebibytes(partition.load.size)),
    })
}

pub fn remaining_message(status: &BalanceStatus) -> String {
    let BalanceStatus { leader_changes, replica_moves, remaining_bytes, .. } = status;
    let bytes = mebibytes(*remaining_bytes);
    format!("{leader_changes} leader change(s) and {replica_moves} replica move(s) of {bytes} remain")
}

pub fn daily_limit_message(status: &BalanceStatus, settings: &BalanceSettings) -> String {
    format!(
        "no further replica fits into maxMovedPerDay: {} of {} were used today (UTC)",
        mebibytes(status.moved_bytes),
        mebibytes(settings.max_moved_per_day)
    )
}

/// The state and message when there is no step.
pub fn idle_state(
    search: &BalanceSearch,
    settings: &BalanceSettings,
    throttle: u64,
) -> (&'static str, String) {
    let unbalanced = [(Goal::Traffic, "traffic"), (Goal::Disk, "disk usage")].into_iter();
    let problems =
        Vec::from_iter(unbalanced.filter(|entry| !search.is_balanced(entry.0)).map(|(goal, subject)| {
            let cause = specific_cause(&search.model, goal, settings, throttle);
            format!("{subject} is beyond the tolerance: {}", cause.as_deref().unwrap_or(general_cause(goal)))
        }));
    if !problems.is_empty() {
        return ("Limited", problems.join(". Also, "));
    }

    let percent = settings.tolerance_percent;
    ("Balanced", format!("all brokers are within {percent}% of their share, or differ too little to matter"))
}

fn specific_cause(
    model: &LoadModel,
    goal: Goal,
    settings: &BalanceSettings,
    throttle: u64,
) -> Option<String> {
    let levels = model.loads_and_shares(goal);
    let fullest = levels.first()?;
    let emptiest = levels.last()?;
    let hosted =
        model.brokers.get(&fullest.id)?.partitions.iter().filter_map(|number| model.partitions.get(*number));
    let contributing_partitions =
        hosted.filter(|partition| goal == Goal::Disk || partition.replicas.first() == Some(&fullest.id));
    let largest = contributing_partitions.max_by_key(|partition| goal.weight(partition.load))?;
    let name = name(&largest.topic, largest.index);

    // Adding partitions cannot be undone, so it is advised only where no placement can help.
    if goal.weight(largest.load) as f64 > fullest.share * (1.0 + settings.tolerance()) {
        Some(format!("partition {name} dominates its broker; add partitions"))
    } else if goal == Goal::Traffic {
        None
    } else if model.brokers.get(&emptiest.id)?.space.headroom < largest.load.size {
        let id = emptiest.id;
        let percent = BrokerSpace::FREE_PERCENT;
        Some(format!("broker {id} lacks free space, because {percent}% of each volume stays free; add space"))
    } else {
        (largest.replication_rate() > throttle / 2).then(|| {
            format!("partition {name} is written too fast to be copied; raise spec.reassignment.throttle")
        })
    }
}

fn general_cause(goal: Goal) -> &'static str {
    match goal {
        Goal::Traffic => {
            "the partitions are excluded, too large to divide evenly, or have no replica on a less loaded broker"
        }
        Goal::Disk => "racks, free space, excluded topics or the partitions' sizes allow no further move",
    }
}
