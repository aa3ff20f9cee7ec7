//! `kubectl ottla connector`. It needs permissions only in the connector's namespace, so tenants can use it.

use std::path::PathBuf;

use anyhow::{Context as _, ensure};
use ottla_api::connect::names::connector_path;
use ottla_api::json::{name, text};
use ottla_api::reasons::connector::CONFLICT;
use serde_json::Value;

use super::offsets::ConnectorOffsets;
use super::worker::Worker;
use crate::connect_resources::CONNECTORS;
use crate::kubectl::Kubectl;
use crate::object::has_reason;
use crate::terminal::{Confirmation, print_line, read_text};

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
    /// Set the offsets of a stopped connector, from the edited output of `connector offsets`
    SetOffsets {
        /// Name of the KafkaConnector
        name: String,
        /// The offsets, or - for standard input, which needs --yes. Partitions that it omits stay unchanged
        file: PathBuf,
        #[command(flatten)]
        confirmation: Confirmation,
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
        let (Self::Restart { name, .. }
        | Self::Offsets { name }
        | Self::SetOffsets { name, .. }
        | Self::ResetOffsets { name, .. }) = &self;
        let resource = kubectl.get(&format!("{CONNECTORS}/{name}"))?.with_context(|| {
            format!("KafkaConnector {name} does not exist in this namespace; list them with `kubectl get {CONNECTORS} -A`")
        })?;
        let path = path_of(&resource)?;
        if matches!(self, Self::SetOffsets { .. } | Self::ResetOffsets { .. }) {
            ensure_stopped(&resource)?;
        }

        let worker = Worker::open(kubectl, text(&resource, "/spec/connect"))?;
        let offsets = format!("{path}/offsets");
        match &self {
            Self::Restart { only_failed, .. } => {
                worker.call(
                    "POST",
                    &format!("{path}/restart?includeTasks=true&onlyFailed={only_failed}"),
                    &[],
                )?;
                print_line(format!(
                    "Kafka Connect is restarting {name}. To follow it: kubectl get {CONNECTORS}/{name} --watch"
                ));
            }
            Self::Offsets { .. } => print_line(current_offsets(&worker, &offsets)?.to_table()),
            Self::SetOffsets { file, confirmation, .. } => {
                let desired = ConnectorOffsets::from_table(&read_text(file)?)
                    .with_context(|| file.display().to_string())?;
                set_offsets(&worker, &offsets, name, desired, confirmation)?;
            }
            Self::ResetOffsets { confirmation, .. } => {
                print_line(current_offsets(&worker, &offsets)?.to_table());
                confirmation
                    .prompt(&format!("Delete these offsets? {name} may then repeat or skip records."))?;
                worker.call("DELETE", &offsets, &[])?;
                print_line(format!(
                    "The offsets of {name} are deleted. To start it, set its spec.state to running."
                ));
            }
        }
        Ok(())
    }
}

fn current_offsets(worker: &Worker, path: &str) -> anyhow::Result<ConnectorOffsets> {
    serde_json::from_slice(&worker.call("GET", path, &[])?).context("failed to parse the worker's offsets")
}

fn set_offsets(
    worker: &Worker,
    path: &str,
    name: &str,
    desired: ConnectorOffsets,
    confirmation: &Confirmation,
) -> anyhow::Result<()> {
    let Some((changes, preview)) = desired.changes_from(&current_offsets(worker, path)?) else {
        print_line(format!("{name} already has these offsets."));
        return Ok(());
    };

    print_line(preview);
    confirmation.prompt(&format!("Set these offsets? {name} may then repeat or skip records."))?;

    worker.call("PATCH", path, &serde_json::to_vec(&changes)?)?;
    print_line(format!("The offsets of {name} are set. To start it, set its spec.state to running."));
    Ok(())
}

/// The path of the resource's connector in the REST API.
fn path_of(resource: &Value) -> anyhow::Result<String> {
    ensure!(
        !has_reason(resource, CONFLICT),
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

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
