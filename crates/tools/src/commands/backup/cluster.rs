//! The backup commands that send requests to a running cluster.
//!
//! The backup coordinator is the broker that creates restore points (consistent snapshots of the cluster). A
//! retention hold suspends retention on a restored topic. A pack is a backup object that contains records.

use std::collections::BTreeMap;
use std::time::{Duration, UNIX_EPOCH};

use anyhow::{Context as _, anyhow, ensure};
use clap::Args;
use ottla_backup::protocol::{
    BackupCall as _, BackupStatus, CreateRestorePointRequest, ProblemKind, StatusRequest, TopicRestore,
    TopicRestored, released,
};
use ottla_backup::state::LostRange;
use ottla_backup::time;
use ottla_log::TimestampMs;
use serde_json::json;

use super::{RestorePointOptions, size};
use crate::arguments::BrokerConnectionArgs;
use crate::client::Client;
use crate::output::{Output, joined, or};

/// How long a broker may take to load the restore point and create the topic.
pub(super) const RESTORE_TIMEOUT: Duration = Duration::from_secs(600);
/// How long to wait for a new restore point, which may first need a backlog of records to be uploaded.
const RESTORE_POINT_TIMEOUT: Duration = Duration::from_secs(600);

const NO_COORDINATOR: &str = "no broker takes restore points: set ottla.backup.enable=true on all brokers";

#[derive(Debug, Args)]
pub(super) struct RestoreTopic {
    #[command(flatten)]
    brokers: BrokerConnectionArgs,
    /// The topic's name in the backup. It may have been deleted
    #[arg(long)]
    topic: String,
    /// Create the topic under this name instead
    #[arg(long, value_name = "TOPIC")]
    new_name: Option<String>,
    #[command(flatten)]
    point: RestorePointOptions,
    /// Use the backup of another cluster, such as the one that this cluster was restored from
    #[arg(long, value_name = "ID", allow_hyphen_values = true)]
    cluster_id: Option<String>,
    /// Restore the offsets of its consumer groups and share groups even under a new name
    #[arg(long)]
    group_offsets: bool,
    /// Do not restore the offsets of its groups
    #[arg(long, conflicts_with = "group_offsets")]
    no_group_offsets: bool,
    /// Give new records the offsets of lost ones. A consumer that stores its own offsets can then skip them
    #[arg(long)]
    no_offset_gap: bool,
    /// Leave out the records of missing or corrupt packs, and list their offsets
    #[arg(long)]
    allow_damaged: bool,
    /// Wait until all replicas have downloaded the topic
    #[arg(long)]
    wait: bool,
}

impl RestoreTopic {
    pub(super) async fn run(self, out: Output) -> anyhow::Result<()> {
        let Self {
            brokers,
            topic,
            new_name,
            point,
            cluster_id: source_cluster_id,
            group_offsets,
            no_group_offsets,
            no_offset_gap,
            allow_damaged,
            wait,
        } = self;
        let client = brokers.client()?;
        let name = new_name.unwrap_or_else(|| topic.clone());
        let request = TopicRestore {
            source: source_cluster_id,
            topic,
            new_name: name.clone(),
            point: point.choice(),
            group_offsets: (group_offsets || no_group_offsets).then_some(group_offsets),
            omits_offset_gap: no_offset_gap,
            allows_damaged: allow_damaged,
            tenant: None,
        };

        let address = client.cluster(false).await?.1.first().context("the cluster has no broker")?.address();
        let response = client.call(&address, &request.into_kafka(), RESTORE_TIMEOUT).await;
        let restored: TopicRestored = TopicRestore::result_of(
            &response.with_context(|| format!("check whether the topic {name} was created"))?,
        )?;

        let point = time::format(restored.point);
        let hold_until = time::format(restored.hold_until);
        out.text(format_args!("Restored the topic {name} as of {point} ({}).", size(restored.bytes)));
        restored.warnings.iter().for_each(|warning| out.warning(format_args!("Warning: {warning}.")));
        restored.lost.iter().for_each(|range| out.warning(format_args!("Lost records: {range}.")));
        out.text(format_args!(
            "Its retention.ms applies again from {hold_until}. The hold command changes that."
        ));

        let groups = |is_restored: bool| {
            restored
                .groups
                .iter()
                .filter(|group| group.1 == is_restored)
                .map(|group| &group.0)
                .collect::<Vec<_>>()
        };
        for group in groups(true).iter() {
            out.text(format_args!("Restored the offsets of the group {group}."));
        }
        for group in groups(false) {
            out.warning(format_args!(
                "Skipped the offsets of the group {group}: it has members, or no coordinator."
            ));
        }

        out.json(&json!({
            "topic": name, "point": point, "bytes": restored.bytes, "retentionResumes": hold_until,
            "restoredGroups": groups(true), "skippedGroups": groups(false),
            "warnings": restored.warnings, "lost": lost_json(&restored.lost),
        }));

        if wait {
            wait_for_download(&client, std::slice::from_ref(&name)).await?;
        }
        if allow_damaged {
            report_download_losses(&client, &name, &restored.lost, out).await?;
        }
        Ok(())
    }
}

