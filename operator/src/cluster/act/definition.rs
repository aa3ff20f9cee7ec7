//! Passes the spec in effect on to the task that [stores the cluster's definition](crate::definition).

use crate::{
    cluster::spec::{ValidatedCluster, restore_limits},
    context::{Context, definition::DefinitionSource},
};
use kube::{Resource, ResourceExt};
use ottla_api::{KafkaCluster, KafkaClusterSpec};
use ottla_backup::protections::Protections;
use ottla_definition::portable::to_portable;
use serde_json::json;
use std::sync::Arc;

/// `spec` is the one that `cluster` was validated from.
pub fn publish(
    cluster: &ValidatedCluster,
    resource: &KafkaCluster,
    spec: &KafkaClusterSpec,
    context: &Context,
) {
    let source = cluster.backup.backup.as_ref().map(|backup| {
        let mut manifest = to_portable(&json!({
            "apiVersion": KafkaCluster::api_version(&()),
            "kind": KafkaCluster::kind(&()),
            "metadata": {"name": cluster.name, "labels": resource.labels(), "annotations": resource.annotations()},
            "spec": spec,
        }));
        ottla_api::json::set(&mut manifest, &["metadata", "namespace"], json!(cluster.namespace));
        ottla_api::json::set(&mut manifest, &["status", "clusterId"], json!(cluster.cluster_id.to_string()));

        let public_keys = backup.spec.public_keys.clone();
        let has_secrets = cluster.is_secured() && !public_keys.is_empty();
        let protections = Protections { has_secrets, ..restore_limits::of(cluster) };
        Arc::new(DefinitionSource { cluster: manifest, protections, public_keys })
    });

    context.clusters.update(&cluster.key(), |state| {
        if source.is_none() {
            state.definition_report = None;
        }
        state.definition_source = source;
    });
}
