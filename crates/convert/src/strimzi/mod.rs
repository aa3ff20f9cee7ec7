//! Converts Strimzi resources, and connects pools, topics, users and workers to their Kafka.

mod authentication;
mod connect;
pub mod entities;
mod hosts;
pub mod kafka;
mod listeners;
mod pools;

use ottla_api::json;
use serde_json::Value;

use crate::cluster::Cluster;
use crate::document::Document;
use crate::field::Field;
use crate::output::{put, resource};
use crate::{Options, Outcome, names, pods};

const CONVERTED_KINDS: [&str; 7] = [
    "Kafka",
    "KafkaNodePool",
    "KafkaTopic",
    "KafkaUser",
    "KafkaConnect",
    "KafkaConnector",
    "KafkaMirrorMaker2",
];
/// Metadata that the API server and controllers add to an exported object.
const SERVER_METADATA: [&str; 8] = [
    "uid",
    "resourceVersion",
    "generation",
    "creationTimestamp",
    "managedFields",
    "selfLink",
    "finalizers",
    "ownerReferences",
];

/// Includes resources with a missing or misspelled `apiVersion`, so that they fail instead of being skipped.
pub fn recognizes(document: &Document) -> bool {
    let version = json::text(&document.value, "/apiVersion");
    let has_label = document.value.pointer("/metadata/labels/strimzi.io~1cluster").is_some();
    let is_likely = version.is_empty()
        || version.contains("strimzi")
        || has_label && !version.starts_with(ottla_api::GROUP);
    version.starts_with("kafka.strimzi.io/") || is_likely && CONVERTED_KINDS.contains(&document.kind())
}

pub fn convert(documents: &[Document], options: &Options) -> Vec<Value> {
    let of_kind = |kind: &'static str| documents.iter().filter(move |document| document.kind() == kind);
    let kafkas: Vec<_> = of_kind("Kafka").collect();

    let mut clusters = Vec::new();
    let mut resources = Vec::new();
    for (index, document) in kafkas.iter().enumerate() {
        let pools = of_kind("KafkaNodePool").filter(|pool| owner(pool, &kafkas, options) == Some(index));
        let (cluster, converted) = kafka::convert(document, pools.collect(), options);
        clusters.push(cluster);
        resources.push(converted);
    }

    for document in documents {
        let cluster = || clusters.get(owner(document, &kafkas, options)?);
        match document.kind() {
            "KafkaNodePool" if cluster().is_none() => document.root().report_invalid(
                "its Kafka is not in the input: check the label strimzi.io/cluster, and pass both files \
                 together",
            ),
            "Kafka" | "KafkaNodePool" | "KafkaConnect" | "KafkaConnector" | "KafkaMirrorMaker2" => {}
            "KafkaTopic" | "KafkaUser" => {
                resources.extend(convert_topic_or_user(document, cluster(), options));
            }
            _ => skip(document),
        }
    }

    let kafkas = kafkas.into_iter().zip(&clusters).collect();
    resources.extend(connect::convert(&connect::Surroundings { documents, kafkas, options }));
    resources
}

/// An unknown kind is an error, because it is more likely misspelled than new.
fn skip(document: &Document) {
    if let Some(advice) = advice(document.kind()) {
        return document.skip(advice);
    }

    let reason = format!("is not a kind of Strimzi: correct it to one of {}", CONVERTED_KINDS.join(", "));
    document.root().consume();
    document.root().at("kind").report(Outcome::Unsupported, &reason);
}

fn advice(kind: &str) -> Option<&'static str> {
    Some(match kind {
        "KafkaConnectS2I" => "write a KafkaConnect as docs/operations/kafka-connect.md describes",
        "KafkaMirrorMaker" => "run MirrorMaker 2 as docs/operations/mirrormaker.md describes",
        "KafkaBridge" => "Ottla has no HTTP bridge. Keep running this one, with the new bootstrap address",
        "KafkaRebalance" => kafka::REBALANCING,
        _ => return None,
    })
}

fn cluster_label(document: &Document) -> Field<'_> {
    document.root().at("metadata.labels").key("strimzi.io/cluster")
}

