//! `kafka-reassign-partitions`.

mod moves;
mod plan;
mod throttles;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{bail, ensure};
use clap::{ArgGroup, Parser};
use serde_json::json;

use super::Tool;
use crate::arguments::NodeConnectionArgs;
use crate::client::{Client, Replica};
use crate::output::{Output, joined, plural};
use crate::partition::TopicPartition;
use crate::properties::read_json;
use plan::{ReassignmentPlan, TopicsFile};

const ONLY_GENERATE: [&str; 4] = ["execute", "verify", "cancel", "list"];
const ONLY_EXECUTE: [&str; 4] = ["generate", "verify", "cancel", "list"];

/// Reassigns replicas to other brokers and log directories.
#[derive(Debug, Parser)]
#[command(group = ArgGroup::new("action").required(true))]
pub struct Reassign {
    #[command(flatten)]
    nodes: NodeConnectionArgs,
    /// Generate a reassignment plan
    #[arg(long, group = "action", requires_all = ["topics_to_move_json_file", "broker_list"], conflicts_with = "bootstrap_controller")]
    generate: bool,
    /// Start the reassignment
    #[arg(
        long,
        group = "action",
        requires = "reassignment_json_file",
        conflicts_with = "bootstrap_controller"
    )]
    execute: bool,
    /// Show the progress of the reassignment, and remove the throttles when it is complete
    #[arg(
        long,
        group = "action",
        requires = "reassignment_json_file",
        conflicts_with = "bootstrap_controller"
    )]
    verify: bool,
    /// Cancel the reassignment
    #[arg(long, group = "action", requires = "reassignment_json_file")]
    cancel: bool,
    /// List all active reassignments between brokers
    #[arg(long, group = "action")]
    list: bool,
    /// The plan: {"partitions": [{"topic": "orders", "partition": 0, "replicas": [1, 2], "log_dirs": ["any",
    /// "/b"]}]}
    #[arg(long, value_name = "FILE", conflicts_with_all = ["generate", "list"])]
    reassignment_json_file: Option<PathBuf>,
    /// The topics to plan for: {"topics": [{"topic": "orders"}]}
    #[arg(long, value_name = "FILE", conflicts_with_all = ONLY_GENERATE)]
    topics_to_move_json_file: Option<PathBuf>,
    /// Brokers to assign replicas to
    #[arg(long, value_name = "ID,...", value_delimiter = ',', conflicts_with_all = ONLY_GENERATE)]
    broker_list: Vec<i32>,
    /// Ignore racks when generating the plan
    #[arg(long, conflicts_with_all = ONLY_GENERATE)]
    disable_rack_aware: bool,
    /// Throttle each broker's reassignment traffic to this rate
    #[arg(long, value_name = "BYTES_A_SECOND", conflicts_with_all = ONLY_EXECUTE)]
    throttle: Option<i64>,
    /// Throttle each broker's copying between log directories to this rate
    #[arg(long, value_name = "BYTES_A_SECOND", conflicts_with_all = ONLY_EXECUTE)]
    replica_alter_log_dirs_throttle: Option<i64>,
    /// Start even if a reassignment is in progress, or change its throttle
    #[arg(long, conflicts_with_all = ONLY_EXECUTE)]
    additional: bool,
    /// Reject a plan that changes the replication factor
    #[arg(long, conflicts_with_all = ONLY_EXECUTE)]
    disallow_replication_factor_change: bool,
    /// Do not remove the throttles
    #[arg(long, conflicts_with_all = ["generate", "execute", "list"])]
    preserve_throttles: bool,
    /// How long to wait for a move between log directories to start
    #[arg(long, value_name = "MS", default_value_t = 10_000, conflicts_with_all = ["generate", "verify", "list"])]
    timeout: u32,
}

impl Tool for Reassign {
    const ERROR_PREFIX: Option<&str> = Some("Error: ");

    async fn run(self, out: Output) -> anyhow::Result<()> {
        let mut client = self.nodes.client()?;
        let plan = match (&self.reassignment_json_file, &self.topics_to_move_json_file) {
            (Some(path), _) => ReassignmentPlan::from_file(read_json(path)?)?,
            (_, Some(path)) => return self.generate(&client, path, out).await,
            _ => return list(&client, out).await,
        };

        let is_finished = match () {
            () if self.execute => self.execute(&mut client, &plan, out).await.map(|()| false)?,
            () if self.verify => moves::verify(&client, &plan, out).await?,
            () => cancel(&client, &plan, out).await.map(|()| true)?,
        };
        if is_finished && !self.preserve_throttles {
            throttles::clear(&client, &plan, out).await?;
        }
        Ok(())
    }
}

impl Reassign {
    async fn generate(&self, client: &Client, file: &Path, out: Output) -> anyhow::Result<()> {
        ensure!(
            BTreeSet::from_iter(&self.broker_list).len() == self.broker_list.len(),
            "--broker-list lists a broker twice"
        );

        let topics = client.topics(&read_json::<TopicsFile>(file)?.names()).await?;
        let current = current_assignment(
            client,
            &Vec::from_iter(topics.iter().flat_map(|topic| topic.topic_partitions())),
        )
        .await?;

        let (_, mut brokers) = client.cluster(false).await?;
        brokers.retain(|node| self.broker_list.contains(&node.id));
        brokers.iter_mut().filter(|_| self.disable_rack_aware).for_each(|node| node.rack = None);
        let in_racks = brokers.iter().filter(|node| node.rack.is_some()).count();
        ensure!(
            in_racks == 0 || in_racks == brokers.len(),
            "some brokers have no rack: add --disable-rack-aware"
        );

        let proposed = current.spread(&brokers)?.to_file();
        let current = current.to_file();
        out.text(format!("Current partition replica assignment\n{}\n", serde_json::to_string(&current)?));
        out.text(format!(
            "Proposed partition reassignment configuration\n{}",
            serde_json::to_string(&proposed)?
        ));
        out.json(&json!({"current": current, "proposed": proposed}));
        Ok(())
    }

