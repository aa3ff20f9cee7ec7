//! Reconciles a cluster during adoption, the in-place migration from Apache Kafka, while it can still be
//! rolled back (docs/dev/decisions/0039).
//!
//! `kubectl ottla adopt` decides when a node is migrated. The operator only starts and stops nodes as
//! `spec.adoption` requires, and maintains their certificates, addresses, endpoints and PDBs. It changes
//! nothing in Kafka.

use super::{
    act::{addresses, apply, endpoints, rack_files, refusals::Refusals},
    build::{self, address::Addresses},
    check,
    observe::{Observed, find_by_name, pod},
    spec::{self, Node, ValidatedCluster},
    status::reporting::{self, Interruption},
};
use crate::{context::Context, ids};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::{Api, ResourceExt, api::ListParams};
use ottla_api::{
    KafkaCluster, KafkaClusterStatus,
    cluster::{
        AdoptedNodeState::{Adopted, Adopting, Returning},
        Adoption,
    },
    conditions::{Outcome, State},
    names,
    reasons::cluster::{ADOPTING, AWAITING_COMMIT, SECRET_UNUSABLE},
};
use std::{collections::BTreeSet, time::Duration};

/// The operator polls, because no watch reports that a pod of the source cluster has terminated.
const ADOPTION_REQUEUE: Duration = Duration::from_secs(1);

/// Returns when to reconcile again.
pub(super) async fn reconcile(
    resource: &KafkaCluster,
    adoption: &Adoption,
    observed: &Observed,
    context: &Context,
) -> Result<Duration, Interruption> {
    // First, because a rollback must work with an invalid spec.
    stop_node_for_rollback(adoption, observed, context).await?;
    endpoints::update(observed, None, &context.writer).await?;
    rack_files::update(observed, &context.writer).await?;

    if context.requires_authentication {
        spec::security::require_authentication(&resource.spec)?;
    }
    let mut cluster = spec::validate(resource, observed, &context.default_image, ids::random)?;
    spec::release::check_desired(&resource.spec, &cluster)?;
    spec::listener_changes::resolve(&mut cluster, resource, &[], observed);
    spec::exposure::require_stated_security(resource, &cluster, observed)?;
    check::configuration::validate(&cluster)?;

    // A migration stops at the first refusal, so that no node is taken over without all its objects.
    let refusals = &mut Refusals::default();
    let applied = apply::prerequisites(&cluster, observed, None, refusals, context).await?;
    apply::pdbs(&cluster, observed, &BTreeSet::new(), refusals, context).await?;
    let is_waiting = start_nodes(&cluster, observed, &applied.addresses, context).await?;

    // An address of the Kubernetes node is known only once the pod runs.
    let desired_addresses = addresses::compute_desired(&cluster, observed, &applied.addresses);
    addresses::update_advertised(&cluster, &desired_addresses, applied.certificates.operator.as_ref()).await;

    let outcome = match applied.certificates.secret_errors.first() {
        Some(problem) => Outcome::degraded(SECRET_UNUSABLE, problem.clone(), false),
        None => outcome(&cluster, observed),
    };
    let status = KafkaClusterStatus {
        cluster_id: Some(cluster.cluster_id.to_string()),
        warnings: applied.certificates.warnings.into_iter().collect(),
        ..KafkaClusterStatus::default()
    };
    reporting::write(resource, status, &outcome, Vec::new(), context).await?;

    Ok(if is_waiting { ADOPTION_REQUEUE } else { reporting::IN_PROGRESS_REQUEUE })
}

/// Deletes the StatefulSet of a node that is being rolled back (state `Returning`). The state `Source` stops
/// no node, because reapplying an outdated manifest would set it for all nodes.
async fn stop_node_for_rollback(
    adoption: &Adoption,
    observed: &Observed,
    context: &Context,
) -> Result<(), Interruption> {
    for set in &observed.stateful_sets {
        let node = names::pool_and_id(set).and_then(|(pool, id)| adoption.node(&pool, id.0));
        if node.is_some_and(|adopted| adopted.state == Returning) {
            let namespace = set.namespace().unwrap_or_default();
            let uid = set.uid().unwrap_or_default();
            context.writer.delete::<StatefulSet>(&namespace, &set.name_any(), uid).await?;
        }
    }

    Ok(())
}

/// Starts the migrated nodes. Returns whether any node waits for another pod to release its PVCs.
async fn start_nodes(
    cluster: &ValidatedCluster,
    observed: &Observed,
    addresses: &Addresses,
    context: &Context,
) -> Result<bool, Interruption> {
    let writer = &context.writer;
    let namespace = &cluster.namespace;
    let mut is_waiting = false;

    for (node, rendered) in cluster.nodes.iter().zip(build::workload(cluster, observed, addresses).nodes) {
        if !cluster.adopted(node).is_some_and(|adopted| matches!(adopted.state, Adopting | Adopted)) {
            continue;
        }

        if find_by_name(&observed.stateful_sets, &node.name).is_none() {
            let pods = Api::<Pod>::namespaced(writer.client().clone(), namespace)
                .list(&ListParams::default())
                .await?;
            if pods.iter().any(|pod| pod.name_any() != names::pod(&node.name) && mounts_pvc_of(pod, node)) {
                is_waiting = true;
                continue;
            }
        }

        let request_body = rendered.raw_json();
        writer.apply(namespace, &[rendered.config_map], &observed.config_maps).await?;
        let sets = [rendered.stateful_set];
        for result in
            writer.apply_each(namespace, &sets, &observed.stateful_sets, |_| request_body.clone()).await
        {
            result?;
        }
    }

    Ok(is_waiting)
}

fn mounts_pvc_of(pod: &Pod, node: &Node) -> bool {
    let volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let mut claims = volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref());
    claims.any(|claim| node.volumes.iter().any(|volume| volume.pvc_name == claim.claim_name))
}

fn outcome(cluster: &ValidatedCluster, observed: &Observed) -> Outcome {
    let is_running = |node: &&Node| {
        let is_ready = find_by_name(&observed.pods, &names::pod(&node.name)).is_some_and(pod::is_ready);
        is_ready && cluster.adopted(node).is_some_and(|adopted| adopted.state == Adopted)
    };
    let running = cluster.nodes.iter().filter(is_running).count();
    let all = cluster.nodes.len();

    if running < all {
        let failure =
            observed.pod_failures.values().next().map(|failure| format!("; {failure}")).unwrap_or_default();
        return Outcome::progressing(
            ADOPTING,
            format!("{running} of {all} nodes are adopted and ready{failure}"),
        );
    }

    let message = "all nodes are adopted; run kubectl ottla adopt with --commit or --rollback".to_owned();
    Outcome { reason: AWAITING_COMMIT, message, state: State::ReadyProgressing }
}
