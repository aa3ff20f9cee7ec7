//! The workers' access to Kafka: the listener, the `KafkaUser` with its ACLs, and the storage topics.

use super::{objects::Owner, pod::WorkerPod, spec::ExactlyOnce};
use crate::{
    acl::{self, AclScope, AclSet},
    host::TopicFacts,
    json,
    kubernetes::Kind,
    secrets::{GENERATED_FOR, SecretSummary},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaConnect,
    cluster::{self, Listener, ListenerType},
    conditions::{self, ConditionType, Outcome},
    connect::{
        KafkaConnectSpec,
        names::{self, USER_DIRECTORY},
    },
    names::{CA_FILE, trust_secret},
    reasons::{
        Reason,
        connect::{NO_LISTENER, TOPIC_UNSUITABLE},
    },
    user::{AuthenticationType, Operation, ResourceType},
};
use serde_json::{Value, json};
use std::collections::BTreeMap;

/// In a `KafkaUser`'s Secret: the CAs of the brokers.
const CLUSTER_CA_FILE: &str = "cluster-ca.crt";

/// How the workers log in.
#[derive(Clone, Debug, PartialEq)]
pub enum Login {
    /// With a `KafkaUser` that the operator creates.
    Generated(AuthenticationType),
    /// With the `KafkaUser` in `spec.user`.
    Provided(String),
    /// Not at all, on this listener.
    Anonymous(Box<Listener>),
}

impl Login {
    /// Prefers an internal listener, and then one with authentication. A generated user keeps its `current`
    /// type while such a listener accepts it.
    pub fn choose(
        connect: &KafkaConnect,
        spec: &KafkaConnectSpec,
        cluster: &KafkaCluster,
        current: Option<AuthenticationType>,
    ) -> Result<Self, Outcome> {
        if let Some(user) = &spec.user {
            return Ok(Self::Provided(user.clone()));
        }

        // An anonymous client has no ACLs of its own, and a tenant cannot read the cluster's CA.
        let needs_user = connect.belongs_to_tenant() || cluster.spec.authorization.is_some();
        let candidates = cluster.spec.listeners.iter().filter_map(|listener| {
            let login = match listener.authentication() {
                Some(authentication) => Self::Generated(user_type(authentication.type_)?),
                None if connect.belongs_to_tenant() => return None,
                None => Self::Anonymous(Box::new(listener.clone())),
            };
            let is_anonymous = listener.authentication().is_none();
            let is_change = current.is_some_and(|current| login != Self::Generated(current));
            Some((
                (
                    is_anonymous && needs_user,
                    listener.type_ != ListenerType::Internal,
                    is_anonymous,
                    is_change,
                ),
                login,
            ))
        });

        candidates.min_by_key(|(rank, _)| *rank).map(|(_, login)| login).ok_or_else(|| {
            let message = format!(
                "KafkaCluster {} has no listener that the workers can use; add one with SCRAM or mutual TLS",
                cluster.name_any()
            );
            Outcome::degraded(NO_LISTENER, message, false)
        })
    }

    /// The Secret with the credentials, or else with the brokers' CA.
    pub fn secret(&self, connect: &KafkaConnect) -> Option<String> {
        match self {
            Self::Generated(_) => Some(names::workers(&connect.name_any())),
            Self::Provided(user) => Some(user.clone()),
            Self::Anonymous(listener) => listener.tls().then(|| trust_secret(&connect.spec.cluster)),
        }
    }

