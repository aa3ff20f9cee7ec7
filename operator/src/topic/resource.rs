//! A compact in-memory form of a `KafkaTopic`. There can be tens of thousands of them. Reconciliation needs a
//! few hundred bytes of each, while the full object is ten times as large.

use super::status::digest::StatusDigest;
use crate::{kafka::configs::MAX_VALUE_BYTES, triggers::ClusterKey};
use k8s_openapi::{
    NamespaceResourceScope,
    api::core::v1::ObjectReference,
    apimachinery::pkg::apis::meta::v1::{ObjectMeta, Time},
};
use kube::{Resource, core::error_boundary::InvalidObject};
use ottla_api::{
    ConfigValueError, DeletionPolicy, GROUP, KafkaTopic, KafkaTopicSpec, KafkaTopicStatus,
    names::{qualify, unqualify},
    reasons::topic::{CONFLICT, TOPIC_EXISTS},
    topic::TopicRestoreSpec,
};
use serde::{Deserialize, Deserializer};
use serde_json::Value;
use std::{borrow::Cow, collections::BTreeMap};

/// The fields of a `KafkaTopic` that reconciliation needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Topic {
    /// Name of the resource, or `NAMESPACE/NAME` if its cluster is in another namespace.
    pub name: Box<str>,
    /// `metadata.uid`.
    pub uid: Box<str>,
    /// `metadata.generation`.
    pub generation: Option<i64>,
    /// Creation time in Unix seconds.
    pub created: i64,
    /// Whether the annotation `ottla.dev/owner` names this resource.
    pub has_owner_annotation: bool,
    /// The time in the annotation `ottla.dev/exported-at`, in Unix milliseconds.
    pub exported_at_ms: Option<i64>,
    /// `spec.topicName`.
    pub topic_name: Option<Box<str>>,
    /// `spec.partitions`.
    pub partitions: Option<i32>,
    /// `spec.replicas`.
    pub replicas: Option<i16>,
    /// `spec.config`.
    pub config: Config,
    /// `spec.deletionPolicy`.
    pub deletion_policy: Option<DeletionPolicy>,
    /// `spec.restore`.
    pub restore: Option<Box<TopicRestoreSpec>>,
    /// `spec.readers`.
    pub readers: Box<[String]>,
    /// The digest of its status.
    pub status_digest: StatusDigest,
}

/// Topic config properties and their rendered values, sorted by name.
pub type Overrides = Box<[(Box<str>, Box<str>)]>;

/// `spec.config`, or why it cannot be rendered.
pub type Config = Result<Overrides, Box<ConfigValueError>>;

/// Rejects values that are too long to encode. One such value would fail the whole batched request.
fn check_lengths(config: BTreeMap<String, String>) -> Result<BTreeMap<String, String>, ConfigValueError> {
    match config.iter().find(|(_, value)| value.len() > MAX_VALUE_BYTES) {
        Some((key, _)) => Err(ConfigValueError {
            key: key.clone(),
            reason: "the value is longer than Kafka's limit of 32,767 bytes; shorten it",
        }),
        None => Ok(config),
    }
}

impl Topic {
    fn new(metadata: &Metadata, spec: KafkaTopicSpec, status: Option<&KafkaTopicStatus>) -> Self {
        let text = |value: &Option<String>| Box::<str>::from(value.as_deref().unwrap_or_default());
        let belongs_to_tenant =
            spec.cluster_namespace.is_some() && spec.cluster_namespace != metadata.namespace;
        let tenant = metadata.namespace.as_deref().filter(|_| belongs_to_tenant);
        let rendered = spec.config.rendered().and_then(check_lengths).map_err(Box::new);

        // A status is written by name, so it can land on a recreated resource, which has adopted nothing yet.
        // Earlier releases recorded no UID.
        let status =
            status.filter(|status| status.resource_uid.is_none() || status.resource_uid == metadata.uid);
        let name = qualify(tenant, &text(&metadata.name));
        let exported_at = metadata
            .annotations
            .as_ref()
            .and_then(|annotations| annotations.exported_at.as_ref()?.parse().ok());

        Self {
            has_owner_annotation: metadata
                .annotations
                .as_ref()
                .is_some_and(|annotations| annotations.owner.as_ref() == Some(&name)),
            exported_at_ms: exported_at.map(jiff::Timestamp::as_millisecond),
            name: name.into(),
            uid: text(&metadata.uid),
            generation: metadata.generation,
            created: metadata.creation_timestamp.as_ref().map_or(i64::MIN, |at| at.0.as_second()),
            topic_name: spec.topic_name.map(Into::into),
            partitions: spec.partitions,
            replicas: spec.replicas,
            config: rendered
                .map(|all| all.into_iter().map(|(key, value)| (key.into(), value.into())).collect()),
            deletion_policy: spec.deletion_policy,
            restore: spec.restore.map(Box::new),
            readers: spec.readers.into(),
            status_digest: status.map(StatusDigest::of).unwrap_or_default(),
        }
    }

