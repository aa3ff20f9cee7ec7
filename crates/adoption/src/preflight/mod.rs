//! Reads the source cluster and builds the plan for its adoption (in-place migration). Preflight is
//! read-only.
//!
//! The KafkaCluster is derived from each node's effective configuration, not from the user's manifests, so
//! Strimzi and Bitnami share most of the translation. `ottla_convert` translates each property, user and
//! topic.

mod bitnami;
mod checks;
mod config;
mod helm;
mod listeners;
mod network;
mod node;
mod pools;
mod sasl;
mod services;
mod snapshot;
mod strimzi;

use ottla_api::cluster::{Adoption, AdoptionPhase};
use ottla_api::reassignment::{Reassignment, Rebalance};
use ottla_api::rollout::Rollout;
use ottla_api::{KafkaCluster, KafkaClusterSpec};
use serde_json::Value;

use crate::error::{Result, fail_precondition};
pub use crate::findings::Findings;
use crate::json;
use crate::kinds::{CLUSTERS, CONFIG_MAPS, NETWORK_POLICIES, PDBS, PVCS, SERVICES};
use crate::members::TopicsAndUsers;
use crate::plan::{AdoptionPlan, PlannedNode, SourceCluster, SourceKind};
use crate::platform::Platform;
pub(crate) use config::is_cluster_wide;
use snapshot::SourceSnapshot;
pub(crate) use strimzi::cipher_problem;

/// The clusters in the namespace that could be adopted.
///
/// # Errors
/// They cannot be listed.
pub fn sources(platform: &dyn Platform) -> Result<Vec<SourceCluster>> {
    Ok([strimzi::sources(platform)?, bitnami::sources(platform)?].concat())
}

/// Plans the adoption of `source` as the KafkaCluster `name`. The plan is usable only if there are no
/// blockers.
///
/// # Errors
/// The cluster cannot be read, or its setup is unsupported.
pub fn run(platform: &dyn Platform, source: &SourceCluster, name: &str) -> Result<(AdoptionPlan, Findings)> {
    if name == source.name || platform.get(CLUSTERS, name)?.is_some() {
        return fail_precondition(format!(
            "the name {name} is in use: choose another for the KafkaCluster with --kafka"
        ));
    }

    let mut findings = Findings::default();
    let snapshot = match source.kind {
        SourceKind::Strimzi => strimzi::read_snapshot(platform, source, name)?,
        SourceKind::Bitnami => bitnami::read_snapshot(platform, source, name)?,
    };

    checks::kafka(platform, &snapshot, &mut findings)?;
    checks::kubernetes(platform, &snapshot, &mut findings)?;
    network::check(platform, &snapshot, &mut findings);

    let mut plan = common_plan(source, &snapshot, &mut findings);
    match source.kind {
        SourceKind::Strimzi => strimzi::extend_plan(platform, &snapshot, &mut plan, &mut findings)?,
        SourceKind::Bitnami => bitnami::extend_plan(platform, &snapshot, &mut plan, &mut findings)?,
    }

    // ConfigMaps are write-protected during the adoption. The other kinds are deleted at its end.
    for kind in [CONFIG_MAPS, NETWORK_POLICIES, PDBS] {
        for object in platform.list(kind, &snapshot.selector(source))? {
            let list = if kind == CONFIG_MAPS {
                &mut plan.write_protected_objects
            } else {
                &mut plan.objects_to_delete
            };
            list.push((kind.to_owned(), json::name(&object).to_owned()));
        }
    }

    let topics_and_users = TopicsAndUsers::read(
        platform,
        &plan,
        &snapshot.broker.endpoint(&snapshot.replication_listener),
        &mut findings,
    )?;
    checks::admission(platform, &plan, &topics_and_users, &mut findings)?;
    Ok((plan, findings))
}

