//! `kubectl ottla bundle` collects a support bundle. It reads no Secrets or ConfigMaps, and redacts sensitive
//! values in specs.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::Context as _;
use ottla_api::names;
use serde_json::Value;

use super::cluster::{Cluster, TOPIC_AND_USER_KINDS};
use super::kubectl::Kubectl;
use super::terminal::print_line;

const REDACTED: &str = "(hidden)";
const OWNED_KINDS: &str =
    "statefulsets,pods,persistentvolumeclaims,services,poddisruptionbudgets,networkpolicies";
/// A key whose name contains one of these has a secret value.
const SECRET_KEYS: [&str; 7] = ["password", "secret", "jaas", "credential", ".key", "-key", "token"];
/// Annotations that contain a copy of a spec or of a node's configuration.
const SPEC_COPY_ANNOTATIONS: [&str; 3] = [
    "kubectl.kubernetes.io/last-applied-configuration",
    names::LAST_READY_TEMPLATE,
    names::LAST_READY_REVISION,
];

#[derive(Debug, clap::Args)]
pub struct Bundle {
    /// Directory to create (default: named after the cluster and the current time)
    directory: Option<PathBuf>,
}

impl Bundle {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let now = jiff::Timestamp::now().strftime("%Y%m%dT%H%M%S");
        let directory =
            self.directory.unwrap_or_else(|| format!("ottla-{}-{now}", cluster.metadata.name).into());
        std::fs::create_dir(&directory)
            .with_context(|| format!("failed to create directory {}", directory.display()))?;

        let mut redactor = Redactor::default();
        let mut files = collect_objects(kubectl, cluster, &mut redactor);
        files.extend(collect_logs(kubectl, cluster)?);

        for (name, text) in files {
            // If the user may not read something, write the error instead. The other files are still useful.
            let text = text.unwrap_or_else(|error| format!("not collected: {error:#}\n"));
            std::fs::write(directory.join(name), redactor.redact_text(text))?;
        }

        print_line(format!(
            "Wrote {}. It contains names of topics, users and Kubernetes nodes: review it before you share it.",
            directory.display()
        ));
        Ok(())
    }
}

type BundleFile = (String, anyhow::Result<String>);

fn collect_objects(kubectl: &Kubectl, cluster: &Cluster, redactor: &mut Redactor) -> Vec<BundleFile> {
    let reference = cluster.reference();
    let selector = cluster.selector();
    let queries: [(&str, &[&str]); 5] = [
        ("cluster.json", &["get", &reference]),
        ("topics-and-users.json", &["get", TOPIC_AND_USER_KINDS]),
        ("objects.json", &["get", OWNED_KINDS, &selector]),
        ("events.json", &["get", "events"]),
        ("kubernetes.json", &["version"]),
    ];

    let mut read = |name: &str, arguments: &[&str]| {
        eprintln!("{name}");
        let mut output = serde_json::from_str(&kubectl.run(&[arguments, &["--output=json"]].concat())?)?;
        redactor.redact_json("", &mut output);
        Ok(serde_json::to_string_pretty(&output)?)
    };
    queries.map(|(name, arguments)| (name.to_owned(), read(name, arguments))).into()
}

