//! `kubectl ottla restore connectors`.

use anyhow::{Context as _, ensure};
use ottla_api::connect::names::RESUMED_ON;

use crate::cluster::Cluster;
use crate::kubectl::Kubectl;
use crate::terminal::{Confirmation, print_line};

#[derive(Debug, clap::Args)]
pub struct ResumeConnectors {
    #[command(flatten)]
    confirmation: Confirmation,
}

impl ResumeConnectors {
    pub fn run(self, kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
        let name = &cluster.metadata.name;
        let namespace = &cluster.metadata.namespace;
        ensure!(
            !cluster.is_in_other_namespace,
            "connectors write to other systems, so name the cluster's namespace with --namespace={namespace}"
        );
        let resource = kubectl.get(&cluster.reference())?.context("the cluster has been deleted")?;
        let cluster_id = ottla_api::json::text(&resource, "/status/clusterId");
        ensure!(!cluster_id.is_empty(), "KafkaCluster {name} has not started yet; run `kubectl ottla why`");

        self.confirmation.prompt(&format!(
            "Start the connectors of KafkaCluster {name} in namespace {namespace}, also those of its tenants? \
             They use their original Secrets, so no other workers may run them."
        ))?;
        kubectl.run(&[
            "annotate",
            "--overwrite",
            &cluster.reference(),
            &format!("{RESUMED_ON}={cluster_id}"),
        ])?;
        print_line(
            "The workers start now. To follow them: kubectl get kafkaconnectors --all-namespaces --watch",
        );
        Ok(())
    }
}
