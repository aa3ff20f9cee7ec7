//! Finds the KafkaConnects of a cluster and their KafkaConnectors. An operator may lack these kinds, and a
//! role from before they existed lacks the permission to list them.

use std::collections::BTreeSet;

use ottla_api::json::{items, kind, name, namespace, text};
use serde_json::Value;

use crate::kubectl::Kubectl;
use crate::object::{CONNECT, CONNECTOR};
use crate::terminal::table;
use ottla_api::reasons::cluster::READY;
use ottla_api::reasons::connect::NOT_SEEN;

pub const CONNECTS: &str = "kafkaconnects.ottla.dev";
pub const CONNECTORS: &str = "kafkaconnectors.ottla.dev";
/// The maximum number of rows in `status`.
const MAX_ROWS: usize = 10;

/// Lists both kinds in the namespace of `kubectl`.
pub fn list_in_namespace(kubectl: &Kubectl) -> anyhow::Result<Vec<Value>> {
    list_with(kubectl, &[])
}

/// Lists both kinds in these namespaces. Returns a warning if some could not be listed.
pub fn list_in_namespaces(kubectl: &Kubectl, namespaces: &BTreeSet<&str>) -> (Vec<Value>, Option<String>) {
    // A single request covers all tenants, but needs cluster-wide permissions.
    if namespaces.len() > 1
        && let Ok(mut all) = list_with(kubectl, &["--all-namespaces"])
    {
        all.retain(|object| namespaces.contains(namespace(object)));
        return (all, None);
    }

    let mut all = Vec::new();
    let mut warning = None;
    for namespace in namespaces {
        match list_in_namespace(&kubectl.with_namespace(namespace)) {
            Ok(objects) => all.extend(objects),
            Err(error) => {
                warning = Some(format!("Kafka Connect was not checked in namespace {namespace}: {error:#}"));
            }
        }
    }
    (all, warning)
}

fn list_with(kubectl: &Kubectl, options: &[&str]) -> anyhow::Result<Vec<Value>> {
    match kubectl.list(&[&[format!("{CONNECTS},{CONNECTORS}").as_str()], options].concat()) {
        Err(error) if format!("{error:#}").contains("doesn't have a resource type") => Ok(Vec::new()),
        result => result,
    }
}

/// The KafkaConnect among `objects` that a KafkaConnector names.
pub fn connect_of<'a>(connector: &Value, objects: &'a [Value]) -> Option<&'a Value> {
    objects.iter().find(|connect| kind(connect) == CONNECT && is_connector_of(connector, connect))
}

pub fn is_connector_of(connector: &Value, connect: &Value) -> bool {
    kind(connector) == CONNECTOR
        && text(connector, "/spec/connect") == name(connect)
        && namespace(connector) == namespace(connect)
}

/// The table of `status`. `objects` are the cluster's KafkaConnects and their KafkaConnectors.
pub fn format(objects: &[Value]) -> String {
    let row = |connect: &Value| {
        let connectors = Vec::from_iter(objects.iter().filter(|object| is_connector_of(object, connect)));
        let ready = connectors.iter().filter(|connector| state(connector) == READY).count();
        [
            format!("{}/{}", namespace(connect), name(connect)),
            text(connect, "/status/readyWorkers").to_owned(),
            format!("{ready}/{}", connectors.len()),
            items(connect, "/status/unmanagedConnectors").len().to_string(),
            state(connect).to_owned(),
        ]
    };

    // Those with problems come first.
    let mut rows = Vec::from_iter(objects.iter().filter(|object| kind(object) == CONNECT).map(row));
    rows.sort_by_key(|[.., state]| *state == READY);
    let more = rows.len().saturating_sub(MAX_ROWS);
    rows.truncate(MAX_ROWS);

    let output = table(["KAFKA CONNECT", "WORKERS", "READY CONNECTORS", "UNMANAGED", "STATE"], rows);
    if more == 0 { output } else { format!("{output}\nand {more} more: kubectl get {CONNECTS} -A") }
}

/// Such a connector may be a stopped one, whose resource was deleted while it had no workers.
pub fn unmanaged_warning(connect: &Value) -> Option<String> {
    let names =
        Vec::from_iter(items(connect, "/status/unmanagedConnectors").iter().filter_map(Value::as_str));
    (!names.is_empty()).then(|| {
        format!(
            "KafkaConnect {}/{} has connectors without a KafkaConnector: {names:?}. To remove one, create a \
             KafkaConnector with its name, and delete that once it is ready",
            namespace(connect),
            name(connect)
        )
    })
}

/// The reason of the `Ready` condition.
fn state(object: &Value) -> &str {
    let ready =
        items(object, "/status/conditions").iter().find(|condition| text(condition, "/type") == "Ready");
    ready.map_or(NOT_SEEN.as_str(), |condition| text(condition, "/reason"))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn counts_the_connectors_of_each_namespace_separately() {
        let object = |kind: &str, namespace: &str, reason: &str| {
            let status = json!({"readyWorkers": "1/2", "conditions": [{"type": "Ready", "reason": reason}]});
            json!({"kind": kind, "metadata": {"namespace": namespace, "name": "pipes"}, "spec": {"connect": "pipes"}, "status": status})
        };
        let objects = [
            object(CONNECT, "red", "Ready"),
            object(CONNECT, "blue", "WorkerUnhealthy"),
            object(CONNECTOR, "red", "Ready"),
            object(CONNECTOR, "red", "TaskFailed"),
        ];

        let output = format(&objects);
        let rows = Vec::from_iter(
            output.lines().skip(1).map(|line| Vec::from_iter(line.split_whitespace()).join(" ")),
        );
        assert_eq!(rows, ["blue/pipes 1/2 0/0 0 WorkerUnhealthy", "red/pipes 1/2 1/2 0 Ready"]);
    }
}
