//! Manages the pre-migration Services once an adoption (in-place migration) is committed, and repairs them
//! from copies saved in a ConfigMap.
//!
//! They get the cluster's labels, so that the operator watches them and Helm no longer manages them. They get
//! no owner reference: like the PVCs, they must survive if the KafkaCluster is recreated.

use super::{is_adopted_by, ports, warn_if_rejected};
use crate::{
    cluster::{build, observe::InheritedServices, spec::ValidatedCluster},
    write::{WriteError, Writer, failed},
};
use k8s_openapi::api::core::v1::{ConfigMap, Service};
use kube::{
    Api, ResourceExt,
    api::{ListParams, ObjectMeta},
};
use ottla_api::{cluster::Adoption, names};
use serde_json::{Value, json};
use std::collections::BTreeMap;

const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
/// Prefixes of the annotations that do not belong on a new object.
const SKIPPED_ANNOTATION_PREFIXES: [&str; 3] =
    ["kubectl.kubernetes.io/", "meta.helm.sh/", "ottla.dev/adoption-write"];

type ServicesByName = BTreeMap<String, Service>;

/// Returns warnings. Makes no request while all Services are intact.
pub(super) async fn maintain(
    cluster: &ValidatedCluster,
    adoption: &Adoption,
    observed: &InheritedServices,
    writer: &Writer,
) -> Result<Vec<String>, WriteError> {
    let mut copies = read_copies(observed);
    let live = read_live(cluster, adoption, observed, &copies, writer).await?;

    let mut warnings = Vec::new();
    let mut patches = Vec::new();
    let mut closed = Vec::new();
    for (name, service) in &live {
        if is_adopted_by(service, cluster) {
            let mut copy = updated_copy(&cluster.name, service, copies.get(name));
            match ports::follow_listeners(&mut copy, &cluster.listeners, &cluster.listener_changes.old) {
                ports::Fate::Kept => {
                    patches.extend(repair(service, &copy).map(|patch| (name, patch)));
                    copies.insert(name.clone(), copy);
                }
                ports::Fate::Closed => {
                    closed.push(service);
                    copies.remove(name);
                }
            }
        } else if service.labels().get(names::CLUSTER) == Some(&cluster.name)
            && service.owner_references().is_empty()
        {
            // The user has released it by removing the annotation.
            patches.push((name, json!({"metadata": {"labels": {(names::CLUSTER): null, MANAGED_BY: null}}})));
            copies.remove(name);
        } else {
            warnings.push(format!(
                "spec.adoption: Service {name} was replaced, and may not lead to the brokers; delete it, and \
                 the operator restores the old one"
            ));
        }
    }

    // Save the copies first, because patching replaces the old labels by which a Service is recognized.
    warnings.extend(warn_if_rejected(write_copies(cluster, observed, &copies, writer).await)?);
    for service in closed {
        let uid = service.uid().unwrap_or_default();
        let result = writer.delete::<Service>(&cluster.namespace, &service.name_any(), uid).await;
        warnings.extend(warn_if_rejected(result)?);
    }
    for (name, patch) in patches {
        let result = writer.patch_if_exists::<Service>(&cluster.namespace, name, &patch).await;
        warnings.extend(warn_if_rejected(result)?);
    }
    for (name, copy) in &copies {
        if !live.contains_key(name) {
            tracing::warn!(cluster = cluster.name, service = name, "re-creating a deleted inherited Service");
            let service = updated_copy(&cluster.name, copy, None);
            warnings.extend(warn_if_rejected(writer.apply_new(&cluster.namespace, &service).await)?);
        }
    }
    Ok(warnings)
}

/// Reads the saved copies. An unparsable copy is skipped, and later recreated from its Service.
fn read_copies(observed: &InheritedServices) -> ServicesByName {
    let texts = observed.config_map.iter().flat_map(|map| &map.data).flat_map(BTreeMap::values);
    by_name(texts.filter_map(|text| serde_json::from_str(text).ok()))
}

fn by_name(services: impl IntoIterator<Item = Service>) -> ServicesByName {
    services.into_iter().map(|service| (service.name_any(), service)).collect()
}

async fn write_copies(
    cluster: &ValidatedCluster,
    observed: &InheritedServices,
    copies: &ServicesByName,
    writer: &Writer,
) -> Result<(), WriteError> {
    if read_copies(observed) == *copies {
        return Ok(());
    }

    let name = InheritedServices::config_map_name(&cluster.name);
    let config_map = ConfigMap {
        metadata: build::metadata(cluster, name, names::labels(&cluster.name)),
        data: Some(copies.iter().map(|(name, service)| (name.clone(), json!(service).to_string())).collect()),
        ..ConfigMap::default()
    };
    writer.apply(&cluster.namespace, &[config_map], observed.config_map.as_slice()).await.map(drop)
}

