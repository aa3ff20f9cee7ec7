//! Converts the chart's SASL users and provisioned topics.

use serde_json::{Map, Value, json};

use super::layout::Chart;
use crate::cluster::Cluster;
use crate::field::Field;
use crate::output::{put, resource, text_at};
use crate::{Outcome, config, names};

/// The KafkaUsers, and a Secret if the values contain passwords.
pub fn users(chart: &Chart<'_>, cluster: &Cluster) -> Vec<Value> {
    let sasl = chart.versioned("sasl", &["auth.sasl.jaas", "auth.jaas"]);
    let [users, passwords] = if chart.is_legacy {
        ["clientUsers", "clientPasswords"]
    } else {
        ["client.users", "client.passwords"]
    }
    .map(|it| sasl.at(it));
    let Some(kind) = credential_type(cluster) else {
        sasl.dropped("no client listener uses SASL");
        chart
            .versioned("sasl", &["auth.sasl", "auth.saslMechanisms"])
            .dropped("no client listener uses SASL");
        return Vec::new();
    };
    let unused =
        ["oauthbearer", "interBrokerUser", "interBrokerPassword", "zookeeperUser", "zookeeperPassword"];
    sasl.drop_all(&unused, "only the client users are converted");
    let default = if chart.is_legacy { "user" } else { "user1" };
    let logins = if users.exists() { users.texts() } else { vec![default.to_owned()] };
    let existing = existing_secret(&sasl.at("existingSecret"), logins.len());
    let mut inline = inline_passwords(&passwords, sasl.at("existingSecret").is_set()).into_iter();
    let (secret_name, mut data, mut resources) =
        (format!("{}-client-passwords", cluster.name), Map::new(), Vec::new());
    for login in logins {
        names::check_user(&users, &login);
        let name = names::resource(&login);
        let reference = inline.next().filter(|it| !it.is_empty()).map(|password| {
            data.insert(name.clone(), password.into());
            json!({"name": secret_name, "key": name})
        });
        let mut spec = json!({"cluster": cluster.name, "authentication": {"type": kind}});
        match reference.or_else(|| existing.clone()) {
            Some(reference) => put(&mut spec, "authentication.password.valueFrom.secretKeyRef", reference),
            None => passwords.changed(&format!("{login} gets a new password, in the Secret {name}")),
        }
        put(&mut spec, "userName", Some(login).filter(|it| *it != name));
        resources.push(resource("KafkaUser", &name, &cluster.namespace, spec));
    }
    if !data.is_empty() {
        passwords.changed(&format!("the output has them in clear text, in the Secret {secret_name}"));
        resources.insert(0, secret(&secret_name, &cluster.namespace, data));
    }
    resources
}

fn secret(name: &str, namespace: &str, data: Map<String, Value>) -> Value {
    let mut secret = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": name}});
    put(&mut secret, "metadata.namespace", namespace);
    put(&mut secret, "stringData", data);
    secret
}

/// The users' authentication type. With either one, they can use every mechanism of a `sasl` listener.
fn credential_type(cluster: &Cluster) -> Option<&'static str> {
    let authentication = cluster
        .listeners
        .iter()
        .filter_map(|it| it.spec.get("authentication"))
        .find(|it| text_at(it, "/type") != "tls")?;
    let mechanisms = authentication.get("mechanisms").and_then(Value::as_array);
    let accepts = |name: &str| {
        text_at(authentication, "/type") == name || mechanisms.is_some_and(|it| it.contains(&name.into()))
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
        field.unsupported(
            "it has all passwords in one key, so the users would get new ones. Store each under its own \
             key, and set authentication.password on the converted KafkaUsers",
        );
        return None;
    }
    Some(json!({"name": field.text()?, "key": "client-passwords"}))
}

/// Empty entries stay, because passwords belong to users by position.
fn inline_passwords(field: &Field<'_>, has_secret: bool) -> Vec<String> {
    if has_secret {
        field.dropped("existingSecret overrides it");
        Vec::new()
    } else if field.value.is_array() {
        field.items().iter().map(|it| it.text().unwrap_or_default()).collect()
    } else {
        field.text().unwrap_or_default().split(',').map(str::to_owned).collect()
    }
}

pub fn topics(source: &Field<'_>, cluster: &Cluster) -> Vec<Value> {
    if !source.at("enabled").is_true() {
        source.dropped("provisioning is not enabled");
        return Vec::new();
    }
    for (key, field) in source.entries() {
        let script = || field.value.to_string().to_ascii_lowercase();
        match key {
            "enabled" | "topics" | "numPartitions" | "replicationFactor" => {}
            "extraProvisioningCommands" | "preScript" | "postScript" | "command" | "args"
                if ["kafka-acls", "kafka-configs", "retention", "cleanup.policy"]
                    .iter()
                    .any(|it| script().contains(it)) =>
            {
                field.report(
                    Outcome::Unsupported,
                    "scripts are not run: declare their ACLs and settings in KafkaUsers and KafkaTopics",
                );
            }
            _ => field.dropped("the operator creates the topics, without a Job"),
        }
    }
    source.at("topics").items().iter().filter_map(|it| topic(it, source, cluster)).collect()
}

fn topic(source: &Field<'_>, defaults: &Field<'_>, cluster: &Cluster) -> Option<Value> {
    let topic = source.at("name").required().text().filter(|it| names::check_topic(source, it))?;
    let partitions = source.at("partitions").or(defaults.at("numPartitions"));
    let replicas = source.at("replicationFactor").or(defaults.at("replicationFactor"));
    let mut spec = json!({
        "cluster": cluster.name,
        "partitions": partitions.number(1..=100_000).unwrap_or(1),
        "replicas": cluster.limit_replicas(&replicas, replicas.number(1..=32767).unwrap_or(1)),
        // The chart never deletes a topic.
        "deletionPolicy": "Retain",
    });
    put(&mut spec, "config", config::topic(&source.at("config"), Some(cluster)));
    let name = names::resource(&topic);
    put(&mut spec, "topicName", Some(topic).filter(|it| *it != name));
    Some(resource("KafkaTopic", &name, &cluster.namespace, spec))
}