fn common_plan(source: &SourceCluster, snapshot: &SourceSnapshot, findings: &mut Findings) -> AdoptionPlan {
    let plan_node = |node: &node::SourceNode| PlannedNode {
        id: node.id,
        is_broker: node.is_broker(),
        is_controller: node.is_controller(),
        old_pod: json::name(&node.pod).to_owned(),
        old_pod_uid: json::text(&node.pod, "/metadata/uid").to_owned(),
        old_host: node.host(),
        name: node.new_name(&snapshot.name),
        pvc_names: node.volumes.iter().map(|volume| json::name(&volume.pvc).to_owned()).collect(),
        workload: node.workload.clone(),
        manifest: Value::Null,
        services: services::of_node(snapshot, node)
            .map(|service| services::redirect(snapshot, service, Some(node)))
            .collect(),
    };

    let nodes: Vec<_> = snapshot.nodes.iter().map(plan_node).collect();
    let pvcs = nodes.iter().flat_map(|node| &node.pvc_names).map(|name| (PVCS.to_owned(), name.clone()));
    let all_services =
        snapshot.services.iter().map(|service| (SERVICES.to_owned(), json::name(service).to_owned()));

    AdoptionPlan {
        source: source.clone(),
        cluster: cluster(snapshot, findings),
        controller_listener: snapshot.controller_listener.clone(),
        replication_listener: snapshot.replication_listener.clone(),
        temporary_patches: Vec::new(),
        ownership_patches: [
            pools::pvc_ownership_patches(snapshot),
            services::ownership_patches(snapshot, findings),
        ]
        .concat(),
        bootstrap_services: services::bootstrap(snapshot)
            .map(|service| services::redirect(snapshot, service, None))
            .collect(),
        has_network_policy: snapshot.policies_of(&snapshot.broker, "Ingress").next().is_some(),
        secrets: Vec::new(),
        plain_users: Default::default(),
        write_protected_objects: pvcs.chain(all_services).collect(),
        objects_to_delete: Vec::new(),
        remote_helm_records: Vec::new(),
        strimzi_users: Default::default(),
        nodes,
    }
}

fn cluster(snapshot: &SourceSnapshot, findings: &mut Findings) -> KafkaCluster {
    let config::ClusterConfig { config, node_config, authorization } =
        config::translate(&snapshot.nodes, findings);
    let adoption = Adoption {
        phase: AdoptionPhase::Migrating,
        controller_listener: snapshot.controller_listener.name.clone(),
        replication_listener: snapshot.replication_listener.name.clone(),
        static_quorum: snapshot.has_static_quorum(),
        strimzi_cluster: (!snapshot.kafka.is_null()).then(|| json::name(&snapshot.kafka).to_owned()),
        sasl_secret: snapshot.kafka.is_null().then(|| bitnami::sasl_secret(&snapshot.name)),
        nodes: pools::adopted_nodes(snapshot, findings),
    };
    let spec = KafkaClusterSpec {
        node_pools: pools::node_pools(snapshot, findings),
        listeners: listeners::translate_all(snapshot, findings),
        authorization,
        config,
        node_config,
        // Finalizing features would prevent a rollback, and rebalancing would move data during the adoption.
        // Committing the adoption removes both settings.
        rollout: Rollout { finalize_after: Some("never".to_owned()), ..Rollout::default() },
        reassignment: Reassignment { rebalance: Rebalance::Never, ..Reassignment::default() },
        adoption: Some(adoption),
        mode: Default::default(),
        security: None,
        loggers: Default::default(),
        rack: None,
        version: None,
        image: None,
        network_policies: Default::default(),
        resources: None,
        pods: Default::default(),
        tiered_storage: None,
        backup: None,
        restore: None,
        topic_deletion: None,
    };

    let mut cluster = KafkaCluster::new(&snapshot.name, spec);
    cluster.metadata.namespace = Some(json::text(&snapshot.broker.pod, "/metadata/namespace").to_owned());
    cluster
}
