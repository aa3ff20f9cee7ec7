//! Makes bootstrap Services route to all brokers while none is ready.
//!
//! Kubernetes normally routes to ready pods only. But a broker may handle requests long before it is ready,
//! and a client that cannot reach any broker gives up.

use crate::{
    cluster::observe::{Observed, pod::is_served},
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
    if is_served(&observed.pods) {
        return Ok(());
    }

    let open = async |service: &Service| {
        let namespace = service.namespace().unwrap_or_default();
        let all = json!({"spec": {"publishNotReadyAddresses": true}});
        writer.amend::<Service>(&namespace, &service.name_any(), &all).await.map(drop)
    };
    try_join_all(observed.services.iter().filter(|it| leads_to_the_ready(it)).map(open)).await.map(drop)
}

fn leads_to_the_ready(service: &Service) -> bool {
    let of_node = service.labels().contains_key(names::NODE);
    !of_node && service.spec.as_ref().is_some_and(|spec| spec.publish_not_ready_addresses != Some(true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::foundation,
        fixtures::{cluster, validated, volumes_there},
        lease::Leadership,
        write::tests::{steps, writer},
    };

    /// Three brokers, of which `count` are ready, and their Services.
    fn with_serving(count: usize) -> Observed {
        let three = cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
        let mut there = volumes_there(&three);
        for pod in &mut there.pods[count..] {
            pod.status = None;
        }

        let validated = validated(&three, &there).unwrap();
        there.services = foundation(&validated, &there).services;
        there
    }

    fn led_to_all(there: &Observed) -> Vec<String> {
        let all = there.services.iter().filter(|it| !leads_to_the_ready(it));
        all.map(ResourceExt::name_any).filter(|name| name.ends_with("-bootstrap")).collect()
    }

    #[test]
    fn clients_are_sent_to_those_who_serve_and_to_all_where_none_does() {
        let all = ["demo-replication-bootstrap", "demo-internal-bootstrap", "demo-external-bootstrap"];
        assert_eq!(led_to_all(&with_serving(0)), all);

        for count in [1, 3] {
            let there = with_serving(count);
            assert_eq!(led_to_all(&there), Vec::<String>::new(), "{count} serve");
            let own = there.services.iter().filter(|it| it.labels().contains_key(names::NODE));
            let own: Vec<_> = own.map(|it| it.spec.as_ref().unwrap().publish_not_ready_addresses).collect();
            assert_eq!(own, [Some(true); 6], "a node's own leads to it in any case");
        }

        let mut leaving = with_serving(1);
        leaving.pods[0].labels_mut().remove(names::REACHED);
        assert!(!is_served(&leaving.pods), "who is about to stop serves nobody new");
    }

    #[test]
    fn a_broker_alone_is_led_to_in_any_case() {
        let one = cluster(|_| {});
        let there = volumes_there(&one);
        let services = foundation(&validated(&one, &there).unwrap(), &there).services;
        assert!(!services.iter().any(leads_to_the_ready));
    }

    #[tokio::test]
    async fn where_none_serves_any_more_bootstrap_services_are_opened_at_once() {
        let mut there = with_serving(1);
        let (writer, asked) = writer(Leadership::always(), |_, _| (200, json!({"metadata": {}})));
        update(&there, &writer).await.unwrap();
        assert!(steps(&asked).is_empty());

        there.pods[0].status = None;
        update(&there, &writer).await.unwrap();
        let opened = steps(&asked);
        assert_eq!(opened.len(), 3, "{opened:?}");
        assert!(
            opened.iter().all(|step| step.starts_with("PATCH ") && step.contains("-bootstrap")),
            "{opened:?}"
        );
    }
}
