//! Applies the planned topic changes, batching many topics into each request.

use super::{
    due::{Due, Tried, batches},
    plan::{self, Step},
    restore,
};
use crate::{
    cluster::spec::tiering,
    kafka::{Admin, ConfigChange, KafkaError, NewTopic, topics::Results},
    metadata::REMOTE_STORAGE,
};
use ottla_api::conditions::Outcome;
use ottla_quorum::image::ConfigResource;
use ottla_wire::ErrorCode;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Limits on the topics and partitions per request, so that the controller finishes well within the request
/// timeout.
const TOPICS: usize = 200;
const PARTITIONS: usize = 2_000;

/// The result of applying a set of changes.
#[derive(Debug, Default)]
pub struct Left<'a> {
    /// Topics with a change that was neither applied nor permanently rejected.
    pub open: BTreeSet<&'a str>,
    /// The first error that left a change unresolved.
    pub failure: Option<KafkaError>,
    /// Topics whose config change the cluster acknowledged.
    pub altered: BTreeSet<&'a str>,
}

/// One topic's entry in a batched request.
struct Request<'a, T> {
    name: &'a str,
    step: &'a Step,
    what: T,
}

/// Applies all changes in `due`, and records the rejected ones in `attempts`.
pub async fn carry_out<'a>(
    admin: &Admin,
    due: &'a [Due<'_>],
    attempts: &mut Tried,
    now: Duration,
) -> Left<'a> {
    let mut create = Vec::new();
    let mut grow = Vec::new();
    let mut alter = Vec::new();
    for (name, topic, step) in
        due.iter().flat_map(|entry| entry.steps.iter().map(|step| (entry.name, entry.topic, step)))
    {
        match step {
            Step::Create { partitions, replicas, config } => {
                let payload = NewTopic { name, partitions: *partitions, replicas: *replicas, config };
                create.push(Request { name, step, what: payload });
            }
            // Recorded like a rejected change, so that it is checked again until the topic exists.
            Step::Restore(spec) => {
                drop(attempts.refused(name, step, restore::advance(admin, topic, spec), now))
            }
            Step::AddPartitions(count) => grow.push(Request { name, step, what: *count }),
            Step::AlterConfig(changes) => alter.push(Request { name, step, what: changes }),
        }
    }

    let mut results = Left::default();
    let count = |partitions: i32| usize::try_from(partitions).unwrap_or_default();
    for batch in batches(&create, TOPICS, PARTITIONS, |entry| count(entry.what.partitions.unwrap_or(1))) {
        let topics: Vec<_> = batch.iter().map(|entry| entry.what.clone()).collect();
        results.take(batch, "created topics", admin.create_topics(&topics).await, attempts, now);
    }

    for batch in batches(&grow, TOPICS, PARTITIONS, |entry| count(entry.what)) {
        let topics: Vec<_> = batch.iter().map(|entry| (entry.name, entry.what)).collect();
        results.take(batch, "added partitions", admin.grow_topics(&topics).await, attempts, now);
    }

    for batch in batches(&alter, TOPICS, TOPICS, |_| 1) {
        let changes = batch.iter().map(|entry| change(entry.name, entry.what)).collect();
        results.take(batch, "updated topic configs", admin.alter_all(&changes).await, attempts, now);
    }

    results
}

fn change(name: &str, changes: &[ConfigChange]) -> (ConfigResource, Vec<ConfigChange>) {
    (ConfigResource::topic(name.into()), changes.to_vec())
}

impl<'a> Left<'a> {
    /// Records the per-topic results of the request for `batch`.
    fn take<T>(
        &mut self,
        batch: &[Request<'a, T>],
        log_message: &str,
        response: Result<Results, KafkaError>,
        attempts: &mut Tried,
        now: Duration,
    ) {
        let mut results: BTreeMap<_, _> = match response {
            Ok(results) => results.into_iter().collect(),
            Err(error) => {
                self.open.extend(batch.iter().map(|entry| entry.name));
                self.failure.get_or_insert(error);
                return;
            }
        };

        let mut applied = 0;
        for Request { name, step, .. } in batch {
            match results.remove(*name) {
                Some(Ok(())) => {
                    applied += 1;
                    self.altered.extend(matches!(step, Step::AlterConfig(_)).then_some(*name));
                }
                // Another client created it first, or an earlier response was lost. The metadata will show
                // the topic.
                Some(Err(error)) if error.code() == Some(ErrorCode::TopicAlreadyExists) => {}
                Some(Err(error)) => match judge(step, &error) {
                    Some(rejection) => refused(name, step, rejection, attempts, now),
                    None => {
                        self.open.insert(name);
                        self.failure.get_or_insert(error.about(name));
                    }
                },
                None => drop(self.open.insert(name)),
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

fn refused(name: &str, step: &Step, rejection: Outcome, attempts: &mut Tried, now: Duration) {
    let reason = rejection.message.clone();
    if attempts.refused(name, step, rejection, now) {
        tracing::warn!(
            topic = name,
            reason,
            "the brokers rejected a topic change; correct the KafkaTopic's spec"
        );
    }
}

/// Converts a permanent rejection into a `Degraded` outcome. Returns `None` for a retriable error.
fn judge(step: &Step, error: &KafkaError) -> Option<Outcome> {
    let KafkaError::Broker { code, message } = error else { return None };
    if !error.is_final() {
        return None;
    }

    // The brokers name a property that the operator sets itself.
    if *code == ErrorCode::InvalidConfig
        && message.contains(REMOTE_STORAGE)
        && message.contains(tiering::ENABLE)
    {
        let message = format!(
            "spec.config[{REMOTE_STORAGE}]: tiered storage is not enabled on the brokers; set \
             spec.tieredStorage in the KafkaCluster and wait for its rolling restart, or remove this property"
        );
        return Some(Outcome::degraded("InvalidConfig", message, false));
    }

    let field = plan::field(step, *code, message);
    let reason = match code {
        ErrorCode::InvalidConfig => "InvalidConfig",
        ErrorCode::InvalidPartitions => "InvalidPartitions",
        ErrorCode::InvalidReplicationFactor => "InvalidReplicationFactor",
        ErrorCode::InvalidTopicException => "InvalidTopicName",
        ErrorCode::PolicyViolation => "PolicyViolation",
        _ => "Refused",
    };
    Some(Outcome::degraded(reason, format!("{field}: {message}"), false))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tiering_without_a_store_names_the_field_of_the_cluster() {
        let message = "remote.storage.enable=true requires tiered storage: set \
                       remote.log.storage.system.enable=true on all brokers and controllers";
        let error = KafkaError::Broker { code: ErrorCode::InvalidConfig, message: message.to_owned() };

        let outcome = judge(&Step::AlterConfig(Vec::new()), &error).unwrap();
        assert_eq!(outcome.reason, "InvalidConfig");
        assert!(outcome.message.contains("spec.tieredStorage") && !outcome.message.contains(tiering::ENABLE));
    }
}
