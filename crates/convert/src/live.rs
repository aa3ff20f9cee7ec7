//! Applies the conversion rules to the objects of a running Strimzi cluster, for adoption (in-place migration
//! to Ottla).
//!
//! Unlike a conversion, an adoption keeps names, credentials and CAs.

use std::collections::BTreeSet;

use ottla_api::{KafkaTopicSpec, KafkaUserSpec};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use crate::document::Document;
use crate::field::Field;
use crate::output::put;
use crate::strimzi::{self, entities};
use crate::{Finding, Input};

const NOT_ADOPTED: &str = "is not carried over to the KafkaCluster";
/// Fields of a Kafka's spec that an adoption reads from the running cluster, or checks itself.
const ADOPTED_CLUSTER_FIELDS: [&str; 10] = [
    "clientsCa.generateCertificateAuthority",
    "clusterCa.generateCertificateAuthority",
    "entityOperator",
    "kafka.authorization",
    "kafka.config",
    "kafka.listeners",
    "kafka.metadataVersion",
    "kafka.rack",
    "kafka.tieredStorage",
    "kafka.version",
];
/// Fields of `spec.kafka` and of a KafkaNodePool's spec that an adoption handles itself.
const ADOPTED_NODE_FIELDS: [&str; 15] = [
    "replicas",
    "resources",
    "roles",
    "storage",
    "template.pod.affinity",
    "template.pod.imagePullSecrets",
    "template.pod.nodeSelector",
    "template.pod.priorityClassName",
    "template.pod.securityContext.fsGroup",
    "template.pod.securityContext.runAsGroup",
    "template.pod.securityContext.runAsNonRoot",
    "template.pod.securityContext.runAsUser",
    "template.pod.securityContext.supplementalGroups",
    "template.pod.tolerations",
    "template.pod.topologySpreadConstraints",
];

/// The spec of an Ottla resource, and its differences from the source.
#[derive(Debug, Clone)]
pub struct Translation<T> {
    /// `None` if any finding is an error, or the object needs no resource.
    pub spec: Option<T>,
    /// Fields that were not translated exactly.
    pub findings: Vec<Finding>,
}

/// Translates a Strimzi KafkaUser for the KafkaCluster `cluster`.
pub fn user(user: &Value, cluster: &str) -> Translation<KafkaUserSpec> {
    let document = document("KafkaUser", user);
    let spec = entities::user(&document.root(), document.name());
    finish_translation(document, Some(spec), cluster)
}

/// Translates a Strimzi KafkaTopic for the KafkaCluster `cluster`.
pub fn topic(topic: &Value, cluster: &str) -> Translation<KafkaTopicSpec> {
    let document = document("KafkaTopic", topic);
    let spec = entities::topic(&document.root(), document.name(), None);
    finish_translation(document, spec, cluster)
}

/// Every setting of a Kafka and its KafkaNodePools that an adoption does not keep.
pub fn dropped_settings(kafka: &Value, pools: &[Value]) -> Vec<Finding> {
    let cluster = document("Kafka", kafka);
    let spec = cluster.root().at("spec");
    strimzi::kafka::report_dropped(&spec);
    spec.at("kafka.logging").report_dropped(strimzi::kafka::LOGGING);
    mark_adopted(&spec, &ADOPTED_CLUSTER_FIELDS);
    mark_adopted(&spec.at("kafka"), &ADOPTED_NODE_FIELDS);
    let mut findings = cluster.finish_with(Some(NOT_ADOPTED));

    for pool in pools.iter().map(|pool| document("KafkaNodePool", pool)) {
        mark_adopted(&pool.root().at("spec"), &ADOPTED_NODE_FIELDS);
        findings.extend(pool.finish_with(Some(NOT_ADOPTED)));
    }
    findings
}

/// Marks these fields as handled, and removes any findings about them.
fn mark_adopted(parent: &Field<'_>, paths: &[&str]) {
    for field in paths.iter().map(|path| parent.at(path)) {
        field.consume();
        let below = format!("{}.", field.path);
        let mut notes = field.document.findings.borrow_mut();
        notes.retain(|(_, path, _)| *path != field.path && !path.starts_with(&below));
    }
}

