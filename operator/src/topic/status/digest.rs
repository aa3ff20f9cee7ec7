//! A compact digest of a `KafkaTopic` status. It is enough to detect whether a new status differs, and to
//! keep the transition times of the conditions.

use super::update::ObservedTopic;
use crate::topic::{origin::Origin, resource::Overrides};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use ottla_api::{
    KafkaTopicStatus,
    conditions::{self, ConditionType},
    ids::Uuid,
    reasons::{self, Reason},
};
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    sync::LazyLock,
};

/// The conditions that a topic has.
const TYPES: [ConditionType; 3] = [ConditionType::Ready, ConditionType::Progressing, ConditionType::Degraded];

/// Digest of a `KafkaTopic` status, used to skip redundant writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StatusDigest {
    /// Hash of everything except the timestamps. `None` if there is no status.
    digest: Option<u64>,
    /// Hash of the reason of the `Ready` condition.
    reason: u64,
    generation: Option<i64>,
    /// The generation of the last spec that was applied.
    applied_generation: Option<i64>,
    /// For each condition type, whether it is true, and its last transition time in Unix seconds.
    conditions: [Option<(bool, i64)>; 3],
    /// The ID and partition count of the topic in Kafka.
    topic: Option<(Uuid, i32)>,
    origin: Origin,
    adopted_config: Overrides,
}

impl StatusDigest {
    /// Computes the digest of `status`, ignoring conditions that other controllers own.
    pub fn of(status: &KafkaTopicStatus) -> Self {
        let conditions = TYPES.map(|type_| conditions::find(type_, &status.conditions));
        let mut digest = DefaultHasher::new();
        let KafkaTopicStatus {
            observed_generation, topic_name, topic_id, partitions, adopted_config, ..
        } = status;
        (observed_generation, topic_name, topic_id, partitions, adopted_config).hash(&mut digest);
        (status.created, status.initial_replicas).hash(&mut digest);
        for condition in conditions {
            condition
                .map(|condition| {
                    (&condition.status, &condition.reason, &condition.message, condition.observed_generation)
                })
                .hash(&mut digest);
        }

        let [ready, ..] = conditions;
        Self {
            digest: Some(digest.finish()),
            reason: hash(ready.map_or("", |condition| &condition.reason)),
            generation: *observed_generation,
            applied_generation: conditions::applied_generation(&status.conditions),
            conditions: conditions.map(|entry| {
                entry.map(|condition| {
                    (condition.status == "True", condition.last_transition_time.0.as_second())
                })
            }),
            topic: topic_id.as_ref().and_then(|id| Some((id.parse().ok()?, (*partitions)?))),
            origin: if status.created {
                status.initial_replicas.map_or(Origin::Created, Origin::CreatedWithDefault)
            } else {
                Origin::Adopted
            },
            adopted_config: adopted_config
                .iter()
                .map(|(k, v)| (k.as_str().into(), v.as_str().into()))
                .collect(),
        }
    }

    /// Whether the two statuses are equal, ignoring timestamps.
    pub fn is_same(&self, other: &Self) -> bool {
        self.digest == other.digest
    }

    /// Whether the status reports `Ready` for `generation`.
    pub fn is_ready_at(&self, generation: Option<i64>) -> bool {
        let [ready, ..] = self.conditions;
        self.generation == generation && ready.is_some_and(|(is_true, _)| is_true)
    }

    /// Whether the condition `Degraded` is true.
    pub fn is_degraded(&self) -> bool {
        let [.., degraded] = self.conditions;
        degraded.is_some_and(|(is_true, _)| is_true)
    }

    /// The reason of the `Ready` condition, if it is a documented one other than `Ready`.
    pub fn reason(&self) -> Option<Reason> {
        static BY_HASH: LazyLock<HashMap<u64, Reason>> = LazyLock::new(|| {
            reasons::of_kind("KafkaTopic").map(|reason| (hash(reason.as_str()), reason)).collect()
        });
        BY_HASH.get(&self.reason).copied()
    }

    /// Whether it was written for this generation.
    pub fn is_for_generation(&self, generation: Option<i64>) -> bool {
        self.generation == generation
    }

    /// Whether the `Ready` condition has this reason.
    pub fn has_reason(&self, reason: Reason) -> bool {
        self.digest.is_some() && self.reason == hash(reason.as_str())
    }

