//! `kubectl ottla why`. The operator names each cause; the manual has its remedy.

use regex::Regex;

use super::cluster::{Cluster, Condition, Member};
use super::kubectl::Kubectl;
use super::screen::say;

const MANUAL: &str = include_str!("../../../../../../docs/operations/conditions.md");

/// One thing that is not as the spec says.
#[derive(Debug, PartialEq, Eq)]
pub struct Finding {
    reason: String,
    message: String,
    advice: Option<String>,
    /// kubectl's arguments that mend it, or that show more.
    command: Option<String>,
}

impl Finding {
    pub fn headline(&self) -> String {
        format!("{}: {}", self.reason, self.message)
    }

    fn new(reason: &str, message: &str, command: Option<&str>) -> Self {
        Self {
            reason: reason.to_owned(),
            message: message.to_owned(),
            advice: None,
            command: command.map(str::to_owned),
        }
    }
}

pub fn show(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let findings = findings(cluster, &cluster.waiting_members(kubectl)?);
    if findings.is_empty() {
        say(format!("Nothing keeps KafkaCluster {} from its spec.", cluster.metadata.name));
    }
    let options = Vec::from_iter(kubectl.options()).join(" ");
    for finding in findings {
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
        let command = "get pods --all-namespaces --selector=app.kubernetes.io/name=ottla-operator";
        found.push(Finding::new("NotSeen", "no operator has looked at this spec yet", Some(command)));
    }
    for condition in
        cluster.status.conditions.iter().filter(|it| it.is_unwell() && it.reason != "RolloutHeld")
    {
        let finding = of_condition(cluster, condition);
        if !found.contains(&finding) {
            found.push(finding);
        }
    }
    if let Some((plan, rollout)) = cluster.held() {
        let approve = format!("ottla approve --kafka={}", cluster.metadata.name);
        found.push(Finding::new("RolloutHeld", &rollout.reason, Some(&*approve).filter(|_| !plan.approved)));
    }
    found.extend(cluster.status.security.waiting.iter().map(|it| Finding::new("Closing", it, None)));
    found.extend(waiting.iter().map(of_member));
    found
}

fn of_condition(cluster: &Cluster, Condition { reason, message, .. }: &Condition) -> Finding {
    let pod = cluster.status.nodes.iter().map(|node| node.pod()).find(|pod| message.contains(pod));
    let pods = pod.unwrap_or_else(|| cluster.selector());
    let command = match &**reason {
        "PodFailing" | "PodUnschedulable" | "PodHeldUp" | "MachineAway" | "QuorumLost" => {
            Some(format!("describe pod {pods}"))
        }
        "BrokerFenced" | "PartitionsOffline" | "SecurityNotInForce" => Some(format!("logs --tail=50 {pods}")),
        "PodRefused" => Some(format!("describe statefulset {}", cluster.selector())),
        "InvalidSpec" | "ReferenceNotFound" | "ScaleDownBlocked" | "Paused" => {
            Some(format!("edit {}", cluster.reference()))
        }
        "StorageClassNotFound" | "NoDefaultStorageClass" => Some("get storageclasses".to_owned()),
        _ if reason.contains("Claim") || reason.contains("Volume") => {
            Some(format!("describe pvc {}", cluster.selector()))
        }
        _ => None,
    };
    Finding { advice: advice("KafkaCluster", reason), ..Finding::new(reason, message, command.as_deref()) }
}

fn of_member(Member { kind, metadata, status, .. }: &Member) -> Finding {
    let ready = status.conditions.iter().find(|it| it.r#type == "Ready");
    let (reason, message) =
        ready.map_or(("NotSeen", "no operator has looked at it yet"), |it| (&it.reason, &it.message));
    let command = format!("describe {}.ottla.dev/{}", kind.to_lowercase(), metadata.name);
    let message = format!("{kind} {}: {message}", metadata.name);
    Finding { advice: advice(kind, reason), ..Finding::new(reason, &message, Some(&command)) }
}

/// The last column of the reason's row in the manual, with links as paths.
fn advice(kind: &str, reason: &str) -> Option<String> {
    let section = MANUAL.split("\n## ").find(|section| section.starts_with(&format!("`{kind}`")))?;
    let remedy = section.lines().find_map(|line| match Vec::from_iter(line.split('|'))[..] {
        [_, reasons, _, remedy, _] if reasons.contains(&format!("`{reason}`")) => Some(remedy.trim()),
        _ => None,
    })?;
    Some(Regex::new(r"\[(.*?)\]\((.*?)\)").ok()?.replace_all(remedy, "$1 (docs/operations/$2)").into_owned())
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn found(status: &Value) -> Vec<Finding> {
        let cluster = json!({"metadata": {"name": "demo", "generation": 2}, "status": status});
        findings(&serde_json::from_value(cluster).unwrap(), &[])
    }

    #[test]
    fn a_cause_is_told_once_with_its_pod_and_its_remedy() {
        let condition = |kind, status| json!({"type": kind, "status": status, "reason": "PodUnschedulable", "message": "pod demo-a-11-0: full"});
        let conditions = [condition("Ready", "False"), condition("Degraded", "True")];
        let nodes = [json!({"name": "demo-a-1"}), json!({"name": "demo-a-11"})];
        let [finding] =
            &found(&json!({"observedGeneration": 2, "conditions": conditions, "nodes": nodes}))[..]
        else {
            panic!("not one finding");
        };
        assert_eq!(finding.command.as_deref(), Some("describe pod demo-a-11-0"));
        assert!(finding.advice.as_ref().unwrap().contains("kubectl uncordon"));
    }

    #[test]
    fn a_cluster_as_asked_for_has_no_finding_and_an_unseen_one_has() {
        let conditions =
            json!([{"type": "Ready", "status": "True"}, {"type": "Degraded", "status": "False"}]);
        assert_eq!(found(&json!({"observedGeneration": 2, "conditions": conditions})), []);
        assert_eq!(found(&json!({"observedGeneration": 1, "conditions": conditions}))[0].reason, "NotSeen");
    }

    #[test]
    fn advice_is_that_for_the_kind() {
        assert_eq!(advice("KafkaUser", "Conflict").unwrap(), "delete one of them");
        assert_eq!(advice("KafkaTopic", "Conflict").unwrap(), "delete one of them: the topic stays");
        assert_eq!(
            advice("KafkaCluster", "VolumeLost").unwrap(),
            "losing (docs/operations/volumes.md#losing)"
        );
        assert_eq!(advice("KafkaCluster", "TopicDeleted"), None);
    }
}
