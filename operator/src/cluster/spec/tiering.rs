//! Decides which object store a cluster's nodes use (docs/dev/decisions/0037).
//!
//! The applied store stays in effect while the requested one is unusable, or would separate the cluster from
//! its remote segments.

use super::{
    Invalid, Node, ValidatedCluster, configuration, enforcement,
    object_store::{AppliedStore, is_https_url},
};
use crate::{cluster::observe::Observed, digest::digest, fault_injection::Bug};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, names,
    reasons::{
        Reason,
        cluster::{STORE_CHANGE_REFUSED, STORE_UNUSABLE},
    },
};
use serde_json::json;
use std::{num::NonZeroU64, ops::RangeInclusive};

/// The broker property that enables tiered storage.
pub const ENABLE: &str = "remote.log.storage.system.enable";
/// The replication factor of [`INTERNAL_TOPICS`].
pub const REPLICAS: &str = "rlmm.config.remote.log.metadata.topic.replication.factor";
/// The `min.insync.replicas` of [`INTERNAL_TOPICS`].
pub const MIN_ISR: &str = "rlmm.config.remote.log.metadata.topic.min.isr";
/// The topics that brokers create for tiered storage.
pub const INTERNAL_TOPICS: [&str; 2] = ["__remote_log_metadata", "__ottla_store_claims"];
const PARTITIONS: &str = "rlmm.config.remote.log.metadata.topic.num.partitions";
const DEFAULT_PARTITIONS: &str = "50";
const UPLOAD_BUFFER_BYTES: RangeInclusive<u64> = (8 << 20)..=(2 << 30);
const TAKEOVER: &str = "ottla.remote.takeover";

/// Why the requested store is not applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StoreProblem {
    /// The `KafkaObjectStore` or one of its Secrets is missing or invalid.
    #[error("{field}.store: KafkaObjectStore {store}: {problem}")]
    Unusable {
        /// The field that refers to it.
        field: &'static str,
        /// Its name.
        store: String,
        /// The cause and the fix.
        problem: String,
    },
    /// The location would change.
    #[error(
        "spec.tieredStorage: cannot change the location from {from} to {to}, because {blocker}. The change \
         applies once no remote segments are left. To keep them, undo it, or copy all objects first (see \
         docs/operations/tiered-storage.md). Records that are not at the new location become unreadable if \
         you confirm it with the annotation {key}={id}",
        key = names::STORE_CHANGE
    )]
    ChangeRefused {
        /// The recorded location.
        from: String,
        /// The requested location.
        to: String,
        /// Why the recorded location may be needed.
        blocker: String,
        /// Identifies this change, so that a leftover annotation confirms no other.
        id: String,
    },
}

impl StoreProblem {
    /// The reason of `Degraded`.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Unusable { .. } => STORE_UNUSABLE,
            Self::ChangeRefused { .. } => STORE_CHANGE_REFUSED,
        }
    }
}

/// The inputs of [`resolve`].
pub struct StoreInputs {
    /// The store in the spec; `None` without `spec.tieredStorage`.
    pub requested: Result<Option<AppliedStore>, StoreProblem>,
    /// The store in `status.appliedStore`.
    pub applied: Option<AppliedStore>,
    /// The locations on the PVCs, which outlive the status.
    pub pvc_locations: Vec<String>,
    /// Whether a topic is tiered, or a node has the properties of a store.
    pub is_in_use: bool,
    /// The number of partitions of `__remote_log_metadata`, if that topic exists.
    pub metadata_partitions: Option<usize>,
    /// Why the cluster may have remote segments; `None` if it is known to have none.
    pub change_blocker: Option<String>,
}

/// The locations that the PVCs of the cluster's nodes record. Those of removed nodes may be out of date.
pub fn locations_on_pvcs(cluster: &ValidatedCluster, observed: &Observed) -> Vec<String> {
    let location = |claim: &PersistentVolumeClaim| {
        let location = claim.annotations().get(names::STORE_LOCATION)?;
        let (_, id) = names::pool_and_id(claim)?;
        cluster.nodes.iter().any(|node| node.id == id).then(|| location.clone())
    };
    observed.pvcs.iter().filter_map(location).collect()
}