    /// The topic's name in Kafka.
    pub fn topic_name(&self) -> &str {
        self.topic_name.as_deref().unwrap_or_else(|| unqualify(&self.name).1)
    }

    /// The resource's namespace, if that is not its cluster's.
    pub fn tenant_namespace(&self) -> Option<&str> {
        unqualify(&self.name).0
    }

    /// The namespace and name of the resource, given its cluster's namespace.
    pub fn location<'a>(&'a self, cluster_namespace: &'a str) -> (&'a str, &'a str) {
        let (namespace, name) = unqualify(&self.name);
        (namespace.unwrap_or(cluster_namespace), name)
    }

    /// Whether the status reports `Ready` for the current generation.
    pub fn is_applied(&self) -> bool {
        self.status_digest.is_ready_at(self.generation)
    }

    /// Whether the status reports that the resource does not own its topic.
    pub fn is_rejected(&self) -> bool {
        [CONFLICT, TOPIC_EXISTS].into_iter().any(|reason| self.status_digest.has_reason(reason))
    }

    /// The object reference for Kubernetes events.
    pub fn reference(&self, cluster_namespace: &str) -> ObjectReference {
        let (namespace, name) = self.location(cluster_namespace);
        ObjectReference {
            api_version: Some(KafkaTopic::api_version(&()).into_owned()),
            kind: Some(KafkaTopic::kind(&()).into_owned()),
            name: Some(name.to_owned()),
            namespace: Some(namespace.to_owned()),
            uid: Some(self.uid.to_string()),
            ..ObjectReference::default()
        }
    }
}

/// A `KafkaTopic` from a watch, deserialized directly into its compact form.
#[derive(Clone, Debug)]
pub struct WatchedTopic {
    metadata: ObjectMeta,
    /// The cluster and the compact topic, or the parse error.
    parsed: Result<(ClusterKey, Topic), String>,
}

impl WatchedTopic {
    /// Returns the cluster and the compact topic.
    ///
    /// # Errors
    /// Fails if this release cannot parse the resource.
    pub fn into_topic(self) -> Result<(ClusterKey, Topic), Box<InvalidObject>> {
        let Self { metadata, parsed } = self;
        parsed.map_err(|error| Box::new(InvalidObject { error, metadata }))
    }
}

/// The subset of `ObjectMeta` that is needed. Other fields, such as `managedFields`, are skipped.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Metadata {
    name: Option<String>,
    namespace: Option<String>,
    uid: Option<String>,
    resource_version: Option<String>,
    generation: Option<i64>,
    creation_timestamp: Option<Time>,
    annotations: Option<Annotations>,
}

#[derive(Deserialize)]
struct Annotations {
    #[serde(rename = "ottla.dev/owner")]
    owner: Option<String>,
    #[serde(rename = "ottla.dev/exported-at")]
    exported_at: Option<String>,
}

#[derive(Deserialize)]
struct Object {
    metadata: Metadata,
    #[serde(default)]
    spec: Value,
    #[serde(default)]
    status: Value,
}

impl<'de> Deserialize<'de> for WatchedTopic {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let Object { metadata, spec, status } = Object::deserialize(deserializer)?;