    async fn execute(&self, client: &mut Client, plan: &ReassignmentPlan, out: Output) -> anyhow::Result<()> {
        ensure!(!plan.replicas.is_empty(), "the reassignment file lists no partitions");
        let in_progress = client.reassignments().await?;
        ensure!(
            self.additional || in_progress.is_empty(),
            "a reassignment is already in progress: add --additional to start another one or to change the throttle"
        );

        let (_, running) = client.cluster(false).await?;
        if let Some(id) = plan.brokers().into_iter().find(|id| running.iter().all(|node| node.id != *id)) {
            bail!("Unknown broker id {id}");
        }

        let current = current_assignment(client, &Vec::from_iter(plan.replicas.keys().cloned())).await?;
        let rollback_json = serde_json::to_string(&current.to_file())?;
        let advice = "Save this to use as the --reassignment-json-file option during rollback";
        out.result(
            &json!({"current": current.to_file()}),
            format!("Current partition replica assignment\n\n{rollback_json}\n\n{advice}"),
        );

        let [rate, directory_rate] = [self.throttle, self.replica_alter_log_dirs_throttle]
            .map(|throttle| throttle.filter(|rate| *rate >= 0));
        if rate.or(directory_rate).is_some() {
            out.warning("Warning: You must run --verify periodically, until the reassignment completes, to ensure the throttle is removed.");
        }
        if let Some(rate) = rate {
            throttles::between_brokers(client, (&current, plan), &in_progress, rate).await?;
            out.text(format!("The inter-broker throttle limit was set to {rate} B/s"));
        }
        if let Some(rate) = directory_rate {
            throttles::between_directories(client, plan, rate).await?;
            out.text(format!("The replica-alter-dir throttle limit was set to {rate} B/s"));
        }

        let targets = plan.replicas.iter().map(|(partition, replicas)| (partition, Some(replicas.clone())));
        moves::reassign(client, targets, !self.disallow_replication_factor_change).await?;
        let count = plan.replicas.len();
        let names = joined(plan.replicas.keys(), ",");
        out.text(format!("Successfully started partition reassignment{} for {names}", plural(count)));

        client.api_timeout = Duration::from_millis(self.timeout.into());
        Ok(moves::alter_log_dirs(client, &plan.directories, out).await?)
    }
}

/// Fetches the current replicas and log directories of these partitions.
async fn current_assignment(
    client: &Client,
    partitions: &[TopicPartition],
) -> anyhow::Result<ReassignmentPlan> {
    let mut plan = ReassignmentPlan::default();
    for (name, metadata) in client.partitions(partitions).await? {
        plan.replicas.insert(name, metadata?.replicas);
    }

    let log_dirs = client.replica_log_dirs(&Vec::from_iter(plan.brokers())).await?;
    plan.directories
        .extend(log_dirs.into_iter().filter_map(|(replica, log_dirs)| Some((replica, log_dirs.current?))));
    Ok(plan)
}

async fn list(client: &Client, out: Output) -> anyhow::Result<()> {
    let in_progress = client.reassignments().await?;
    out.text(if in_progress.is_empty() {
        "No partition reassignments found."
    } else {
        "Current partition reassignments:"
    });

    for (name, reassignment) in in_progress {
        let parts = [
            ("replicas", &reassignment.replicas),
            ("adding", &reassignment.adding_replicas),
            ("removing", &reassignment.removing_replicas),
        ];
        let texts = parts
            .iter()
            .filter(|(_, ids)| !ids.is_empty())
            .map(|(label, ids)| format!("{label}: {}.", joined(*ids, ",")));
        out.result(&name.json_with(json!(BTreeMap::from(parts))), format!("{name}: {}", joined(texts, " ")));
    }
    Ok(())
}

async fn cancel(client: &Client, plan: &ReassignmentPlan, out: Output) -> anyhow::Result<()> {
    let mut in_progress = client.reassignments().await?;
    in_progress.retain(|name, _| plan.replicas.contains_key(name));
    if in_progress.is_empty() {
        out.text("None of the specified partition reassignments are active.");
    } else {
        moves::reassign(client, in_progress.keys().map(|name| (name, None)), true).await?;
        out.text(format!(
            "Successfully cancelled partition reassignment{} for: {}",
            plural(in_progress.len()),
            joined(in_progress.keys(), ",")
        ));
        for name in in_progress.keys() {
            out.json(&name.json_with(json!({"cancelled": true})));
        }
    }

    // Moving a replica to its current directory cancels the move in progress.
    let moving_replicas =
        moves::fetch_log_dirs(client, plan).await?.into_iter().filter(|(_, dirs)| dirs.future.is_some());
    let current_dirs: BTreeMap<Replica, _> =
        moving_replicas.filter_map(|(replica, dirs)| Some((replica, dirs.current?))).collect();
    if current_dirs.is_empty() {
        out.text_without_newline("None of the specified partition moves are active.");
    }
    Ok(moves::alter_log_dirs(client, &current_dirs, out).await?)
}