fn collect_logs(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<Vec<BundleFile>> {
    let read = |kubectl: &Kubectl, name: String, arguments: &[&str]| {
        eprintln!("{name}");
        (name, kubectl.run(&[&["logs", "--tail=10000"], arguments].concat()))
    };

    let mut files = Vec::new();
    for pod in cluster.pods(kubectl)?.into_iter().map(|pod| pod.metadata.name) {
        files.push(read(kubectl, format!("{pod}.log"), &[&pod, "--all-containers", "--ignore-errors"]));
        let previous =
            read(kubectl, format!("{pod}.previous.log"), &[&pod, "--container=broker", "--previous"]);
        files.extend(Some(previous).filter(|(_, text)| text.is_ok()));
    }

    if let Some((namespace, _)) =
        cluster.status.operator.as_deref().and_then(|operator| operator.split_once('/'))
    {
        let operator = "--selector=app.kubernetes.io/name=ottla-operator";
        files.push(read(&kubectl.with_namespace(namespace), "operator.log".to_owned(), &[operator]));
    }
    Ok(files)
}

fn is_sensitive_name(name: &str) -> bool {
    let name = name.to_lowercase();
    SECRET_KEYS.iter().any(|part| name.contains(part))
}

/// Remembers the redacted values, because a log or an event may quote them.
#[derive(Debug, Default)]
struct Redactor(BTreeSet<String>);

impl Redactor {
    /// Redacts `value` recursively. `field` is the name of the field that contains it.
    fn redact_json(&mut self, field: &str, value: &mut Value) {
        match value {
            Value::Array(arguments) if matches!(field, "args" | "command") => {
                self.redact_arguments(arguments);
            }
            Value::Array(items) => items.iter_mut().for_each(|item| self.redact_json(field, item)),
            Value::Object(fields) => {
                fields.retain(|name, _| !SPEC_COPY_ANNOTATIONS.contains(&&**name));

                let is_operator_env =
                    |name: &str| name.starts_with("OTTLA_") || name.starts_with("KAFKA_OTTLA_");
                let is_user_env = field == "env"
                    && !fields.get("name").and_then(Value::as_str).is_some_and(is_operator_env);
                for (name, value) in fields {
                    match field {
                        "config" | "annotations" | "volumeAttributes" if is_sensitive_name(name) => {
                            self.redact_value(value);
                        }
                        "httpHeaders" if name == "value" => self.redact_value(value),
                        "env" if is_user_env && name == "value" => self.redact_value(value),
                        _ => self.redact_json(name, value),
                    }
                }
            }
            _ => {}
        }
    }

    /// Redacts `--password=VALUE`, the argument after `--password`, and any script that mentions a secret.
    fn redact_arguments(&mut self, arguments: &mut [Value]) {
        let mut follows_option = false;
        for argument in arguments {
            let text = argument.as_str().unwrap_or_default().to_owned();
            let is_option = text.starts_with('-') && !text.contains(['=', ' ']);
            if follows_option || (is_sensitive_name(&text) && !is_option) {
                self.redact_value(argument);
                // A log may quote the value alone.
                if let Some((_, value)) = text.split_once('=') {
                    self.redact_value(&mut value.into());
                }
            }
            follows_option = is_option && is_sensitive_name(&text);
        }
    }

    fn redact_value(&mut self, value: &mut Value) {
        let text = match std::mem::replace(value, REDACTED.into()) {
            Value::String(text) => text,
            other => other.to_string(),
        };

        // Redacting every `true` or `10` would make logs unreadable.
        if text.len() >= 6 {
            self.0.insert(Value::from(&*text).to_string().trim_matches('"').to_owned());
            self.0.insert(text);
        }
    }

    fn redact_text(&self, text: String) -> String {
        // Reverse order replaces a secret before any other secret that is a prefix of it.
        self.0.iter().rev().fold(text, |text, secret| text.replace(secret, REDACTED))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn redacts_secrets_from_specs_wherever_they_appear() {
        let config = json!({"delegation.token.secret.key": "of \"tokens\"", "ssl.key.password": 20261231, "num.partitions": 3});
        let env = json!([{"name": "PASS", "value": "of a variable"}, {"name": "OTTLA_CLUSTER_ID", "value": "the id"}]);
        let annotations = json!({SPEC_COPY_ANNOTATIONS[0]: "a copy", "vault/token": "of a vault"});
        let mut object = json!({"metadata": {"annotations": annotations}, "spec": {"nodePools": [{"config": config, "env": env}]}});

        let mut redactor = Redactor::default();
        redactor.redact_json("", &mut object);
        let redacted = redactor.redact_text(format!("{object} {config} {env} of \"tokens\" of a vault"));

        for secret in ["tokens", "20261231", "variable", "a copy", "a vault"] {
            assert!(!redacted.contains(secret), "{redacted}");
        }
        assert!(object.to_string().contains("\"num.partitions\":3") && object.to_string().contains("the id"));
    }

    #[test]
    fn redacts_sidecar_arguments_and_probe_headers() {
        let args = ["--password=opens-a", "--token", "opens-b", "--port", "9000"];
        let probe = json!({"httpGet": {"httpHeaders": [{"name": "Authorization", "value": "opens-c"}]}});
        let mut object =
            json!({"args": args, "command": ["sh", "-c", "SECRET=opens-d run"], "livenessProbe": probe});

        let mut redactor = Redactor::default();
        redactor.redact_json("", &mut object);
        let redacted = redactor.redact_text(format!("{object} opens-a opens-b opens-c"));

        assert!(!redacted.contains("opens") && redacted.contains(r#""--port","9000""#), "{redacted}");
    }
}