async fn report_download_losses(
    client: &Client,
    topic: &String,
    reported: &[LostRange],
    out: Output,
) -> anyhow::Result<()> {
    let status = cluster_status(client).await?;
    for lost in status.lost.iter().filter(|range| range.topic == *topic && !reported.contains(range)) {
        out.warning(format_args!("Lost records: {lost}."));
    }
    if status.downloading.contains(topic) {
        out.warning("The download can find more damage. The status command lists all lost records.");
    }
    Ok(())
}

fn lost_json(ranges: &[LostRange]) -> serde_json::Value {
    let describe = |range: &LostRange| {
        json!({
            "topic": range.topic, "partition": range.partition,
            "firstOffset": range.offsets.start.0, "lastOffset": range.offsets.end.0.saturating_sub(1),
        })
    };
    ranges.iter().map(describe).collect()
}

pub(super) async fn create_restore_point(client: &Client, out: Output) -> anyhow::Result<()> {
    let mut coordinator = None;
    for node in client.cluster(false).await?.1 {
        if broker_status(client, node.id).await?.is_coordinator {
            coordinator = Some(node.address());
            break;
        }
    }
    let address = coordinator.context(NO_COORDINATOR)?;

    let response =
        client.call(&address, &CreateRestorePointRequest.into_kafka(), RESTORE_POINT_TIMEOUT).await?;
    let point = CreateRestorePointRequest::result_of(&response)
        .map_err(|error| anyhow!("failed to take a complete restore point: {error}"))?;
    let point = time::format(point);
    out.text(format_args!("Took the restore point of {point}."));
    out.json(&json!({"point": point}));
    Ok(())
}

async fn broker_status(client: &Client, id: i32) -> anyhow::Result<BackupStatus> {
    match StatusRequest::result_of(&client.send_to_node(id, &StatusRequest.into_kafka()).await?) {
        Ok(status) => Ok(status),
        Err(_) => Ok(StatusRequest::result_of(&client.send_to_node(id, &released::status_request()).await?)?),
    }
}

