//! `kubectl ottla status`.

use ottla_api::KafkaTenant;
use ottla_api::cluster::RestoreStatus;
use ottla_api::conditions::{self, ConditionScope, ConditionType};
use ottla_api::reasons::cluster::{NOT_SEEN, PAUSED, PAUSING, READY};
use ottla_api::rollout::PlanStatus;

use super::cluster::Cluster;
use super::cluster::members::{DependentResources, SearchScope};
use super::connect_resources;
use super::kubectl::Kubectl;
use super::terminal::{print_line, table};
use super::topics::Topic;
use super::tunnel::Tunnel;
use super::why;

/// The maximum number of lines per list, so that the output fits on one screen.
const MAX_LINES: usize = 5;
const MAX_TENANTS: usize = 10;

pub fn show(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let dependents = DependentResources::read(kubectl, cluster, SearchScope::Tenants)?;
    let findings = why::all_findings(kubectl, cluster, &dependents);
    let hibernation = hibernation(cluster);

    let state = hibernation.unwrap_or(if findings.is_empty() {
        "matches its spec"
    } else {
        "has pending changes or problems"
    });
    print_line(format!(
        "KafkaCluster {} in namespace {} {state}.",
        cluster.metadata.name, cluster.metadata.namespace
    ));
    print_truncated(findings.iter().map(why::Finding::headline).collect(), "why");

    if cluster.is_migrating() {
        let rows = cluster
            .adoption_nodes()
            .iter()
            .map(|node| [node.id.to_string(), node.hostname.clone(), node.state.as_str().to_owned()]);
        print_line(format!("\n{}\n", table(["NODE", "OLD POD", "ADOPTION"], rows)));
    } else {
        print_line(format!("\n{}\n\n{}\n", format_nodes(cluster), format_listeners(cluster)));
    }
    cluster
        .status
        .plan
        .iter()
        .for_each(|restart_plan| print_line(format!("{}\n", format_plan(restart_plan))));
    if !dependents.tenants.is_empty() {
        print_line(format!("{}\n", format_tenants(&dependents.tenants)));
    }
    if !dependents.connect_resources.is_empty() {
        print_line(format!("{}\n", connect_resources::format(&dependents.connect_resources)));
    }

    if hibernation.is_none() {
        match Tunnel::open(kubectl, cluster).and_then(|tunnel| Topic::all(&tunnel)) {
            Ok(topics) => print_partitions(&topics),
            Err(error) => print_line(format!("Failed to describe the partitions: {error:#}")),
        }
    }

    print_tiered_storage(cluster);
    print_backup(cluster);
    cluster.status.restore.iter().for_each(print_restore);
    for warning in why::warnings(cluster, &dependents).iter() {
        print_line(format!("Warning: {warning}"));
    }
    Ok(())
}

/// Uses the status, because the mode of a rejected spec is not in effect.
fn hibernation(cluster: &Cluster) -> Option<&'static str> {
    let ready = conditions::find(ConditionType::Ready, &cluster.status.conditions)?;
    if ready.reason == PAUSED {
        return Some("is hibernated");
    }
    (ready.reason == PAUSING).then_some("is hibernating")
}

/// The tenants with problems come first.
fn format_tenants(tenants: &[KafkaTenant]) -> String {
    let mut rows: Vec<_> = tenants.iter().map(tenant_row).collect();
    rows.sort_by_key(|[.., state]| *state == READY);
    rows.truncate(MAX_TENANTS);

    let output = table(["TENANT", "PREFIX", "TOPICS", "PARTITIONS", "USERS", "STATE"], rows);
    match tenants.len().saturating_sub(MAX_TENANTS) {
        0 => output,
        more => format!("{output}\nand {more} more: kubectl get kafkatenants.ottla.dev"),
    }
}

fn tenant_row(tenant: &KafkaTenant) -> [String; 6] {
    let status = tenant.status.as_ref();
    let usage = status.and_then(|status| status.usage);
    let ready = status.and_then(|status| conditions::find(ConditionType::Ready, &status.conditions));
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
        ready.map_or(NOT_SEEN.as_str(), |condition| condition.reason.as_str()).to_owned(),
    ]
}

fn print_tiered_storage(cluster: &Cluster) {
    let Some(store) = &cluster.status.tiered_storage else { return };

    print_line(format!("Tiered storage: {}", store.location));
    print_problems(cluster, ConditionScope::TieredStorage);
    if let Some(usage) = &store.usage {
        print_line(format!(
            "  {} MiB uploaded, {} MiB waiting",
            usage.remote_bytes >> 20,
            usage.copy_lag_bytes >> 20
        ));
    }
}

