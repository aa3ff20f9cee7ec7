//! Detects a source that drops records. With `errors.tolerance=all`, a task skips what it may not write and
//! stays `RUNNING`, so only the brokers know.

use crate::{host::DeniedWrite, redaction};
use jiff::{SignedDuration, Timestamp};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use kube::ResourceExt;
use ottla_api::{
    KafkaConnector, conditions::Outcome, connect::DroppedRecords, reasons::connector::RECORDS_DROPPED,
};

/// How long the `KafkaConnect` reports the loss of a connector without a resource.
const UNMANAGED_REPORT_TIME: SignedDuration = SignedDuration::from_hours(1);

/// The last denial of a connector's producers. `client_id` is the ID that they have in place of the default.
pub fn last_denial<'a>(
    name: &str,
    client_id: Option<&str>,
    denials: &'a [DeniedWrite],
) -> Option<&'a DeniedWrite> {
    let is_own = |denial: &&DeniedWrite| match client_id {
        Some(id) => denial.client_id == id,
        None => connector_of(&denial.client_id) == Some(name),
    };
    denials.iter().filter(is_own).max_by_key(|denial| denial.time)
}

/// The value for `status.droppedRecords`, unless the denial is known or has lost nothing.
pub fn find_new(resource: &KafkaConnector, denial: &DeniedWrite) -> Option<DroppedRecords> {
    let status = resource.status.as_ref();
    let since =
        status.and_then(|status| status.tolerant_since.clone()).or_else(|| resource.creation_timestamp());
    let known = status.and_then(|status| status.dropped_records.as_ref()).map(|dropped| &dropped.time);

    let time = Time(Timestamp::from_second(denial.time.as_second()).ok()?);
    (Some(&time) >= since.as_ref() && Some(&time) > known).then(|| DroppedRecords {
        topic: redaction::printable(&denial.topic),
        time,
        generation: resource.metadata.generation.unwrap_or_default(),
    })
}

/// The outcome of workers that run a connector without a resource, if its denial is recent.
pub fn unmanaged_outcome(name: &str, denial: &DeniedWrite, now: Timestamp) -> Option<Outcome> {
    let [name, topic] = [name, &denial.topic].map(redaction::printable);
    let message = format!(
        "connector {name} drops records, because its errors.tolerance is all and the workers may not write topic \
         {topic}; create a KafkaConnector with that name, and list the topic in its spec.writes"
    );
    (now.duration_since(denial.time) < UNMANAGED_REPORT_TIME)
        .then(|| Outcome::warning(RECORDS_DROPPED, message))
}

/// The outcome of a connector that stays stopped.
pub fn outcome(dropped: &DroppedRecords) -> Outcome {
    let message = format!(
        "records were dropped, because errors.tolerance is all and the workers may not write topic {}, so the \
         operator stops the connector; set spec.state to stopped, and check with kubectl ottla connector offsets \
         whether you must set its offsets back. Make sure that the topic exists and is in spec.writes, and then \
         set spec.state to running",
        dropped.topic
    );
    Outcome::degraded(RECORDS_DROPPED, message, false)
}

/// Kafka Connect names a task's producer `connector-producer-NAME-TASK`.
fn connector_of(client_id: &str) -> Option<&str> {
    let (name, _task) = client_id.strip_prefix("connector-producer-")?.rsplit_once('-')?;
    Some(name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn only_a_new_denial_of_the_connectors_own_producer_counts() {
        let metadata = json!({"name": "a", "generation": 3, "creationTimestamp": "2030-01-01T00:00:10Z"});
        let resource = json!({"metadata": metadata, "spec": {"connect": "pipes", "class": "C"}});
        let resource: KafkaConnector = serde_json::from_value(resource).unwrap();
        let counts = |client_id: &str, second: u8, overridden| {
            let time = format!("2030-01-01T00:00:{second:02}.5Z").parse().unwrap();
            let denial = DeniedWrite { client_id: client_id.to_owned(), topic: "t".to_owned(), time };
            last_denial("a", overridden, &[denial]).and_then(|denial| find_new(&resource, denial)).is_some()
        };

        assert!(counts("connector-producer-a-12", 11, None));
        assert!(counts("mine", 11, Some("mine")));
        assert!(!counts("connector-producer-a-1-0", 11, None));
        assert!(!counts("connector-consumer-a-0", 11, None));
        assert!(!counts("connector-producer-a-0", 9, None));
    }
}