    /// The topic ID and partition count that the status reports.
    pub fn observed_topic(&self) -> ObservedTopic {
        self.topic.map_or(ObservedTopic::Unknown, |(id, partitions)| ObservedTopic::Exists(id, partitions))
    }

    /// The origin of the topic whose ID the status reports.
    pub fn origin(&self) -> Origin {
        self.origin
    }

    /// `status.adoptedConfig`.
    pub fn adopted_config(&self) -> &Overrides {
        &self.adopted_config
    }

    /// Rebuilds the conditions with only the fields that the next status depends on.
    pub fn conditions(&self) -> Vec<Condition> {
        let condition = |(type_, state): (ConditionType, Option<(bool, i64)>)| {
            let (is_true, since) = state?;
            Some(Condition {
                type_: type_.as_str().to_owned(),
                status: if is_true { "True" } else { "False" }.to_owned(),
                last_transition_time: Time(Timestamp::from_second(since).ok()?),
                reason: String::new(),
                message: String::new(),
                observed_generation: self.applied_generation,
            })
        };

        TYPES.into_iter().zip(self.conditions).filter_map(condition).collect()
    }
}

fn hash(text: &str) -> u64 {
    let mut hasher = DefaultHasher::new();
    text.hash(&mut hasher);
    hasher.finish()
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_api::{
        conditions::Outcome,
        reasons::{
            cluster::READY,
            topic::{CONFLICT, PARTITIONS_CANNOT_GO_DOWN},
        },
    };

    fn status(outcome: &Outcome, before: &StatusDigest, second: i64) -> KafkaTopicStatus {
        let now = Timestamp::from_second(second).unwrap();
        KafkaTopicStatus {
            observed_generation: Some(1),
            conditions: outcome.conditions(&before.conditions(), Some(1), now),
            ..KafkaTopicStatus::default()
        }
    }

    #[test]
    fn repeating_a_status_keeps_its_digest_and_transition_times() {
        let ready = Outcome::ready("x");
        let first = status(&ready, &StatusDigest::default(), 10);
        let digest = StatusDigest::of(&first);
        let second = status(&ready, &digest, 99);

        assert_eq!(second, first);
        assert!(
            digest.is_same(&StatusDigest::of(&status(&ready, &StatusDigest::default(), 99))),
            "timestamps are ignored"
        );
        assert!(digest.is_ready_at(Some(1)) && !digest.is_ready_at(Some(2)));
        assert!(digest.has_reason(READY) && !digest.has_reason(CONFLICT));
    }

    #[test]
    fn a_rejected_spec_leaves_ready_at_the_previous_generation() {
        let digest = StatusDigest::of(&status(&Outcome::ready("x"), &StatusDigest::default(), 10));
        let rejected = Outcome::degraded(PARTITIONS_CANNOT_GO_DOWN, "x", true);
        let conditions = rejected.conditions(&digest.conditions(), Some(2), Timestamp::UNIX_EPOCH);
        assert_eq!(conditions::applied_generation(&conditions), Some(1));
    }

    #[test]
    fn different_statuses_have_different_digests() {
        let digest = StatusDigest::of(&status(&Outcome::ready("x"), &StatusDigest::default(), 10));
        let others = [
            status(&Outcome::ready("y"), &digest, 10),
            status(&Outcome::degraded(READY, "x", false), &digest, 10),
            KafkaTopicStatus { partitions: Some(3), ..status(&Outcome::ready("x"), &digest, 10) },
            KafkaTopicStatus::default(),
        ];

        for other in others {
            assert!(!digest.is_same(&StatusDigest::of(&other)), "{other:?}");
        }
        assert!(!StatusDigest::default().is_same(&StatusDigest::of(&KafkaTopicStatus::default())));
        assert!(!StatusDigest::default().has_reason(READY), "there is no status");
    }

    #[test]
    fn ignores_conditions_of_other_controllers() {
        let mut status = status(&Outcome::ready("x"), &StatusDigest::default(), 10);
        let digest = StatusDigest::of(&status);

        let foreign = Condition { type_: "Audited".to_owned(), ..status.conditions[0].clone() };
        status.conditions.insert(0, foreign);
        assert!(digest.is_same(&StatusDigest::of(&status)));
    }
}
