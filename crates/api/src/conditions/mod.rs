//! Status conditions, stored as a list map keyed by type. Every resource has `Ready`, `Progressing` and
//! `Degraded`, and clusters have additional, more specific ones. `lastTransitionTime` changes only when the
//! condition's status does, so writing the same outcome twice is a no-op.
//!
//! While a new spec is rolling out or is blocked, the resource keeps running with the previous spec. `Ready`
//! stays `True`, and its `observedGeneration` stays at the last fully applied spec. `kubectl wait` checks
//! that generation, so it keeps waiting. Helm and Flux ignore it, so `Reconciling` is `True` meanwhile.

mod types;

pub use types::{ConditionScope, ConditionType};

use crate::reasons::{
    AS_EXPECTED, Reason,
    cluster::{BACKUP_EXISTS, BACKUP_UNCHECKED, READY, RESTORE_REFUSED},
};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

/// `status.observedGeneration` of a resource that the operator has not reported on yet.
pub const NOT_OBSERVED: i64 = -1;

/// The CRDs' default for `status`. Helm and Flux take a resource without a status to be ready. So no resource
/// from the API server lacks one, and a new resource is recognized by its missing conditions.
pub fn initial_status() -> serde_json::Value {
    serde_json::json!({"observedGeneration": NOT_OBSERVED})
}

/// The result of a reconciliation. It determines `Ready`, `Progressing` and `Degraded`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    /// The reason of `Ready`, and of the other conditions while they are `True`.
    pub reason: Reason,
    /// Human-readable explanation that names the affected field or object.
    pub message: String,
    /// The resulting state of the resource.
    pub state: State,
}

/// The state of a resource, from which its conditions are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum State {
    /// Ready, nothing to do.
    Ready,
    /// Available, with a change in progress.
    ReadyProgressing,
    /// Not available yet, but making progress.
    Progressing,
    /// The whole spec is applied, but there is a problem.
    ReadyWithWarning,
    /// Still available with the previous spec, but there is a problem.
    ReadyDegraded,
    /// Unavailable because of a problem.
    Degraded,
    /// Stopped at the user's request.
    Stopped,
}

impl State {
    /// Whether `Ready` is `True`.
    pub fn is_ready(self) -> bool {
        matches!(self, Self::Ready | Self::ReadyProgressing | Self::ReadyWithWarning | Self::ReadyDegraded)
    }

    /// Whether `Degraded` is `True`.
    pub fn is_degraded(self) -> bool {
        matches!(self, Self::ReadyWithWarning | Self::ReadyDegraded | Self::Degraded)
    }
}

impl Outcome {
    /// Ready, with nothing left to do.
    pub fn ready(message: impl Into<String>) -> Self {
        Self { reason: READY, message: message.into(), state: State::Ready }
    }

    /// Not ready yet, but making progress.
    pub fn progressing(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), state: State::Progressing }
    }

    /// Degraded. `serving` is whether the resource is still available with its previous spec.
    pub fn degraded(reason: Reason, message: impl Into<String>, serving: bool) -> Self {
        let state = if serving { State::ReadyDegraded } else { State::Degraded };
        Self { reason, message: message.into(), state }
    }

    /// Degraded although the whole spec is applied, so that Helm, Flux and `kubectl wait` do not wait.
    pub fn warning(reason: Reason, message: impl Into<String>) -> Self {
        Self { reason, message: message.into(), state: State::ReadyWithWarning }
    }

    /// Builds the three standard conditions, and `Reconciling` if it applies. A condition whose status is
    /// unchanged keeps its transition time from `previous`.
    pub fn conditions(
        &self,
        previous: &[Condition],
        generation: Option<i64>,
        now: Timestamp,
    ) -> Vec<Condition> {
        self.conditions_with_spec_in_effect(previous, generation, generation, now)
    }

    /// As [`Self::conditions`], if the spec of `generation` is rejected and that of `in_effect` is reconciled
    /// instead. A resource that becomes ready meanwhile is ready only for the latter.
    pub fn conditions_with_spec_in_effect(
        &self,
        previous: &[Condition],
        generation: Option<i64>,
        in_effect: Option<i64>,
        now: Timestamp,
    ) -> Vec<Condition> {
        let ready = self.state.is_ready();
        let progressing = matches!(self.state, State::ReadyProgressing | State::Progressing);
        let degraded = self.state.is_degraded();
        let condition = |type_, is_true, has_reason| {
            let why = if has_reason { (self.reason, self.message.clone()) } else { NO_PROBLEM };
            condition(type_, is_true, why, previous, generation, now)
        };

        let runs_previous_spec = matches!(self.state, State::ReadyProgressing | State::ReadyDegraded);
        let previous_ready = previous
            .iter()
            .find(|entry| entry.type_ == ConditionType::Ready.as_str() && entry.status == "True");
        let ready_generation = if runs_previous_spec {
            previous_ready.map_or(in_effect, |entry| entry.observed_generation)
        } else {
            generation
        };

        // `Ready` always has the reason. The other conditions have it only when they are `True`.
        let mut conditions = vec![
            Condition {
                observed_generation: ready_generation,
                ..condition(ConditionType::Ready, ready, true)
            },
            condition(ConditionType::Progressing, progressing, progressing),
            condition(ConditionType::Degraded, degraded, degraded),
        ];
        if is_ready_for_earlier_spec(&conditions, generation) {
            conditions.push(condition(ConditionType::Reconciling, true, true));
        }
        conditions
    }
}

