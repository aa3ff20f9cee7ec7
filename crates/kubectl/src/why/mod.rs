//! `kubectl ottla why`: lists the problems that the operator reports on a cluster and on its tenants, topics,
//! users and connectors, with the advice from [`ottla_api::reasons`].

use ottla_api::conditions::{self, ConditionType};
use ottla_api::reasons::cluster::{
    CLOSING, EXPORT_OUTDATED, NODE_WAITS, NOT_EXPORTED, NOT_SEEN, RESTORE_PENDING, ROLLOUT_HELD,
    TOPIC_DELETION_HELD,
};
use ottla_api::reasons::{self, NextStep, Reason};
use ottla_backup::RESTORE_FAILURE_PREFIX;
use regex::Regex;

use super::cluster::members::{DependentResources, SearchScope};
use super::cluster::{Cluster, DependentResource, Metadata};
use super::connect_resources;
use super::held_topics;
use super::kubectl::Kubectl;
use super::terminal::print_line;

const CLUSTER: &str = "KafkaCluster";
/// The maximum number of topics or users that one finding lists by name.
const MAX_LISTED_NAMES: usize = 5;

/// One difference between a resource and its spec.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    reason: String,
    message: String,
    advice: Option<String>,
    /// Arguments of a kubectl command that fixes the problem or shows details.
    command: Option<String>,
    /// The namespace for that command. Default: the cluster's.
    namespace: Option<String>,
}

impl Finding {
    pub fn headline(&self) -> String {
        format!("{}: {}", self.reason, self.message)
    }

    fn of_cluster(reason: Reason, message: &str, command: Option<String>) -> Self {
        Self::reported(CLUSTER, reason.as_str(), message, command)
    }

    /// For the reason in a status, which a newer operator may have written.
    fn reported(kind: &str, reason: &str, message: &str, command: Option<String>) -> Self {
        Self {
            reason: reason.to_owned(),
            message: message.to_owned(),
            advice: advice(kind, reason),
            command,
            namespace: None,
        }
    }
}

pub fn show(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let dependents = DependentResources::read(kubectl, cluster, SearchScope::AllNamespaces)?;
    let problems = all_findings(kubectl, cluster, &dependents);
    report(kubectl, cluster, &dependents, problems).into_iter().for_each(print_line);
    Ok(())
}

/// The lines to print. The warning that the cluster was created empty although a backup exists comes first,
/// because it explains the other problems.
fn report(
    kubectl: &Kubectl,
    cluster: &Cluster,
    dependents: &DependentResources,
    mut problems: Vec<Finding>,
) -> Vec<String> {
    let warnings = warnings(cluster, dependents);
    let mut lines = Vec::new();
    if problems.is_empty() {
        let caveat = if warnings.is_empty() { "" } else { ", apart from the warnings below" };
        lines.push(format!("No problems found in KafkaCluster {}{caveat}.", cluster.metadata.name));
    }

    // A topic with a misspelled `spec.cluster` would otherwise be reported for no cluster.
    problems.extend(dependent_findings(cluster, &dependents.orphans));
    for finding in problems {
        let kubectl =
            kubectl.with_namespace(finding.namespace.as_ref().unwrap_or(&cluster.metadata.namespace));
        let options = Vec::from_iter(kubectl.options()).join(" ");
        lines.push(finding.headline());
        lines.extend(finding.advice.map(|advice| format!("  what to do: {advice}")));
        lines.extend(finding.command.map(|command| format!("  kubectl {command} {options}")));
    }

    lines.extend(warnings.iter().map(|warning| format!("Warning: {warning}")));
    lines
}

/// [`findings`], followed by pending manual tasks.
pub fn all_findings(kubectl: &Kubectl, cluster: &Cluster, dependents: &DependentResources) -> Vec<Finding> {
    let pending_deletions = held_topics::message(kubectl, cluster);

    let mut problems = findings(cluster, &dependents.unreconciled);
    problems
        .extend(pending_deletions.map(|message| Finding::of_cluster(TOPIC_DELETION_HELD, &message, None)));
    problems.extend(export_finding(cluster));
    problems
}

