//! Finds the workers that have outlived their `KafkaCluster`, so that its restore can wait for them.
//!
//! A worker retries its last offset commit until it exits. If that commit reaches a restored cluster, the
//! source skips the records that the restore has lost.

use crate::workers::pod::{CLUSTER_NAME, CLUSTER_UID, qualified_cluster_name};
use k8s_openapi::api::core::v1::Pod;
use kube::{Api, Client, ResourceExt, api::ListParams, core::PartialObjectMeta};
use ottla_api::{KafkaCluster, connect::names::CONNECT};

/// The pods of workers that were created for an earlier cluster with the same name.
/// `scopes` are the namespaces to search, where `None` stands for all.
///
/// # Errors
/// The pods cannot be listed.
pub async fn find_old_workers(
    cluster: &KafkaCluster,
    scopes: &[Option<String>],
    client: &Client,
) -> Result<Vec<PartialObjectMeta<Pod>>, kube::Error> {
    let name = qualified_cluster_name(&cluster.namespace().unwrap_or_default(), &cluster.name_any());

    let mut workers = Vec::new();
    for scope in scopes {
        let pods = match scope {
            Some(namespace) => Api::<Pod>::namespaced(client.clone(), namespace),
            None => Api::all(client.clone()),
        };
        for pod in pods.list_metadata(&ListParams::default().labels(CONNECT)).await? {
            let annotation = |key| pod.annotations().get(key);
            if annotation(CLUSTER_NAME) == Some(&name) && annotation(CLUSTER_UID) != cluster.uid().as_ref() {
                workers.push(pod);
            }
        }
    }
    Ok(workers)
}
