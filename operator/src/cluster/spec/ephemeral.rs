//! Validates pools with ephemeral storage (docs/operations/ephemeral-storage.md).
//!
//! Data on a PVC never depends on an `emptyDir`. So either all nodes are ephemeral, or all brokers are, and
//! the controllers are persistent.

use super::{
    Invalid, Node, NodeVolume, ValidatedCluster,
    identity::{Directory, RemovalPhase},
    quantity,
};
use crate::cluster::observe::{Observed, pod};
use k8s_openapi::{
    api::{apps::v1::StatefulSet, core::v1::EmptyDirVolumeSource},
    apimachinery::pkg::api::resource::Quantity,
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaClusterSpec,
    cluster::{Mode, NodePool, Role},
    ids::{ClusterId, Uuid},
    names,
};
use std::borrow::Cow;

impl ValidatedCluster {
    /// Whether the metadata log is on ephemeral storage. All other data then is too.
    pub fn has_ephemeral_quorum(&self) -> bool {
        self.controllers().any(|node| node.ephemeral.is_some())
    }

    /// Whether the partitions are on ephemeral storage.
    pub fn has_ephemeral_brokers(&self) -> bool {
        self.brokers().any(|node| node.ephemeral.is_some())
    }
}

/// Rejects combinations in which ephemeral storage would endanger data that is meant to last.
pub(super) fn check(cluster: &KafkaCluster, observed: &Observed) -> Result<(), Invalid> {
    if let Some(pool) = cluster.spec.node_pools.iter().find(|pool| pool.storage.is_ephemeral()) {
        check_pools(&cluster.spec)?;
        check_features(&cluster.spec, pool)?;
        check_leftover_pvcs(cluster, observed, pool)?;
    }
    check_running_nodes(cluster, observed)
}

fn invalid(pool: &str, field: &str, reason: String) -> Result<(), Invalid> {
    Err(Invalid::Spec { field: format!("spec.nodePools[{pool}].storage.{field}"), reason })
}

fn has_ephemeral(spec: &KafkaClusterSpec, role: Role) -> bool {
    spec.node_pools.iter().any(|pool| pool.storage.is_ephemeral() && pool.roles.contains(&role))
}

fn check_pools(spec: &KafkaClusterSpec) -> Result<(), Invalid> {
    for pool in &spec.node_pools {
        let size = empty_dir_source(pool).and_then(|empty_dir| empty_dir.size_limit);
        if size.is_some_and(|size| quantity::bytes(&size).is_none_or(|bytes| bytes == 0)) {
            return invalid(&pool.name, "size", "must be a size greater than zero, such as 2Gi".to_owned());
        }

        let danger = if pool.storage.is_ephemeral() {
            continue;
        } else if has_ephemeral(spec, Role::Controller) {
            "its data would depend on the metadata of ephemeral controllers"
        } else if pool.roles.contains(&Role::Broker) {
            "its partitions could move to ephemeral brokers"
        } else {
            continue;
        };
        let reason = format!(
            "is persistent, but {danger}: use one type for all pools, or persistent controller-only pools \
             with ephemeral broker-only pools"
        );
        return invalid(&pool.name, "type", reason);
    }

    Ok(())
}

fn check_features(spec: &KafkaClusterSpec, pool: &NodePool) -> Result<(), Invalid> {
    let features = [
        (spec.mode == Mode::Hibernated, "spec.mode", "hibernation would delete the data"),
        (spec.tiered_storage.is_some(), "spec.tieredStorage", "requires persistent storage"),
        (spec.backup.is_some(), "spec.backup", "requires persistent storage"),
        (spec.restore.is_some(), "spec.restore", "requires persistent storage"),
        (spec.adoption.is_some(), "spec.adoption", "requires persistent storage"),
    ];
    let Some((_, field, why)) = features.into_iter().find(|(is_used, ..)| *is_used) else { return Ok(()) };
    let reason = format!("{why} (pool {} is ephemeral): remove the field", pool.name);
    Err(Invalid::Spec { field: field.to_owned(), reason })
}

/// Rejects PVCs left by an earlier cluster or a removed pool, which the CRD's validation rules cannot see.
fn check_leftover_pvcs(cluster: &KafkaCluster, observed: &Observed, pool: &NodePool) -> Result<(), Invalid> {
    let is_persistent = |name: &str| {
        cluster.spec.node_pools.iter().any(|pool| pool.name == name && !pool.storage.is_ephemeral())
    };
    for claim in &observed.pvcs {
        let owner = names::parse_pvc_name(&cluster.name_any(), &names::canonical_pvc_name(claim));
        if !owner.is_some_and(|(_, name, _)| is_persistent(&name)) {
            let reason = format!(
                "is ephemeral, but PVC {} has persistent data of this cluster: restore its pool, give the \
                 KafkaCluster another name, or delete the PVC once its data is no longer needed",
                claim.name_any()
            );
            return invalid(&pool.name, "type", reason);
        }
    }

    Ok(())
}

