//! Finds the workers that have outlived their `KafkaCluster`, so that its restore can keep them out.
//!
//! A worker retries its last offset commit until it exits. If that commit reaches a restored cluster, the
//! source skips the records that the restore has lost.

use crate::workers::{
    pod::{CLUSTER_NAME, CLUSTER_UID, qualified_cluster_name},
    template::group_id_of,
};
use k8s_openapi::api::core::v1::Pod;
use kube::{
    Api, Client, ResourceExt,
    api::ListParams,
    core::{DeserializeGuard, PartialObjectMeta},
};
use ottla_api::{
    KafkaCluster, KafkaUser,
    connect::names::{CONNECT, USER_DIRECTORY},
};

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

/// The principals with which a worker may log in, without `User:`. They are only as trustworthy as its
/// namespace.
///
/// # Errors
/// The pod or its `KafkaUser` cannot be read.
pub async fn usernames_of(
    worker: &PartialObjectMeta<Pod>,
    client: &Client,
) -> Result<Vec<String>, kube::Error> {
    let namespace = worker.namespace().unwrap_or_default();
    let pod = Api::<Pod>::namespaced(client.clone(), &namespace).get_opt(&worker.name_any()).await?;
    if let Some(secret) = pod.and_then(user_secret)
        && let Some(user) = Api::<DeserializeGuard<KafkaUser>>::namespaced(client.clone(), &namespace)
            .get_opt(&secret)
            .await?
        && let Ok(user) = user.0
    {
        return Ok(vec![user.username()]);
    }

    // A generated user is named after the group, and may have been deleted with its KafkaConnect.
    let group = group_id_of(worker.annotations());
    Ok(group.into_iter().flat_map(|group| [group.to_owned(), format!("CN={group}")]).collect())
}

fn user_secret(pod: Pod) -> Option<String> {
    let spec = pod.spec?;
    let mut mounts =
        spec.containers.into_iter().flat_map(|container| container.volume_mounts.unwrap_or_default());
    let mount = mounts.find(|mount| mount.mount_path == USER_DIRECTORY)?;
    spec.volumes?.into_iter().find(|volume| volume.name == mount.name)?.secret?.secret_name
}
