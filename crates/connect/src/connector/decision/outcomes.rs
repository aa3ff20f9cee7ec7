//! The reasons and messages in the status of a `KafkaConnector`.

use super::Decider;
use crate::{
    connector::{
        attempts::Intent,
        desired::DesiredConnector,
        plan::{self, Action},
        references::References,
        status,
    },
    resource::{is_degraded, while_serving},
    rest::{RestError, responses::RunningConnector},
};
use ottla_api::{
    conditions::{self, Outcome, REASON_SEPARATOR, State},
    connect::{ConnectorRestarts, TargetState, properties::SINK_GROUP},
    reasons::connector::{ACLS_PENDING, APPLYING, INVALID_CONFIG, RECOVERING, TOPIC_NOT_FOUND},
};

/// This many server errors take about two minutes, which is longer than a change of the leader.
const LASTING_FAILURES: u32 = 8;

impl Decider<'_> {
    pub(super) fn current_outcome(
        &self,
        desired: &DesiredConnector,
        running: &RunningConnector,
        restarts: Option<&ConnectorRestarts>,
    ) -> Outcome {
        let mut outcome = self.running_outcome(running);
        if outcome.state != State::Ready {
            return outcome;
        }

        let should_run = self.parsed.resource.spec.state == TargetState::Running;
        if let Some(restarts) =
            restarts.filter(|restarts| should_run && !plan::has_recovered(restarts, self.time))
        {
            let message = format!("the connector was restarted after this failure: {}", restarts.last_cause);
            return Outcome::progressing(RECOVERING, message);
        }

        // The producer of such a task waits forever, and the task stays `RUNNING`.
        let missing = desired.required_topics.iter().find(|topic| (self.workers.is_topic_missing)(topic));
        if let Some(topic) = missing.filter(|_| should_run) {
            let message = format!("spec.writes: topic {topic} does not exist; create a KafkaTopic for it");
            return Outcome::degraded(TOPIC_NOT_FOUND, message, false);
        }

        // Without automatic topic creation, a sink waits for a missing topic, and reads its others.
        let missing = desired.read_topics.iter().find(|topic| (self.workers.is_topic_missing)(topic));
        if let Some(topic) = missing.filter(|_| should_run) {
            return Outcome::warning(TOPIC_NOT_FOUND, missing_read_topic_message(topic));
        }

        if let Some(group) = desired.sink_group.as_ref().filter(|_| desired.is_group_inherited) {
            outcome.message = format!(
                "{}; to keep its offsets if this resource is created again, set spec.config[{SINK_GROUP}] to {group}",
                outcome.message
            );
        }
        outcome
    }

    pub(super) fn sending_outcome(
        &self,
        action: Action,
        intent: Intent,
        desired: &DesiredConnector,
    ) -> Outcome {
        let attempts = &self.memory.attempts;
        let (problem, message) = match attempts.error(action, intent) {
            Some(RestError::Status(400, message)) => ("rejects", message),
            // That is the response if a plugin's validation throws an exception.
            Some(RestError::Status(500, message))
                if attempts.failures(action, intent) >= LASTING_FAILURES =>
            {
                ("keeps failing to validate or store", message)
            }
            _ => {
                let message = self.with_last_error("the config is being sent", action, intent);
                return Outcome::progressing(APPLYING, message);
            }
        };

        let properties = match self.memory.invalid_properties.as_slice() {
            [] => String::new(),
            names => format!("[{}]", names.join(", ")),
        };
        let cause = self.quote_rejection(message, desired.references);
        Outcome::degraded(
            INVALID_CONFIG,
            format!("Kafka Connect {problem} spec.config{properties}: {cause}"),
            false,
        )
    }

    /// A validation can only quote what the config refers to. Workers do not log its errors.
    fn quote_rejection(&self, message: &str, references: References) -> String {
        let redactor = match references {
            References::None | References::Known => self.workers.secrets_redactor,
            References::Unknown => self.workers.redactor,
        };
        match redactor.patterns {
            Some(_) => redactor.quote(message),
            None => {
                "its message is withheld, because it could quote a value from a config provider".to_owned()
            }
        }
    }

    pub(super) fn acls_pending(&self) -> Outcome {
        let connect = &self.parsed.resource.spec.connect;
        let message = format!(
            "waiting for the connector's ACLs; if this lasts, check the conditions of KafkaConnect {connect}"
        );
        Outcome::progressing(ACLS_PENDING, message)
    }

    /// The outcome of a spec that is not in effect yet. The resource stays ready if it was, as long as its
    /// previous config works.
    pub(super) fn pending(&self, mut outcome: Outcome) -> Outcome {
        let Some(running) = self.running() else { return outcome };
        let current = self.running_outcome(running);
        if is_degraded(&current) {
            outcome.message =
                format!("{}{REASON_SEPARATOR}{}: {}", outcome.message, current.reason, current.message);
        }

        let status = self.parsed.resource.status.as_ref();
        let was_ready = status.is_some_and(|status| conditions::is_ready(&status.conditions));
        while_serving(outcome, was_ready && current.state == State::Ready)
    }

    fn running_outcome(&self, running: &RunningConnector) -> Outcome {
        status::outcome(self.parsed.resource.spec.state, &running.status, self.workers.redactor)
    }

    pub(super) fn with_last_error(&self, message: &str, action: Action, intent: Intent) -> String {
        match self.memory.attempts.error(action, intent) {
            Some(error) => {
                format!("{message}; the last attempt failed: {}", error.describe(self.workers.redactor))
            }
            None => message.to_owned(),
        }
    }
}

pub(super) fn missing_read_topic_message(topic: &str) -> String {
    format!("spec.config[topics]: topic {topic} does not exist; create a KafkaTopic for it")
}
