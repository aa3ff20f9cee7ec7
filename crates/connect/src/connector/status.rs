//! Turns what the workers report into the status of a `KafkaConnector`.

use super::plan;
use crate::{
    redaction::Redactor,
    rest::responses::{InstanceState, ReportedStatus},
};
use ottla_api::{
    conditions::Outcome,
    connect::{KafkaConnectorStatus, RunState, TargetState, TaskStatus, names},
    reasons::connector::{CONNECTOR_FAILED, NO_TASKS, TASK_FAILED, TASKS_PENDING},
};

const MAX_LISTED_TASKS: usize = 100;

/// Replaces the states that no healthy worker vouches for. Only the worker that runs a task updates its
/// state, so the tasks of a killed worker stay `RUNNING`.
pub fn discount_unhealthy(status: &mut ReportedStatus, is_healthy: impl Fn(u16) -> bool) {
    for instance in [&mut status.connector].into_iter().chain(&mut status.tasks) {
        let needs_worker = matches!(instance.state, RunState::Running | RunState::Restarting);
        if needs_worker && !instance.worker.is_some_and(&is_healthy) {
            instance.state = RunState::Unknown;
        }
    }
}

/// Whether the connector and all tasks have a worker.
pub fn is_assigned(status: &ReportedStatus) -> bool {
    let waiting = [RunState::Unassigned, RunState::Restarting, RunState::Unknown];
    !waiting.into_iter().any(|state| plan::has_state(status, state))
}

/// The outcome for a connector that has the desired config.
pub fn outcome(target: TargetState, status: &ReportedStatus, redactor: Redactor<'_>) -> Outcome {
    let (expected, word) = match target {
        TargetState::Running => (RunState::Running, "running"),
        TargetState::Paused => (RunState::Paused, "paused"),
        TargetState::Stopped => (RunState::Stopped, "stopped"),
    };

    if target != TargetState::Stopped
        && let Some(failure) = failure(status, redactor)
    {
        return failure;
    }
    if status.connector.state != expected {
        let message = format!("the connector is {:?}, and should be {word}", status.connector.state);
        return Outcome::progressing(TASKS_PENDING, message);
    }
    if let Some(task) = status.tasks.iter().find(|task| task.state != expected) {
        return Outcome::progressing(
            TASKS_PENDING,
            format!("task {} is {:?}, and should be {word}", task.id, task.state),
        );
    }

    match target {
        TargetState::Running if status.tasks.is_empty() => {
            Outcome::progressing(NO_TASKS, "the connector is running, but has created no tasks")
        }
        TargetState::Stopped => Outcome::ready("the connector is stopped"),
        _ => Outcome::ready(format!("the connector and its tasks are {word}")),
    }
}

fn failure(status: &ReportedStatus, redactor: Redactor<'_>) -> Option<Outcome> {
    let cause = redactor.quote(status.cause.as_ref()?);
    if status.connector.state == RunState::Failed {
        return Some(Outcome::degraded(CONNECTOR_FAILED, format!("the connector failed: {cause}"), false));
    }

    let task = status.tasks.iter().find(|task| task.state == RunState::Failed)?;
    Some(Outcome::degraded(TASK_FAILED, format!("task {} failed: {cause}", task.id), false))
}

/// Sets the state and the tasks. `reported` is `None` if the connector does not exist.
pub fn set_states(status: &mut KafkaConnectorStatus, reported: Option<&ReportedStatus>, connect: &str) {
    let mut tasks = Vec::from_iter(reported.iter().flat_map(|reported| &reported.tasks));
    let running = tasks.iter().filter(|task| task.state == RunState::Running).count();
    status.state = reported.map(|reported| reported.connector.state);
    status.running_tasks = reported.map(|_| format!("{running}/{}", tasks.len()));

    tasks.sort_by_key(|task| task.state == RunState::Running);
    tasks.truncate(MAX_LISTED_TASKS);
    tasks.sort_by_key(|task| task.id);
    let task_status = |task: &InstanceState| TaskStatus {
        id: task.id,
        state: task.state,
        worker: task
            .worker
            .filter(|_| task.state != RunState::Unassigned)
            .map(|ordinal| names::pod(connect, ordinal)),
    };
    status.tasks = tasks.into_iter().map(task_status).collect();
}

/// Marks the states as unknown, while no worker can report them.
pub fn forget_states(status: &mut KafkaConnectorStatus) {
    status.state = status.state.and(Some(RunState::Unknown));
    status.running_tasks = None;
    status.tasks.clear();
}

/// Rounds down to two significant digits, so that a steady lag does not rewrite the status.
pub fn round_lag(lag: i64) -> i64 {
    let unit = 10_i64.pow(lag.checked_ilog10().unwrap_or(0).saturating_sub(1));
    lag / unit * unit
}
