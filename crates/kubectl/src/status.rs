//! `kubectl ottla status`.

use ottla_api::cluster::RestoreStatus;
use ottla_api::rollout::PlanStatus;

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::screen::{say, table};
use super::topics::Topic;
use super::tunnel::Tunnel;
use super::why;

/// The most lines of one kind. All has to fit a screen.
const MOST: usize = 5;

pub fn show(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let mut findings = why::findings(cluster, &cluster.waiting_members(kubectl)?.0);
    findings.extend(why::held_deletion(kubectl, cluster));
    let state = if findings.is_empty() { "matches its spec" } else { "has pending changes or problems" };
    say(format!(
        "KafkaCluster {} in namespace {} {state}.",
        cluster.metadata.name, cluster.metadata.namespace
    ));
    say_some(findings.iter().map(why::Finding::headline).collect(), "why");
    if cluster.is_migrating() {
        let rows = cluster
            .adoption_nodes()
            .iter()
            .map(|it| [it.id.to_string(), it.hostname.clone(), it.state.as_str().to_owned()]);
        say(format!("\n{}\n", table(["NODE", "OLD POD", "ADOPTION"], rows)));
    } else {
        say(format!("\n{}\n\n{}\n", nodes(cluster), listeners(cluster)));
    }
    cluster.status.plan.iter().for_each(|it| say(format!("{}\n", plan(it))));
    match Tunnel::open(kubectl, cluster).and_then(|tunnel| Topic::all(&tunnel)) {
        Ok(topics) => partitions(&topics),
        Err(error) => say(format!("Failed to describe the partitions: {error:#}")),
    }
    if let Some(store) = &cluster.status.tiered_storage {
        say(format!("Tiered storage: {}", store.location));
        if let Some(it) = &store.usage {
            say(format!("  {} MiB uploaded, {} MiB waiting", it.remote_bytes >> 20, it.copy_lag_bytes >> 20));
        }
    }
    if let Some(it) = &cluster.status.backup {
        let [oldest, newest, drill] =
            [&it.oldest_point, &it.newest_point, &it.last_drill].map(|it| it.as_deref().unwrap_or("none"));
        say(format!("Backup: {}\n  Oldest point: {oldest}, newest: {newest}", it.location));
        say(format!("  Last drill: {drill}, Secrets: {}", it.secrets));
    }
    cluster.status.restore.iter().for_each(restore);
    cluster.status.warnings.iter().for_each(|warning| say(format!("Warning: {warning}")));
    Ok(())
}

fn restore(status: &RestoreStatus) {
    status.point.iter().for_each(|point| say(format!("Restored as of {point}")));
    if status.downloading_topics > 0 {
        say(format!(
            "Topics to download: {}, {} MiB left",
            status.downloading_topics,
            status.remaining_bytes >> 20
        ));
    }

    if let Some(lost @ 1..) = status.lost_offsets {
        say(format!("Offsets lost in restores: {lost}"));
        say_some(status.lost.clone(), "backup status");
    }

    if let Some(held @ 1..) = status.held_topics {
        say(format!("Topics with a retention hold: {held}"));
        let holds = status.retention_holds.iter().map(|it| format!("{} until {}", it.topic, it.until));
        say_some(holds.collect(), "backup status");
    }
}

/// `command` has the rest.
fn say_some(lines: Vec<String>, command: &str) {
    lines.iter().take(MOST).for_each(|line| say(format!("  {line}")));
    if lines.len() > MOST {
        say(format!("  and {} more: kubectl ottla {command}", lines.len() - MOST));
    }
}

fn nodes(cluster: &Cluster) -> String {
    let word = |is: bool| if is { "yes" } else { "no" }.to_owned();
    let rows = cluster.status.nodes.iter().map(|it| {
        let votes = word(cluster.status.voters.contains(&it.id));
        [
            it.id.to_string(),
            it.pod(),
            it.pool.clone(),
            word(it.ready),
            votes,
            it.pending.clone().unwrap_or_default(),
        ]
    });
    table(["NODE", "POD", "POOL", "READY", "VOTER", "PENDING"], rows)
}

fn listeners(cluster: &Cluster) -> String {
    let rows = cluster.status.listeners.iter().map(|it| {
        [
            it.name.clone(),
            it.security_protocol.clone().unwrap_or_default(),
            it.bootstrap_servers.clone().unwrap_or_default(),
        ]
    });
    table(["LISTENER", "PROTOCOL", "BOOTSTRAP"], rows)
}

/// Who restarts, in which order, and why.
pub fn plan(plan: &PlanStatus) -> String {
    let rows = plan
        .nodes
        .iter()
        .map(|it| [it.node.to_string(), it.changes.join(", "), it.at_risk.clone().unwrap_or_default()]);
    format!("Plan {}:\n{}", plan.id, table(["NODE", "RESTART REASON", "AT RISK"], rows))
}

fn partitions(topics: &[Topic]) {
    let count: usize = topics.iter().map(|it| it.partitions.len()).sum();
    let lacking = topics.iter().map(|it| (&it.topic, it.lacks())).filter(|(_, lacks)| !lacks.is_empty());
    let lines: Vec<_> = lacking.map(|(topic, lacks)| format!("{topic}: {lacks}")).collect();
    let state = if lines.is_empty() { "all are fully replicated." } else { "these topics have problems:" };
    say(format!("Topics: {}, partitions: {count}; {state}", topics.len()));
    say_some(lines, "topics");
}
