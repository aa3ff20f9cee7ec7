//! `kafka-cluster`.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};
use ottla_wire::messages::{UnregisterBrokerRequest, UnregisterControllerRequest};
use serde_json::json;

use super::{Tool, api_versions};
use crate::arguments::{NodeConnectionArgs, ensure_usage};
use crate::client::{Client, Result, check};
use crate::output::{Output, or, row, width};

/// Shows the cluster ID and the nodes, and unregisters nodes.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct Cluster {
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the cluster ID
    ClusterId(ConnectionArgs),
    /// Unregister a broker that was permanently removed
    Unregister(UnregisterArgs),
    /// Unregister a controller that is no longer a voter
    UnregisterController(UnregisterArgs),
    /// List the brokers, or the controllers
    ListEndpoints {
        #[command(flatten)]
        connection: ConnectionArgs,
        /// Include fenced brokers
        #[arg(long)]
        include_fenced_brokers: bool,
    },
    /// Show the API versions that each node supports
    ApiVersions(ConnectionArgs),
}

#[derive(Debug, Args)]
struct UnregisterArgs {
    #[command(flatten)]
    connection: ConnectionArgs,
    /// Node ID
    #[arg(long, short)]
    id: i32,
}

#[derive(Debug, Args)]
#[command(mut_arg("bootstrap_server", |arg| arg.short('b')), mut_arg("bootstrap_controller", |arg| arg.short('C')))]
#[command(mut_arg("command_config", |arg| arg.short('c')))]
struct ConnectionArgs {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    /// Deprecated: use --command-config
    #[arg(long, value_name = "FILE", conflicts_with = "command_config")]
    config: Option<PathBuf>,
}

impl ConnectionArgs {
    fn client(mut self, out: Output) -> anyhow::Result<Client> {
        if self.config.is_some() {
            out.deprecated("Option", "config", "has been", "command-config");
            self.nodes.command_config = self.config;
        }
        self.nodes.client()
    }
}

impl Tool for Cluster {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let print_unregistered = |role: &str, id: i32| {
            out.result(
                &json!({"id": id, "unregistered": true}),
                format!("{role} {id} is no longer registered."),
            );
        };

        match self.action {
            Action::ClusterId(connection) => {
                let (id, _) = connection.client(out)?.cluster(false).await?;
                out.result(&json!({"clusterId": &*id}), format!("Cluster ID: {id}"));
            }
            Action::Unregister(UnregisterArgs { connection, id }) => {
                let response = connection
                    .client(out)?
                    .send(&UnregisterBrokerRequest { broker_id: id, ..Default::default() })
                    .await?;
                check(response.error_code, response.error_message.as_ref())?;
                print_unregistered("Broker", id);
            }
            Action::UnregisterController(UnregisterArgs { connection, id }) => {
                unregister_controller(&connection.client(out)?, id).await?;
                print_unregistered("Controller", id);
            }
            Action::ListEndpoints { connection, include_fenced_brokers } => {
                let are_brokers = connection.nodes.bootstrap_controller.is_none();
                ensure_usage!(
                    are_brokers || !include_fenced_brokers,
                    "--include-fenced-brokers needs --bootstrap-server"
                );
                list(&connection.client(out)?, are_brokers, include_fenced_brokers, out).await?;
            }
            Action::ApiVersions(connection) => api_versions::show(&connection.client(out)?, out).await?,
        }
        Ok(())
    }
}

pub(super) async fn unregister_controller(client: &Client, controller_id: i32) -> Result<()> {
    let response = client.send(&UnregisterControllerRequest { controller_id, ..Default::default() }).await?;
    Ok(check(response.error_code, response.error_message.as_ref())?)
}

async fn list(client: &Client, are_brokers: bool, with_fenced: bool, out: Output) -> Result<()> {
    let (_, nodes) = client.cluster(with_fenced).await?;
    let rack = nodes.iter().filter_map(|node| node.rack.as_ref()).map(|rack| rack.len()).max().unwrap_or(10);
    let widths =
        [10, width(nodes.iter().map(|node| &*node.host), 0), 10, rack, if are_brokers { 10 } else { 15 }, 15];
    let line = |[id, host, port, rack, state, kind]: [&str; 6]| {
        row([id, host, port, rack].into_iter().chain(are_brokers.then_some(state)).chain([kind]), &widths)
    };

    out.text(line(["ID", "HOST", "PORT", "RACK", "STATE", "ENDPOINT_TYPE"]));
    for node in &nodes {
        let state = if node.is_fenced { "fenced" } else { "unfenced" };
        let kind = if are_brokers { "broker" } else { "controller" };
        let json = json!({"id": node.id, "host": &*node.host, "port": node.port, "rack": node.rack.as_deref(), "state": state, "endpointType": kind});
        out.result(
            &json,
            line([
                &node.id.to_string(),
                &node.host,
                &node.port.to_string(),
                &or(node.rack.as_ref(), "null"),
                state,
                kind,
            ]),
        );
    }
    Ok(())
}
