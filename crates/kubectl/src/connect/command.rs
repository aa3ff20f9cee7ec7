//! `kubectl ottla connector`. It needs permissions only in the connector's namespace, so tenants can use it.

use anyhow::{Context as _, ensure};
use ottla_api::connect::names::connector_path;
use serde_json::Value;

use super::worker::Worker;
use crate::connect_resources::CONNECTORS;
use crate::kubectl::Kubectl;
use crate::object::{has_reason, list, name, text};
use crate::terminal::{Confirmation, print_line, table};

#[derive(Debug, clap::Subcommand)]
pub enum ConnectorCommand {
    /// Restart a connector and its tasks
    Restart {
        /// Name of the KafkaConnector
        name: String,
        /// Restart only the connector or tasks that have failed
        #[arg(long)]
        only_failed: bool,
    },
    /// Show the offsets from which a connector continues
    Offsets {
        /// Name of the KafkaConnector
        name: String,
    },
    /// Delete the offsets of a stopped connector, so that it starts like a new one
    ResetOffsets {
        /// Name of the KafkaConnector
        name: String,
        #[command(flatten)]
        confirmation: Confirmation,
    },
}

impl ConnectorCommand {
    pub fn run(self, kubectl: &Kubectl) -> anyhow::Result<()> {
        let (Self::Restart { name, .. } | Self::Offsets { name } | Self::ResetOffsets { name, .. }) = &self;
        let resource = kubectl.get(&format!("{CONNECTORS}/{name}"))?.with_context(|| {
            format!("KafkaConnector {name} does not exist in this namespace; list them with `kubectl get {CONNECTORS} -A`")
        })?;
        let path = path_of(&resource)?;
        if matches!(self, Self::ResetOffsets { .. }) {
            ensure_stopped(&resource)?;
        }

        let worker = Worker::open(kubectl, text(&resource, "/spec/connect"))?;
        let offsets = format!("{path}/offsets");
        match &self {
            Self::Restart { only_failed, .. } => {
                worker.call("POST", &format!("{path}/restart?includeTasks=true&onlyFailed={only_failed}"))?;
                print_line(format!(
                    "Kafka Connect is restarting {name}. To follow it: kubectl get {CONNECTORS}/{name} --watch"
                ));
            }
            Self::Offsets { .. } => print_line(format_offsets(&worker.call("GET", &offsets)?)),
            Self::ResetOffsets { confirmation, .. } => {
                print_line(format_offsets(&worker.call("GET", &offsets)?));
                confirmation
                    .prompt(&format!("Delete these offsets? {name} may then repeat or skip records."))?;
                worker.call("DELETE", &offsets)?;
                print_line(format!(
                    "The offsets of {name} are deleted. To start it, set its spec.state to running."
                ));
            }
        }
        Ok(())
    }
}

/// The path of the resource's connector in the REST API.
fn path_of(resource: &Value) -> anyhow::Result<String> {
    ensure!(
        !has_reason(resource, "Conflict"),
        "KafkaConnector {} does not own its connector; use the resource that its Ready condition names",
        name(resource)
    );
    Ok(connector_path(
        resource.pointer("/spec/connectorName").and_then(Value::as_str).unwrap_or(name(resource)),
    ))
}

/// The operator would resume a connector that only the REST API has stopped.
fn ensure_stopped(resource: &Value) -> anyhow::Result<()> {
    let name = name(resource);
    ensure!(
        text(resource, "/spec/state") == "stopped",
        "KafkaConnector {name} must be stopped first: \
         kubectl patch {CONNECTORS}/{name} --type=merge -p '{{\"spec\":{{\"state\":\"stopped\"}}}}'"
    );
    ensure!(
        text(resource, "/status/state") == "Stopped",
        "KafkaConnector {name} has not stopped yet; try again shortly"
    );
    Ok(())
}

/// A source's partitions and offsets have the plugin's own format.
fn format_offsets(response: &Value) -> String {
    let row = |entry: &Value| match (
        entry.pointer("/partition/kafka_partition"),
        entry.pointer("/offset/kafka_offset"),
    ) {
        (Some(partition), Some(offset)) => {
            [format!("{}-{partition}", text(entry, "/partition/kafka_topic")), offset.to_string()]
        }
        _ => ["partition", "offset"].map(|key| entry.get(key).unwrap_or(&Value::Null).to_string()),
    };

    // A worker's response must not control the terminal.
    let printable = |cells: [String; 2]| cells.map(|cell| cell.replace(char::is_control, " "));
    let mut rows = Vec::from_iter(list(response, "/offsets").iter().map(row).map(printable));
    rows.sort();
    if rows.is_empty() {
        "The connector has no offsets.".to_owned()
    } else {
        table(["PARTITION", "OFFSET"], rows)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn shows_the_offsets_of_sinks_and_sources() {
        let sink = json!({"partition": {"kafka_topic": "orders", "kafka_partition": 1}, "offset": {"kafka_offset": 7}});
        let source = json!({"partition": {"file": "a"}, "offset": {"position": 3}});

        assert_eq!(format_offsets(&json!({"offsets": [sink]})), "PARTITION   OFFSET\norders-1    7");
        assert!(format_offsets(&json!({"offsets": [source]})).ends_with(r#"{"file":"a"}   {"position":3}"#));
    }

    #[test]
    fn offsets_have_no_control_characters() {
        let sink = json!({"partition": {"kafka_topic": "\u{1b}[2J", "kafka_partition": 1}, "offset": {"kafka_offset": "\u{9b}"}});
        assert!(!format_offsets(&json!({"offsets": [sink]})).contains(['\u{1b}', '\u{9b}']));
    }

    #[test]
    fn only_the_owner_of_a_stopped_connector_may_reset_it() {
        let resource = |desired: &str, actual: &str, reason: &str| {
            let status = json!({"state": actual, "conditions": [{"reason": reason}]});
            json!({"metadata": {"name": "a"}, "spec": {"connectorName": "x->y", "state": desired}, "status": status})
        };

        assert!(ensure_stopped(&resource("stopped", "Stopped", "Ready")).is_ok());
        assert!(ensure_stopped(&resource("running", "Stopped", "Ready")).is_err());
        assert!(ensure_stopped(&resource("stopped", "Running", "TasksPending")).is_err());
        assert_eq!(path_of(&resource("running", "Running", "Ready")).unwrap(), "/connectors/x-%3Ey");
        assert!(path_of(&resource("stopped", "", "Conflict")).is_err());
    }
}
