//! `kubectl ottla status`.

use ottla_api::KafkaTenant;
use ottla_api::cluster::RestoreStatus;
use ottla_api::conditions::{self, ConditionType};
use ottla_api::rollout::PlanStatus;

use super::cluster::{Cluster, members::ClusterMembers};
use super::kubectl::Kubectl;
use super::terminal::{say, table};
use super::topics::Topic;
use super::tunnel::Tunnel;
use super::why;

/// The maximum number of lines per list, so that the output fits on one screen.
const MOST: usize = 5;
const MOST_TENANTS: usize = 10;

pub fn show(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let members = ClusterMembers::read(kubectl, cluster)?;
    let findings = why::all_findings(kubectl, cluster, &members);
    let hibernation = hibernation(cluster);

    let state = hibernation.unwrap_or(if findings.is_empty() {
        "matches its spec"
    } else {
        "has pending changes or problems"
    });
    say(format!(
        "KafkaCluster {} in namespace {} {state}.",
        cluster.metadata.name, cluster.metadata.namespace
    ));
    say_some(findings.iter().map(why::Finding::headline).collect(), "why");

    if cluster.is_migrating() {
        let rows = cluster
            .adoption_nodes()
            .iter()
            .map(|node| [node.id.to_string(), node.hostname.clone(), node.state.as_str().to_owned()]);
        say(format!("\n{}\n", table(["NODE", "OLD POD", "ADOPTION"], rows)));
    } else {
        say(format!("\n{}\n\n{}\n", nodes(cluster), listeners(cluster)));
    }
    cluster.status.plan.iter().for_each(|restart_plan| say(format!("{}\n", plan(restart_plan))));
    if !members.tenants.is_empty() {
        say(format!("{}\n", tenants(&members.tenants)));
    }

    if hibernation.is_none() {
        match Tunnel::open(kubectl, cluster).and_then(|tunnel| Topic::all(&tunnel)) {
            Ok(topics) => partitions(&topics),
            Err(error) => say(format!("Failed to describe the partitions: {error:#}")),
        }
    }

    tiered_storage(cluster);
    backup(cluster);
    cluster.status.restore.iter().for_each(restore);
    why::warnings(cluster, &members).iter().for_each(|warning| say(format!("Warning: {warning}")));
    Ok(())
}

/// Uses the status, because the mode of a rejected spec is not in effect.
fn hibernation(cluster: &Cluster) -> Option<&'static str> {
    match conditions::of(ConditionType::Ready, &cluster.status.conditions)?.reason.as_str() {
        "Paused" => Some("is hibernated"),
        "Pausing" => Some("is hibernating"),
        _ => None,
    }
}

/// The tenants with problems come first.
fn tenants(tenants: &[KafkaTenant]) -> String {
    let mut rows: Vec<_> = tenants.iter().map(tenant_row).collect();
    rows.sort_by_key(|[.., state]| state == "Ready");
    rows.truncate(MOST_TENANTS);

    let output = table(["TENANT", "PREFIX", "TOPICS", "PARTITIONS", "USERS", "STATE"], rows);
    match tenants.len().saturating_sub(MOST_TENANTS) {
        0 => output,
        more => format!("{output}\nand {more} more: kubectl get kafkatenants.ottla.dev"),
    }
}

fn tenant_row(tenant: &KafkaTenant) -> [String; 6] {
    let status = tenant.status.as_ref();
    let usage = status.and_then(|status| status.usage);
    let ready = status.and_then(|status| conditions::of(ConditionType::Ready, &status.conditions));
    let format_usage = |used: Option<i64>, limit: Option<i64>| match (used, limit) {
        (Some(used), Some(limit)) => format!("{used}/{limit}"),
        (Some(used), None) => used.to_string(),
        (None, _) => "-".to_owned(),
    };

    [
        tenant.metadata.name.clone().unwrap_or_default(),
        tenant.spec.prefix.clone(),
        format_usage(usage.map(|usage| usage.topics), tenant.limits().topics),
        format_usage(usage.map(|usage| usage.partitions), tenant.limits().partitions),
        format_usage(usage.map(|usage| usage.users), tenant.limits().users),
        ready.map_or("NotSeen", |condition| condition.reason.as_str()).to_owned(),
    ]
}

fn tiered_storage(cluster: &Cluster) {
    let Some(store) = &cluster.status.tiered_storage else { return };

    say(format!("Tiered storage: {}", store.location));
    say_problems(cluster, &[ConditionType::StoreReachable, ConditionType::StoreFenced]);
    if let Some(usage) = &store.usage {
        say(format!(
            "  {} MiB uploaded, {} MiB waiting",
            usage.remote_bytes >> 20,
            usage.copy_lag_bytes >> 20
        ));
    }
}