        // A status that cannot be parsed is treated as missing, and so is rewritten.
        let status = serde_json::from_value::<KafkaTopicStatus>(status).ok();
        let parsed = serde_json::from_value::<KafkaTopicSpec>(spec).map_err(|error| format!("spec: {error}"));
        let parsed = parsed.map(|mut spec| {
            let namespace = spec.cluster_namespace.clone().or_else(|| metadata.namespace.clone());
            let name = std::mem::take(&mut spec.cluster);
            let cluster = ClusterKey { namespace: namespace.unwrap_or_default(), name };
            (cluster, Topic::new(&metadata, spec, status.as_ref()))
        });

        let Metadata { name, namespace, uid, resource_version, generation, .. } = metadata;
        let metadata =
            ObjectMeta { name, namespace, uid, resource_version, generation, ..ObjectMeta::default() };
        Ok(Self { metadata, parsed })
    }
}

impl Resource for WatchedTopic {
    type DynamicType = ();
    type Scope = NamespaceResourceScope;

    fn kind((): &()) -> Cow<'_, str> {
        KafkaTopic::kind(&())
    }

    fn group((): &()) -> Cow<'_, str> {
        GROUP.into()
    }

    fn version((): &()) -> Cow<'_, str> {
        KafkaTopic::version(&())
    }

    fn plural((): &()) -> Cow<'_, str> {
        KafkaTopic::plural(&())
    }

    fn meta(&self) -> &ObjectMeta {
        &self.metadata
    }

    fn meta_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_api::conditions::Outcome;
    use serde_json::json;

    fn parse_topic(object: Value) -> Result<(ClusterKey, Topic), Box<InvalidObject>> {
        serde_json::from_value::<WatchedTopic>(object).unwrap().into_topic()
    }

    #[test]
    fn the_compact_form_keeps_the_spec_and_status() {
        let conditions = Outcome::ready("x").conditions(&[], Some(3), jiff::Timestamp::UNIX_EPOCH);
        let (key, topic) = parse_topic(json!({
            "apiVersion": "ottla.dev/v1alpha1",
            "kind": "KafkaTopic",
            "metadata": {
                "name": "orders", "namespace": "shop", "uid": "u", "generation": 3, "creationTimestamp": "1970-01-01T00:01:00Z",
                "annotations": {"kubectl.kubernetes.io/last-applied-configuration": "{}"},
                "managedFields": [{"manager": "kubectl", "fieldsV1": {"f:spec": {}}}],
            },
            "spec": {"cluster": "demo", "partitions": 2, "config": {"retention.ms": 1e3, "cleanup.policy": "compact"}},
            "status": {"observedGeneration": 3, "conditions": conditions},
        }))
        .unwrap();

        assert_eq!(key, ClusterKey { namespace: "shop".into(), name: "demo".into() });
        assert_eq!((topic.topic_name(), topic.partitions, topic.created), ("orders", Some(2), 60));
        let config = topic.config.as_ref().unwrap().iter().map(|(k, v)| (&**k, &**v)).collect::<Vec<_>>();
        assert_eq!(config, [("cleanup.policy", "compact"), ("retention.ms", "1000")]);
        assert_eq!(topic.deletion_policy, None);
        assert!(topic.is_applied());
        assert!(!Topic { generation: Some(4), ..topic }.is_applied());
    }

    #[test]
    fn rejects_a_config_value_that_is_too_long_to_encode() {
        for (length, is_valid) in [(32_767, true), (32_768, false)] {
            let spec = json!({"config": {"cleanup.policy": "x".repeat(length)}});
            assert_eq!(crate::fixtures::topic("a", 0, &spec).config.is_ok(), is_valid);
        }
    }

    #[test]
    fn a_parse_error_identifies_the_resource() {
        let metadata = json!({"name": "odd", "namespace": "shop", "generation": 7});
        let invalid =
            parse_topic(json!({"metadata": metadata, "spec": {"cluster": "demo", "partitions": "many"}}));
        let invalid = invalid.unwrap_err();

        assert!(invalid.error.starts_with("spec: "), "{}", invalid.error);
        assert_eq!((invalid.metadata.name.as_deref(), invalid.metadata.generation), (Some("odd"), Some(7)));
        assert!(parse_topic(json!({"metadata": metadata})).is_err(), "no spec at all");
    }
}
