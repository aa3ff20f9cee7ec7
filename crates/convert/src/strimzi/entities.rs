//! Converts the specs of KafkaTopics and KafkaUsers.

use ottla_api::json;
use ottla_api::topic::INTERNAL_TOPICS;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::field::Field;
use crate::output::put;
use crate::{config, names, pods};

const OPERATIONS: [&str; 11] = [
    "All",
    "Read",
    "Write",
    "Create",
    "Delete",
    "Alter",
    "Describe",
    "ClusterAction",
    "DescribeConfigs",
    "AlterConfigs",
    "IdempotentWrite",
];

/// `None` for an internal topic.
pub fn topic(root: &Field<'_>, name: &str, cluster: Option<&Cluster>) -> Option<Value> {
    let source = root.at("spec");
    let topic = source.at("topicName").text().unwrap_or_else(|| name.to_owned());
    if INTERNAL_TOPICS.contains(&topic.as_str()) || topic.starts_with("__strimzi") {
        root.document.skip("an internal topic of Kafka or Strimzi, which needs no KafkaTopic");
        return None;
    }
    if !names::check_topic(&source, &topic) {
        return None;
    }

    let mut spec = json!({});
    put(&mut spec, "topicName", Some(topic).filter(|topic| *topic != names::resource(name)));
    put(&mut spec, "partitions", source.at("partitions").number(1..=100_000));
    let replicas = source.at("replicas");
    let limited = |count| cluster.map_or(count, |cluster| cluster.limit_replicas(&replicas, count));
    put(&mut spec, "replicas", replicas.number(1..=32767).map(limited));
    put(&mut spec, "config", config::topic(&source.at("config"), cluster));
    if let Some(cluster) = cluster {
        cluster.keep_topic_min_isr(&replicas, &mut spec);
    }

    let managed = root.at("metadata.annotations").key("strimzi.io/managed");
    if managed.flag() == Some(false) {
        managed
            .report_changed("became deletionPolicy: Retain. The operator does apply the spec to the topic");
        put(&mut spec, "deletionPolicy", "Retain");
    }
    Some(spec)
}

pub fn user(root: &Field<'_>, name: &str) -> Value {
    let source = root.at("spec");
    let mut spec = json!({});
    if names::resource(name) != name {
        names::check_user(&root.at("metadata.name"), name);
        put(&mut spec, "userName", name);
    }

    if source.at("authentication").is_set() {
        put(&mut spec, "authentication", authentication(&source.at("authentication")));
    }

    let authorization = source.at("authorization");
    if authorization.is_set() {
        authorization.at("type").one_of(&["simple"]);
        let acls: Value = authorization.at("acls").items().iter().map(acl).collect();
        put(&mut spec, "authorization", json!({"type": "simple", "acls": acls}));
    }

    for key in ["producerByteRate", "consumerByteRate"] {
        let field = source.at("quotas").at(key);
        let rate = field.number(0..=i64::MAX);
        if rate == Some(0) {
            field.report_changed("raised to 1, the lowest quota");
        }
        put(&mut spec, &format!("quotas.{key}"), rate.map(|rate| rate.max(1)));
    }
    for key in ["requestPercentage", "controllerMutationRate"] {
        let parse = |text: &str| text.parse::<serde_json::Number>().ok().filter(|_| !text.starts_with('-'));
        put(
            &mut spec,
            &format!("quotas.{key}"),
            source.at("quotas").at(key).parsed("must be a number from 0", parse),
        );
    }

    put(&mut spec, "template.secret.metadata", pods::metadata(&source.at("template.secret.metadata")));
    spec
}

fn authentication(source: &Field<'_>) -> Value {
    let kind = authentication_type(source);
    let mut converted = json!({"type": kind});
    match kind {
        "tls" => {
            let validity = source.at("validityDays").number(2..=3650);
            let days = validity.unwrap_or(365);
            let renewal = source.at("renewalDays").number(1..=days - 1);
            if validity.or(renewal).is_some() {
                put(&mut converted, "validityDays", days);
                put(&mut converted, "renewalDays", renewal.unwrap_or(30.min(days / 2)));
            }
        }
        "scram-sha-512" if source.at("password").is_set() => {
            let reference = source.at("password.valueFrom.secretKeyRef");
            reference.at("optional").report_dropped("the Secret is required");
            let [name, key] = ["name", "key"].map(|key| reference.at(key).required().text());
            put(&mut converted, "password.valueFrom.secretKeyRef", json!({"name": name, "key": key}));
        }
        _ => {}
    }

    converted
}

fn authentication_type(source: &Field<'_>) -> &'static str {
    source.at("type").required().one_of(&["scram-sha-512", "tls", "tls-external"]).unwrap_or_default()
}

/// Reports how a user's credentials change in the new cluster.
pub fn report_new_credentials(root: &Field<'_>, cluster: Option<&Cluster>) {
    let source = root.at("spec.authentication");
    if !source.is_set() {
        return;
    }

    let kind = authentication_type(&source);
    match kind {
        "tls" => source.report_changed("the user gets a new certificate from the new clients CA"),
        "tls-external" => {
            source
                .report_changed("add the CA of its certificate to the listener's authentication.trustSecret");
        }
        _ if source.at("password").is_set() => {}
        _ => {
            source
                .report_changed("the user gets a new password. To keep the old one, set password.valueFrom");
        }
    }

    let required_auth_type = kind.trim_end_matches("-external");
    if cluster.is_some_and(|cluster| {
        cluster
            .listeners
            .iter()
            .all(|listener| json::text(&listener.spec, "/authentication/type") != required_auth_type)
    }) {
        source
            .at("type")
            .report_changed("no listener has this authentication type, so the user will report NoListener");
    }
}

fn acl(source: &Field<'_>) -> Value {
    let resource = source.at("resource");
    let kind = resource.at("type").required().one_of(&["topic", "group", "cluster", "transactionalId"]);
    let mut rule = json!({"resource": {"type": kind}});
    if kind == Some("cluster") {
        resource.report_all_dropped(&["name", "patternType"], "does not apply to the cluster resource");
    } else {
        put(&mut rule, "resource.name", resource.at("name").required().text());
        put(&mut rule, "resource.patternType", resource.at("patternType").one_of(&["literal", "prefix"]));
    }

    let field = source.at("operations").or(source.at("operation")).required();
    let fields = if field.value.is_array() { field.items() } else { vec![field] };
    let mut operations = Vec::new();
    for operation in fields.into_iter().filter_map(|field| field.required().one_of(&OPERATIONS)) {
        if !operations.contains(&operation) {
            operations.push(operation);
        }
    }
    put(&mut rule, "operations", operations);

    let host = source.at("host");
    if host.exists() && !host.is_set() {
        host.report_invalid("is empty: set an IP address, or * for all hosts");
    }
    put(&mut rule, "host", host.text());
    put(&mut rule, "type", source.at("type").one_of(&["allow", "deny"]));
    rule
}
