//! Reads the current state: one cluster's objects, selected by label, and the StorageClasses for checking its
//! PVCs.

pub mod backup;
pub mod bound_ports;
pub mod deployed;
pub mod drill;
mod inherited;
pub mod kafka_state;
pub mod last_served;
pub mod pod;
pub mod pod_events;
mod racks;
pub mod resource;
pub mod rollout_restart;

use crate::{
    clock,
    context::{Context, PodIds},
    kube_nodes::KubeNodes,
    triggers::ClusterKey,
};
pub use inherited::InheritedServices;
use jiff::Timestamp;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
    storage::v1::StorageClass,
};
pub use kafka_state::KafkaState;
use kube::{
    Api, Client, Resource, ResourceExt, api::ListParams, core::NamespaceResourceScope,
    runtime::reflector::Lookup,
};
use ottla_api::{KafkaCluster, names};
use ottla_backup::state::{self, HoldReason};
use serde::de::DeserializeOwned;
use std::{
    collections::{BTreeMap, BTreeSet},
    fmt::Debug,
};

/// The observed Kubernetes state of one cluster.
#[derive(Clone, Debug, Default)]
pub struct Observed {
    /// The nodes' PVCs, including those retained from an earlier cluster with the same name.
    pub pvcs: Vec<PersistentVolumeClaim>,
    /// The names of PVCs that have the cluster's label but are not named after one of its nodes.
    pub foreign_pvcs: Vec<String>,
    /// The Services that the operator has rendered.
    pub services: Vec<Service>,
    /// The Services kept from before an adoption (in-place migration).
    pub inherited: InheritedServices,
    /// The nodes' ConfigMaps. Excludes the ConfigMap that records the topics.
    pub config_maps: Vec<ConfigMap>,
    /// The ConfigMap with the last spec that passed all checks.
    pub last_valid_spec: Option<ConfigMap>,
    /// One per node.
    pub stateful_sets: Vec<StatefulSet>,
    /// StatefulSets that were deleted although their nodes were not removed, rebuilt from their snapshots.
    pub deleted_stateful_sets: Vec<StatefulSet>,
    /// One PDB per node.
    pub pdbs: Vec<PodDisruptionBudget>,
    /// The NetworkPolicies for nodes and listeners.
    pub network_policies: Vec<NetworkPolicy>,
    /// All pods, running or not.
    pub pods: Vec<Pod>,
    /// By pod name, why the pod cannot be created or started.
    pub pod_failures: BTreeMap<String, String>,
    /// The StorageClasses. They are read only while a PVC is unbound, and if the operator has permission.
    pub storage_classes: Option<StorageClasses>,
    /// The Kubernetes nodes, if the operator has permission to read them.
    pub kube_nodes: Option<KubeNodes>,
    /// By node ID, the rack that each broker last registered with. `None` if it had no rack.
    pub registered_racks: BTreeMap<i32, Option<String>>,
    /// Why the brokers of a new cluster wait for the user's decision.
    pub hold: Option<(HoldReason, String)>,
    /// Whether the status reports such a hold. Unlike `hold`, it needs no connection to the brokers.
    pub reports_hold: bool,
    /// Whether the brokers are known to have neither served a client nor begun a restore.
    pub has_never_served: bool,
    /// How the pods' user and group IDs are assigned on this platform.
    pub pod_ids: PodIds,
    /// The time of the observation.
    pub at: Timestamp,
}

/// The storage classes of the Kubernetes cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StorageClasses {
    /// All names.
    pub names: BTreeSet<String>,
    /// Whether one is the default.
    pub has_default: bool,
}

impl StorageClasses {
    /// Whether a PVC with this class can be provisioned. `None` asks for the default class.
    pub fn provides(&self, class: Option<&str>) -> bool {
        class.map_or(self.has_default, |class| self.names.contains(class))
    }
}

