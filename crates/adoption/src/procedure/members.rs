//! Turns the old cluster's topics and users into Ottla's resources, with their credentials unchanged.

use serde_json::{Value, json};

use super::Procedure;
use crate::error::{Result, refuse};
use crate::json::{self, Fields, merged, without_nulls};
use crate::kinds::{SECRETS, STRIMZI_TOPICS, STRIMZI_USERS, TOPICS, USERS};
use crate::plan::{MANAGED_BY, SourceKind};
use crate::platform::{Dependents, KafkaProperties};

const MANAGED: &str = "strimzi.io/managed";
const USER_OF: &str = "ottla.dev/user-of";

impl Procedure<'_> {
    /// The KafkaUsers and KafkaTopics that do not exist yet, with their kinds.
    pub(super) fn missing_members(&self) -> Result<Vec<(&'static str, Value)>> {
        let mut missing = Vec::new();
        for (kind, wanted) in [(USERS, self.users()?), (TOPICS, self.topics()?)] {
            let present = self.platform.list(kind, "")?;
            for resource in wanted {
                match present.iter().find(|it| it.name() == resource.name()) {
                    None => missing.push((kind, resource)),
                    Some(found) if found.at("/spec/cluster") == self.plan.name() => {}
                    Some(found) => {
                        return refuse(format!(
                            "{kind}/{} belongs to another cluster: rename it",
                            found.name()
                        ));
                    }
                }
            }
        }
        Ok(missing)
    }

    /// Hands a user's Secret to the operator, which then keeps the password or certificate in it.
    pub(super) fn hand_over_secret(&self, user: &Value) -> Result<()> {
        let labels = json!({USER_OF: self.plan.name(), MANAGED_BY: "ottla-operator"});
        if let Some(password) = self.plan.plain_users.get(user.text("/spec/userName")) {
            return self
                .create_if_missing(SECRETS, &json::secret(user.name(), &labels, &[("password", password)]));
        }
        let secret = self.platform.get(SECRETS, user.name())?;
        if secret.is_some_and(|it| it.label("strimzi.io/kind") == Some("KafkaUser")) {
            self.platform.patch(
                SECRETS,
                user.name(),
                &json!({"metadata": {"labels": labels, "ownerReferences": null}}),
            )?;
        }
        Ok(())
    }

    /// Only `strimzi.io/managed=false` keeps a topic operator from deleting the topic too.
    pub(super) fn delete_strimzi_members(&self) -> Result<()> {
        for topic in self.strimzi_members(STRIMZI_TOPICS)? {
            let others =
                topic.items("/metadata/finalizers").iter().filter(|it| *it != "strimzi.io/topic-operator");
            let metadata = json!({"annotations": {MANAGED: "false"}, "finalizers": Vec::from_iter(others)});
            self.platform.patch(STRIMZI_TOPICS, topic.name(), &json!({"metadata": metadata}))?;
            self.platform.delete(STRIMZI_TOPICS, topic.name(), Dependents::Orphan)?;
        }
        let users = self.strimzi_members(STRIMZI_USERS)?;
        users.iter().try_for_each(|it| self.platform.delete(STRIMZI_USERS, it.name(), Dependents::Orphan))
    }

    fn strimzi_members(&self, kind: &str) -> Result<Vec<Value>> {
        match self.plan.source.kind {
            SourceKind::Strimzi => {
                self.platform.list(kind, &format!("strimzi.io/cluster={}", self.plan.source.name))
            }
            SourceKind::Bitnami => Ok(Vec::new()),
        }
    }

    fn users(&self) -> Result<Vec<Value>> {
        let cluster = self.plan.name();
        let plain = self.plan.plain_users.keys().enumerate().map(|(index, user)| {
            let is_plain_name =
                user.len() <= 30 && user.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit());
            let name = if is_plain_name {
                format!("{cluster}-user-{user}")
            } else {
                format!("{cluster}-user-no-{index}")
            };
            resource(
                "KafkaUser",
                &name,
                cluster,
                &json!({"userName": user, "authentication": {"type": "scram-sha-512"}}),
            )
        });
        let strimzi = self.strimzi_members(STRIMZI_USERS)?;
        Ok(plain
            .chain(strimzi.iter().filter(|it| !it.is_terminating()).map(|it| user(cluster, it)))
            .collect())
    }

    fn topics(&self) -> Result<Vec<Value>> {
        let mut resources = self.strimzi_members(STRIMZI_TOPICS)?;
        resources.retain(|it| !it.is_terminating() && it.annotation(MANAGED) != Some("false"));
        let Some(broker) = self.plan.nodes.iter().find(|it| it.is_broker && !resources.is_empty()) else {
            return Ok(Vec::new());
        };
        let broker = self.broker_endpoint(&self.progress()?, broker);
        let live = self.platform.metadata(&broker)?.topics;
        let configs = self.platform.topic_configs(&broker, &Vec::from_iter(live.keys().cloned()))?;
        let topic = |old: &Value| {
            let name = old.at("/spec/topicName").as_str().unwrap_or(old.name());
            let spec = match live.get(name).zip(configs.get(name)) {
                Some((partitions, config)) => topic_spec(old, partitions.len() as u64, &config.own),
                None => old.at("/spec").clone(),
            };
            let spec = merged(&spec, &json!({"topicName": name, "deletionPolicy": "Retain"}));
            (!name.starts_with("__")).then(|| resource("KafkaTopic", old.name(), self.plan.name(), &spec))
        };
        Ok(resources.iter().filter_map(topic).collect())
    }
}