/// Warnings that can apply even if every resource matches its spec.
pub fn warnings(cluster: &Cluster, dependents: &DependentResources) -> Vec<String> {
    let mut warnings = cluster.status.warnings.clone();
    if let Some(restore) = cluster.status.restore.as_ref().filter(|restore| !restore.revoked.is_empty()) {
        warnings.push(format!(
            "status.restore.revoked: the restore brought back {}",
            join_truncated(&restore.revoked)
        ));
    }

    for tenant in &dependents.tenants {
        if let Some(status) = tenant.status.as_ref().filter(|status| !status.unmanaged_users.is_empty()) {
            warnings.push(format!(
                "KafkaTenant {}: status.unmanagedUsers lists users that have access but no KafkaUser: {}",
                tenant.metadata.name.as_deref().unwrap_or_default(),
                join_truncated(&status.unmanaged_users)
            ));
        }
    }

    warnings.extend(dependents.connect_resources.iter().filter_map(connect_resources::unmanaged_warning));
    warnings.extend_from_slice(&dependents.list_warnings);
    warnings
}

/// The cluster's problems, followed by those of its tenants, topics and users.
pub fn findings(cluster: &Cluster, unreconciled: &[DependentResource]) -> Vec<Finding> {
    let mut problems = Vec::new();
    if !cluster.is_generation_observed() {
        let command = "get pods --all-namespaces --selector=app.kubernetes.io/name=ottla-operator".to_owned();
        problems.push(Finding::of_cluster(
            NOT_SEEN,
            "the operator has not reconciled the current spec yet",
            Some(command),
        ));
    }

    for condition in cluster
        .status
        .conditions
        .iter()
        .filter(|condition| conditions::is_abnormal(condition) && condition.reason != ROLLOUT_HELD)
    {
        for (reason, message) in conditions::problems(condition) {
            let finding = problem_finding(cluster, reason, message);
            if !problems.contains(&finding) {
                problems.push(finding);
            }
        }
    }

    if let Some(cause) = failed_restore_finding(cluster, &problems) {
        problems.retain(|finding| finding.reason != cause.reason);
        // The finding that the spec is not reconciled yet (`NotSeen`) stays first, because the new spec may
        // fix the failure.
        problems.insert(usize::from(!cluster.is_generation_observed()), cause);
    }

    problems.extend(rollout_finding(cluster));
    problems.extend(node_findings(cluster, &problems));
    let security_blockers =
        cluster.status.security.as_ref().map(|security| security.waiting.join("; ")).unwrap_or_default();
    problems.extend(
        (!security_blockers.is_empty()).then(|| Finding::of_cluster(CLOSING, &security_blockers, None)),
    );
    problems.extend(dependent_findings(cluster, unreconciled));
    problems
}

fn problem_finding(cluster: &Cluster, reason: &str, message: &str) -> Finding {
    let pod = cluster.status.nodes.iter().map(|node| node.pod()).find(|pod| message.contains(pod));
    let pods = pod.unwrap_or_else(|| cluster.selector());

    let next_step = reasons::advice(CLUSTER, reason).and_then(|advice| advice.next_step);
    let command = next_step.map(|step| match step {
        NextStep::DescribePod => format!("describe pod {pods}"),
        NextStep::ReadLogs => format!("logs --tail=50 {pods}"),
        NextStep::DescribeStatefulSets => format!("describe statefulset {}", cluster.selector()),
        NextStep::DescribeServices => format!("describe service {}", cluster.selector()),
        NextStep::DescribePvcs => format!("describe pvc {}", cluster.selector()),
        NextStep::ListStorageClasses => "get storageclasses".to_owned(),
        NextStep::EditCluster => format!("edit {}", cluster.reference()),
        NextStep::AbortHanging => format!("ottla abort-hanging --kafka={}", cluster.metadata.name),
    });
    Finding::reported(CLUSTER, reason, message, command)
}

/// Extracts a restore failure. It only appears at the end of the message of a resulting problem, such as
/// `QuorumLost` or `PodFailing`.
fn failed_restore_finding(cluster: &Cluster, problems: &[Finding]) -> Option<Finding> {
    let (_, rest) =
        problems.iter().find_map(|finding| finding.message.rsplit_once(RESTORE_FAILURE_PREFIX))?;
    let cause = rest.lines().next()?;

    let remedy = "The brokers exit until the cause in the message is fixed, such as a wrong `spec.restore`, \
                  a cluster that is not empty or a damaged backup. See docs/operations/disaster-recovery.md.";
    Some(Finding {
        reason: RESTORE_PENDING.to_string(),
        message: format!("{RESTORE_FAILURE_PREFIX}{cause}"),
        advice: Some(remedy.to_owned()),
        command: Some(format!("edit {}", cluster.reference())),
        namespace: None,
    })
}

