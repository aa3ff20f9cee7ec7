//! Reads `KafkaConnect`s and `KafkaConnector`s, even if a newer release has written them.

use crate::json;
use kube::ResourceExt;
use ottla_api::{
    KafkaConnect, KafkaConnector,
    conditions::{Outcome, State},
    connect::names::FINALIZER,
    reasons::connect::INVALID_SPEC,
};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

/// A resource. If its spec does not parse, that has only the fields that identify what it manages.
#[derive(Clone, Debug)]
pub struct Parsed<K> {
    pub resource: K,
    spec_error: Option<String>,
}

impl<K: DeserializeOwned + ResourceExt> Parsed<K> {
    fn read(object: &Value, identifying_fields: &[&str]) -> Option<Self> {
        let mut parsed = match K::deserialize(object) {
            Ok(resource) => Self { resource, spec_error: None },
            Err(error) => {
                let mut rest = json!({"metadata": object.get("metadata"), "status": object.get("status")});
                for field in identifying_fields {
                    json::set(&mut rest, &["spec", field], json!(object.get("spec")?.get(field)));
                }
                let resource = K::deserialize(json::without_unset(rest.clone())).or_else(|_| {
                    json::set(&mut rest, &["status"], Value::Null);
                    K::deserialize(json::without_unset(rest))
                });
                Self { resource: resource.ok()?, spec_error: Some(error.to_string()) }
            }
        };

        // Each of these can be as large as the rest.
        parsed.resource.meta_mut().managed_fields = None;
        parsed.resource.meta_mut().annotations = None;
        Some(parsed)
    }

    /// Fails if the spec did not parse.
    pub fn check(&self) -> Result<(), Outcome> {
        self.spec_error.as_ref().map_or(Ok(()), |error| Err(Outcome::degraded(INVALID_SPEC, error, false)))
    }

    pub fn is_terminating(&self) -> bool {
        self.resource.meta().deletion_timestamp.is_some()
    }
}

impl Parsed<KafkaConnect> {
    pub fn connect(object: &Value) -> Option<Self> {
        Self::read(object, &["cluster", "clusterNamespace", "groupId", "storageTopics", "replicas"])
    }
}

impl Parsed<KafkaConnector> {
    pub fn connector(object: &Value) -> Option<Self> {
        Self::read(object, &["connect", "class", "connectorName"])
    }

    /// Whether the operator has begun to manage its connector.
    pub fn has_finalizer(&self) -> bool {
        self.resource.finalizers().iter().any(|finalizer| finalizer == FINALIZER)
    }
}

/// The same problem, for a resource that may still work with its previous spec.
pub fn while_serving(outcome: Outcome, is_serving: bool) -> Outcome {
    let state = match outcome.state {
        State::Degraded if is_serving => State::ReadyDegraded,
        State::Progressing if is_serving => State::ReadyProgressing,
        state => state,
    };
    Outcome { state, ..outcome }
}

pub fn is_degraded(outcome: &Outcome) -> bool {
    outcome.state.is_degraded()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connector_with_an_unknown_state_keeps_its_name_and_its_acls() {
        let object = json!({
            "metadata": {"name": "a"},
            "spec": {"connect": "pipes", "class": "C", "connectorName": "b", "state": "draining"},
            "status": {"acls": ["allow Read topic literal * t"]},
        });
        let parsed = Parsed::connector(&object).unwrap();

        assert!(parsed.check().unwrap_err().message.contains("draining"));
        assert_eq!(parsed.resource.connector_name(), "b");
        assert_eq!(parsed.resource.status.unwrap().acls.len(), 1);
    }
}