const NO_PROBLEM: (Reason, String) = (AS_EXPECTED, String::new());

fn condition(
    type_: ConditionType,
    is_true: bool,
    (reason, message): (Reason, String),
    previous: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    let status = if is_true { "True" } else { "False" };
    let unchanged = previous.iter().find(|c| c.type_ == type_.as_str() && c.status == status);

    Condition {
        type_: type_.as_str().to_owned(),
        status: status.to_owned(),
        reason: reason.to_string(),
        message,
        observed_generation: generation,
        last_transition_time: unchanged.map_or(Time(now), |c| c.last_transition_time.clone()),
    }
}

/// Builds a single condition. `why` is its reason and message, and defaults to `AsExpected`.
pub fn build(
    type_: ConditionType,
    is_true: bool,
    why: Option<(Reason, String)>,
    previous: &[Condition],
    generation: Option<i64>,
    now: Timestamp,
) -> Condition {
    condition(type_, is_true, why.unwrap_or(NO_PROBLEM), previous, generation, now)
}

/// Copies the conditions of `previous` whose types are missing from `conditions`.
pub fn carry_over(conditions: &mut Vec<Condition>, previous: &[Condition]) {
    let is_missing = |c: &&Condition| conditions.iter().all(|current| current.type_ != c.type_);
    let missing: Vec<_> = previous.iter().filter(is_missing).cloned().collect();
    conditions.extend(missing);
}

/// Precedes each further `Reason: message` in the message of `Degraded`.
pub const REASON_SEPARATOR: &str = "; also ";

/// Each reason that the condition reports, with its part of the message.
pub fn problems(condition: &Condition) -> Vec<(&str, &str)> {
    let mut problems = Vec::new();
    let mut rest = condition.message.as_str();
    while let Some((before, last)) = rest.rsplit_once(REASON_SEPARATOR)
        && let Some(problem) = last.split_once(": ").filter(|(reason, _)| !reason.contains(' '))
    {
        problems.push(problem);
        rest = before;
    }

    problems.push((condition.reason.as_str(), rest));
    problems.reverse();
    problems
}

/// The condition of this type.
pub fn find(type_: ConditionType, conditions: &[Condition]) -> Option<&Condition> {
    conditions.iter().find(|c| c.type_ == type_.as_str())
}

/// Whether the condition is present, is not `True`, and has this reason.
pub fn is_false_with_reason(type_: ConditionType, reason: Reason, conditions: &[Condition]) -> bool {
    find(type_, conditions).is_some_and(|c| c.status != "True" && c.reason == reason)
}

/// Whether the condition is present and `True`.
pub fn is_true(type_: ConditionType, conditions: &[Condition]) -> bool {
    find(type_, conditions).is_some_and(|c| c.status == "True")
}

/// Whether a cluster's condition says that its brokers have never served, and wait for a decision about a
/// restore.
pub fn reports_hold(type_: &str, reason: &str) -> bool {
    // Other conditions also have `RestoreRefused` if the cluster has data.
    let is_refused = type_ == ConditionType::Restored.as_str() && reason == RESTORE_REFUSED;
    is_refused || reason == BACKUP_EXISTS || reason == BACKUP_UNCHECKED
}

/// The generation of the last fully applied spec, from the `Ready` condition.
pub fn applied_generation(conditions: &[Condition]) -> Option<i64> {
    find(ConditionType::Ready, conditions)?.observed_generation
}

/// Whether `conditions` has `Ready` = `True`.
pub fn is_ready(conditions: &[Condition]) -> bool {
    is_true(ConditionType::Ready, conditions)
}

/// Whether `Ready` is `True`, but not for `generation`.
pub fn is_ready_for_earlier_spec(conditions: &[Condition], generation: Option<i64>) -> bool {
    is_ready(conditions) && applied_generation(conditions) != generation
}