fn backup(cluster: &Cluster) {
    let Some(backup) = &cluster.status.backup else { return };
    let [oldest, newest, drill] = [&backup.oldest_point, &backup.newest_point, &backup.last_drill]
        .map(|time| time.as_deref().unwrap_or("none"));

    say(format!("Backup: {}\n  Oldest point: {oldest}, newest: {newest}", backup.location));
    say(format!("  Last drill: {drill}, Secrets: {}", backup.secrets));
    say_problems(
        cluster,
        &[ConditionType::BackupCurrent, ConditionType::BackupHealthy, ConditionType::DrillSucceeded],
    );
}

/// The findings at the top are truncated, so each section lists its own problems.
fn say_problems(cluster: &Cluster, types: &[ConditionType]) {
    let present = types.iter().filter_map(|type_| conditions::of(*type_, &cluster.status.conditions));
    let reasons: Vec<_> = present
        .filter(|condition| conditions::is_abnormal(condition))
        .map(|condition| condition.reason.as_str())
        .collect();
    if !reasons.is_empty() {
        say(format!("  Problems: {}", reasons.join(", ")));
    }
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
        let holds = status.retention_holds.iter().map(|hold| format!("{} until {}", hold.topic, hold.until));
        say_some(holds.collect(), "backup status");
    }
}

/// Prints the first few lines, and refers to the subcommand `command` for the rest.
fn say_some(lines: Vec<String>, command: &str) {
    lines.iter().take(MOST).for_each(|line| say(format!("  {line}")));
    if lines.len() > MOST {
        say(format!("  and {} more: kubectl ottla {command}", lines.len() - MOST));
    }
}

fn nodes(cluster: &Cluster) -> String {
    let yes_no = |flag: bool| if flag { "yes" } else { "no" }.to_owned();
    let rows = cluster.status.nodes.iter().map(|node| {
        let voters = &cluster.status.voters;
        let voter = if voters.is_empty() { "unknown".to_owned() } else { yes_no(voters.contains(&node.id)) };
        [
            node.id.to_string(),
            node.pod(),
            node.pool.clone(),
            yes_no(node.ready),
            voter,
            node.pending.clone().unwrap_or_default(),
        ]
    });
    table(["NODE", "POD", "POOL", "READY", "VOTER", "PENDING"], rows)
}

fn listeners(cluster: &Cluster) -> String {
    let rows = cluster.status.listeners.iter().map(|listener| {
        [
            listener.name.clone(),
            listener.security_protocol.clone().unwrap_or_default(),
            listener.bootstrap_servers.clone().unwrap_or_default(),
        ]
    });
    table(["LISTENER", "PROTOCOL", "BOOTSTRAP"], rows)
}

/// Formats the nodes to restart, in order, with the reasons.
pub fn plan(plan: &PlanStatus) -> String {
    let rows = plan.nodes.iter().map(|restart| {
        [restart.node.to_string(), restart.changes.join(", "), restart.at_risk.clone().unwrap_or_default()]
    });
    format!("Plan {}:\n{}", plan.id, table(["NODE", "RESTART REASON", "AT RISK"], rows))
}

fn partitions(topics: &[Topic]) {
    let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let unhealthy =
        topics.iter().map(|topic| (&topic.topic, topic.lacks())).filter(|(_, problems)| !problems.is_empty());
    let lines: Vec<_> = unhealthy.map(|(topic, problems)| format!("{topic}: {problems}")).collect();

    let state = if lines.is_empty() { "all are fully replicated." } else { "these topics have problems:" };
    say(format!("Topics: {}, partitions: {count}; {state}", topics.len()));
    say_some(lines, "topics");
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::cluster::read_tenant;

    fn ready(reason: &str) -> Value {
        json!([{"type": "Ready", "status": "False", "reason": reason, "message": "",
            "lastTransitionTime": "2026-01-01T00:00:00Z"}])
    }

    #[test]
    fn a_cluster_is_hibernated_only_if_its_status_says_so() {
        for (reason, expected) in [("Paused", Some("is hibernated")), ("InvalidSpec", None)] {
            let cluster = json!({"metadata": {}, "spec": {"mode": "hibernated"},
                "status": {"conditions": ready(reason)}});
            assert_eq!(hibernation(&Cluster::try_from(cluster).unwrap()), expected);
        }
    }

    #[test]
    fn a_tenant_with_a_problem_is_shown_among_hundreds() {
        let tenant = |reason: &str| {
            let spec = json!({"prefix": "shop.", "limits": {"topics": 2}});
            let usage = json!({"topics": 3, "partitions": 6, "users": 1});
            let status = json!({"conditions": ready(reason), "usage": usage});
            read_tenant(&json!({"metadata": {"name": "shop"}, "spec": spec, "status": status})).unwrap()
        };
        let mut all = vec![tenant("Ready"); 199];
        all.push(tenant("LimitExceeded"));

        let output = tenants(&all);
        let first = Vec::from_iter(output.lines().nth(1).unwrap().split_whitespace());
        assert_eq!(first, ["shop", "shop.", "3/2", "6", "1", "LimitExceeded"]);
        assert!(output.ends_with("and 190 more: kubectl get kafkatenants.ottla.dev"));
    }
}
