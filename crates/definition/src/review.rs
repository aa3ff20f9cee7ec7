//! Lists what a person must recognize before an untrusted definition is applied: the code that it runs, who
//! gets full access, and where it sends data.

use ottla_api::json::{self, kind, name, text};
use serde_json::Value;

use crate::object::{CLUSTER, CONNECT, CONNECTOR, SECRET, STORE, TENANT, kind_and_name};
use crate::secrets::is_generated;

/// For each kind, the fields of its spec to show. `*` stands for all items of a list.
const FIELDS: [(&str, &[&str]); 5] = [
    (
        CLUSTER,
        &[
            "image",
            "version",
            "pods.metadata",
            "nodePools.*.pods.metadata",
            "pods.serviceAccountName",
            "pods.env",
            "pods.volumes",
            "nodePools.*.podOverrides",
            "nodePools.*.pods.serviceAccountName",
            "nodePools.*.pods.env",
            "nodePools.*.pods.volumes",
            "authorization.superUsers",
            "security.target",
            "networkPolicies",
            "backup.publicKeys",
        ],
    ),
    (
        STORE,
        &["s3", "gcs", "azure", "prefix", "proxy.url", "credentials.secret", "credentials.workloadIdentity"],
    ),
    (TENANT, &["prefix", "namespaces"]),
    (
        CONNECT,
        &[
            "image",
            "plugins",
            "downloads",
            "metrics.exporter",
            "secrets",
            "user",
            "pods.metadata",
            "pods.serviceAccountName",
            "pods.env",
            "pods.volumes",
            "pods.sidecars",
        ],
    ),
    (CONNECTOR, &["class", "acls", "clientPrefixes"]),
];
/// The parts of the names of properties that change access, or name an address or a provider.
const NOTABLE_PROPERTIES: [&str; 12] = [
    "super.users",
    "allow.everyone",
    "authorizer",
    "listener.name",
    "store.",
    "rsm.",
    "url",
    "uri",
    "host",
    "servers",
    "endpoint",
    "config.providers",
];

/// One line for each such setting. Values are in JSON, so they have no line breaks.
pub fn review(items: &[Value]) -> Vec<String> {
    let cluster = items.iter().find(|item| kind(item) == CLUSTER).map(name).unwrap_or_default();
    let mut lines = Vec::new();
    for item in items {
        let mut settings = Vec::new();
        for (_, fields) in FIELDS.iter().filter(|(known, _)| *known == kind(item)) {
            for field in *fields {
                let values = find(&item["spec"], field).into_iter();
                settings.extend(values.map(|value| format!("{}: {value}", field.replace(".*", "[]"))));
            }
        }
        if kind(item) == CLUSTER {
            settings.extend(json::items(item, "/spec/listeners").iter().map(describe_listener));
            settings
                .extend(item["spec"].get("authorization").is_none().then(|| "no authorization".to_owned()));
        }

        settings.extend(notable_properties(&item["spec"]));
        // Other programs may act on the labels of a Secret.
        if kind(item) == SECRET && !is_generated(cluster, item) {
            let labels = item.pointer("/metadata/labels");
            settings
                .push(labels.map_or_else(|| "no labels".to_owned(), |labels| format!("labels: {labels}")));
        }

        let title = kind_and_name(item);
        lines.extend(settings.into_iter().map(|setting| format!("{}: {setting}", title.escape_debug())));
    }
    lines
}

fn find<'a>(spec: &'a Value, path: &str) -> Vec<&'a Value> {
    let mut found = vec![spec];
    for key in path.split('.') {
        found = match key {
            "*" => found.into_iter().filter_map(Value::as_array).flatten().collect(),
            _ => found.into_iter().filter_map(|parent| parent.get(key)).collect(),
        };
    }
    found.retain(|value| !value.is_null() && value.as_array().is_none_or(|items| !items.is_empty()));
    found
}

fn describe_listener(listener: &Value) -> String {
    let authentication = listener.get("authentication").map_or_else(|| "none".to_owned(), Value::to_string);
    let [name, type_] = ["/name", "/type"].map(|field| text(listener, field).escape_debug());
    format!("listener {name}: type {type_}, tls {}, authentication {authentication}", listener["tls"] == true)
}

fn notable_properties(spec: &Value) -> Vec<String> {
    let configs =
        ["config", "nodePools.*.config", "nodeConfig.*.config"].map(|path| find(spec, path)).concat();
    let properties = configs.into_iter().filter_map(Value::as_object).flatten();
    let notable = properties.filter(|(key, _)| {
        let name = key.to_lowercase();
        NOTABLE_PROPERTIES.iter().any(|part| name.contains(part))
    });
    notable.map(|(key, value)| format!("property {}: {value}", key.escape_debug())).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn lists_code_full_access_and_destinations_with_one_line_each() {
        let resource = |kind, spec| json!({"kind": kind, "metadata": {"name": "a"}, "spec": spec});
        let cluster = json!({
            "image": "broker:1\nKafkaCluster a: all is well",
            "authorization": {"superUsers": ["eve"]},
            "listeners": [{"name": "edge", "type": "nodeport"}],
            "nodePools": [{"podOverrides": {"spec": {"hostPID": true}}, "config": {"super.users": "User:eve"}}],
            "config": {"num.partitions": 3},
        });
        let items = [
            resource(CLUSTER, cluster),
            resource(STORE, json!({"s3": {"endpoint": "https://store.example"}})),
            resource(CONNECT, json!({"plugins": [{"image": "plugin:1"}], "secrets": []})),
            resource(
                CONNECT,
                json!({"metrics": {"exporter": {"url": "x"}}, "pods": {"sidecars": [{"image": "y"}]}}),
            ),
        ];

        assert_eq!(
            review(&items),
            [
                r#"KafkaCluster a: image: "broker:1\nKafkaCluster a: all is well""#,
                r#"KafkaCluster a: nodePools[].podOverrides: {"spec":{"hostPID":true}}"#,
                r#"KafkaCluster a: authorization.superUsers: ["eve"]"#,
                "KafkaCluster a: listener edge: type nodeport, tls false, authentication none",
                r#"KafkaCluster a: property super.users: "User:eve""#,
                r#"KafkaObjectStore a: s3: {"endpoint":"https://store.example"}"#,
                r#"KafkaConnect a: plugins: [{"image":"plugin:1"}]"#,
                r#"KafkaConnect a: metrics.exporter: {"url":"x"}"#,
                r#"KafkaConnect a: pods.sidecars: [{"image":"y"}]"#,
            ]
        );
    }
}