/// Reads the current state of a cluster.
///
/// # Errors
/// The first request that fails.
pub async fn observe(cluster: &KafkaCluster, context: &Context) -> Result<Observed, kube::Error> {
    let client = context.writer.client();
    let kube_nodes = context.kube_nodes.current().await;
    let namespace = cluster.metadata.namespace.as_deref().unwrap_or_default();
    let name = cluster.metadata.name.as_deref().unwrap_or_default();

    let (pvcs, services, config_maps, stateful_sets, pdbs, network_policies, pods) = futures::join!(
        list(client, namespace, name),
        list(client, namespace, name),
        list::<ConfigMap>(client, namespace, name),
        list(client, namespace, name),
        list(client, namespace, name),
        list(client, namespace, name),
        list(client, namespace, name),
    );

    // Check the results in a fixed order, so that the reported error is deterministic.
    let pvcs = pvcs?;
    let mut services = services?;
    let mut config_maps = config_maps?;
    let inherited = InheritedServices::extract(name, &mut services, &mut config_maps);
    let stateful_sets = stateful_sets?;
    let pdbs = pdbs?;
    let network_policies = network_policies?;
    let pods = pods?;

    let belongs_to_cluster = |claim: &PersistentVolumeClaim| is_pvc_of(cluster, claim);
    let (pvcs, foreign): (Vec<_>, Vec<_>) = pvcs.into_iter().partition(belongs_to_cluster);
    let foreign_pvcs = foreign.iter().map(ResourceExt::name_any).collect();

    let unbound = |claim: &PersistentVolumeClaim| {
        claim.status.as_ref().and_then(|s| s.phase.as_deref()) != Some("Bound")
    };
    let storage_classes = if pvcs.is_empty() || pvcs.iter().any(unbound) {
        ignore_forbidden(storage_classes(client).await)?
    } else {
        None
    };

    let topics_map_name = names::topic_record(name);
    let spec = names::last_valid_spec(name);
    let last_valid_spec = find_by_name(&config_maps, &spec).cloned();
    let config_maps: Vec<_> =
        config_maps.into_iter().filter(|m| ![&topics_map_name, &spec].contains(&&m.name_any())).collect();
    let owner = cluster.metadata.uid.as_deref().unwrap_or_default();
    let deleted_stateful_sets = last_served::deleted_stateful_sets(owner, &config_maps, &stateful_sets);

    let at = clock::now();
    let mut pod_failures = context.clusters.update(&ClusterKey::of(cluster), |state| {
        pod_events::overdue_pods(&mut state.missing_pods, &stateful_sets, &pods, at)
    });
    pod_failures.extend(pod_events::read(client, namespace, &stateful_sets, &pods, at).await?);

    let image = context.metadata.image(&ClusterKey::of(cluster));
    let mut conditions = cluster.status.iter().flat_map(|status| &status.conditions);
    Ok(Observed {
        pvcs,
        foreign_pvcs,
        services,
        inherited,
        config_maps,
        last_valid_spec,
        stateful_sets,
        deleted_stateful_sets,
        pdbs,
        network_policies,
        pods,
        pod_failures,
        storage_classes,
        kube_nodes,
        registered_racks: racks::registered(cluster, context),
        hold: image.as_deref().and_then(state::hold),
        reports_hold: conditions.any(|it| ottla_api::conditions::reports_hold(&it.type_, &it.reason)),
        has_never_served: image.as_deref().is_some_and(state::has_never_served),
        pod_ids: context.pod_ids,
        at,
    })
}

/// Whether the PVC belongs to a node of the cluster. A clone of an adopted PVC has the same annotations, so
/// the name is also checked against `spec.adoption`.
fn is_pvc_of(cluster: &KafkaCluster, claim: &PersistentVolumeClaim) -> bool {
    let name = names::canonical_pvc_name(claim);
    let Some((volume, pool, id)) = names::parse_pvc_name(&cluster.name_any(), &name) else { return false };
    cluster.spec.adoption.as_ref().is_none_or(|adoption| {
        let adopted = adoption.node(&pool, id.0).and_then(|node| node.volume(volume));
        *adopted.map_or(&name, |volume| &volume.claim) == claim.name_any()
    })
}

pub(super) async fn list<K>(client: &Client, namespace: &str, cluster: &str) -> Result<Vec<K>, kube::Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Lookup + Clone + Debug + DeserializeOwned,
{
    let parameters = ListParams::default().labels(&names::cluster_selector(cluster));
    Ok(Api::namespaced(client.clone(), namespace).list(&parameters).await?.items)
}

/// Maps 403 Forbidden to `None`. An operator that is restricted to certain namespaces cannot read
/// cluster-scoped resources.
///
/// # Errors
/// Any other error.
pub fn ignore_forbidden<T>(response: Result<T, kube::Error>) -> Result<Option<T>, kube::Error> {
    match response {
        Ok(response) => Ok(Some(response)),
        Err(kube::Error::Api(status)) if status.code == 403 => {
            tracing::debug!(
                message = status.message,
                "no permission to read a cluster-scoped resource; continuing without it"
            );
            Ok(None)
        }
        Err(error) => Err(error),
    }
}

/// Treats a name that no object can have, such as `namespace/name` in a spec, as that of a missing object.
///
/// # Errors
/// Any other error.
pub fn ignore_invalid_name<T>(response: Result<Option<T>, kube::Error>) -> Result<Option<T>, kube::Error> {
    match response {
        Err(kube::Error::BuildRequest(kube::core::request::Error::Validation(_))) => Ok(None),
        response => response,
    }
}

/// Lists the StorageClasses.
///
/// # Errors
/// The request fails.
pub async fn storage_classes(client: &Client) -> Result<StorageClasses, kube::Error> {
    const DEFAULT: &str = "storageclass.kubernetes.io/is-default-class";
    let classes = Api::<StorageClass>::all(client.clone()).list(&ListParams::default()).await?;
    let has_default = classes
        .iter()
        .any(|c| c.metadata.annotations.as_ref().and_then(|a| a.get(DEFAULT)).is_some_and(|v| v == "true"));
    let names = classes.into_iter().filter_map(|c| c.metadata.name).collect();
    Ok(StorageClasses { names, has_default })
}

/// The API for a resource kind in `namespace`, or in all namespaces.
pub(crate) fn api<K>(client: &Client, namespace: Option<&str>) -> Api<K>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope>,
{
    match namespace {
        Some(namespace) => Api::namespaced(client.clone(), namespace),
        None => Api::all(client.clone()),
    }
}

/// The object with this name.
pub fn find_by_name<'a, K: Resource>(objects: &'a [K], name: &str) -> Option<&'a K> {
    objects.iter().find(|object| object.meta().name.as_deref() == Some(name))
}
