//! The KafkaUsers and KafkaTopics that are created when a migration is committed (finalized). Preflight and
//! the commit validate them with the same read-only code.

mod topics;
mod users;

use std::collections::BTreeSet;

use ottla_api::{KafkaTopic, KafkaUser};
use ottla_convert::live::Translation;
use serde_json::{Value, json};

use crate::error::Result;
use crate::findings::Findings;
use crate::json;
use crate::kinds::{TOPICS, USERS};
use crate::plan::{AdoptionPlan, SourceKind};
use crate::platform::{NodeEndpoint, Platform};
pub(crate) use topics::MANAGED_ANNOTATION;
pub(crate) use users::{USER_CLUSTER_LABEL, is_user_secret_of_strimzi};

/// Resources per dry run. Each run starts a process.
const DRY_RUN_BATCH: usize = 100;

#[derive(Default)]
pub(crate) struct TopicsAndUsers {
    pub new_topics: Vec<KafkaTopic>,
    pub new_users: Vec<KafkaUser>,
    /// All KafkaUsers that the cluster has already.
    pub existing_users: Vec<KafkaUser>,
    /// The names of the KafkaUsers, new or not, that replace a user of the source.
    pub adopted_users: BTreeSet<String>,
    /// The Kafka names of the new users that have no password in any Secret.
    pub users_without_password: BTreeSet<String>,
}

impl TopicsAndUsers {
    pub fn read(
        platform: &dyn Platform,
        plan: &AdoptionPlan,
        broker: &NodeEndpoint,
        findings: &mut Findings,
    ) -> Result<Self> {
        let new_topics = topics::read(platform, plan, broker, findings)?;
        Ok(Self { new_topics, ..users::read(platform, plan, findings)? })
    }

    /// The cluster's KafkaUsers after the commit.
    pub fn users(&self) -> impl Iterator<Item = &KafkaUser> {
        self.existing_users.iter().chain(&self.new_users)
    }

    /// The resources to create, by kind.
    pub fn manifests(&self) -> [(&'static str, Vec<Value>); 2] {
        [
            (USERS, self.new_users.iter().map(|user| json!(user)).collect()),
            (TOPICS, self.new_topics.iter().map(|topic| json!(topic)).collect()),
        ]
    }

    /// Reports the resources that the API server would reject.
    pub fn dry_run(&self, platform: &dyn Platform, findings: &mut Findings) {
        let is_rejected = |batch: &&[Value]| {
            platform.dry_run(&json!({"apiVersion": "v1", "kind": "List", "items": batch})).is_err()
        };
        for (kind, manifests) in self.manifests() {
            for manifest in manifests.chunks(DRY_RUN_BATCH).filter(is_rejected).flatten() {
                if let Err(error) = platform.dry_run(manifest) {
                    findings.blockers.insert(format!(
                        "{kind}/{} would be rejected; correct the old resource, or create this one \
                         yourself: {error}",
                        json::name(manifest)
                    ));
                }
            }
        }
    }
}

/// The Strimzi KafkaTopics or KafkaUsers of the source cluster.
pub(crate) fn list_strimzi_resources(
    platform: &dyn Platform,
    plan: &AdoptionPlan,
    kind: &str,
) -> Result<Vec<Value>> {
    match plan.source.kind {
        SourceKind::Strimzi => platform.list(kind, &format!("strimzi.io/cluster={}", plan.source.name)),
        SourceKind::Bitnami => Ok(Vec::new()),
    }
}

fn report<T>(translation: Translation<T>, findings: &mut Findings) -> Option<T> {
    for finding in translation.findings {
        let list = if finding.outcome.is_error() { &mut findings.blockers } else { &mut findings.warnings };
        list.insert(finding.to_string());
    }
    translation.spec
}

fn name_conflict_message(kind: &str, name: &str) -> String {
    format!("{kind}/{name} belongs to another cluster: rename it")
}
