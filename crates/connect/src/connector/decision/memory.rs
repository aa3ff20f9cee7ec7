//! What the operator remembers about a `KafkaConnector` between reconciliations.

use super::Decision;
use crate::{
    connector::{
        attempts::Attempts,
        plan::{self, Action},
    },
    rest::RestError,
};
use jiff::Timestamp;
use ottla_api::connect::ConnectorRestarts;
use tokio::time::Instant;

#[derive(Debug, Default)]
pub struct ConnectorMemory {
    pub attempts: Attempts,
    /// The properties for which Kafka Connect has rejected the last config.
    pub invalid_properties: Vec<String>,
    /// The restarts including those that the status lacks so far.
    pub(super) restarts: Option<ConnectorRestarts>,
    /// The cause of the failure for which a restart is in flight.
    restart_cause: String,
    /// Whether the config in flight is the only one that `status.unconfirmedSince` stands for.
    is_only_unconfirmed: bool,
    pub(super) is_confirmed: bool,
    pub(super) unassigned_since: Option<Instant>,
}

impl ConnectorMemory {
    /// Records whether the connector is reported as unassigned although all workers are healthy.
    pub fn note_unassigned(&mut self, is_unassigned: bool, now: Instant) {
        self.unassigned_since = is_unassigned.then(|| self.unassigned_since.unwrap_or(now));
    }

    /// Records that the decision's action is being sent.
    pub fn begin(&mut self, decision: &Decision, now: Instant) {
        let Some((action, intent)) = decision.action else { return };
        self.attempts.begin(action, intent, now);
        self.restarts.clone_from(&decision.status.restarts);
        self.restart_cause.clone_from(&decision.failure_cause);
        if action.sends_config() {
            self.is_only_unconfirmed = !decision.had_unconfirmed;
            self.is_confirmed = false;
        }
    }

    /// Records the result of the action in flight.
    pub fn end(&mut self, result: Result<(), RestError>, now: Instant, time: Timestamp) {
        let is_definite = result.as_ref().err().is_none_or(RestError::is_definite);
        let is_ok = result.is_ok();

        match self.attempts.end(result, now) {
            Some(action) if action.sends_config() => {
                self.is_confirmed = is_definite && self.is_only_unconfirmed;
                // The failures of the previous config say nothing about this one.
                if let Some(restarts) = self.restarts.as_mut().filter(|_| is_ok) {
                    restarts.consecutive = 0;
                }
            }
            Some(Action::RestartFailed) if is_ok => {
                let cause = std::mem::take(&mut self.restart_cause);
                self.restarts = Some(plan::with_restart(self.restarts.as_ref(), cause, time));
            }
            _ => {}
        }
    }
}