/// Prints the range of restore points, and the time of the last drill (test restore).
fn print_backup(cluster: &Cluster) {
    let Some(backup) = &cluster.status.backup else { return };
    let [oldest, newest, drill] = [&backup.oldest_point, &backup.newest_point, &backup.last_drill]
        .map(|time| time.as_deref().unwrap_or("none"));

    print_line(format!("Backup: {}\n  Oldest point: {oldest}, newest: {newest}", backup.location));
    print_line(format!("  Last drill: {drill}, Secrets: {}", backup.secrets));
    print_problems(cluster, ConditionScope::Backup);
}

/// The findings at the top are truncated, so each section lists its own problems.
fn print_problems(cluster: &Cluster, scope: ConditionScope) {
    let types = ConditionType::ALL.iter().filter(|type_| type_.scope() == scope);
    let matching = types.filter_map(|type_| conditions::find(*type_, &cluster.status.conditions));
    let reasons: Vec<_> = matching
        .filter(|condition| conditions::is_abnormal(condition))
        .map(|condition| condition.reason.as_str())
        .collect();
    if !reasons.is_empty() {
        print_line(format!("  Problems: {}", reasons.join(", ")));
    }
}

fn print_restore(status: &RestoreStatus) {
    status.point.iter().for_each(|point| print_line(format!("Restored as of {point}")));
    if status.downloading_topics > 0 {
        print_line(format!(
            "Topics to download: {}, {} MiB left",
            status.downloading_topics,
            status.remaining_bytes >> 20
        ));
    }

    if let Some(lost @ 1..) = status.lost_offsets {
        print_line(format!("Offsets lost in restores: {lost}"));
        print_truncated(status.lost.clone(), "backup status");
    }

    // A retention hold suspends retention on a restored topic.
    if let Some(count @ 1..) = status.held_topics {
        print_line(format!("Topics with a retention hold: {count}"));
        let holds = status.retention_holds.iter().map(|hold| format!("{} until {}", hold.topic, hold.until));
        print_truncated(holds.collect(), "backup status");
    }
}

/// Prints the first few lines, and refers to the subcommand `command` for the rest.
fn print_truncated(lines: Vec<String>, command: &str) {
    lines.iter().take(MAX_LINES).for_each(|line| print_line(format!("  {line}")));
    if lines.len() > MAX_LINES {
        print_line(format!("  and {} more: kubectl ottla {command}", lines.len() - MAX_LINES));
    }
}

fn format_nodes(cluster: &Cluster) -> String {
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

fn format_listeners(cluster: &Cluster) -> String {
    let rows = cluster.status.listeners.iter().map(|listener| {
        [
            listener.name.clone(),
            listener.security_protocol.clone().unwrap_or_default(),
            listener.bootstrap_servers.clone().unwrap_or_default(),
        ]
    });
    let mut text = table(["LISTENER", "PROTOCOL", "BOOTSTRAP"], rows);
    for old in &cluster.status.old_listeners {
        text += &format!(
            "\nBrokers {:?} keep the old listener {} on port {} until they restart.",
            old.brokers, old.name, old.port
        );
    }
    text
}

/// Formats the nodes to restart, in order, with the reasons.
pub fn format_plan(plan: &PlanStatus) -> String {
    let rows = plan.nodes.iter().map(|restart| {
        [restart.node.to_string(), restart.changes.join(", "), restart.at_risk.clone().unwrap_or_default()]
    });
    format!("Plan {}:\n{}", plan.id, table(["NODE", "RESTART REASON", "AT RISK"], rows))
}

fn print_partitions(topics: &[Topic]) {
    let count: usize = topics.iter().map(|topic| topic.partitions.len()).sum();
    let unhealthy = topics
        .iter()
        .map(|topic| (&topic.topic, topic.problems()))
        .filter(|(_, problems)| !problems.is_empty());
    let lines: Vec<_> = unhealthy.map(|(topic, problems)| format!("{topic}: {problems}")).collect();

    let state = if lines.is_empty() { "all are fully replicated." } else { "these topics have problems:" };
    print_line(format!("Topics: {}, partitions: {count}; {state}", topics.len()));
    print_truncated(lines, "topics");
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

        let output = format_tenants(&all);
        let first = Vec::from_iter(output.lines().nth(1).unwrap().split_whitespace());
        assert_eq!(first, ["shop", "shop.", "3/2", "6", "1", "LimitExceeded"]);
        assert!(output.ends_with("and 190 more: kubectl get kafkatenants.ottla.dev"));
    }
}