    /// The client properties. Confidential values are references to the files of `secret`. `None` until the
    /// listener has an address and the Secret is complete.
    pub fn client_properties(
        &self,
        cluster: &KafkaCluster,
        secret: Option<&SecretSummary>,
    ) -> Option<BTreeMap<String, String>> {
        let (mut properties, ca_file) = match self {
            Self::Anonymous(listener) => (anonymous_settings(listener, cluster)?, CA_FILE),
            Self::Generated(_) | Self::Provided(_) => (secret?.client_settings.clone(), CLUSTER_CA_FILE),
        };
        let protocol = properties.get("security.protocol")?.clone();
        let reference = |file: &str| format!("${{dir:{USER_DIRECTORY}:{file}}}");
        let mut set = |key: &str, value: String| properties.insert(key.to_owned(), value);

        if protocol.ends_with("SSL") {
            secret.filter(|secret| secret.has_key(ca_file))?;
            set("ssl.truststore.type", "PEM".to_owned());
            set("ssl.truststore.location", format!("{USER_DIRECTORY}/{ca_file}"));
        }
        if protocol.starts_with("SASL") {
            set("sasl.jaas.config", reference("sasl.jaas.config"));
        } else if !matches!(self, Self::Anonymous(_)) {
            set("ssl.keystore.type", "PEM".to_owned());
            set("ssl.keystore.certificate.chain", reference("user.crt"));
            set("ssl.keystore.key", reference("user.key"));
        }
        Some(properties)
    }
}

fn anonymous_settings(listener: &Listener, cluster: &KafkaCluster) -> Option<BTreeMap<String, String>> {
    let status = cluster.status.as_ref()?.listeners.iter().find(|status| status.name == listener.name)?;
    let protocol = if listener.tls() { "SSL" } else { "PLAINTEXT" };
    Some(BTreeMap::from([
        ("bootstrap.servers".to_owned(), status.bootstrap_servers.clone()?),
        ("security.protocol".to_owned(), protocol.to_owned()),
    ]))
}

fn user_type(type_: cluster::AuthenticationType) -> Option<AuthenticationType> {
    match type_ {
        cluster::AuthenticationType::ScramSha512 | cluster::AuthenticationType::Sasl => {
            Some(AuthenticationType::ScramSha512)
        }
        cluster::AuthenticationType::ScramSha256 => Some(AuthenticationType::ScramSha256),
        cluster::AuthenticationType::Tls => Some(AuthenticationType::Tls),
        cluster::AuthenticationType::Oauth => None,
    }
}

/// The ACLs of the workers themselves.
pub fn worker_acls(connect: &KafkaConnect, exactly_once: ExactlyOnce) -> AclSet {
    use Operation::{DescribeConfigs, Read, Write};
    let group_id = connect.group_id();

    let mut acls = AclScope::literal(ResourceType::Group, &group_id).allow(&[Read]);
    for (_, topic) in connect.storage_topics().by_field() {
        // Without DescribeConfigs, a worker skips its check that the topic is compacted.
        acls.extend(AclScope::literal(ResourceType::Topic, topic).allow(&[Read, Write, DescribeConfigs]));
    }
    if exactly_once != ExactlyOnce::Disabled {
        let id = format!("connect-cluster-{group_id}");
        acls.extend(AclScope::literal(ResourceType::TransactionalId, &id).allow(&[Write]));
    }
    acls
}

/// Whether the workers can do only what the generated ACLs allow.
pub fn needs_acls(spec: &KafkaConnectSpec, cluster: &KafkaCluster) -> bool {
    spec.user.is_none() && cluster.spec.authorization.is_some()
}

/// Whether a write to a missing topic may create it, for a connector without the ACL `Create`.
pub fn may_auto_create_topics(spec: &KafkaConnectSpec, cluster: &KafkaCluster) -> bool {
    let setting = cluster.spec.config.0.get("auto.create.topics.enable");
    let is_disabled = setting.is_some_and(|value| *value == false || *value == "false");
    !is_disabled && !needs_acls(spec, cluster)
}

