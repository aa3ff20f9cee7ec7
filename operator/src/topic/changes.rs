//! Applies the planned topic changes, batching many topics into each request.

use super::{
    due::{DueTopic, RecentAttempts, batches},
    origin::RecentCreations,
    plan::{self, TopicStep},
    resource::Topic,
    restore,
};
use crate::{
    cluster::spec::tiering,
    kafka::{Admin, ConfigChange, KafkaError, NewTopic, topics::TopicResults},
    metadata::REMOTE_STORAGE,
    tenant::grants::Grants,
};
use ottla_api::{
    conditions::Outcome,
    reasons::topic::{
        INVALID_CONFIG, INVALID_PARTITIONS, INVALID_REPLICATION_FACTOR, INVALID_TOPIC_NAME, POLICY_VIOLATION,
        REFUSED,
    },
};
use ottla_quorum::image::ConfigResource;
use ottla_wire::ErrorCode;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Limits on the topics and partitions per request, so that the controller finishes well within the request
/// timeout.
const MAX_TOPICS_PER_REQUEST: usize = 200;
const MAX_PARTITIONS_PER_REQUEST: usize = 2_000;

/// The result of applying a set of changes.
#[derive(Debug, Default)]
pub struct ChangeResults<'a> {
    /// Topics with a change that was neither applied nor permanently rejected.
    pub unresolved: BTreeSet<&'a str>,
    /// The first error that left a change unresolved.
    pub failure: Option<KafkaError>,
    /// Topics whose config change the cluster acknowledged.
    pub altered: BTreeSet<&'a str>,
}

/// One topic's entry in a batched request.
struct RequestEntry<'a, T> {
    name: &'a str,
    step: &'a TopicStep,
    payload: T,
}

/// Applies all changes in `due`, and records the rejected ones in `attempts` and new topics in `creations`.
pub async fn apply_changes<'a>(
    admin: &Admin,
    due: &'a [DueTopic<'_>],
    grants: Option<&Grants>,
    attempts: &mut RecentAttempts,
    creations: &mut RecentCreations,
    now: Duration,
) -> ChangeResults<'a> {
    let mut create = Vec::new();
    let mut add_partitions = Vec::new();
    let mut alter = Vec::new();
    for (name, topic, step) in
        due.iter().flat_map(|entry| entry.steps.iter().map(|step| (entry.name, entry.topic, step)))
    {
        match step {
            TopicStep::Create { partitions, replicas, config } => {
                let payload = NewTopic { name, partitions: *partitions, replicas: *replicas, config };
                create.push(RequestEntry { name, step, payload: (topic, payload) });
            }
            // Recorded like a rejected change, so that it is checked again until the topic exists.
            TopicStep::Restore(spec) => {
                attempts.record_rejection(name, step, restore::advance(admin, topic, spec, grants), now);
            }
            TopicStep::AddPartitions(count) => {
                add_partitions.push(RequestEntry { name, step, payload: *count });
            }
            TopicStep::AlterConfig(changes) => alter.push(RequestEntry { name, step, payload: changes }),
        }
    }

    let mut results = ChangeResults::default();
    let count = |partitions: i32| usize::try_from(partitions).unwrap_or_default();
    for batch in batches(&create, MAX_TOPICS_PER_REQUEST, MAX_PARTITIONS_PER_REQUEST, |entry| {
        count(entry.payload.1.partitions.unwrap_or(1))
    }) {
        let response = create_topics(admin, batch, creations, now).await;
        results.record_response(batch, "created topics", response, attempts, now);
    }

    for batch in batches(&add_partitions, MAX_TOPICS_PER_REQUEST, MAX_PARTITIONS_PER_REQUEST, |entry| {
        count(entry.payload)
    }) {
        let topics: Vec<_> = batch.iter().map(|entry| (entry.name, entry.payload)).collect();
        results.record_response(
            batch,
            "added partitions",
            admin.create_partitions(&topics).await,
            attempts,
            now,
        );
    }

    for batch in batches(&alter, MAX_TOPICS_PER_REQUEST, MAX_TOPICS_PER_REQUEST, |_| 1) {
        let changes = batch.iter().map(|entry| config_request(entry.name, entry.payload)).collect();
        results.record_response(
            batch,
            "updated topic configs",
            admin.alter_all(&changes).await,
            attempts,
            now,
        );
    }

    results
}

