//! The commands that ask a running cluster.

use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::Args;
use ottla_backup::protocol::{BackupCall as _, BackupStatus, StatusRequest, TopicRestore, TopicRestored};
use ottla_backup::time;
use serde_json::json;

use super::{PointOptions, size};
use crate::arguments::Brokers;
use crate::client::Client;
use crate::output::{Output, joined, or};

/// How long a broker may take to load the point and create the topic.
const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(super) struct RestoreTopic {
    #[command(flatten)]
    brokers: Brokers,
    /// The topic's name in the backup. It may have been deleted
    #[arg(long)]
    topic: String,
    /// Create the topic under this name instead
    #[arg(long, value_name = "TOPIC")]
    new_name: Option<String>,
    #[command(flatten)]
    point: PointOptions,
    /// Use the backup of another cluster, such as the one that this cluster was restored from
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Also restore the committed offsets of consumer groups that have no members now
    #[arg(long)]
    group_offsets: bool,
    /// Wait until all replicas have downloaded the topic
    #[arg(long)]
    wait: bool,
}

impl RestoreTopic {
    pub(super) async fn run(self, out: Output) -> anyhow::Result<()> {
        let Self { brokers, topic, new_name, point, cluster_id: source, group_offsets, wait } = self;
        let (client, name) = (brokers.client()?, new_name.unwrap_or_else(|| topic.clone()));
        let request =
            TopicRestore { source, topic, new_name: name.clone(), point: point.choice(), group_offsets };
        let address = client.cluster(false).await?.1.first().context("the cluster has no broker")?.address();
        let response = client.call(&address, &request.into_kafka(), RESTORE_TIMEOUT).await;
        let restored: TopicRestored = TopicRestore::result_of(
            &response.with_context(|| format!("check whether the topic {name} was created"))?,
        )?;
        let (point, hold_until) = (time::format(restored.point), time::format(restored.hold_until));
        out.text(format_args!("Restored the topic {name} as of {point} ({}).", size(restored.bytes)));
        out.text(format_args!("Its retention.ms applies again from {hold_until}."));
        let groups = |wanted: bool| {
            restored.groups.iter().filter(|it| it.1 == wanted).map(|it| &it.0).collect::<Vec<_>>()
        };
        groups(true).iter().for_each(|it| out.text(format_args!("Restored the offsets of the group {it}.")));
        for group in groups(false) {
            out.warning(format_args!(
                "Skipped the offsets of the group {group}: it has members, or no coordinator."
            ));
        }
        out.json(&json!({
            "topic": name, "point": point, "bytes": restored.bytes, "retentionResumes": hold_until,
            "restoredGroups": groups(true), "skippedGroups": groups(false),
        }));
        if wait { wait_for_download(&client, &name).await } else { Ok(()) }
    }
}

async fn wait_for_download(client: &Client, topic: &String) -> anyhow::Result<()> {
    for poll in 1_u64.. {
        let status = cluster_status(client).await?;
        match status.download_problem {
            _ if !status.downloading.contains(topic) => break,
            Some(error @ ottla_backup::BackupError::Damaged(_)) => return Err(error.into()),
            _ if poll % 10 != 0 => {}
            Some(error) => eprintln!("WARN {error}; the brokers keep trying"),
            None => eprintln!("{} left to download", size(status.remaining_bytes)),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

/// The coordinator's status, with the downloads of all brokers.
async fn cluster_status(client: &Client) -> anyhow::Result<BackupStatus> {
    let mut all: Vec<BackupStatus> = Vec::new();
    for node in client.cluster(false).await?.1 {
        all.push(StatusRequest::result_of(&client.ask_node(node.id, &StatusRequest.into_kafka()).await?)?);
    }
    Ok(BackupStatus {
        remaining_bytes: all.iter().map(|it| it.remaining_bytes).sum(),
        download_problem: all.iter().find_map(|it| it.download_problem.clone()),
        ..all.into_iter().max_by_key(|it| it.is_coordinator).unwrap_or_default()
    })
}

pub(super) async fn status(client: &Client, out: Output) -> anyhow::Result<()> {
    let status = cluster_status(client).await?;
    let [oldest, newest, restored] =
        [status.oldest_point, status.newest_point, status.restored_point].map(|it| it.map(time::format));
    let [problem, download_problem] =
        [status.problem, status.download_problem].map(|it| it.map(|it| it.to_string()));
    let line = |label: &str, value: &dyn std::fmt::Display| out.text(format_args!("{label:<22} {value}"));
    line("Backup:", &if status.is_coordinator { "on" } else { "off" });
    if status.is_coordinator {
        line("Oldest point:", &or(oldest.as_ref(), "none"));
        line("Newest point:", &or(newest.as_ref(), "none"));
    }
    restored.iter().for_each(|it| line("Restored as of:", it));
    status.revoked.iter().for_each(|it| line("Revoked after that:", it));
    if !status.downloading.is_empty() {
        line(
            "Downloading:",
            &format_args!("{} ({} left)", joined(&status.downloading, ", "), size(status.remaining_bytes)),
        );
    }
    out.json(&json!({
        "enabled": status.is_coordinator, "oldestPoint": oldest, "newestPoint": newest, "problem": problem,
        "restoredPoint": restored, "revoked": status.revoked, "downloading": status.downloading,
        "remainingBytes": status.remaining_bytes, "downloadProblem": download_problem,
    }));
    match (download_problem, problem) {
        (Some(problem), _) => bail!("the download has stopped: {problem}"),
        (None, Some(problem)) => bail!("the last attempt gave no complete restore point: {problem}"),
        (None, None) => Ok(()),
    }
}
