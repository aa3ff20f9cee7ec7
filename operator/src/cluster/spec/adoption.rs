//! Validates `spec.adoption`, the in-place migration of an Apache Kafka cluster, against the PVCs. Also
//! resolves the listener names and addresses that the cluster keeps from before the migration.

use super::{Invalid, Node, ValidatedCluster};
use crate::cluster::observe::Observed;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::{AdoptedNode, Adoption, AdoptionPhase, Mode},
    names,
};

/// Rejects a spec that would treat an adopted PVC as missing, or replace a migrated node with an empty one.
pub(super) fn check(cluster: &KafkaCluster, nodes: &[Node], observed: &Observed) -> Result<(), Invalid> {
    let invalid = |reason| Err(Invalid::Spec { field: "spec.adoption".to_owned(), reason });
    let Some(adoption) = &cluster.spec.adoption else {
        return match observed.pvcs.iter().find(|pvc| pvc.annotations().contains_key(names::ADOPTED_AS)) {
            None => Ok(()),
            Some(claim) => invalid(format!(
                "is missing, but PVC {} was adopted: create the KafkaCluster from the manifest that you \
                 exported after the commit",
                claim.name_any()
            )),
        };
    };

    let is_inherited = |node: &Node| {
        let has_data =
            node.volumes.iter().all(|volume| volume.directory.formatted && volume.sub_path.is_some());
        has_data
            && adoption
                .node(&node.pool, node.id.0)
                .is_some_and(|adopted| adopted.controller_address.is_some() == node.is_controller())
    };
    let is_same = nodes.len() == adoption.nodes.len() && nodes.iter().all(is_inherited);
    if adoption.phase == AdoptionPhase::Migrating && !(is_same && cluster.spec.mode == Mode::Running) {
        return invalid(
            "nodes, roles, PVCs and spec.mode must stay as they are until the commit: undo the change"
                .to_owned(),
        );
    }

    Ok(())
}

/// Warns about an unfinished commit. The cluster is Ready, but may still lack its KafkaTopics and KafkaUsers.
pub(super) fn warning(cluster: &KafkaCluster) -> Option<String> {
    (cluster.spec.adoption.as_ref()?.phase == AdoptionPhase::Committing).then(|| {
        "spec.adoption: the commit is not finished; if it was interrupted, run kubectl ottla adopt --commit".to_owned()
    })
}

impl ValidatedCluster {
    /// The adoption, until it is committed.
    pub fn pending_adoption(&self) -> Option<&Adoption> {
        self.adoption.as_ref().filter(|adoption| adoption.is_pending())
    }

    /// The node's pre-migration settings, if it was adopted.
    pub fn adopted(&self, node: &Node) -> Option<&AdoptedNode> {
        self.adoption.as_ref()?.node(&node.pool, node.id.0)
    }

    /// Kafka's name of the controller listener.
    pub fn controller_listener(&self) -> &str {
        self.adoption.as_ref().map_or("CONTROLLER", |adoption| &adoption.controller_listener)
    }

    /// Kafka's name of the inter-broker listener.
    pub fn replication_listener(&self) -> &str {
        self.adoption.as_ref().map_or("REPLICATION", |adoption| &adoption.replication_listener)
    }

    /// The address under which other nodes know a controller.
    pub fn voter_address(&self, node: &Node) -> String {
        let old = self
            .pending_adoption()
            .and(self.adopted(node))
            .and_then(|adopted| adopted.controller_address.clone());
        old.unwrap_or_else(|| names::voter_address(&node.name, &self.namespace))
    }
}
