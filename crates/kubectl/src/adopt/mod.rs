//! `kubectl ottla adopt`: migrates a running Strimzi or Bitnami cluster to Ottla in place. This module has
//! the options and prompts, and `ottla_adoption` has the procedure.

mod kafka;
mod platform;

use anyhow::{Context as _, bail, ensure};
use ottla_adoption::{AdoptionPlan, Procedure, SourceCluster, Timing, preflight};

use super::kubectl::Kubectl;
use super::terminal::{Confirmation, print_line, table};
use platform::KubectlPlatform;

#[derive(Debug, clap::Args)]
pub struct Adopt {
    /// strimzi/KAFKA or bitnami/RELEASE (required if the namespace has several)
    source: Option<SourceCluster>,
    /// Print the preflight result and the plan, and change nothing
    #[arg(long, group = "mode")]
    dry_run: bool,
    /// Give all nodes back to Strimzi or Helm
    #[arg(long, group = "mode")]
    rollback: bool,
    /// Take over topics and users, and delete the old resources. This cannot be undone
    #[arg(long, group = "mode")]
    commit: bool,
    /// Stop after adopting this many nodes
    #[arg(long, value_name = "COUNT", conflicts_with_all = ["rollback", "commit"])]
    nodes: Option<usize>,
    /// Adopt although partitions or the quorum are unavailable while a node restarts
    #[arg(long)]
    allow_downtime: bool,
    /// Seconds to wait for each step. A node that takes longer is given back
    #[arg(long, value_name = "SECONDS", default_value_t = 600)]
    timeout: u32,
    /// Seconds to wait after each node, for DNS caches to expire
    #[arg(long, value_name = "SECONDS", default_value_t = 60)]
    settle: u32,
    #[command(flatten)]
    confirmation: Confirmation,
}

impl Adopt {
    pub fn run(&self, kubectl: &Kubectl, name: Option<&str>) -> anyhow::Result<()> {
        let platform = KubectlPlatform::new(kubectl)?;
        let plan = match self.stored_plan(&platform, name)? {
            Some(plan) => plan,
            None if self.rollback || self.commit => {
                bail!("no such adoption is in progress; check --namespace")
            }
            None => self.preflight(&platform, name)?,
        };

        let timing = Timing { timeout: self.timeout, dns_cache_delay: self.settle };
        let procedure = Procedure { platform: &platform, plan: &plan, timing };
        let source = &plan.source;
        let name = plan.name();

        if self.rollback {
            self.confirmation
                .prompt(&format!("Give the nodes back to {source}, and delete KafkaCluster {name}?"))?;
            procedure.roll_back().context("the rollback is incomplete; run it again to resume")?;
            print_line(format!("{source} runs the cluster again"));
        } else if self.commit {
            self.confirmation.prompt(&format!("Delete the resources of {source}? This cannot be undone."))?;
            procedure.commit().context("not committed yet, and safe to run again")?;
            print_line(format!(
                "KafkaCluster {name} is committed. Replace the old manifests with the output of `kubectl ottla manifests`"
            ));
        } else {
            print_line(table(["NODE", "OLD POD", "NEW POD", "PVCS"], plan.node_summaries()));
            if !self.dry_run {
                self.confirmation
                    .prompt(&format!("Adopt {source} as KafkaCluster {name}, one node at a time?"))?;
                match procedure
                    .adopt(self.nodes.unwrap_or(usize::MAX))
                    .context("the adoption is incomplete")?
                {
                    0 => print_line(
                        "all nodes are adopted; check your applications, and then use --commit or --rollback",
                    ),
                    remaining => print_line(format!(
                        "{remaining} node(s) are left; run the command again, or use --rollback"
                    )),
                }
            }
        }
        Ok(())
    }

    fn stored_plan(
        &self,
        platform: &KubectlPlatform,
        name: Option<&str>,
    ) -> anyhow::Result<Option<AdoptionPlan>> {
        let mut plans = AdoptionPlan::load_all(platform)?;
        plans.retain(|plan| self.source.as_ref().is_none_or(|source| *source == plan.source));
        let sources = Vec::from_iter(plans.iter().map(|plan| plan.source.to_string())).join(", ");
        ensure!(plans.len() < 2, "several adoptions are in progress; name one of: {sources}");
        if let Some(other) = plans.iter().find(|plan| name.is_some_and(|name| name != plan.name())) {
            bail!("{sources} is already being adopted as KafkaCluster {}; omit --kafka", other.name());
        }
        Ok(plans.pop())
    }

    fn preflight(&self, platform: &KubectlPlatform, name: Option<&str>) -> anyhow::Result<AdoptionPlan> {
        let sources =
            self.source.clone().map_or_else(|| preflight::sources(platform), |source| Ok(vec![source]))?;
        let source = match &sources[..] {
            [] => bail!("found no Strimzi or Bitnami cluster; check --namespace"),
            [only] => only,
            all => bail!("name one of: {}", Vec::from_iter(all.iter().map(ToString::to_string)).join(", ")),
        };

        eprintln!("checking {source}");
        let name = name.map_or_else(|| source.default_cluster_name(), str::to_owned);
        let (plan, findings) = preflight::run(platform, source, &name).context("preflight failed")?;

        if findings.blockers.is_empty() {
            print_line(serde_yaml::to_string(&plan.cluster)?);
        }
        for (title, lines) in [
            ("note", &findings.warnings),
            ("downtime", &findings.downtime_reasons),
            ("refused", &findings.blockers),
        ] {
            for line in lines.iter() {
                print_line(format!("{title}: {line}"));
            }
        }

        ensure!(findings.blockers.is_empty(), "preflight failed, and nothing was changed");
        ensure!(
            findings.downtime_reasons.is_empty() || self.allow_downtime,
            "clients would be interrupted, so nothing was changed; add replicas, or use --allow-downtime"
        );
        Ok(plan)
    }
}
