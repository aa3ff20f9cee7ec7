//! Makes bootstrap Services route to all brokers while none is ready.
//!
//! Kubernetes normally routes to ready pods only. But a broker may handle requests long before it is ready,
//! and a client that cannot reach any broker gives up.

use crate::{
    cluster::observe::{Observed, pod::any_broker_ready},
    write::{WriteError, Writer},
};
use futures::future::try_join_all;
use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;
use ottla_api::names;
use serde_json::json;

/// Sets `publishNotReadyAddresses` on the bootstrap Services if no broker is ready. Applying the rendered
/// Services resets it later.
///
/// # Errors
/// The API server rejects a patch.
pub async fn update(observed: &Observed, writer: &Writer) -> Result<(), WriteError> {
    if any_broker_ready(&observed.pods) {
        return Ok(());
    }

    let publish_unready = async |service: &Service| {
        let namespace = service.namespace().unwrap_or_default();
        let patch = json!({"spec": {"publishNotReadyAddresses": true}});
        writer.patch::<Service>(&namespace, &service.name_any(), &patch).await.map(drop)
    };
    try_join_all(
        observed.services.iter().filter(|service| routes_to_ready_only(service)).map(publish_unready),
    )
    .await
    .map(drop)
}

fn routes_to_ready_only(service: &Service) -> bool {
    let is_per_node = service.labels().contains_key(names::NODE);
    !is_per_node && service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses != Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::prerequisites,
        fixtures::{cluster, observed_running, validated},
        lease::Leadership,
        write::tests::{steps, writer},
    };

    /// Three brokers, of which `count` are ready, and their Services.
    fn with_ready_brokers(count: usize) -> Observed {
        let three = cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
        let mut observed = observed_running(&three);
        for pod in &mut observed.pods[count..] {
            pod.status = None;
        }

        let validated = validated(&three, &observed).unwrap();
        observed.services = prerequisites(&validated, &observed).services;
        observed
    }

    fn services_routing_to_all(observed: &Observed) -> Vec<String> {
        let all = observed.services.iter().filter(|service| !routes_to_ready_only(service));
        all.map(ResourceExt::name_any).filter(|name| name.ends_with("-bootstrap")).collect()
    }

    #[test]
    fn routes_to_ready_brokers_or_to_all_if_none_is_ready() {
        let all = ["demo-replication-bootstrap", "demo-internal-bootstrap", "demo-external-bootstrap"];
        assert_eq!(services_routing_to_all(&with_ready_brokers(0)), all);

        for count in [1, 3] {
            let observed = with_ready_brokers(count);
            assert_eq!(services_routing_to_all(&observed), Vec::<String>::new(), "{count} ready");
            let per_node =
                observed.services.iter().filter(|service| service.labels().contains_key(names::NODE));
            let per_node: Vec<_> =
                per_node.map(|service| service.spec.as_ref().unwrap().publish_not_ready_addresses).collect();
            assert_eq!(per_node, [Some(true); 6], "a per-node Service ignores readiness");
        }

        let mut leaving = with_ready_brokers(1);
        leaving.pods[0].labels_mut().remove(names::IN_SERVICE);
        assert!(!any_broker_ready(&leaving.pods), "a stopping broker gets no new clients");
    }

    #[test]
    fn always_routes_to_a_single_broker() {
        let one = cluster(|_| {});
        let observed = observed_running(&one);
        let services = prerequisites(&validated(&one, &observed).unwrap(), &observed).services;
        assert!(!services.iter().any(routes_to_ready_only));
    }

    #[tokio::test]
    async fn patches_bootstrap_services_as_soon_as_no_broker_is_ready() {
        let mut observed = with_ready_brokers(1);
        let (writer, requests) = writer(Leadership::always(), |_, _| (200, json!({"metadata": {}})));
        update(&observed, &writer).await.unwrap();
        assert!(steps(&requests).is_empty());

        observed.pods[0].status = None;
        update(&observed, &writer).await.unwrap();
        let patches = steps(&requests);
        assert_eq!(patches.len(), 3, "{patches:?}");
        assert!(
            patches.iter().all(|step| step.starts_with("PATCH ") && step.contains("-bootstrap")),
            "{patches:?}"
        );
    }
}
