//! `kafka-metadata-quorum`.

mod describe;

use std::collections::BTreeMap;
use std::path::Path;

use anyhow::{Context as _, ensure};
use clap::{ArgGroup, Parser, Subcommand};
use ottla_log::checkpoint::MetaProperties;
use ottla_log::disk::StdDisk;
use ottla_wire::Uuid;
use ottla_wire::messages::add_raft_voter_request::Listener;
use ottla_wire::messages::{AddRaftVoterRequest, RemoveRaftVoterRequest};
use serde_json::json;

use super::Tool;
use super::cluster::unregister_controller;
use crate::arguments::NodeConnectionArgs;
use crate::client::{Client, check};
use crate::output::Output;
use crate::properties::Properties;

/// Describes the controller quorum, and adds and removes voters.
#[derive(Debug, Parser)]
#[command(infer_long_args = true)]
pub struct MetadataQuorum {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    #[command(subcommand)]
    action: Action,
}

#[derive(Debug, Subcommand)]
enum Action {
    /// Show the quorum
    #[command(group = ArgGroup::new("shown").required(true))]
    Describe {
        /// Show the leader, voters and observers
        #[arg(long, group = "shown")]
        status: bool,
        /// Show the replication progress of each node
        #[arg(long, group = "shown")]
        replication: bool,
        /// Show timestamps as elapsed time
        #[arg(long, conflicts_with = "status")]
        human_readable: bool,
    },
    /// Add a controller as a voter. Pass its server.properties as --command-config
    AddController {
        /// Show the controller without changing the quorum
        #[arg(long)]
        dry_run: bool,
    },
    /// Remove a controller from the voters
    RemoveController {
        /// Node ID of the controller
        #[arg(long, short = 'i', value_name = "ID", value_parser = clap::value_parser!(i32).range(0..))]
        controller_id: i32,
        /// Directory ID of the controller, as shown by describe
        #[arg(long, short = 'd', value_name = "ID", allow_hyphen_values = true)]
        controller_directory_id: Uuid,
        /// Also unregister the controller
        #[arg(long)]
        unregister: bool,
        /// Show the controller without changing the quorum
        #[arg(long)]
        dry_run: bool,
    },
}

impl Tool for MetadataQuorum {
    const HELP_EXIT_CODE: u8 = 0;

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let client = self.nodes.client()?;
        match self.action {
            Action::Describe { status: true, .. } => describe::status(&client, out).await,
            Action::Describe { human_readable, .. } => {
                describe::replication(&client, human_readable, out).await
            }
            Action::AddController { dry_run } => {
                add(&client, self.nodes.command_config.as_deref(), dry_run, out).await
            }
            Action::RemoveController { controller_id, controller_directory_id, unregister, dry_run } => {
                remove(&client, (controller_id, controller_directory_id), unregister, dry_run, out).await
            }
        }
    }
}

async fn add(client: &Client, file: Option<&Path>, dry_run: bool, out: Output) -> anyhow::Result<()> {
    let voter = add_voter_request(&Properties::from_file(file)?)
        .context("--command-config must be the new controller's server.properties")?;
    let id = voter.voter_id;
    let directory = voter.voter_directory_id.to_string();
    let endpoints: Vec<_> = voter
        .listeners
        .iter()
        .map(|listener| describe::endpoint(&listener.name, &listener.host, listener.port))
        .collect();

    if !dry_run {
        let response = client.send(&AddRaftVoterRequest { timeout_ms: client.timeout_ms(), ..voter }).await?;
        check(response.error_code, response.error_message.as_ref())
            .with_context(|| format!("adding controller {id} to the voters failed"))?;
    }

    let verb = if dry_run { "DRY RUN of adding" } else { "Added" };
    let text = format!(
        "{verb} controller {id} with directory id {directory} and endpoints: {}",
        endpoints.join(", ")
    );
    out.result(&json!({"id": id, "directoryId": directory, "endpoints": endpoints, "dryRun": dry_run}), text);
    Ok(())
}

/// Builds the AddRaftVoter request from the new controller's configuration.
fn add_voter_request(properties: &Properties) -> anyhow::Result<AddRaftVoterRequest> {
    let voter_id = properties.get("node.id", -1)?;
    ensure!(voter_id >= 0, "node.id is not set");
    ensure!(
        properties.list("process.roles").any(|role| role == "controller"),
        "process.roles does not contain controller"
    );

    let directory =
        ["metadata.log.dir", "log.dirs", "log.dir"].iter().find_map(|key| properties.list(key).next());
    let directory = Path::new(directory.context("log.dirs is not set")?);
    let id = MetaProperties::read(&StdDisk, directory)?.and_then(|meta| meta.directory_id);
    let id = id.with_context(|| {
        format!(
            "{} is not formatted: run this command on the new controller's machine, once that controller \
             is formatted and running",
            directory.display()
        )
    })?;

    let defined_listeners = properties
        .list("listeners")
        .chain(properties.list("advertised.listeners"))
        .filter_map(parse_listener);
    let mut defined_listeners: BTreeMap<_, _> =
        defined_listeners.map(|listener| (listener.name.to_string(), listener)).collect();
    let controller_listeners = properties
        .list("controller.listener.names")
        .map(|name| defined_listeners.remove(&name.to_uppercase()));
    let listeners = controller_listeners.collect::<Option<Vec<_>>>().filter(|found| !found.is_empty());
    let listeners =
        listeners.context("controller.listener.names must name listeners that are defined in listeners")?;

    Ok(AddRaftVoterRequest {
        cluster_id: None,
        voter_id,
        voter_directory_id: id.parse()?,
        listeners,
        ..Default::default()
    })
}

fn parse_listener(text: &str) -> Option<Listener> {
    let (name, address) = text.split_once("://")?;
    let (host, port) = address.rsplit_once(':')?;
    let host = if host.is_empty() { "localhost" } else { host.trim_matches(['[', ']']) };
    Some(Listener {
        name: name.to_uppercase().into(),
        host: host.into(),
        port: port.parse().ok()?,
        ..Default::default()
    })
}

async fn remove(
    client: &Client,
    (id, directory): (i32, Uuid),
    unregister: bool,
    dry_run: bool,
    out: Output,
) -> anyhow::Result<()> {
    let verb = |done, planned| if dry_run { format!("DRY RUN of {planned}") } else { String::from(done) };
    if !dry_run {
        let request = RemoveRaftVoterRequest {
            cluster_id: None,
            voter_id: id,
            voter_directory_id: directory,
            ..Default::default()
        };
        let response = client.send(&request).await?;
        check(response.error_code, response.error_message.as_ref())
            .with_context(|| format!("removing controller {id} from the voters failed"))?;
    }
    out.text(format!("{} KRaft controller {id} with directory id {directory}", verb("Removed", "removing")));

    if unregister && !dry_run {
        let advice = || {
            format!(
                "the controller was removed from the voters but is still registered; run kafka-cluster unregister-controller --id {id}"
            )
        };
        unregister_controller(client, id).await.with_context(advice)?;
    }
    if unregister {
        out.text(format!("{} KRaft controller {id}", verb("Unregistered", "unregistering")));
    }

    out.json(&json!({"id": id, "directoryId": directory.to_string(), "unregistered": unregister, "dryRun": dry_run}));
    Ok(())
}
