//! Publishes Kubernetes events, and writes the status of resources that cannot be parsed.

use super::Context;
use crate::{clock, lease::KUBE_REQUEST_TIMEOUT, write::WriteError};
use jiff::Timestamp;
use k8s_openapi::{api::core::v1::ObjectReference, apimachinery::pkg::apis::meta::v1::Condition};
use kube::{
    Api, Client, Resource,
    api::DynamicObject,
    core::{ApiResource, error_boundary::InvalidObject},
    runtime::events::{Event, EventType, Recorder, Reporter},
};
use ottla_api::{
    conditions::{self, Outcome},
    names::FIELD_MANAGER,
    reasons::{Reason, cluster::INVALID_SPEC},
};
use parking_lot::Mutex;
use serde_json::{Value, json};
use std::{collections::HashMap, sync::Arc, time::Duration};
use tokio::sync::Semaphore;
use tokio::time::Instant;

/// A failure to update the status of an invalid resource.
#[derive(Debug, thiserror::Error)]
pub enum ReportError {
    /// Reading the status failed.
    #[error("failed to read the resource's status: {}", crate::api_error::describe(.0))]
    Read(#[from] Box<kube::Error>),
    /// Writing the status failed.
    #[error(transparent)]
    Write(#[from] WriteError),
}

/// Publishes Kubernetes events and suppresses recent duplicates.
pub struct Events {
    client: Client,
    reporter: Reporter,
    published: Mutex<HashMap<EventKey, Instant>>,
    in_flight: Arc<Semaphore>,
}

/// The object's UID, whether the event is a warning, its reason and its note.
type EventKey = (Option<String>, bool, String, String);

/// An identical event is not published again within this time.
const REPEAT_INTERVAL: Duration = Duration::from_secs(600);
/// Events are published in the background. Callers only wait when this many are in flight.
const MAX_IN_FLIGHT: usize = 32;

impl Events {
    /// Creates a publisher with `instance` as the reporting instance.
    pub fn new(client: Client, instance: &str) -> Self {
        let reporter = Reporter { controller: FIELD_MANAGER.to_owned(), instance: Some(instance.to_owned()) };
        Self {
            client,
            reporter,
            published: Mutex::default(),
            in_flight: Arc::new(Semaphore::new(MAX_IN_FLIGHT)),
        }
    }

    fn should_publish(&self, key: EventKey, now: Instant) -> bool {
        let mut published = self.published.lock();
        published.retain(|_, at| now.saturating_duration_since(*at) < REPEAT_INTERVAL);
        let before = published.len();
        published.entry(key).or_insert(now);
        published.len() > before
    }
}

/// Publishes an event. Failures are only logged.
pub async fn event(
    context: &Context,
    object: &ObjectReference,
    type_: EventType,
    reason: Reason,
    note: String,
) {
    let note: String = note.chars().take(1000).collect();
    let events = &context.events;
    let key = (object.uid.clone(), type_ == EventType::Warning, reason.to_string(), note.clone());
    if !events.should_publish(key, Instant::now()) {
        return;
    }

    let event = Event {
        type_,
        reason: reason.to_string(),
        note: Some(note),
        action: "Reconcile".to_owned(),
        secondary: None,
    };
    context.metrics.count_write();

    // Use a new recorder for each event. A shared one would treat events with the same reason as a series and
    // show only the first note.
    let recorder = Recorder::new(events.client.clone(), events.reporter.clone());
    let permit = Arc::clone(&events.in_flight).acquire_owned().await;
    let object = object.clone();
    tokio::spawn(async move {
        match tokio::time::timeout(KUBE_REQUEST_TIMEOUT, recorder.publish(&event, &object)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => tracing::warn!(
                object = object.name.as_deref(), reason = event.reason, %error,
                "failed to publish a Kubernetes event; it is dropped"
            ),
            Err(_) => tracing::warn!(
                object = object.name.as_deref(),
                reason = event.reason,
                "timed out publishing a Kubernetes event; it is not retried"
            ),
        }
        drop(permit);
    });
}

/// Reports in a resource's status that this release cannot parse it. Changes nothing that the resource
/// manages.
///
/// # Errors
/// Fails if a request to the API server fails.
pub async fn invalid<K: Resource<DynamicType = ()>>(
    invalid: &InvalidObject,
    context: &Context,
) -> Result<(), ReportError> {
    let name = invalid.metadata.name.clone().unwrap_or_default();
    let namespace = invalid.metadata.namespace.clone().unwrap_or_default();
    let before =
        read_status::<K>(context.writer.client().clone(), &namespace, &name).await.map_err(Box::new)?;
    let Some(after) = with_reason(&before, invalid, clock::now()) else { return Ok(()) };
    context.writer.status::<K>(&namespace, &name, &after).await?;
    Ok(())
}

async fn read_status<K: Resource<DynamicType = ()>>(
    client: Client,
    namespace: &str,
    name: &str,
) -> Result<Value, kube::Error> {
    let api: Api<DynamicObject> = Api::namespaced_with(client, namespace, &ApiResource::erase::<K>(&()));
    let object = api.get_opt(name).await?;
    Ok(object.and_then(|o| o.data.get("status").cloned()).unwrap_or_else(|| json!({})))
}

/// Returns the status with the parse error in its conditions and other fields unchanged. `None` if the
/// conditions are already up to date.
fn with_reason(before: &Value, invalid: &InvalidObject, now: Timestamp) -> Option<Value> {
    let conditions = before.get("conditions").cloned().and_then(|c| serde_json::from_value(c).ok());
    let previous: Vec<Condition> = conditions.unwrap_or_default();
    let generation = invalid.metadata.generation;
    let outcome = Outcome::degraded(INVALID_SPEC, invalid.error.clone(), conditions::is_ready(&previous));
    let conditions = outcome.conditions(&previous, generation, now);
    if conditions == previous {
        return None;
    }

    let mut after = before.as_object().cloned().unwrap_or_default();
    after.insert("observedGeneration".to_owned(), json!(generation));
    after.insert("conditions".to_owned(), json!(conditions));
    Some(Value::Object(after))
}

#[cfg(test)]
mod tests {
    use super::*;
    use kube::client::Body;

    #[tokio::test]
    async fn suppresses_only_recent_duplicate_events() {
        let (service, _server) = tower_test::mock::pair::<http::Request<Body>, http::Response<Body>>();
        let events = Events::new(Client::new(service, "shop"), "me");
        let start = Instant::now();
        let should_publish = |note: &str, seconds| {
            let key = (Some("uid".to_owned()), false, "TopicDeleted".to_owned(), note.to_owned());
            events.should_publish(key, start + Duration::from_secs(seconds))
        };

        assert!(should_publish("a", 0) && should_publish("b", 1));
        assert!(!should_publish("a", 2) && !should_publish("b", 599));
        assert!(should_publish("a", 600) && !should_publish("a", 700));
    }

    #[test]
    fn parse_error_preserves_the_other_status_fields() {
        let metadata = serde_json::from_value(json!({"name": "demo", "generation": 2})).unwrap();
        let invalid = InvalidObject { error: "unknown variant".to_owned(), metadata };
        let ready = Outcome::ready("all nodes serve").conditions(&[], Some(1), Timestamp::UNIX_EPOCH);
        let before =
            json!({"clusterId": "abc", "nodeIds": [0], "observedGeneration": 1, "conditions": ready});

        let after = with_reason(&before, &invalid, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!((&after["clusterId"], &after["nodeIds"]), (&before["clusterId"], &before["nodeIds"]));
        assert_eq!(after["observedGeneration"], 2);
        assert_eq!(after["conditions"][0]["status"], "True", "the cluster stays ready");
        assert_eq!(after["conditions"][2]["message"], "unknown variant");
        assert_eq!(
            with_reason(&after, &invalid, Timestamp::UNIX_EPOCH),
            None,
            "an unchanged status is not rewritten"
        );
    }
}
