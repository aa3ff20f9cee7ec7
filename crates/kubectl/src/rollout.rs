//! `kubectl ottla restart` and `approve`. Both set an annotation, and then watch the operator's progress.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use ottla_api::cluster::pauses_reconciliation;
use ottla_api::names;
use ottla_api::reasons::cluster::{PAUSED, PAUSING};
use ottla_api::rollout::PlanStatus;

use super::cluster::{Cluster, Metadata, Pod};
use super::kubectl::Kubectl;
use super::terminal::{Confirmation, print_line};
use super::{status, why};

#[derive(Debug, clap::Args)]
pub struct Restart {
    /// Restart only the node with this ID
    #[arg(long, value_name = "ID")]
    node: Option<i32>,
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait_options: WaitOptions,
}

#[derive(Debug, clap::Args)]
pub struct Approve {
    #[command(flatten)]
    confirmation: Confirmation,
    #[command(flatten)]
    wait_options: WaitOptions,
}

#[derive(Debug, clap::Args)]
struct WaitOptions {
    /// Exit without waiting. The operator continues the restart, as it does after Ctrl-C
    #[arg(long)]
    no_wait: bool,
}

impl Restart {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        if cluster
            .status
            .conditions
            .iter()
            .any(|condition| condition.reason == PAUSED || condition.reason == PAUSING)
        {
            bail!(
                "KafkaCluster {} is hibernated; to start it, set spec.mode to running",
                cluster.metadata.name
            );
        }
        ensure_reconciled(cluster)?;
        if cluster.is_in_other_namespace {
            let Metadata { name, namespace, .. } = &cluster.metadata;
            self.confirmation.prompt(&format!("{name} is in another namespace, {namespace}. Restart it?"))?;
        }

        let mut pods = cluster.pods(kubectl)?;
        let mut target = cluster.reference();
        if let Some(id) = self.node {
            let node = cluster.status.nodes.iter().find(|node| node.id == id);
            let pod = node
                .with_context(|| format!("node {id} does not exist; `kubectl ottla status` lists the nodes"))?
                .pod();
            pods.retain(|candidate| candidate.metadata.name == pod);
            target = format!("pod/{pod}");
        }

        let requested_at = jiff::Timestamp::now().to_string();
        kubectl.run(&["annotate", "--overwrite", &target, &format!("{}={requested_at}", names::RESTART)])?;
        self.wait_options
            .watch_restart(kubectl, cluster, &pods, |plan| plan.restart.as_ref() == Some(&requested_at))
    }
}

impl Approve {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let plan = cluster.status.plan.as_ref().context("there is no restart plan to approve")?;
        print_line(status::format_plan(plan));
        self.confirmation.prompt("Approve this plan?")?;

        let nodes = cluster
            .status
            .nodes
            .iter()
            .filter(|node| plan.nodes.iter().any(|planned| planned.node == node.id));
        let planned = Vec::from_iter(nodes.map(|node| node.pod()));
        let mut pods = cluster.pods(kubectl)?;
        pods.retain(|pod| planned.contains(&pod.metadata.name));

        kubectl.run(&[
            "annotate",
            "--overwrite",
            &cluster.reference(),
            &format!("{}={}", names::APPROVE, plan.id),
        ])?;
        self.wait_options
            .watch_restart(kubectl, cluster, &pods, |current| current.approved || current.id != plan.id)
    }
}

impl WaitOptions {
    /// Prints progress until each of `old_pods` has been replaced by a ready pod. Fails if the rollout is
    /// blocked although the plan shows that the operator has processed our annotation (`is_acknowledged`).
    fn watch_restart(
        &self,
        kubectl: &Kubectl,
        cluster: &Cluster,
        old_pods: &[Pod],
        is_acknowledged: impl Fn(&PlanStatus) -> bool,
    ) -> anyhow::Result<()> {
        if self.no_wait {
            return Ok(());
        }

        let start = Instant::now();
        let mut last_line = String::new();
        loop {
            let pods = cluster.pods(kubectl)?;
            let current = cluster.reload(kubectl)?;
            let is_replaced = |old: &&Pod| {
                let pod = pods.iter().find(|pod| pod.metadata.name == old.metadata.name);
                pod.is_some_and(|pod| pod.metadata.uid != old.metadata.uid && pod.is_ready())
            };
            let restarted = old_pods.iter().filter(is_replaced).count();

            if let Some((_, rollout)) = current.blocked_rollout().filter(|(plan, _)| is_acknowledged(plan)) {
                bail!("the restart plan is blocked: {}", rollout.reason.as_deref().unwrap_or_default());
            }

            let step = why::findings(&current, &[]).first().map(why::Finding::headline).unwrap_or_default();
            let line = format!("{restarted} of {} restarted  {step}", old_pods.len());
            if line != last_line {
                print_line(format!("{:4} s  {}", start.elapsed().as_secs(), line.trim_end()));
                last_line = line;
            }

            if restarted == old_pods.len() {
                return Ok(());
            }
            ensure_reconciled(&current).context("the restart continues after the pause")?;
            std::thread::sleep(Duration::from_secs(2));
        }
    }
}

fn ensure_reconciled(cluster: &Cluster) -> anyhow::Result<()> {
    ensure!(
        !pauses_reconciliation(&cluster.metadata.annotations),
        "reconciliation of KafkaCluster {} is paused; to resume it, remove the annotation {}",
        cluster.metadata.name,
        names::PAUSE_RECONCILIATION
    );
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn a_restart_is_refused_while_reconciliation_is_paused() {
        for (value, is_refused) in [("true", true), ("yes", true), ("false", false)] {
            let cluster =
                json!({"metadata": {"annotations": {names::PAUSE_RECONCILIATION: value}}, "spec": {}});
            let result = ensure_reconciled(&Cluster::try_from(cluster).unwrap());
            assert_eq!(result.is_err(), is_refused, "{value}");
        }
    }
}
