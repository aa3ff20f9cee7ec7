//! Chooses the requests that bring a connector to its spec.

use super::desired::DesiredConnector;
use crate::rest::{RestRequest, responses::ReportedStatus};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ottla_api::connect::{ConnectorRestarts, RunState, TargetState};

const FIRST_RESTART_DELAY: SignedDuration = SignedDuration::from_secs(10);
const MAX_RESTART_DELAY: SignedDuration = SignedDuration::from_secs(300);
/// A failure this long after the last restart starts a new series.
const RECOVERY_TIME: SignedDuration = SignedDuration::from_secs(600);
/// How long a connector must run after its first restart to count as ready, and after later ones.
const FIRST_PROBATION: SignedDuration = SignedDuration::from_secs(30);
const MAX_PROBATION: SignedDuration = SignedDuration::from_secs(120);

/// A change of a connector.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Action {
    Create,
    Update,
    SetState,
    RestartFailed,
    RestartUnassigned,
    /// Makes Kafka Connect forget which topics the connector has used.
    ResetTopics,
    Delete,
}

impl Action {
    pub fn sends_config(self) -> bool {
        matches!(self, Self::Create | Self::Update)
    }

    /// The requests, in order. `desired` must be present for an action that sends the config.
    pub fn requests(
        self,
        name: &str,
        target: TargetState,
        desired: Option<&DesiredConnector>,
    ) -> Vec<RestRequest> {
        let config = desired.map(|desired| &desired.config);
        // The status of a failed connector hides its target state, so an update or a restart could start it.
        let keep_suspended = (target != TargetState::Running).then(|| RestRequest::set_state(name, target));

        let requests = match self {
            Self::Create => [None, config.map(|config| RestRequest::create(name, config, target))],
            Self::Update => [keep_suspended, config.map(|config| RestRequest::set_config(name, config))],
            Self::SetState => [None, Some(RestRequest::set_state(name, target))],
            Self::RestartFailed => [keep_suspended, Some(RestRequest::restart_failed(name))],
            Self::RestartUnassigned => [None, Some(RestRequest::restart_connector(name))],
            Self::ResetTopics => [None, Some(RestRequest::reset_active_topics(name))],
            Self::Delete => [None, Some(RestRequest::delete(name))],
        };
        requests.into_iter().flatten().collect()
    }
}

/// How the running config compares with the spec.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigState {
    Current,
    /// It differs, and the new one can be sent.
    Outdated,
    /// The spec is invalid, or waits for ACLs or Secrets.
    Blocked,
}

/// The useful actions for an existing connector, the most important first. The caller takes the first one
/// that is not waiting for a retry.
pub fn actions(
    target: TargetState,
    config: ConfigState,
    status: &ReportedStatus,
    is_restart_due: bool,
) -> Vec<Action> {
    let mut actions = Vec::new();
    if config == ConfigState::Outdated {
        actions.push(Action::Update);
    }

    // Suspending is always safe. Resuming would run a config that the spec has replaced.
    if needs_state_change(target, status)
        && (target != TargetState::Running || config == ConfigState::Current)
    {
        actions.push(Action::SetState);
    }
    if target != TargetState::Stopped && has_state(status, RunState::Failed) && is_restart_due {
        actions.push(Action::RestartFailed);
    }
    actions
}

fn needs_state_change(target: TargetState, status: &ReportedStatus) -> bool {
    let connector = status.connector.state;
    match target {
        TargetState::Running => connector == RunState::Stopped || has_state(status, RunState::Paused),
        // A failed connector cannot be paused, but its tasks can.
        TargetState::Paused => {
            !matches!(connector, RunState::Paused | RunState::Failed) || has_state(status, RunState::Running)
        }
        TargetState::Stopped => connector != RunState::Stopped,
    }
}

/// Whether the connector or any task is in this state.
pub fn has_state(status: &ReportedStatus, state: RunState) -> bool {
    status.connector.state == state || status.tasks.iter().any(|task| task.state == state)
}

/// Whether the backoff since the last restart has passed. Restarts never end.
pub fn is_restart_due(restarts: Option<&ConnectorRestarts>, now: Timestamp) -> bool {
    restarts.is_none_or(|restarts| has_backoff_passed(restarts, FIRST_RESTART_DELAY, MAX_RESTART_DELAY, now))
}

/// Whether the connector has run for long enough since its last restart. A task that fails in a loop is
/// `RUNNING` for a while after each one.
pub fn has_recovered(restarts: &ConnectorRestarts, now: Timestamp) -> bool {
    restarts.consecutive == 0 || has_backoff_passed(restarts, FIRST_PROBATION, MAX_PROBATION, now)
}

fn has_backoff_passed(
    restarts: &ConnectorRestarts,
    first: SignedDuration,
    longest: SignedDuration,
    now: Timestamp,
) -> bool {
    let factor = 1 << restarts.consecutive.saturating_sub(1).clamp(0, 16);
    // A time in the future comes from a wrong clock, and must not prolong the wait.
    now.duration_since(restarts.last_time.0).abs() >= (first * factor).min(longest)
}

/// The record after one more restart.
pub fn with_restart(
    previous: Option<&ConnectorRestarts>,
    cause: String,
    now: Timestamp,
) -> ConnectorRestarts {
    let series = previous.filter(|previous| now.duration_since(previous.last_time.0) < RECOVERY_TIME);
    ConnectorRestarts {
        count: previous.map_or(0, |previous| previous.count).saturating_add(1),
        consecutive: series.map_or(0, |series| series.consecutive).saturating_add(1),
        last_time: Time(now),
        last_cause: cause,
    }
}