/// Sets the store of `cluster`.
///
/// # Errors
/// The requested store cannot be applied and there is no other, or the spec contradicts the store.
pub fn resolve(
    cluster: &mut ValidatedCluster,
    resource: &KafkaCluster,
    inputs: StoreInputs,
) -> Result<(), Invalid> {
    let store = match (accepted_store(cluster, resource, &inputs), inputs.applied) {
        (Ok(store), _) => store,
        (Err(problem), None) => return Err(problem.into()),
        (Err(problem), applied) => {
            // The conditions show only the most urgent problem, and none during hibernation.
            cluster.warnings.push(problem.to_string());
            cluster.store_problem = Some(problem);
            applied
        }
    };
    let Some(store) = store else { return Ok(()) };

    check_service_accounts(cluster, &store)?;
    cluster.nodes.iter().try_for_each(|node| check_config(cluster, resource, node, property_conflict))?;
    inputs.metadata_partitions.into_iter().try_for_each(|count| check_partitions(cluster, count))?;

    for node in &mut cluster.nodes {
        // A changed store counts as a changed spec, so its rolling restart starts by itself.
        node.spec_digest = digest(&json!([node.spec_digest, node.is_broker().then_some(&store)]));
    }

    apply_takeover_annotation(cluster, resource);
    cluster.store = Some(store);
    Ok(())
}

fn accepted_store(
    cluster: &ValidatedCluster,
    resource: &KafkaCluster,
    inputs: &StoreInputs,
) -> Result<Option<AppliedStore>, StoreProblem> {
    let requested = inputs.requested.clone()?;
    let location = |store: &AppliedStore| store.location(cluster.cluster_id);
    let to = requested.as_ref().map_or_else(|| "no store".to_owned(), location);

    let mut recorded = inputs
        .applied
        .as_ref()
        .map_or_else(|| inputs.pvc_locations.clone(), |applied| vec![location(applied)]);
    if recorded.is_empty() && requested.is_some() && inputs.is_in_use {
        recorded.push("an unrecorded one".to_owned());
    }

    let from = recorded.first().filter(|_| !recorded.contains(&to)).cloned();
    let Some((from, blocker)) = from.zip(inputs.change_blocker.clone()) else { return Ok(requested) };

    let id = digest(&json!([from, to]));
    if resource.annotations().get(names::STORE_CHANGE) == Some(&id) || Bug::StoreChangeUnchecked.is_injected()
    {
        Ok(requested)
    } else {
        Err(StoreProblem::ChangeRefused { from, to, blocker, id })
    }
}

/// Checks that brokers with workload identity name a ServiceAccount.
///
/// # Errors
/// The first pool without one.
pub fn check_service_accounts(cluster: &ValidatedCluster, store: &AppliedStore) -> Result<(), Invalid> {
    let lacks_service_account = |node: &&Node| {
        let overridden = node
            .overrides
            .as_ref()
            .and_then(|template| template.spec.as_ref()?.service_account_name.as_ref());
        overridden.is_none() && node.pods.service_account.is_none()
    };
    match cluster
        .brokers()
        .find(lacks_service_account)
        .filter(|_| store.spec.credentials.workload_identity.is_some())
    {
        None => Ok(()),
        Some(node) => Err(Invalid::Spec {
            field: "spec.pods.serviceAccountName".to_owned(),
            reason: format!("the store uses workload identity, so pool {} needs a ServiceAccount", node.pool),
        }),
    }
}

