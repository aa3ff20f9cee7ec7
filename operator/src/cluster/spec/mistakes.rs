//! Finds valid settings that are almost certainly mistakes, and with which a pod would not start. They are
//! not rejected, because a private registry can have any tag. Instead, they cause a warning, and no node
//! stops for them without approval.

use super::{Node, quantity};
use crate::cluster::observe::{Observed, find_by_name, pod};
use k8s_openapi::{
    api::core::v1::{Container, PodSpec},
    apimachinery::pkg::api::resource::Quantity,
};
use ottla_api::{KafkaCluster, names};

/// No broker starts with less memory or disk space.
const MIN_BYTES: u64 = 1 << 20;

/// The major versions of Apache Kafka that a Strimzi manifest can have.
const KAFKA_MAJOR_VERSIONS: [&str; 3] = ["2", "3", "4"];

/// A setting that is probably not what the user meant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LikelyMistake {
    /// The field, the problem and the fix.
    pub message: String,
    /// An existing node would stop for it.
    pub needs_approval: bool,
}

/// The likely mistakes in the spec.
pub fn find(cluster: &KafkaCluster, nodes: &[Node], observed: &Observed) -> Vec<LikelyMistake> {
    let mut all = Vec::from_iter(kafka_version(cluster, observed));
    for node in nodes {
        for mistake in tiny_amounts(cluster, node, observed) {
            match all.iter_mut().find(|known| known.message == mistake.message) {
                Some(known) => known.needs_approval |= mistake.needs_approval,
                None => all.push(mistake),
            }
        }
    }
    all
}

/// Strimzi's field of the same name is the version of Kafka.
fn kafka_version(cluster: &KafkaCluster, observed: &Observed) -> Option<LikelyMistake> {
    let version = cluster.spec.version.as_deref().filter(|version| is_kafka_version(version))?;
    let has_such_tag = |spec: &PodSpec| {
        let image = broker(spec).and_then(|container| container.image.as_deref());
        image.and_then(|image| image.rsplit_once(':')).is_some_and(|(_, tag)| is_kafka_version(tag))
    };

    let ready_pods = observed.pods.iter().filter(|pod| pod::is_ready(pod));
    if ready_pods.filter_map(|pod| pod.spec.as_ref()).any(has_such_tag) {
        return None;
    }

    let mut templates =
        observed.stateful_sets.iter().filter_map(|set| set.spec.as_ref()?.template.spec.as_ref());
    Some(LikelyMistake {
        message: format!(
            "spec.version: {version} looks like a version of Apache Kafka, but this field is the tag of \
             Ottla's image; remove it, or set a version of Ottla"
        ),
        needs_approval: !observed.stateful_sets.is_empty() && !templates.any(has_such_tag),
    })
}

fn is_kafka_version(version: &str) -> bool {
    version.split_once('.').is_some_and(|(major, rest)| {
        KAFKA_MAJOR_VERSIONS.contains(&major)
            && major != env!("CARGO_PKG_VERSION_MAJOR")
            && rest.split('.').all(|part| part.parse::<u8>().is_ok())
    })
}

/// `512m` is 0.512 bytes in Kubernetes, but 512 MiB for a JVM. As a request, it lets the pod start.
fn tiny_amounts(cluster: &KafkaCluster, node: &Node, observed: &Observed) -> Vec<LikelyMistake> {
    let Some(resources) = &node.resources else { return Vec::new() };
    let is_from_pool =
        cluster.spec.node_pools.iter().any(|pool| pool.name == node.pool && pool.resources.is_some());
    let parent = if is_from_pool { format!("spec.nodePools[{}]", node.pool) } else { "spec".to_owned() };
    let deployed = find_by_name(&observed.stateful_sets, &node.name)
        .and_then(|set| broker(set.spec.as_ref()?.template.spec.as_ref()?));

    let mut mistakes = Vec::new();
    for (part, amounts) in [("requests", &resources.requests), ("limits", &resources.limits)] {
        for name in ["memory", "ephemeral-storage"] {
            let Some(amount) = amounts.get(name).filter(|amount| is_tiny(amount)) else { continue };
            let is_overridden = node.container().is_some_and(|container| limit(container, name).is_some());
            let is_new = deployed.is_some_and(|container| !limit(container, name).is_some_and(is_tiny));
            mistakes.push(LikelyMistake {
                message: format!(
                    "{parent}.resources.{part}[{name}]: {} is less than 1Mi; use the suffix Mi or Gi (m \
                     means a thousandth of a byte)",
                    amount.0
                ),
                needs_approval: part == "limits" && is_new && !is_overridden,
            });
        }
    }
    mistakes
}

/// Zero means no request or no limit.
fn is_tiny(amount: &Quantity) -> bool {
    quantity::bytes(amount).is_some_and(|bytes| (1..MIN_BYTES).contains(&bytes))
}

fn limit<'a>(container: &'a Container, name: &str) -> Option<&'a Quantity> {
    container.resources.as_ref()?.limits.as_ref()?.get(name)
}

fn broker(spec: &PodSpec) -> Option<&Container> {
    spec.containers.iter().find(|container| container.name == names::BROKER_CONTAINER)
}