/// Wraps an object in a document, with everything but the spec marked as handled.
fn document(kind: &str, object: &Value) -> Document {
    let input = Input { name: String::new(), bytes: Vec::new(), from_directory: false };
    let value = json!({"kind": kind, "metadata": object.get("metadata"), "spec": object.get("spec")});
    let document = Document::new(&input, value, BTreeSet::new());
    for key in ["kind", "metadata"] {
        document.root().at(key).consume();
    }
    document
}

fn finish_translation<T: DeserializeOwned>(
    document: Document,
    spec: Option<Value>,
    cluster: &str,
) -> Translation<T> {
    let is_valid = document.findings.borrow().iter().all(|(outcome, ..)| !outcome.is_error());
    let spec = spec.filter(|_| is_valid).and_then(|mut spec| {
        put(&mut spec, "cluster", cluster);
        let parsed = serde_json::from_value::<T>(spec);
        parsed.inspect_err(|error| document.root().at("spec").report_invalid(&error.to_string())).ok()
    });

    let findings = document.finish_with(Some("has no equivalent in Ottla: remove it"));
    let spec = spec.filter(|_| findings.iter().all(|finding| !finding.outcome.is_error()));
    Translation { spec, findings }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn object(spec: &str) -> Value {
        let spec: Value = serde_yaml::from_str(spec).unwrap();
        json!({"metadata": {"name": "ada", "uid": "1"}, "spec": spec, "status": {"secret": "ada"}})
    }

    fn paths(findings: &[Finding]) -> BTreeSet<&str> {
        findings.iter().map(|finding| finding.path.as_str()).collect()
    }

    #[test]
    fn cluster_acl_drops_its_resource_name() {
        let source = object(
            "authentication: {type: scram-sha-512}
authorization: {acls: [{resource: {type: cluster, name: old}, operation: Alter}]}",
        );
        let converted = user(&source, "demo");
        assert_eq!(paths(&converted.findings), BTreeSet::from(["spec.authorization.acls[0].resource.name"]));

        let acls = converted.spec.unwrap().authorization.unwrap().acls;
        assert_eq!(acls[0].resource.name, None);
        assert_eq!(acls[0].operations, [ottla_api::user::Operation::Alter]);
    }

    #[test]
    fn rejects_a_user_whose_acl_could_become_more_permissive() {
        for field in ["tpye: deny", "host: ''"] {
            let acl = format!("{{resource: {{type: cluster}}, operation: Alter, {field}}}");
            let converted = user(&object(&format!("authorization: {{acls: [{acl}]}}")), "demo");
            assert!(converted.spec.is_none());
            assert!(
                converted.findings[0].to_string().starts_with("KafkaUser/ada: spec.authorization.acls[0].")
            );
        }
    }

    #[test]
    fn an_internal_topic_gets_no_resource_and_no_error() {
        let converted = topic(&object("topicName: __consumer_offsets"), "demo");
        assert!(
            converted.spec.is_none() && converted.findings.iter().all(|finding| !finding.outcome.is_error())
        );
        assert!(topic(&object("topicName: __schemas"), "demo").spec.is_some(), "this one is not internal");
        assert_eq!(topic(&object("partitions: 3"), "demo").spec.unwrap().partitions, Some(3));
        assert_eq!(topic(&object("null"), "demo").spec.unwrap().cluster, "demo");
    }

    #[test]
    fn every_setting_that_is_not_adopted_is_reported() {
        let kafka = object(
            "kafka: {version: 4.1.0, config: {a: b}, listeners: [{tls: true}], novelty: 1}
clientsCa: {generateCertificateAuthority: true, validityDays: 30, renewalDays: 5}
entityOperator: {userOperator: {secretPrefix: a}}
maintenanceTimeWindows: ['* * 0-1 ? * SUN *']",
        );
        let pool = object("{replicas: 3, template: {pod: {tolerations: [{key: a}], schedulerName: b}}}");

        let expected = [
            "spec.clientsCa.renewalDays",
            "spec.clientsCa.validityDays",
            "spec.kafka.novelty",
            "spec.maintenanceTimeWindows",
            "spec.template.pod.schedulerName",
        ];
        assert_eq!(paths(&dropped_settings(&kafka, &[pool])), BTreeSet::from(expected));
    }
}
