//! Converts the chart's SASL users and provisioned topics.

use std::collections::BTreeMap;

use ottla_api::json;
use serde_json::{Map, Value, json};

use super::layout::Chart;
use crate::cluster::Cluster;
use crate::field::Field;
use crate::output::{put, resource};
use crate::{Outcome, config, names};

/// The sections that define SASL users in older charts, highest precedence first. Some charts read both.
const LEGACY_JAAS_SECTIONS: [&str; 2] = ["auth.sasl.jaas", "auth.jaas"];

/// The KafkaUsers, and a Secret if the values contain passwords.
pub fn users(chart: &Chart<'_>, cluster: &Cluster) -> Vec<Value> {
    let Some(kind) = credential_type(cluster) else {
        let sasl_paths: &[&str] =
            if chart.is_legacy { &["auth.sasl", "auth.jaas", "auth.saslMechanisms"] } else { &["sasl"] };
        chart.values.report_all_dropped(sasl_paths, "no client listener uses SASL");
        return Vec::new();
    };
    report_non_client_credentials(chart);

    let users = sasl_field(chart, "client.users", "clientUsers");
    let passwords = sasl_field(chart, "client.passwords", "clientPasswords");
    let secret_field = sasl_field(chart, "existingSecret", "existingSecret");
    let default = if chart.is_legacy { "user" } else { "user1" };
    let usernames = if users.exists() { users.texts() } else { vec![default.to_owned()] };
    let existing_reference = existing_secret(&secret_field, usernames.len());
    let mut inline = inline_passwords(&passwords, secret_field.is_set()).into_iter();

    let secret_name = format!("{}-client-passwords", cluster.name);
    let mut data = Map::new();
    let mut resources = Vec::new();
    for login in usernames {
        names::check_user(&users, &login);
        let name = names::resource(&login);
        let reference = inline.next().map(|password| {
            data.insert(name.clone(), password.into());
            json!({"name": secret_name, "key": name})
        });

        let mut spec = json!({"cluster": cluster.name, "authentication": {"type": kind}});
        match reference.or_else(|| existing_reference.clone()) {
            Some(reference) => put(&mut spec, "authentication.password.valueFrom.secretKeyRef", reference),
            None => passwords.report_changed(&format!("{login} gets a new password, in the Secret {name}")),
        }
        put(&mut spec, "userName", Some(login).filter(|login| *login != name));
        resources.push(resource("KafkaUser", &name, &cluster.namespace, spec));
    }

    if !data.is_empty() {
        passwords.report_changed(&format!("the output has them in clear text, in the Secret {secret_name}"));
        resources.insert(0, secret(&secret_name, &cluster.namespace, data));
    }
    resources
}

fn sasl_field<'a>(chart: &Chart<'a>, current: &str, legacy: &str) -> Field<'a> {
    let [newer, older] = LEGACY_JAAS_SECTIONS.map(|prefix| format!("{prefix}.{legacy}"));
    let field = chart.renamed(&format!("sasl.{current}"), &[newer.as_str(), older.as_str()]);
    // An empty list of users is not the same as the default list.
    if chart.is_legacy && !field.exists() && chart.at(&older).exists() { chart.at(&older) } else { field }
}

fn report_non_client_credentials(chart: &Chart<'_>) {
    let keys =
        ["oauthbearer", "interBrokerUser", "interBrokerPassword", "zookeeperUser", "zookeeperPassword"];
    let sections: &[&str] = if chart.is_legacy { &LEGACY_JAAS_SECTIONS } else { &["sasl"] };
    for section in sections {
        chart.at(section).report_all_dropped(&keys, "only the client users are converted");
    }
}

fn secret(name: &str, namespace: &str, data: Map<String, Value>) -> Value {
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
    put(&mut secret, "metadata.namespace", namespace);
    put(&mut secret, "stringData", data);
    secret
}

/// The SCRAM type of the KafkaUsers, or `None` without SASL. A user of either SCRAM type can use every
/// mechanism of a `sasl` listener.
fn credential_type(cluster: &Cluster) -> Option<&'static str> {
    let authentication = cluster
        .listeners
        .iter()
        .filter_map(|listener| listener.spec.get("authentication"))
        .find(|auth| json::text(auth, "/type") != "tls")?;
    let mechanisms = authentication.get("mechanisms").and_then(Value::as_array);
    let accepts = |name: &str| {
        json::text(authentication, "/type") == name
            || mechanisms.is_some_and(|names| names.contains(&name.into()))
    };
    Some(if accepts("scram-sha-256") && !accepts("scram-sha-512") {
        "scram-sha-256"
    } else {
        "scram-sha-512"
    })
}