/// The live settings, with any edit that has waited because the topic operator is stopped.
fn topic_spec(old: &Value, partitions: u64, config: &KafkaProperties) -> Value {
    let live = json!({"partitions": partitions, "config": config});
    if old.is_observed() || !old.is("Ready") {
        return live;
    }
    let partitions = old.at("/spec/partitions").as_u64().max(Some(partitions));
    merged(&live, &json!({"partitions": partitions, "config": old.entries("/spec/config")}))
}

fn resource(kind: &str, name: &str, cluster: &str, spec: &Value) -> Value {
    let spec = merged(spec, &json!({"cluster": cluster}));
    without_nulls(
        &json!({"apiVersion": "ottla.dev/v1alpha1", "kind": kind, "metadata": {"name": name}, "spec": spec}),
    )
}

/// It is named after the old Secret, which can have a prefix.
fn user(cluster: &str, old: &Value) -> Value {
    let name = old.at("/status/secret").as_str().unwrap_or(old.name());
    let mut spec = merged(old.at("/spec"), &json!({"userName": (name != old.name()).then_some(old.name())}));
    for acl in spec.pointer_mut("/authorization/acls").and_then(Value::as_array_mut).into_iter().flatten() {
        if let Some(only) = acl.get("operation") {
            *acl = merged(acl, &json!({"operation": null, "operations": [only]}));
        }
    }
    resource("KafkaUser", name, cluster, &spec)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_topic_keeps_its_live_settings_apart_from_a_waiting_edit() {
        let config = [("retention.ms".to_owned(), "-1".to_owned())].into();
        let spec = |status: Value| {
            let edit = json!({"partitions": 4, "config": {"segment.ms": 5}});
            topic_spec(&json!({"metadata": {"generation": 2}, "spec": edit, "status": status}), 3, &config)
        };
        let ready =
            |at| json!({"observedGeneration": at, "conditions": [{"type": "Ready", "status": "True"}]});
        let live = json!({"partitions": 3, "config": {"retention.ms": "-1"}});
        assert_eq!(spec(ready(2)), live);
        assert_eq!(spec(Value::Null), live, "no topic operator has ever applied it");
        assert_eq!(
            spec(ready(1)),
            json!({"partitions": 4, "config": {"retention.ms": "-1", "segment.ms": 5}})
        );
    }

    #[test]
    fn a_user_keeps_its_principal_its_secret_and_acls_in_the_older_form() {
        let acl = json!({"resource": {"type": "topic", "name": "t"}, "operation": "Read"});
        let old = json!({"metadata": {"name": "ada"}, "spec": {"authorization": {"acls": [acl]}}, "status": {"secret": "kafka-ada"}});
        let acl = json!({"resource": {"type": "topic", "name": "t"}, "operations": ["Read"]});
        let new = user("demo", &old);
        assert_eq!(new.name(), "kafka-ada");
        assert_eq!(
            new["spec"],
            json!({"cluster": "demo", "userName": "ada", "authorization": {"acls": [acl]}})
        );
    }
}