/// The index of the Kafka that a resource belongs to: the one in its namespace, or else the only candidate.
fn owner(document: &Document, kafkas: &[&Document], options: &Options) -> Option<usize> {
    let name = cluster_label(document).text().or_else(|| options.cluster.clone());
    // Topic and user operators can watch another namespace. Pools are always in their Kafka's namespace.
    let can_own = |kafka: &Document| {
        name.as_ref().is_none_or(|name| name == kafka.name())
            && (kafka.namespace().is_empty()
                || ["", kafka.namespace(), watched_namespace(kafka, document.kind())]
                    .contains(&document.namespace()))
    };
    let candidates: Vec<_> = kafkas.iter().enumerate().filter(|(_, kafka)| can_own(kafka)).collect();
    match candidates.as_slice() {
        [(index, _)] => Some(*index),
        several => several
            .iter()
            .find(|(_, kafka)| name.is_some() && kafka.namespace() == document.namespace())
            .map(|candidate| candidate.0),
    }
}

fn watched_namespace<'a>(kafka: &'a Document, kind: &str) -> &'a str {
    match kind {
        "KafkaTopic" => json::text(&kafka.value, "/spec/entityOperator/topicOperator/watchedNamespace"),
        "KafkaUser" => json::text(&kafka.value, "/spec/entityOperator/userOperator/watchedNamespace"),
        _ => "",
    }
}

/// Marks everything outside `spec` as handled. Returns the name, and the labels and annotations to keep.
fn convert_metadata(document: &Document) -> (String, Value) {
    let root = document.root();
    let versions = [
        "kafka.strimzi.io/v1",
        "kafka.strimzi.io/v1beta2",
        "kafka.strimzi.io/v1beta1",
        "kafka.strimzi.io/v1alpha1",
    ];
    root.at("apiVersion").required().one_of(&versions);
    root.at("kind").consume();

    let metadata = root.at("metadata");
    for field in ["name", "namespace"].map(|key| metadata.at(key)) {
        if field.text().is_some() && !field.value.is_string() {
            field.report_invalid("must be a string: put it in quotes");
        }
    }

    let generated = SERVER_METADATA.iter().map(|key| metadata.at(key)).chain([root.at("status")]);
    let generated: Vec<_> = generated.filter(Field::exists).collect();
    generated.iter().for_each(Field::consume);
    if !generated.is_empty() {
        let paths: Vec<_> = generated.iter().map(|field| field.path.as_str()).collect();
        root.report_changed(&format!("removed the server's fields {}", paths.join(", ")));
    }

    (metadata.at("name").required().text().unwrap_or_default(), pods::metadata(&metadata))
}

/// Converts a KafkaTopic or KafkaUser, whose cluster need not be in the input.
fn convert_topic_or_user(document: &Document, cluster: Option<&Cluster>, options: &Options) -> Option<Value> {
    let root = document.root();
    let label = cluster_label(document);
    let (name, metadata) = convert_metadata(document);
    let mut spec = match document.kind() {
        "KafkaTopic" => entities::topic(&root, &name, cluster)?,
        _ => {
            entities::report_new_credentials(&root, cluster);
            entities::user(&root, &name)
        }
    };

    let name_from_label =
        || label.text().or_else(|| options.cluster.clone()).map(|text| names::cluster(&label, &text));
    let cluster_name = cluster.map(|cluster| cluster.name.clone()).or_else(name_from_label);
    match &cluster_name {
        None => label.report_invalid("is missing: add it, or pass --kafka NAME"),
        Some(name) if !label.is_set() => {
            label.report_changed(&format!("is missing, so the cluster {name} is assumed"));
        }
        Some(_) => {}
    }
    put(&mut spec, "cluster", cluster_name);

    let namespace =
        cluster.map(|cluster| cluster.namespace.as_str()).filter(|namespace| !namespace.is_empty());
    let namespace = options.namespace.as_deref().or(namespace).unwrap_or(document.namespace());
    if options.namespace.is_none() && namespace != document.namespace() {
        root.at("metadata.namespace")
            .report_changed(&format!("set to {namespace}, the namespace of its cluster"));
    }

    let resource_name = names::resource(&name);
    if resource_name != name {
        root.at("metadata.name")
            .report_changed(&format!("renamed to {resource_name}. The name in Kafka is the same"));
    }

    let mut converted = resource(document.kind(), &resource_name, namespace, spec);
    put(&mut converted, "metadata", metadata);
    Some(converted)
}
