//! Collects the results of a reconciliation, and builds the cluster's status from them.

use super::health::HealthProblem;
use crate::cluster::{
    act::ActionOutcome,
    observe::{Observed, pod},
    spec::ValidatedCluster,
};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::apis::meta::v1::Condition};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster, KafkaClusterStatus,
    cluster::{Mode, NodeStatus, ReplicationDefaults},
    conditions::{Outcome, State},
    ids::NodeId,
    names,
    reasons::Reason,
};
use std::collections::{BTreeMap, BTreeSet};

/// The inputs and results of one reconciliation. [`super::outcome`] derives the conditions from them.
pub struct StatusInputs<'a> {
    /// The resource, with its most recently written status.
    pub resource: &'a KafkaCluster,
    /// The desired state.
    pub cluster: &'a ValidatedCluster,
    /// The objects observed at the start of the reconciliation.
    pub observed: &'a Observed,
    /// The results of the actions taken.
    pub actions: &'a ActionOutcome,
    /// The desired nodes and the nodes being removed, sorted by ID.
    pub nodes: Vec<NodeStatus>,
    /// The voter IDs. If the quorum did not report them in this reconciliation, the last known IDs.
    pub voters: Vec<i32>,
    /// A problem that the metadata shows although all pods are ready.
    pub health_problem: Option<HealthProblem>,
    /// Why `cluster` is the last valid spec, and not the current one.
    pub rejection: Option<Rejection>,
}

/// Why the current spec is not applied.
#[derive(Clone, Debug)]
pub struct Rejection {
    /// The reason of `Degraded`.
    pub reason: Reason,
    /// The field and the problem.
    pub message: String,
    /// The generation that is reconciled instead.
    pub last_valid_generation: Option<i64>,
}

impl Rejection {
    /// The outcome to report, given that of the last valid spec.
    pub(super) fn outcome(&self, last: &Outcome) -> Outcome {
        let generation = self.last_valid_generation.unwrap_or_default();
        let mut message =
            format!("{}; the last valid spec (generation {generation}) stays in effect", self.message);
        if last.state != State::Ready {
            message += &format!(", with {}: {}", last.reason, last.message);
        }

        Outcome::degraded(self.reason, message, last.state.is_ready())
    }
}

impl<'a> StatusInputs<'a> {
    /// Collects the inputs, except for the metadata health check.
    pub fn new(
        resource: &'a KafkaCluster,
        cluster: &'a ValidatedCluster,
        observed: &'a Observed,
        actions: &'a ActionOutcome,
    ) -> Self {
        let reported: BTreeSet<i32> = actions.voters.iter().flatten().copied().collect();
        let previous_voters =
            || resource.status.as_ref().map(|status| status.voters.clone()).unwrap_or_default();
        let voters = if reported.is_empty() { previous_voters() } else { reported.into_iter().collect() };

        let nodes = nodes(cluster, observed, actions);
        Self { resource, cluster, observed, actions, nodes, voters, health_problem: None, rejection: None }
    }

    /// If too few voters are ready, returns the ready count and the required majority. The quorum may still
    /// respond for a few seconds.
    pub fn ready_voters_below_majority(&self) -> Option<(usize, usize)> {
        let is_ready = |id: &&i32| self.nodes.iter().any(|node| node.id == **id && node.ready);
        let ready_count = self.voters.iter().filter(is_ready).count();
        let majority = self.voters.len() / 2 + 1;
        (self.voters.len() > 1 && ready_count < majority).then_some((ready_count, majority))
    }