/// Reads the pre-migration Services, and any Service that has the name of a saved copy.
async fn read_live(
    cluster: &ValidatedCluster,
    adoption: &Adoption,
    observed: &InheritedServices,
    copies: &ServicesByName,
    writer: &Writer,
) -> Result<ServicesByName, WriteError> {
    let mut live = by_name(observed.services.clone());
    if !copies.is_empty() && copies.keys().all(|name| live.contains_key(name)) {
        return Ok(live);
    }

    let api = Api::<Service>::namespaced(writer.client().clone(), &cluster.namespace);
    let all =
        api.list(&ListParams::default()).await.map_err(|error| failed::<Service>(&cluster.name, error))?;
    let mut all = by_name(all.items);

    // The adoption also annotates Services that the user created. Skip them, because the user still manages
    // them.
    let origin =
        |service: &Service| [names::INSTANCE, MANAGED_BY].map(|key| service.labels().get(key).cloned());
    let source_labels: Vec<_> =
        adoption.nodes.iter().filter_map(|node| all.get(&node.subdomain)).map(origin).collect();
    all.retain(|name, service| {
        copies.contains_key(name)
            || (is_adopted_by(&*service, cluster) && source_labels.contains(&origin(service)))
    });
    live.extend(all);
    Ok(live)
}

fn selector(service: &Service) -> Option<&BTreeMap<String, String>> {
    service.spec.as_ref()?.selector.as_ref()
}

/// The manifest to save for `live`. It includes the user's edits, except for changes to the selector.
fn updated_copy(cluster: &str, live: &Service, previous: Option<&Service>) -> Service {
    let mut spec = live.spec.clone().unwrap_or_default();
    if let Some(previous) = previous.and_then(|service| service.spec.as_ref())
        && previous.selector != spec.selector
        && previous.selector.as_ref().is_some_and(|selector| selector.contains_key(names::CLUSTER))
    {
        // The old manifests also name the old pods' ports.
        spec.selector.clone_from(&previous.selector);
        spec.ports.clone_from(&previous.ports);
    }
    // The cluster IPs and health check port may have been reassigned. Node ports are kept, because brokers
    // advertise them.
    spec.cluster_ip = spec.cluster_ip.filter(|ip| ip == "None");
    spec.cluster_ips = None;
    spec.health_check_node_port = None;

    let mut labels = live.labels().clone();
    labels.insert(names::CLUSTER.to_owned(), cluster.to_owned());
    labels.insert(MANAGED_BY.to_owned(), names::FIELD_MANAGER.to_owned());
    let mut annotations = live.annotations().clone();
    annotations.retain(|key, _| !SKIPPED_ANNOTATION_PREFIXES.iter().any(|prefix| key.starts_with(prefix)));

    let metadata = ObjectMeta {
        name: live.metadata.name.clone(),
        labels: Some(labels),
        annotations: Some(annotations),
        ..ObjectMeta::default()
    };
    Service { metadata, spec: Some(spec), status: None }
}

/// The merge patch that gives `live` the labels, the selector and the ports of its copy.
fn repair(live: &Service, copy: &Service) -> Option<Value> {
    let metadata = json!({"resourceVersion": live.resource_version(), "labels": copy.labels()});
    let ports = &copy.spec.as_ref()?.ports;
    if selector(live) == selector(copy) {
        if live.spec.as_ref().is_some_and(|spec| spec.ports != *ports) {
            return Some(json!({"metadata": metadata, "spec": {"ports": ports}}));
        }
        return (live.labels() != copy.labels()).then(|| json!({"metadata": metadata}));
    }

    let desired = selector(copy)?;
    let keys = selector(live).into_iter().flat_map(BTreeMap::keys).chain(desired.keys());
    let changes: BTreeMap<_, _> = keys.map(|key| (key, desired.get(key))).collect();
    Some(json!({"metadata": metadata, "spec": {"selector": changes, "ports": ports}}))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn changed_ports_are_patched() {
        let with_target = |target: Value| -> Service {
            let ports = json!([{"port": 9094, "targetPort": target}]);
            serde_json::from_value(json!({"metadata": {}, "spec": {"ports": ports}})).unwrap()
        };
        let live = with_target(json!(9094));

        assert_eq!(repair(&live, &live), None);
        assert_eq!(
            repair(&live, &with_target(json!("external"))).unwrap()["spec"]["ports"],
            json!([{"port": 9094, "targetPort": "external"}])
        );
    }

    #[test]
    fn a_copy_keeps_node_ports_and_source_ranges_and_stays_headless() {
        let copy = |spec: Value| {
            let service: Service = serde_json::from_value(json!({"metadata": {}, "spec": spec})).unwrap();
            json!(updated_copy("demo", &service, None).spec)
        };
        let expected = json!({"ports": [{"port": 9094, "nodePort": 30001}], "loadBalancerSourceRanges": ["192.0.2.0/24"]});
        let mut live = expected.clone();
        live["clusterIP"] = json!("10.96.0.7");
        live["clusterIPs"] = json!(["10.96.0.7"]);

        assert_eq!(copy(live), expected);
        assert_eq!(copy(json!({"clusterIP": "None"})), json!({"clusterIP": "None"}));
    }
}