/// The chart's Secret has all passwords in one comma-separated key, so only a single user can refer to it.
fn existing_secret(field: &Field<'_>, users: usize) -> Option<Value> {
    if users > 1 {
        field.report_unsupported(
            "it has all passwords in one key, so the users would get new ones. Store each under its own \
             key, and set authentication.password on the converted KafkaUsers",
        );
        return None;
    }
    Some(json!({"name": field.text()?, "key": "client-passwords"}))
}

/// The chart joins the passwords with commas, and its scripts split the first line of the result again.
fn inline_passwords(field: &Field<'_>, has_secret: bool) -> Vec<String> {
    if has_secret {
        field.report_dropped("existingSecret overrides it");
        return Vec::new();
    }

    let configured: Vec<String> = if field.value.is_array() {
        field.items().iter().map(|item| item.text().unwrap_or_default()).collect()
    } else {
        field.text().iter().flat_map(|text| text.split(',')).map(str::to_owned).collect()
    };
    let joined = configured.join(",");
    let words = joined.lines().next().unwrap_or_default().split([',', ';', ' ', '\t']);
    let passwords: Vec<_> = words.filter(|word| !word.is_empty()).map(str::to_owned).collect();

    if passwords != configured {
        field.report_changed(
            "split at commas, semicolons and spaces, and without empty entries, as in the chart",
        );
    }
    passwords
}

pub fn topics(source: &Field<'_>, cluster: &Cluster) -> Vec<Value> {
    if !source.at("enabled").is_true() {
        source.report_dropped("provisioning is not enabled");
        return Vec::new();
    }
    for (key, field) in source.entries() {
        let script = || field.value.to_string().to_ascii_lowercase();
        match key {
            "enabled" | "topics" | "numPartitions" | "replicationFactor" => {}
            "extraProvisioningCommands" | "preScript" | "postScript" | "command" | "args"
                if ["kafka-acls", "kafka-configs", "retention", "cleanup.policy"]
                    .iter()
                    .any(|keyword| script().contains(keyword)) =>
            {
                field.report(
                    Outcome::Unsupported,
                    "scripts are not run: declare their ACLs and settings in KafkaUsers and KafkaTopics",
                );
            }
            _ => field.report_dropped("the operator creates the topics, without a Job"),
        }
    }

    let topics = source.at("topics").items();
    report_duplicates(&topics);
    topics.iter().filter_map(|field| topic(field, source, cluster)).collect()
}

fn report_duplicates(topics: &[Field<'_>]) {
    let mut paths = BTreeMap::new();
    for topic in topics {
        let field = topic.at("name");
        let Some(name) = field.text() else { continue };
        if let Some(earlier) = paths.insert(name.clone(), &topic.path) {
            field
                .report_invalid(&format!("topic {name} is already defined at {earlier}: remove one of them"));
        }
    }
}

fn topic(source: &Field<'_>, defaults: &Field<'_>, cluster: &Cluster) -> Option<Value> {
    let topic = source.at("name").required().text().filter(|name| names::check_topic(source, name))?;

    let partitions = source.at("partitions").or(defaults.at("numPartitions"));
    let replicas = source.at("replicationFactor").or(defaults.at("replicationFactor"));
    let mut spec = json!({
        "cluster": cluster.name,
        "partitions": partitions.number(1..=100_000).unwrap_or(1),
        // The chart never deletes a topic.
        "deletionPolicy": "Retain",
    });
    if let Some(count) = replicas.number(1..=32767) {
        put(&mut spec, "replicas", cluster.limit_replicas(&replicas, count));
    } else if !replicas.is_set() {
        replicas
            .report_changed("topics get the cluster's default.replication.factor, instead of the chart's 1");
    }
    put(&mut spec, "config", config::topic(&source.at("config"), Some(cluster)));
    cluster.keep_topic_min_isr(&replicas, &mut spec);

    let name = names::resource(&topic);
    put(&mut spec, "topicName", Some(topic).filter(|topic| *topic != name));
    Some(resource("KafkaTopic", &name, &cluster.namespace, spec))
}