    /// The most recently written conditions.
    pub fn conditions(&self) -> &'a [Condition] {
        self.resource.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default()
    }

    /// Builds the status, except for the conditions and the pending `metadata.version`.
    pub fn status(&self) -> KafkaClusterStatus {
        let Self { cluster, observed, actions, .. } = self;
        let mut warnings = cluster.warnings.clone();
        warnings.extend(rack_warning(cluster, observed));
        warnings.extend(quorum_warning(&self.voters, &observed.pods));
        warnings.extend(actions.security.warnings.iter().cloned());

        let defaults = cluster.replication_defaults;
        let is_deferred = cluster.mode == Mode::Hibernated
            || actions.restart.awaits_scaling
            || actions.restart.remaining.is_some();

        KafkaClusterStatus {
            replication_defaults: Some(ReplicationDefaults {
                pending: defaults.pending && is_deferred,
                ..defaults
            }),
            observed_generation: None,
            conditions: Vec::new(),
            operator: None,
            cluster_id: super::ephemeral::cluster_id(self),
            node_ids: cluster
                .nodes
                .iter()
                .filter(|n| !cluster.readded_brokers.contains(&n.id))
                .map(|n| n.id.0)
                .collect(),
            nodes: self.nodes.clone(),
            ready_nodes: None,
            voters: self.voters.clone(),
            reassignment: actions.moves.status.clone(),
            balance: actions.moves.balance.clone(),
            plan: actions.restart.remaining.clone(),
            rollout: actions.restart.rollout.clone(),
            completed_restart: actions
                .restart
                .completed_restart
                .clone()
                .or_else(|| self.resource.status.as_ref()?.completed_restart.clone()),
            finalization: None,
            live: actions.dynamic_config.managed_keys.clone(),
            security: Some(actions.security.status.clone()),
            security_state: None,
            last_valid_spec_digests: Vec::new(),
            tiered_storage: None,
            applied_store: None,
            backup: None,
            restore: None,
            applied_backup: None,
            warnings,
            listeners: super::listeners::current(self),
            old_listeners: super::listeners::old(self),
        }
    }
}

fn nodes(cluster: &ValidatedCluster, observed: &Observed, actions: &ActionOutcome) -> Vec<NodeStatus> {
    let status = |id: NodeId, name: &str, pool: &str, pending: Option<&String>| {
        let pod = observed.pods.iter().find(|p| p.name_any() == names::pod(name));
        NodeStatus {
            id: id.0,
            name: name.to_owned(),
            pool: pool.to_owned(),
            ready: pod.is_some_and(pod::is_ready),
            rack: pod.and_then(|p| cluster.rack_of(p, observed)).cloned(),
            pending: pending.cloned(),
        }
    };

    let desired =
        cluster.nodes.iter().map(|n| status(n.id, &n.name, &n.pool, actions.restart.pending.get(&n.id)));
    let blocked = actions.leaving.iter().filter_map(|n| Some((n, actions.scale_down.pending.get(&n.id)?)));
    let leaving = blocked.map(|(n, reason)| status(n.id, &n.name, &n.pool, Some(reason)));

    let mut all: Vec<_> = desired.chain(leaving).collect();
    all.sort_by_key(|n| n.id);
    all
}

fn quorum_warning(voters: &[i32], pods: &[Pod]) -> Option<String> {
    let is_voter = |pod: &&Pod| names::pool_and_id(*pod).is_some_and(|(_, id)| voters.contains(&id.0));
    let mut counts = BTreeMap::<_, usize>::new();
    for host in pods.iter().filter(is_voter).filter_map(|pod| pod.spec.as_ref()?.node_name.as_ref()) {
        *counts.entry(host).or_default() += 1;
    }

    let voter_count = voters.len();
    let (host, count) = counts.into_iter().find(|(_, count)| voter_count > 1 && *count > voter_count / 2)?;
    Some(format!(
        "spec.nodePools: {count} of {voter_count} voters run on Kubernetes node {host}, so its failure stops the controller quorum; spread the controllers over more Kubernetes nodes"
    ))
}

fn rack_warning(cluster: &ValidatedCluster, observed: &Observed) -> Option<String> {
    let key = cluster.rack?;
    let warning = |pod: &Pod| {
        let kube_node = pod.spec.as_ref()?.node_name.as_ref()?;
        let is_registered =
            names::pool_and_id(pod).is_some_and(|(_, id)| observed.registered_racks.contains_key(&id.0));
        let has_started = pod::is_ready(pod) && is_registered;
        let cause = match observed.kube_nodes.as_ref().map(|kube_nodes| kube_nodes.rack(kube_node, key)) {
            None => {
                "before Kubernetes 1.35, the operator needs permission to read Nodes (Helm value clusterRole)"
            }
            Some(None) => "its Kubernetes node lacks the label",
            Some(Some(_)) if has_started => "it started before it could learn the rack; restart it",
            Some(Some(_)) => return None,
        };

        Some(format!(
            "spec.rack: pod {} has no label {}, so its broker has no rack; {cause}",
            pod.name_any(),
            key.as_str()
        ))
    };

    let brokers = observed.pods.iter().filter(|pod| pod.labels().contains_key(names::BROKER));
    brokers.filter(|pod| cluster.rack_of(pod, observed).is_none()).find_map(warning)
}
