//! Applies the user's pod settings to a rendered pod template. `podOverrides` are merged afterward.

use super::names;
use crate::cluster::spec::{Node, ValidatedCluster};
use k8s_openapi::api::core::v1::{
    Container, LocalObjectReference, PodSpec, PodTemplateSpec, Probe, TopologySpreadConstraint,
};
use ottla_api::pods::{ProbeSettings, Spread};

/// Applies `node.pods` to `template`.
pub fn apply(template: &mut PodTemplateSpec, cluster: &ValidatedCluster, node: &Node) {
    let details = &node.pods;
    let metadata = template.metadata.get_or_insert_default();
    metadata.labels.get_or_insert_default().extend(details.labels.clone());
    if !details.annotations.is_empty() {
        metadata.annotations.get_or_insert_default().extend(details.annotations.clone());
    }

    let Some(spec) = &mut template.spec else { return };
    apply_scheduling(spec, cluster, node);
    spec.service_account_name.clone_from(&details.service_account);
    let secret = |name: &String| LocalObjectReference { name: name.clone() };
    spec.image_pull_secrets = non_empty(details.pull_secrets.iter().map(secret).collect());
    if details.grace_period_seconds.is_some() {
        spec.termination_grace_period_seconds = details.grace_period_seconds;
    }

    let volumes = details.volumes.iter().map(|(volume, _)| volume.clone());
    spec.volumes.get_or_insert_default().extend(volumes);
    spec.containers
        .iter_mut()
        .filter(|c| c.name == names::BROKER_CONTAINER)
        .for_each(|c| configure_broker(c, node));
}

fn apply_scheduling(spec: &mut PodSpec, cluster: &ValidatedCluster, node: &Node) {
    let details = &node.pods;
    spec.node_selector = Some(details.node_selector.clone()).filter(|m| !m.is_empty());
    spec.tolerations = non_empty(details.tolerations.clone());
    spec.priority_class_name.clone_from(&details.priority_class);
    if let Some(affinity) = &details.affinity {
        spec.affinity = Some(affinity.clone()).filter(|a| *a != Default::default());
    }

    if let Some(spread) = &details.spread {
        let constraint = |setting: &Spread| TopologySpreadConstraint {
            max_skew: setting.max_skew,
            topology_key: setting.topology_key.clone(),
            when_unsatisfiable: setting.when_unsatisfiable.as_str().to_owned(),
            label_selector: Some(super::stateful_set::same_role_selector(cluster, node)),
            ..TopologySpreadConstraint::default()
        };
        spec.topology_spread_constraints = non_empty(spread.iter().map(constraint).collect());
    }
}

fn configure_broker(container: &mut Container, node: &Node) {
    let details = &node.pods;
    container.env.get_or_insert_default().extend(details.env.clone());
    container.volume_mounts.get_or_insert_default().extend(details.volumes.iter().map(|(_, m)| m.clone()));
    adjust_probe(&mut container.liveness_probe, details.liveness);
    adjust_probe(&mut container.readiness_probe, details.readiness);
}

fn adjust_probe(probe: &mut Option<Probe>, settings: ProbeSettings) {
    let Some(probe) = probe else { return };
    probe.initial_delay_seconds = settings.initial_delay_seconds.or(probe.initial_delay_seconds);
    probe.period_seconds = settings.period_seconds.or(probe.period_seconds);
    probe.timeout_seconds = settings.timeout_seconds.or(probe.timeout_seconds);
    probe.failure_threshold = settings.failure_threshold.or(probe.failure_threshold);
}

/// Kubernetes drops empty lists, so omit them to keep the applied and the stored object equal.
fn non_empty<T>(list: Vec<T>) -> Option<Vec<T>> {
    Some(list).filter(|list| !list.is_empty())
}

#[cfg(test)]
mod tests;