/// Rejects a change of storage type. The CRD's rules miss it if a pool is replaced in two edits, and the
/// operator rejected the first.
fn check_running_nodes(cluster: &KafkaCluster, observed: &Observed) -> Result<(), Invalid> {
    for set in observed.stateful_sets.iter().filter(|set| pod::template_has_role(set, names::EPHEMERAL)) {
        let role =
            if pod::template_has_role(set, names::CONTROLLER) { Role::Controller } else { Role::Broker };
        if !has_ephemeral(&cluster.spec, role) {
            let pool = set.labels().get(names::POOL).map_or("", String::as_str);
            let reason = format!(
                "node {} is ephemeral, and the type cannot be changed: undo the change, or create another \
                 KafkaCluster",
                set.name_any()
            );
            return invalid(pool, "type", reason);
        }
    }

    Ok(())
}

/// The StatefulSets that record node IDs. An ephemeral node has no PVC, so its deleted set counts too.
pub(super) fn known_sets(observed: &Observed) -> Cow<'_, [StatefulSet]> {
    let mut sets = Cow::from(&observed.stateful_sets);
    for set in
        observed.deleted_stateful_sets.iter().filter(|set| pod::template_has_role(set, names::EPHEMERAL))
    {
        sets.to_mut().push(set.clone());
    }
    sets
}

/// The ID that the pods of an ephemeral quorum were formatted with. The status can still have an older one.
pub(super) fn cluster_id(nodes: &[Node], observed: &Observed) -> Option<ClusterId> {
    if nodes.iter().any(|node| node.ephemeral.is_none()) {
        return None;
    }
    let mut pods = observed.pods.iter().filter(|candidate| pod::may_hold_data(candidate));
    pods.find_map(|pod| pod.annotations().get(names::CLUSTER_ID)?.parse().ok())
}

pub(super) fn empty_dir_source(pool: &NodePool) -> Option<EmptyDirVolumeSource> {
    let size_limit = pool.storage.size.clone().map(Quantity);
    pool.storage.is_ephemeral().then_some(EmptyDirVolumeSource { size_limit, medium: None })
}

/// The only volume of an ephemeral node. Every pod formats its own, so there is no directory to track.
pub(super) fn volume() -> NodeVolume {
    let directory = Directory { id: Uuid::default(), formatted: true, removal: RemovalPhase::No };
    NodeVolume {
        id: 0,
        size: Quantity::default(),
        class: None,
        requested_class: None,
        pvc_name: String::new(),
        sub_path: None,
        directory,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, ephemeral_cluster, initial_pvcs, observed_running, validated};

    #[test]
    fn the_type_of_existing_nodes_cannot_change() {
        let persistent = cluster(|_| {});
        let ephemeral = ephemeral_cluster(1);
        let retained = Observed { pvcs: initial_pvcs(&persistent), ..Observed::default() };
        let error = validated(&ephemeral, &retained).unwrap_err().to_string();
        assert!(error.contains("PVC data-0-demo-main-0 has persistent data"), "{error}");
        let error = validated(&persistent, &observed_running(&ephemeral)).unwrap_err().to_string();
        assert!(error.contains("node demo-main-0 is ephemeral"), "{error}");
    }

    #[test]
    fn a_node_keeps_its_id_when_its_stateful_set_is_deleted() {
        let deleted_stateful_sets = observed_running(&ephemeral_cluster(3)).stateful_sets.split_off(2);
        let observed = Observed { deleted_stateful_sets, ..Observed::default() };
        assert_eq!(validated(&ephemeral_cluster(1), &observed).unwrap().nodes[0].id.0, 2);
    }

    #[test]
    fn a_new_size_limit_is_a_requested_change() {
        let mut cluster = ephemeral_cluster(1);
        let before = observed_running(&cluster);
        cluster.spec.node_pools[0].storage.size = Some("2Gi".to_owned());
        let after = observed_running(&cluster);
        let volume = serde_json::json!(after.pods[0])["spec"]["volumes"][0].clone();
        assert_eq!(volume, serde_json::json!({"name": "data-0", "emptyDir": {"sizeLimit": "2Gi"}}));
        let spec_digest =
            |observed: &Observed| observed.stateful_sets[0].annotations()[names::SPEC_DIGEST].clone();
        assert!(after.pvcs.is_empty() && spec_digest(&before) != spec_digest(&after));
    }
}