/// Reports a blocked rollout. Suggests `approve` only if the plan is waiting for approval or a maintenance
/// window, because approval neither resumes a paused rollout nor unblocks a single node.
fn rollout_finding(cluster: &Cluster) -> Option<Finding> {
    let (plan, rollout) = cluster.blocked_rollout()?;
    let command = match rollout.node {
        Some(_) => None,
        None if cluster.spec.rollout.paused => Some(format!("edit {}", cluster.reference())),
        None => (!plan.approved).then(|| format!("ottla approve --kafka={}", cluster.metadata.name)),
    };

    let node = rollout.node.map(|id| format!("node {id} is not being restarted: ")).unwrap_or_default();
    let reason = rollout.reason.as_deref().unwrap_or_default();
    Some(Finding::of_cluster(ROLLOUT_HELD, &format!("{node}{reason}"), command))
}

/// Nodes with a pending action outside the rollout plan, such as a drain, unless it is already `reported`.
fn node_findings(cluster: &Cluster, reported: &[Finding]) -> Vec<Finding> {
    let is_planned =
        |id| cluster.status.plan.iter().flat_map(|plan| &plan.nodes).any(|planned| planned.node == id);
    let nodes = cluster.status.nodes.iter().filter(|node| !is_planned(node.id));
    let messages = nodes.filter_map(|node| Some(format!("node {} {}", node.id, node.pending.as_ref()?)));
    let unreported = messages.filter(|text| reported.iter().all(|finding| !finding.message.contains(text)));
    unreported.map(|text| Finding::of_cluster(NODE_WAITS, &text, None)).collect()
}

/// The backup alone cannot restore the CAs and the Secrets. An export requires at least one restore point.
fn export_finding(cluster: &Cluster) -> Option<Finding> {
    let backup = cluster.status.backup.as_ref().filter(|backup| backup.newest_point.is_some())?;
    let (reason, message) = if backup.secrets == NOT_EXPORTED {
        (NOT_EXPORTED, "the Secrets and resources that a restore needs have not been exported")
    } else if backup.secrets == EXPORT_OUTDATED {
        (EXPORT_OUTDATED, "Secrets or resources that a restore needs have changed since the last export")
    } else {
        return None;
    };

    let command = format!("ottla backup export FILE --kafka={}", cluster.metadata.name);
    Some(Finding::of_cluster(reason, message, Some(command)))
}

/// Groups resources with the same kind, reason and message into one finding.
fn dependent_findings(cluster: &Cluster, resources: &[DependentResource]) -> Vec<Finding> {
    let mut groups = std::collections::BTreeMap::<_, Vec<&Metadata>>::new();
    for DependentResource { kind, metadata, conditions, .. } in resources {
        let ready = conditions::find(ConditionType::Ready, conditions);
        let (reason, message) = ready
            .map_or((NOT_SEEN.as_str(), "not reconciled by the operator yet"), |condition| {
                (&condition.reason, &condition.message)
            });
        groups.entry((kind.as_str(), reason, message)).or_default().push(metadata);
    }

    let qualified = |resource: &&Metadata| {
        if resource.namespace == cluster.metadata.namespace {
            resource.name.clone()
        } else {
            format!("{}/{}", resource.namespace, resource.name)
        }
    };
    let finding = |((kind, reason, message), group): ((&str, &str, &str), Vec<&Metadata>)| {
        let names = join_truncated(&Vec::from_iter(group.iter().map(qualified)));
        let command = group
            .first()
            .map(|resource| format!("describe {}.ottla.dev/{}", kind.to_lowercase(), resource.name));
        let namespace = group.first().map(|resource| resource.namespace.clone());
        Finding {
            namespace,
            ..Finding::reported(kind, reason, &format!("{kind} {names}: {message}"), command)
        }
    };
    groups.into_iter().map(finding).collect()
}

fn join_truncated(names: &[String]) -> String {
    match names.split_at_checked(MAX_LISTED_NAMES) {
        Some((named, rest)) if !rest.is_empty() => format!("{} and {} more", named.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// The reason's advice, with links as paths.
fn advice(kind: &str, reason: &str) -> Option<String> {
    let remedy = reasons::advice(kind, reason)?.text;
    Some(Regex::new(r"\[(.*?)\]\((.*?)\)").ok()?.replace_all(remedy, "$1 (docs/operations/$2)").into_owned())
}

#[cfg(test)]
mod tests;