pub(super) async fn wait_for_download(client: &Client, topics: &[String]) -> anyhow::Result<()> {
    for poll in 1_u64.. {
        let status = cluster_status(client).await?;
        match status.download_problem {
            _ if !status.downloading.iter().any(|topic| topics.contains(topic)) => break,
            Some(error @ ottla_backup::BackupError::Damaged(_)) => return Err(error.into()),
            _ if poll % 10 != 0 => {}
            Some(error) => stderrln!("WARN {error}; the brokers keep trying"),
            None if status.remaining_bytes == 0 => {}
            None => stderrln!("{} left to download", size(status.remaining_bytes)),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Ok(())
}

async fn cluster_status(client: &Client) -> anyhow::Result<BackupStatus> {
    let mut statuses: Vec<BackupStatus> = Vec::new();
    for node in client.cluster(false).await?.1 {
        statuses.push(broker_status(client, node.id).await?);
    }
    Ok(merge_statuses(statuses))
}

/// The backup coordinator's status, with the download progress and the warnings of all brokers.
fn merge_statuses(statuses: Vec<BackupStatus>) -> BackupStatus {
    let mut warnings: BTreeMap<ProblemKind, String> =
        statuses.iter().flat_map(|status| status.problems.clone()).collect();
    warnings.retain(|kind, _| kind.is_warning());

    let mut merged = BackupStatus {
        remaining_bytes: statuses.iter().map(|status| status.remaining_bytes).sum(),
        download_problem: statuses.iter().find_map(|status| status.download_problem.clone()),
        ..statuses
            .into_iter()
            .max_by_key(|status| (status.is_coordinator, status.is_enabled))
            .unwrap_or_default()
    };
    merged.problems.extend(warnings);
    merged
}

pub(super) async fn status(client: &Client, out: Output) -> anyhow::Result<()> {
    let status = cluster_status(client).await?;
    let failures = failures(&status, TimestampMs(UNIX_EPOCH.elapsed()?.as_millis().try_into()?));
    let problems = status.problems.iter();
    let warnings: Vec<_> = problems.filter(|(kind, _)| kind.is_warning()).map(|(_, text)| text).collect();

    let [oldest, newest, restored] = [status.oldest_point, status.newest_point, status.restored_point]
        .map(|point| point.map(time::format));
    let [problem, download_problem] =
        [status.problem, status.download_problem].map(|problem| problem.map(|problem| problem.to_string()));
    let line = |label: &str, value: &dyn std::fmt::Display| out.text(format_args!("{label:<22} {value}"));
    line("Backup:", &if status.is_coordinator { "on" } else { "off" });
    if status.is_coordinator {
        line("Oldest point:", &or(oldest.as_ref(), "none"));
        line("Newest point:", &or(newest.as_ref(), "none"));
    }
    for point in restored.iter() {
        line("Restored as of:", point);
    }
    status.revoked.iter().for_each(|entry| line("Revoked after that:", entry));
    if !status.downloading.is_empty() {
        // The size is unknown until the brokers have loaded the restore plan.
        let remaining = match status.remaining_bytes {
            0 => String::new(),
            bytes => format!(" ({} left)", size(bytes)),
        };
        line("Downloading:", &format_args!("{}{remaining}", joined(&status.downloading, ", ")));
    }
    status.lost.iter().for_each(|range| line("Lost records:", range));
    for hold in hold_lines(&status.holds).iter() {
        line("Retention hold:", hold);
    }
    for warning in warnings.iter() {
        line("Warning:", warning);
    }

    let holds: BTreeMap<_, _> =
        status.holds.iter().map(|(topic, until)| (topic, time::format(*until))).collect();
    out.json(&json!({
        "enabled": status.is_coordinator, "oldestPoint": oldest, "newestPoint": newest, "problem": problem,
        "restoredPoint": restored, "revoked": status.revoked, "downloading": status.downloading,
        "remainingBytes": status.remaining_bytes, "downloadProblem": download_problem,
        "problems": failures, "warnings": warnings, "indexBytes": status.index_bytes,
        "lost": lost_json(&status.lost), "retentionHolds": holds,
    }));

    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

/// Groups topics by the end time of their retention hold, with one line per time.
fn hold_lines(holds: &BTreeMap<String, TimestampMs>) -> Vec<String> {
    let mut by_time = BTreeMap::<_, Vec<&str>>::new();
    for (topic, until) in holds {
        by_time.entry(*until).or_default().push(topic);
    }
    by_time
        .into_iter()
        .map(|(until, topics)| format!("until {} for {}", time::format(until), topics.join(", ")))
        .collect()
}

/// The problems that make the status command fail.
fn failures(status: &BackupStatus, now: TimestampMs) -> Vec<String> {
    let mut problems = status.problems.clone();
    problems.retain(|kind, _| !kind.is_warning());
    // A single-broker cluster cannot detect its own clock skew.
    if let Some(message) = status.newest_point.and_then(|point| time::future_point_problem(point, now)) {
        problems.entry(ProblemKind::WrongClock).or_insert(message);
    }

    let first = [
        status.download_problem.as_ref().map(|problem| format!("the download has stopped: {problem}")),
        status
            .problem
            .as_ref()
            .map(|problem| format!("the last attempt gave no complete restore point: {problem}")),
        (status.is_enabled && !status.is_coordinator).then(|| NO_COORDINATOR.to_owned()),
    ];
    first.into_iter().flatten().chain(problems.into_values()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: TimestampMs = TimestampMs(1_800_000_000_000);

    fn coordinator(newest_point: Option<TimestampMs>) -> BackupStatus {
        BackupStatus { is_coordinator: true, newest_point, ..BackupStatus::default() }
    }

    #[test]
    fn status_fails_if_the_newest_restore_point_is_missing_or_in_the_future() {
        assert!(failures(&BackupStatus::default(), NOW).is_empty());
        assert!(failures(&coordinator(Some(NOW)), NOW).is_empty());
        assert!(failures(&coordinator(Some(TimestampMs(NOW.0 + 3_600_000))), NOW)[0].contains("future"));

        let mut empty = coordinator(None);
        empty.problems.insert(ProblemKind::NoCompletePoint, "no point".to_owned());
        assert_eq!(failures(&empty, NOW), ["no point"]);
    }

    #[test]
    fn the_status_has_the_warnings_of_all_brokers() {
        let mut other = BackupStatus::default();
        other.problems.insert(ProblemKind::OutdatedAllowed, "remove it".to_owned());

        let merged = merge_statuses(vec![coordinator(Some(NOW)), other]);

        assert!(merged.is_coordinator);
        assert_eq!(merged.problems[&ProblemKind::OutdatedAllowed], "remove it");
    }

    #[test]
    fn the_status_fails_for_denied_deletes_but_only_warns_about_memory() {
        let mut status = coordinator(Some(NOW));
        status.problems.insert(ProblemKind::LowMemory, "large".to_owned());
        status.problems.insert(ProblemKind::CollectionFailing, "denied".to_owned());
        assert_eq!(failures(&status, NOW), ["denied"]);
    }
}
