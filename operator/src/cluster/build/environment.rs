//! The environment variables of a node's containers.

use super::{names, security, stateful_set::TERMINATION_GRACE_SECONDS};
use crate::cluster::spec::{Node, ValidatedCluster, configuration};
use k8s_openapi::api::core::v1::{
    ConfigMapKeySelector, EnvVar, EnvVarSource, ObjectFieldSelector, PodTemplateSpec,
};
use ottla_api::cluster::{ListenerType, TopologyKey};
use ottla_config::RackFile;

/// The variables of the broker container.
pub(super) fn of_broker(cluster: &ValidatedCluster, node: &Node) -> Vec<EnvVar> {
    let host_ip = from_field(names::HOST_IP, "status.hostIP".to_owned());
    let advertises_pod_ip =
        node.is_broker() && cluster.listeners.iter().any(|l| l.type_ == ListenerType::PodIp);
    let pod_ip = advertises_pod_ip.then(|| from_field(names::POD_IP, "status.podIP".to_owned()));
    let security = EnvVar {
        name: names::SECURITY_PATH.to_owned(),
        value: Some(security::path(names::SECURITY_FILE)),
        ..EnvVar::default()
    };
    let advertised = from_config_map(node, names::ADVERTISED_LISTENERS, names::ADDRESSES);

    // Services rely on the pod's port names. Its ConfigMap changes before the pod is replaced, and a
    // container that restarts meanwhile must not bind other listeners to those ports.
    let listeners = node.is_broker().then(|| EnvVar {
        name: names::LISTENERS.to_owned(),
        value: Some(super::properties::bound_listeners(cluster, node)),
        ..EnvVar::default()
    });

    // Half of the grace period is for waiting while other nodes still need this broker, and half for closing
    // its logs.
    let is_configured = configuration::all_properties(cluster, node).contains_key("ottla.stop.patience.ms");
    let shutdown_delay = (node.is_broker() && !is_configured).then(|| EnvVar {
        name: names::SHUTDOWN_DELAY_TIMEOUT.to_owned(),
        value: Some((grace_seconds(node) * 500).to_string()),
        ..EnvVar::default()
    });

    // Kubernetes 1.35 copies the topology label from the Kubernetes node to the pod at scheduling. Without
    // the label, the variable is empty.
    let rack = cluster.rack.filter(|_| node.is_broker());
    let rack = rack.map(|label| from_field(names::RACK, format!("metadata.labels['{}']", label.as_str())));

    [host_ip]
        .into_iter()
        .chain(pod_ip)
        .chain([cluster_id(cluster), advertised, security])
        .chain(listeners)
        .chain(shutdown_delay)
        .chain(rack)
        .collect()
}

/// Tells the broker where to find its rack if the pod lacks the topology label. The variables are not part of
/// the digest, so that they restart no pod.
pub(super) fn add_rack_file(template: &mut PodTemplateSpec, key: TopologyKey) {
    let mut containers = template.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    let Some(broker) = containers.find(|container| container.name == names::BROKER_CONTAINER) else { return };

    let path = EnvVar {
        name: RackFile::PATH_VARIABLE.to_owned(),
        value: Some(format!("{}/{}", names::CONFIG_DIRECTORY, key.rack_file())),
        ..EnvVar::default()
    };
    let host = from_field(RackFile::HOST_VARIABLE, "spec.nodeName".to_owned());
    broker.env.get_or_insert_default().extend([path, host]);
}

/// Removes the variable that repeats the property `listeners`, and that pods of release 0.3.0 lack.
pub fn remove_listeners_variable(template: &mut PodTemplateSpec) {
    let containers = template.spec.iter_mut().flat_map(|spec| &mut spec.containers);
    for broker in containers.filter(|container| container.name == names::BROKER_CONTAINER) {
        broker.env.iter_mut().for_each(|env| env.retain(|variable| variable.name != names::LISTENERS));
    }
}

/// If the controllers use ephemeral storage, the cluster ID changes whenever they all start empty. It is then
/// read from a pod annotation instead of being part of the template.
pub(super) fn cluster_id(cluster: &ValidatedCluster) -> EnvVar {
    if cluster.has_ephemeral_quorum() {
        return from_annotation(names::CLUSTER_ID_ENV, names::CLUSTER_ID);
    }
    EnvVar {
        name: names::CLUSTER_ID_ENV.to_owned(),
        value: Some(cluster.cluster_id.to_string()),
        ..EnvVar::default()
    }
}

/// A variable from the node's ConfigMap, so that its value can change between starts.
pub(super) fn from_config_map(node: &Node, name: &str, key: &str) -> EnvVar {
    let source = ConfigMapKeySelector { name: node.name.clone(), key: key.to_owned(), optional: None };
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource { config_map_key_ref: Some(source), ..EnvVarSource::default() }),
        ..EnvVar::default()
    }
}

fn from_field(name: &str, path: String) -> EnvVar {
    EnvVar {
        name: name.to_owned(),
        value_from: Some(EnvVarSource {
            field_ref: Some(ObjectFieldSelector { field_path: path, api_version: None }),
            ..EnvVarSource::default()
        }),
        ..EnvVar::default()
    }
}

pub(super) fn from_annotation(name: &str, key: &str) -> EnvVar {
    from_field(name, format!("metadata.annotations['{key}']"))
}

/// How long the node's pod may take to stop.
fn grace_seconds(node: &Node) -> i64 {
    let overrides = node.overrides.as_ref().and_then(|template| template.spec.as_ref());
    let configured =
        overrides.and_then(|spec| spec.termination_grace_period_seconds).or(node.pods.grace_period_seconds);
    configured.unwrap_or(TERMINATION_GRACE_SECONDS)
}