/// The generated `KafkaUser`. The pods own it too, so that it outlives them: a source that loses its ACLs
/// while its worker stops can drop records.
pub fn user<'a>(
    connect: &KafkaConnect,
    spec: &KafkaConnectSpec,
    type_: AuthenticationType,
    acls: &AclSet,
    pods: impl Iterator<Item = &'a WorkerPod>,
) -> Value {
    let name = names::workers(&connect.name_any());
    let user_spec = json!({
        "cluster": spec.cluster,
        "clusterNamespace": tenant_cluster_namespace(connect),
        "userName": connect.group_id(),
        "authentication": {"type": type_},
        "authorization": {"type": "simple", "acls": acl::to_rules(acls)},
        "quotas": (!spec.quotas.is_empty()).then_some(&spec.quotas),
        "template": {"secret": {"metadata": {"annotations": {GENERATED_FOR: connect.group_id()}}}},
    });
    let mut user = Owner(connect).object(Kind::User, &name, "spec", user_spec);

    let mut owners = json::items(&user, "/metadata/ownerReferences").to_vec();
    owners
        .extend(pods.map(|pod| json!({"apiVersion": "v1", "kind": "Pod", "name": pod.name, "uid": pod.uid})));
    json::set(&mut user, &["metadata", "ownerReferences"], owners.into());
    user
}

/// An export drops the field in the cluster's own namespace, and it cannot be added again.
fn tenant_cluster_namespace(connect: &KafkaConnect) -> Option<String> {
    connect.belongs_to_tenant().then(|| connect.cluster_namespace())
}

/// The ACLs in the spec of a `KafkaUser`.
pub fn user_acls(user: &Value) -> AclSet {
    acl::from_rules(&json::parse::<Vec<_>>(user, "/spec/authorization/acls").unwrap_or_default())
}

/// The `KafkaTopic` for a field of `spec.storageTopics`. The topic outlives it, with the connectors' offsets.
pub fn storage_topic(connect: &KafkaConnect, field: &str, topic: &str) -> Value {
    let topic_spec = json!({
        "cluster": connect.spec.cluster,
        "clusterNamespace": tenant_cluster_namespace(connect),
        "topicName": topic,
        "partitions": if field == "configs" { 1 } else { 5 },
        "config": {"cleanup.policy": "compact"},
        "deletionPolicy": "Retain",
    });
    Owner(connect).object(Kind::Topic, &names::storage_topic(&connect.name_any(), field), "spec", topic_spec)
}

/// Checks that the workers can use an existing topic. The operator never corrects one that it did not create,
/// because compaction would delete the records of a topic that has another purpose.
pub fn check_storage_topic(field: &str, topic: &str, facts: &TopicFacts) -> Result<(), Outcome> {
    let problem = match facts {
        TopicFacts { is_compacted: false, .. } => "its cleanup.policy is not compact",
        TopicFacts { partitions: 2.., .. } if field == "configs" => "it has more than one partition",
        _ => return Ok(()),
    };
    let message = format!(
        "spec.storageTopics.{field}: topic {topic} exists, and {problem}; if it holds other data, create the \
         resource again with another topic"
    );
    Err(Outcome::degraded(TOPIC_UNSUITABLE, message, false))
}

/// Checks that a `KafkaUser` or `KafkaTopic` matches its spec. Otherwise reports its condition under
/// `reason`.
pub fn check_ready(resource: &Value, reason: Reason) -> Result<(), Outcome> {
    let all: Vec<Condition> = json::parse(resource, "/status/conditions").unwrap_or_default();
    let subject = format!("{} {}", json::text(resource, "/kind"), json::name(resource));
    let is_current = |condition: &&Condition| condition.observed_generation == json::generation(resource);
    let current = |type_| conditions::find(type_, &all).filter(is_current);

    if let Some(degraded) = current(ConditionType::Degraded).filter(|condition| condition.status == "True") {
        let message = format!("{subject} is degraded with {}: {}", degraded.reason, degraded.message);
        return Err(Outcome::degraded(reason, message, false));
    }
    match current(ConditionType::Ready) {
        Some(ready) if ready.status == "True" => Ok(()),
        Some(ready) => Err(Outcome::progressing(reason, format!("waiting for {subject}: {}", ready.message))),
        None => Err(Outcome::progressing(reason, format!("waiting for {subject}"))),
    }
}
