//! `kubectl ottla why`. The operator reports each problem, and [`ottla_api::reasons`] has its fix.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use ottla_api::conditions::{self, ConditionType};
use ottla_api::reasons::{NextStep, Reason};
use regex::Regex;

use super::cluster::{Cluster, Member};
use super::held_topics;
use super::kubectl::Kubectl;
use super::screen::say;

const CLUSTER: &str = "KafkaCluster";
/// The most topics or users that one finding lists by name.
const NAMED: usize = 5;

/// One difference between a resource and its spec.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    reason: String,
    message: String,
    advice: Option<String>,
    /// Arguments of a kubectl command that fixes the problem or shows details.
    command: Option<String>,
}

impl Finding {
    pub fn headline(&self) -> String {
        format!("{}: {}", self.reason, self.message)
    }

    fn new(kind: &str, reason: &str, message: &str, command: Option<String>) -> Self {
        Self { reason: reason.to_owned(), message: message.to_owned(), advice: advice(kind, reason), command }
    }
}

pub fn held_deletion(kubectl: &Kubectl, cluster: &Cluster) -> Option<Finding> {
    held_topics::message(kubectl, cluster)
        .map(|message| Finding::new(CLUSTER, held_topics::REASON, &message, None))
}

pub fn show(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let (waiting, strays) = cluster.waiting_members(kubectl)?;
    let mut found = findings(cluster, &waiting);
    found.extend(held_deletion(kubectl, cluster));
    if found.is_empty() {
        say(format!("No problems found in KafkaCluster {}.", cluster.metadata.name));
    }
    // A topic with a misspelled `spec.cluster` would otherwise be reported for no cluster.
    found.extend(of_members(&strays));
    let options = Vec::from_iter(kubectl.options()).join(" ");
    for finding in found {
        say(finding.headline());
        finding.advice.iter().for_each(|advice| say(format!("  what to do: {advice}")));
        finding.command.iter().for_each(|command| say(format!("  kubectl {command} {options}")));
    }
    Ok(())
}

/// The causes, the cluster's before those of its topics and users.
pub fn findings(cluster: &Cluster, waiting: &[Member]) -> Vec<Finding> {
    let mut found = Vec::new();
    if !cluster.is_observed() {
        let command = "get pods --all-namespaces --selector=app.kubernetes.io/name=ottla-operator".to_owned();
        found.push(Finding::new(
            CLUSTER,
            "NotSeen",
            "the operator has not reconciled the current spec yet",
            Some(command),
        ));
    }
    for condition in cluster
        .status
        .conditions
        .iter()
        .filter(|it| conditions::is_abnormal(it) && it.reason != "RolloutHeld")
    {
        let finding = of_condition(cluster, condition);
        if !found.contains(&finding) {
            found.push(finding);
        }
    }
    found.extend(of_plan(cluster));
    found.extend(of_nodes(cluster, &found));
    let closing = cluster.status.security.as_ref().map(|it| it.waiting.join("; ")).unwrap_or_default();
    found.extend((!closing.is_empty()).then(|| Finding::new(CLUSTER, "Closing", &closing, None)));
    found.extend(of_members(waiting));
    found
}

fn of_condition(cluster: &Cluster, Condition { reason, message, .. }: &Condition) -> Finding {
    let pod = cluster.status.nodes.iter().map(|node| node.pod()).find(|pod| message.contains(pod));
    let pods = pod.unwrap_or_else(|| cluster.selector());

    let next_step = Reason::find(CLUSTER, reason).and_then(|it| it.next_step);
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
    Finding::new(CLUSTER, reason, message, command)
}

/// Approval starts a plan that awaits approval or a window. It does not end a pause or unblock a single node.
fn of_plan(cluster: &Cluster) -> Option<Finding> {
    let (plan, rollout) = cluster.held()?;
    let command = match rollout.node {
        Some(_) => None,
        None if cluster.spec.rollout.paused => Some(format!("edit {}", cluster.reference())),
        None => (!plan.approved).then(|| format!("ottla approve --kafka={}", cluster.metadata.name)),
    };
    let node = rollout.node.map(|id| format!("node {id} is not being restarted: ")).unwrap_or_default();
    let reason = rollout.reason.as_deref().unwrap_or_default();
    Some(Finding::new(CLUSTER, "RolloutHeld", &format!("{node}{reason}"), command))
}

/// Nodes that wait outside of a plan, as for a drain, unless that is `said` already.
fn of_nodes(cluster: &Cluster, said: &[Finding]) -> Vec<Finding> {
    let is_planned = |id| cluster.status.plan.iter().flat_map(|it| &it.nodes).any(|it| it.node == id);
    let nodes = cluster.status.nodes.iter().filter(|node| !is_planned(node.id));
    let waits = nodes.filter_map(|node| Some(format!("node {} {}", node.id, node.pending.as_ref()?)));
    let news = waits.filter(|wait| said.iter().all(|it| !it.message.contains(wait)));
    news.map(|wait| Finding::new(CLUSTER, "NodeWaits", &wait, None)).collect()
}

/// One finding for all that wait for the same thing.
fn of_members(members: &[Member]) -> Vec<Finding> {
    let mut alike = std::collections::BTreeMap::<_, Vec<&str>>::new();
    for Member { kind, metadata, conditions, .. } in members {
        let ready = conditions::of(ConditionType::Ready, conditions);
        let (reason, message) =
            ready.map_or(("NotSeen", "not reconciled by the operator yet"), |it| (&it.reason, &it.message));
        alike.entry((kind.as_str(), reason, message)).or_default().push(&metadata.name);
    }
    let finding = |((kind, reason, message), mut names): ((&str, &str, &str), Vec<&str>)| {
        let command = names.first().map(|name| format!("describe {}.ottla.dev/{name}", kind.to_lowercase()));
        let more = names.len().saturating_sub(NAMED);
        let more = if more > 0 { format!(" and {more} more") } else { String::new() };
        names.truncate(NAMED);
        Finding::new(kind, reason, &format!("{kind} {}{more}: {message}", names.join(", ")), command)
    };
    alike.into_iter().map(finding).collect()
}

/// The reason's advice, with links as paths.
fn advice(kind: &str, reason: &str) -> Option<String> {
    let remedy = Reason::find(kind, reason)?.advice;
    Some(Regex::new(r"\[(.*?)\]\((.*?)\)").ok()?.replace_all(remedy, "$1 (docs/operations/$2)").into_owned())
}

#[cfg(test)]
#[path = "why_tests.rs"]
mod tests;