async fn create_topics(
    admin: &Admin,
    batch: &[RequestEntry<'_, (&Topic, NewTopic<'_>)>],
    creations: &mut RecentCreations,
    now: Duration,
) -> Result<TopicResults, KafkaError> {
    let topics: Vec<_> = batch.iter().map(|entry| entry.payload.1.clone()).collect();
    let resources: BTreeMap<_, _> = batch.iter().map(|entry| (entry.name, entry.payload.0)).collect();

    let mut results = TopicResults::new();
    for (name, result) in admin.create_topics(&topics).await? {
        if let (Ok(created), Some(resource)) = (&result, resources.get(&*name)) {
            creations.record(resource, *created, now);
        }
        results.push((name, result.map(drop)));
    }
    Ok(results)
}

fn config_request(name: &str, changes: &[ConfigChange]) -> (ConfigResource, Vec<ConfigChange>) {
    (ConfigResource::topic(name.into()), changes.to_vec())
}

impl<'a> ChangeResults<'a> {
    /// Records the per-topic results of the request for `batch`.
    fn record_response<T>(
        &mut self,
        batch: &[RequestEntry<'a, T>],
        log_message: &str,
        response: Result<TopicResults, KafkaError>,
        attempts: &mut RecentAttempts,
        now: Duration,
    ) {
        let mut results: BTreeMap<_, _> = match response {
            Ok(results) => results.into_iter().collect(),
            Err(error) => {
                self.unresolved.extend(batch.iter().map(|entry| entry.name));
                self.failure.get_or_insert(error);
                return;
            }
        };

        let mut applied = 0;
        for RequestEntry { name, step, .. } in batch {
            match results.remove(*name) {
                Some(Ok(())) => {
                    applied += 1;
                    self.altered.extend(matches!(step, TopicStep::AlterConfig(_)).then_some(*name));
                }
                // Another client created it first, or an earlier response was lost. The metadata will show
                // the topic.
                Some(Err(error)) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
                Some(Err(error)) => match rejection_outcome(step, &error) {
                    Some(rejection) => record_rejection(name, step, rejection, attempts, now),
                    None => {
                        self.unresolved.insert(name);
                        self.failure.get_or_insert(error.with_resource_name(name));
                    }
                },
                None => drop(self.unresolved.insert(name)),
            }
        }

        if applied > 0 {
            tracing::info!(
                topics = applied,
                first_topic = batch.first().map(|entry| entry.name),
                "{log_message}"
            );
        }
    }
}

fn record_rejection(
    name: &str,
    step: &TopicStep,
    rejection: Outcome,
    attempts: &mut RecentAttempts,
    now: Duration,
) {
    let reason = rejection.message.clone();
    if attempts.record_rejection(name, step, rejection, now) {
        tracing::warn!(
            topic = name,
            reason,
            "the brokers rejected a topic change; correct the KafkaTopic's spec"
        );
    }
}

/// Converts a permanent rejection into a `Degraded` outcome. Returns `None` for a retriable error.
fn rejection_outcome(step: &TopicStep, error: &KafkaError) -> Option<Outcome> {
    let KafkaError::Broker { code, message } = error else { return None };
    if !error.is_permanent() {
        return None;
    }

    // The brokers' message refers to a property that only the operator can set, so point to the spec field
    // instead.
    if *code == ErrorCode::InvalidConfig
        && message.contains(REMOTE_STORAGE)
        && message.contains(tiering::ENABLE)
    {
        let message = format!(
            "spec.config[{REMOTE_STORAGE}]: tiered storage is not enabled on the brokers; set \
             spec.tieredStorage in the KafkaCluster and wait for its rolling restart, or remove this property"
        );
        return Some(Outcome::degraded(INVALID_CONFIG, message, false));
    }

    let field = plan::rejected_field(step, *code, message);
    let reason = match code {
        ErrorCode::InvalidConfig => INVALID_CONFIG,
        ErrorCode::InvalidPartitions => INVALID_PARTITIONS,
        ErrorCode::InvalidReplicationFactor => INVALID_REPLICATION_FACTOR,
        ErrorCode::InvalidTopicException => INVALID_TOPIC_NAME,
        ErrorCode::PolicyViolation => POLICY_VIOLATION,
        _ => REFUSED,
    };
    Some(Outcome::degraded(reason, format!("{field}: {message}"), false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiering_rejection_points_to_spec_tiered_storage() {
        let message = "remote.storage.enable=true requires tiered storage: set \
                       remote.log.storage.system.enable=true on all brokers and controllers";
        let error = KafkaError::Broker { code: ErrorCode::InvalidConfig, message: message.to_owned() };

        let outcome = rejection_outcome(&TopicStep::AlterConfig(Vec::new()), &error).unwrap();
        assert_eq!(outcome.reason, "InvalidConfig");
        assert!(outcome.message.contains("spec.tieredStorage") && !outcome.message.contains(tiering::ENABLE));
    }
}