/// Whether the condition reports a problem or unfinished work. An unknown type is expected to be `True`.
pub fn is_abnormal(condition: &Condition) -> bool {
    let normal = ConditionType::from_name(&condition.type_).map_or("True", ConditionType::normal_status);
    condition.status != normal
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::reasons::cluster::{ADDRESS_PENDING, INVALID_SPEC, POD_STARTING};

    fn at(second: i64) -> Timestamp {
        Timestamp::from_second(second).unwrap()
    }

    #[test]
    fn repeating_an_outcome_leaves_the_conditions_unchanged() {
        let first =
            Outcome::progressing(POD_STARTING, "waiting for pod a-0").conditions(&[], Some(1), at(10));
        let second =
            Outcome::progressing(POD_STARTING, "waiting for pod a-0").conditions(&first, Some(1), at(99));
        assert_eq!(first, second);
    }

    #[test]
    fn only_changed_conditions_get_a_new_transition_time() {
        let first = Outcome::progressing(POD_STARTING, "x").conditions(&[], Some(1), at(10));
        let second = Outcome::ready("all nodes serve").conditions(&first, Some(1), at(99));

        assert!(is_ready(&second) && !is_ready(&first));
        let times: Vec<_> = second.iter().map(|c| c.last_transition_time.0.as_second()).collect();
        assert_eq!(times, [99, 99, 10]);
    }

    #[test]
    fn a_degraded_resource_can_stay_ready() {
        let conditions = Outcome::degraded(INVALID_SPEC, "spec.config[a]", true).conditions(&[], None, at(1));
        let status: Vec<_> = conditions.iter().map(|c| c.status.as_str()).collect();
        assert_eq!(status, ["True", "False", "True"]);
    }

    #[test]
    fn ready_reports_the_last_applied_generation() {
        let state = |state| Outcome { reason: POD_STARTING, message: String::new(), state };
        let mut conditions = state(State::Progressing).conditions(&[], Some(1), at(1));
        let mut after = |next, generation| {
            conditions = state(next).conditions(&conditions, Some(generation), at(2));
            (
                conditions[0].status == "True",
                conditions[0].observed_generation,
                conditions[1].observed_generation,
            )
        };

        assert_eq!(
            after(State::ReadyProgressing, 1),
            (true, Some(1), Some(1)),
            "no earlier generation was ever ready"
        );
        assert_eq!(after(State::Ready, 1), (true, Some(1), Some(1)));
        assert_eq!(after(State::ReadyProgressing, 2), (true, Some(1), Some(2)));
        assert_eq!(after(State::ReadyDegraded, 3), (true, Some(1), Some(3)));
        assert_eq!(after(State::Ready, 3), (true, Some(3), Some(3)));
        assert_eq!(after(State::Degraded, 4), (false, Some(4), Some(4)));
    }

    #[test]
    fn reconciling_exists_only_while_ready_is_for_an_earlier_spec() {
        let mut conditions = Vec::new();
        for (state, generation, expected) in [
            (State::Progressing, 1, false),
            (State::ReadyProgressing, 1, false),
            (State::ReadyDegraded, 1, false),
            (State::ReadyProgressing, 2, true),
            (State::ReadyDegraded, 3, true),
            (State::Ready, 3, false),
            (State::ReadyDegraded, 4, true),
            (State::ReadyWithWarning, 5, false),
            (State::Degraded, 6, false),
        ] {
            let outcome = Outcome { reason: POD_STARTING, message: String::new(), state };
            conditions = outcome.conditions(&conditions, Some(generation), at(1));

            let found = find(ConditionType::Reconciling, &conditions).map(|it| (&*it.status, &*it.reason));
            assert_eq!(found, expected.then_some(("True", "PodStarting")), "{state:?} at {generation}");
        }
    }

    #[test]
    fn a_resource_that_recovers_while_its_spec_is_rejected_is_ready_for_the_earlier_one() {
        let rejected = |is_serving| Outcome::degraded(INVALID_SPEC, "spec.config[a]", is_serving);
        let down = rejected(false).conditions_with_spec_in_effect(&[], Some(3), Some(2), at(1));
        assert_eq!(applied_generation(&down), Some(3));

        let recovered = rejected(true).conditions_with_spec_in_effect(&down, Some(3), Some(2), at(2));
        assert_eq!(applied_generation(&recovered), Some(2));
        assert!(is_true(ConditionType::Reconciling, &recovered));
    }

    #[test]
    fn a_specific_condition_is_carried_over_until_replaced() {
        let listeners_ready = |problem: Option<&str>, previous: &[Condition], second| {
            let problem = problem.map(|message| (ADDRESS_PENDING, message.to_owned()));
            let is_resolved = problem.is_none();
            super::build(
                ConditionType::ListenersReady,
                is_resolved,
                problem,
                previous,
                Some(second),
                at(second),
            )
        };

        let first = listeners_ready(Some("Service a"), &[], 1);
        let second = listeners_ready(Some("Service b"), std::slice::from_ref(&first), 2);
        assert_eq!((&*second.status, &*second.message), ("False", "Service b"));
        assert_eq!(second.last_transition_time, first.last_transition_time);

        let resolved = listeners_ready(None, &[second], 3);
        assert_eq!(
            (&*resolved.status, &*resolved.reason, resolved.last_transition_time.0),
            ("True", "AsExpected", at(3))
        );

        let mut conditions = Outcome::ready("x").conditions(&[], None, at(4));
        carry_over(&mut conditions, std::slice::from_ref(&resolved));
        assert_eq!(conditions.last(), Some(&resolved));

        carry_over(&mut conditions, &[listeners_ready(Some("Service c"), &[], 5)]);
        assert_eq!((conditions.len(), conditions.last()), (4, Some(&resolved)));
    }
}