/// Checks the broker properties in the config, the environment and the arguments of a node.
pub(super) fn check_config(
    cluster: &ValidatedCluster,
    resource: &KafkaCluster,
    node: &Node,
    find_conflict: fn(&str, Option<&str>) -> Option<&'static str>,
) -> Result<(), Invalid> {
    let common =
        cluster.config.iter().map(|(key, value)| (format!("spec.config[{key}]"), &**key, Some(&**value)));
    let node_properties = enforcement::node_settings(&resource.spec, node)
        .into_iter()
        .map(|setting| (setting.field, setting.key, setting.value));

    common.chain(node_properties).try_for_each(|(field, key, value)| {
        let key = enforcement::normalized(key);
        let value = value.filter(|value| !value.contains("${")).map(str::trim);
        let reason = find_conflict(key.trim_start_matches("cfg."), value);
        reason.map_or(Ok(()), |reason| Err(Invalid::Spec { field, reason: reason.to_owned() }))
    })
}

/// Why a property would redirect or disable the store, or keep a broker from starting.
fn property_conflict(key: &str, value: Option<&str>) -> Option<&'static str> {
    const PLUGINS: [&str; 4] = [
        "remote.log.storage.manager.class.name",
        "remote.log.storage.manager.impl.prefix",
        "remote.log.metadata.manager.class.name",
        "remote.log.metadata.manager.impl.prefix",
    ];
    match key.strip_prefix("rsm.config.").and_then(|key| check_tuning(key, value)) {
        Some(result) => result.err(),
        None => (key.starts_with("rsm.config.") || key == ENABLE || PLUGINS.contains(&key))
            .then_some("conflicts with the KafkaObjectStore of spec.tieredStorage: remove it"),
    }
}

/// Validates a tuning property that users may set in addition to a `KafkaObjectStore`. Returns `None` for any
/// other property.
pub(super) fn check_tuning(key: &str, value: Option<&str>) -> Option<Result<(), &'static str>> {
    let (is_valid, rule) = match key {
        "storage.attempt.timeout.ms" | "storage.operation.timeout.ms" => (
            value.is_none_or(|value| value.parse::<NonZeroU64>().is_ok()),
            "must be a positive number of milliseconds",
        ),
        "storage.aws.checksum.check.enabled" => {
            (value.is_none_or(|value| value.to_lowercase().parse::<bool>().is_ok()), "must be true or false")
        }
        "storage.upload.buffer.bytes" => (
            value.is_none_or(|value| {
                value.parse::<u64>().is_ok_and(|bytes| UPLOAD_BUFFER_BYTES.contains(&bytes))
            }),
            "must be between 8388608 and 2147483648",
        ),
        "storage.workload.identity.endpoint.url" => {
            (value.is_none_or(is_https_url), "must be an https:// URL")
        }
        _ => return None,
    };
    Some(if is_valid { Ok(()) } else { Err(rule) })
}

/// A broker that expects another number of partitions cannot find its remote segments.
fn check_partitions(cluster: &ValidatedCluster, count: usize) -> Result<(), Invalid> {
    let differs = |node: &&Node| {
        let value =
            configuration::all_properties(cluster, node).remove(PARTITIONS).unwrap_or(DEFAULT_PARTITIONS);
        value.trim().parse() != Ok(count)
    };
    let Some(node) = cluster.brokers().find(differs) else { return Ok(()) };
    let reason = format!("must be {count}, because __remote_log_metadata has that many partitions");
    Err(Invalid::Spec { field: configuration::field(node, PARTITIONS), reason })
}

/// Passes the annotation that takes over ownership of the bucket prefix to the brokers. The property is
/// dynamic, so it is reset when the annotation is removed.
fn apply_takeover_annotation(cluster: &mut ValidatedCluster, resource: &KafkaCluster) {
    let Some(value) = resource.annotations().get(names::STORE_TAKEOVER) else { return };

    let advice = match value.parse::<u64>() {
        Ok(number) => {
            cluster.config.insert(TAKEOVER.to_owned(), number.to_string());
            "remove it once the condition StoreFenced is False"
        }
        Err(_) => "ignored, because it is not the number from the condition StoreFenced",
    };
    cluster.warnings.push(format!("annotation {}: {advice}", names::STORE_TAKEOVER));
}
