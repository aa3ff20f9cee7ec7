//! Restart permits: short leases with which the active controller allows a node to stop.
//!
//! The active controller grants a permit if, without the node, no partition falls below `min.insync.replicas`
//! and the quorum keeps its majority. A permit is valid for a short time. By default only one node may be
//! down: while a node that had a permit is down, even after the permit has expired, no other node gets one.
//! Nodes that may be down together share no partition. A new active controller grants nothing until all
//! permits of its predecessor must have expired.
//!
//! Permits are not persisted: the metadata shows which brokers have shut down gracefully. A broker that was
//! removed permanently therefore counts as down until it is unregistered.
//!
//! In some clusters every restart reduces availability: a partition needs all its replicas, or the quorum has
//! only one or two voters. In such a cluster, a permit is granted while all nodes are healthy, and the
//! response states the impact.
//!
//! A broker that is asked to shut down without a permit keeps serving while the cluster needs it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::image::{PartitionImage, effective_min_isr};
use ottla_wire::{Str, Uuid};

use crate::metadata::view::MetadataView;

/// How long a permit is valid, in milliseconds.
pub(crate) const LEASE_MS: i64 = 30_000;

/// A metadata quorum voter's replication state, as seen by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterState {
    /// The node ID.
    pub id: i32,
    /// Whether the voter is fetching and has all committed records.
    pub caught_up: bool,
}

/// A reason to deny a restart permit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RestartBlocker {
    /// The partition would fall below `min.insync.replicas`.
    BelowMinIsr {
        /// The topic name.
        topic: Str,
        /// The partition index.
        partition: i32,
        /// The replicas that would still be in sync.
        in_sync: Vec<i32>,
        /// The effective `min.insync.replicas`.
        min_isr: usize,
    },
    /// The quorum would lose its majority.
    LosesMajority {
        /// The caught-up voters that would remain.
        voters: Vec<i32>,
    },
    /// Another node holds a permit, or has stopped and not yet recovered.
    NodeUnavailable {
        /// The other node's ID.
        node: i32,
    },
    /// This controller has just become active, and does not know which permits its predecessor has granted.
    NewController {
        /// No permits are granted until this time on the controller's monotonic clock.
        until_ms: i64,
    },
}

/// The unavoidable loss of availability from stopping a node. Waiting would not reduce it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RestartImpact {
    /// The partitions that will fall below `min.insync.replicas`.
    pub partitions: Vec<(Str, i32)>,
    /// Whether the quorum will lose its majority.
    pub loses_majority: bool,
}

/// The result of a restart permit request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PermitDecision {
    /// The node may stop, provided that its shutdown begins before the permit expires.
    Granted {
        /// The permit's expiry time on the controller's monotonic clock.
        until_ms: i64,
        /// The impact on availability.
        impact: RestartImpact,
    },
    /// The cluster already considers the node down, so stopping it has no effect.
    NotNeeded,
    /// The node must not stop now, for these reasons.
    Denied(Vec<RestartBlocker>),
}

/// The permits that a controller has granted.
#[derive(Debug)]
pub(crate) struct RestartPermits {
    lease_ms: i64,
    blocked_until_ms: i64,
    granted: BTreeMap<i32, Permit>,
}

#[derive(Debug)]
struct Permit {
    until_ms: i64,
    /// The node incarnation that the permit was granted to.
    incarnation: Incarnation,
    /// Whether the node has stopped under this permit.
    used: bool,
}

/// Identifies one process lifetime of a node in the metadata.
#[derive(Debug, PartialEq, Eq)]
struct Incarnation {
    /// The broker epoch, or `None` if the node is not a broker.
    epoch: Option<i64>,
    /// The controller's incarnation ID, or `None` if the node is not a registered controller.
    controller: Option<Uuid>,
}

impl RestartPermits {
    /// Grants nothing for one lease period, until the previous controller's permits have expired.
    pub(crate) fn new(lease_ms: i64, active_since_ms: i64) -> Self {
        let blocked_until_ms = active_since_ms.saturating_add(lease_ms);
        Self { lease_ms, blocked_until_ms, granted: BTreeMap::new() }
    }

    /// For a cluster's first active controller, which has no earlier permits to wait for.
    pub(crate) fn for_first_controller(lease_ms: i64) -> Self {
        Self { lease_ms, blocked_until_ms: i64::MIN, granted: BTreeMap::new() }
    }

    /// Decides whether `node` may stop now, with at most `max_concurrent` nodes down at once. A repeated
    /// request renews the permit.
    pub(crate) fn request(
        &mut self,
        view: &MetadataView<'_>,
        voters: &[VoterState],
        node: i32,
        max_concurrent: usize,
        now: i64,
    ) -> PermitDecision {
        self.refresh(view, voters, now);
        let cluster = Cluster { view, voters };
        if !cluster.is_running(node) {
            return PermitDecision::NotNeeded;
        }

        let down = self.unavailable_nodes(&cluster, node);
        let is_blocking =
            |other: &&i32| down.len() >= max_concurrent || cluster.share_partition_or_quorum(**other, node);
        let blocking = down.iter().filter(is_blocking);
        let mut blockers: Vec<_> =
            blocking.map(|node| RestartBlocker::NodeUnavailable { node: *node }).collect();
        if now < self.blocked_until_ms && !cluster.is_only_node(node) {
            blockers.push(RestartBlocker::NewController { until_ms: self.blocked_until_ms });
        }

        let (availability_blockers, impact) = cluster.assess_stop(&down, node);
        blockers.extend(availability_blockers);
        if !blockers.is_empty() {
            return PermitDecision::Denied(blockers);
        }

        PermitDecision::Granted { until_ms: self.grant(&cluster, node, now), impact }
    }

    /// Whether a node's shutdown must wait because it would reduce availability. If not, the node gets a
    /// permit. A permit holder is not checked again, unless it now shares a new partition with a node that
    /// has shut down.
    pub(crate) fn must_delay_shutdown(
        &mut self,
        view: &MetadataView<'_>,
        voters: &[VoterState],
        node: i32,
        now: i64,
    ) -> bool {
        self.refresh(view, voters, now);
        let cluster = Cluster { view, voters };
        let has_conflict = cluster
            .shut_down_brokers()
            .iter()
            .any(|stopped| *stopped != node && cluster.share_partition_or_quorum(*stopped, node));
        if self.granted.get(&node).is_some_and(|permit| !permit.used) && !has_conflict {
            return false;
        }

        let (blockers, _) = cluster.assess_stop(&self.unavailable_nodes(&cluster, node), node);
        if blockers.is_empty() {
            self.grant(&cluster, node, now);
        }
        !blockers.is_empty()
    }

    /// Releases the permit of a node whose restart was canceled.
    pub(crate) fn release(&mut self, node: i32) {
        if self.granted.get(&node).is_some_and(|permit| !permit.used) {
            self.granted.remove(&node);
        }
    }

    /// Grants a permit and returns its expiry time.
    fn grant(&mut self, cluster: &Cluster<'_>, node: i32, now: i64) -> i64 {
        let until_ms = now.saturating_add(self.lease_ms);
        self.granted.insert(node, Permit { until_ms, incarnation: cluster.incarnation(node), used: false });
        until_ms
    }

    /// The other nodes that are down, or hold a permit and so may stop at any moment.
    fn unavailable_nodes(&self, cluster: &Cluster<'_>, node: i32) -> BTreeSet<i32> {
        let mut down = cluster.shut_down_brokers();
        down.extend(self.granted.keys());
        down.remove(&node);
        down
    }

    /// Marks the permits of stopped nodes as used. Removes permits that expired unused or whose node has
    /// recovered.
    fn refresh(&mut self, view: &MetadataView<'_>, voters: &[VoterState], now: i64) {
        let cluster = Cluster { view, voters };
        self.granted.retain(|node, permit| {
            permit.used |= !cluster.is_running(*node) || cluster.incarnation(*node) != permit.incarnation;
            if permit.used { !cluster.has_recovered(*node) } else { now < permit.until_ms }
        });
    }
}

struct Cluster<'a> {
    view: &'a MetadataView<'a>,
    voters: &'a [VoterState],
}

impl Cluster<'_> {
    /// Whether the node is an active broker or a caught-up voter.
    fn is_running(&self, node: i32) -> bool {
        self.view.image.active_broker(node).is_some() || self.is_caught_up_voter(node)
    }

    fn incarnation(&self, node: i32) -> Incarnation {
        Incarnation {
            epoch: self.view.image.broker(node).map(|broker| broker.epoch),
            controller: self
                .view
                .image
                .cluster
                .controllers
                .get(&node)
                .map(|controller| controller.incarnation_id),
        }
    }

    fn is_caught_up_voter(&self, node: i32) -> bool {
        self.voters.iter().any(|voter| voter.id == node && voter.caught_up)
    }

    /// Whether both nodes are voters, or have replicas of the same partition. Such nodes must not be down
    /// together.
    fn share_partition_or_quorum(&self, one: i32, other: i32) -> bool {
        let is_voter = |id: i32| self.voters.iter().any(|voter| voter.id == id);
        let topics = self.view.image.topics.iter();
        let mut replicas =
            topics.flat_map(|topic| topic.partitions.values()).map(|partition| &partition.replicas);
        (is_voter(one) && is_voter(other)) || replicas.any(|ids| ids.contains(&one) && ids.contains(&other))
    }

    /// Whether the cluster has no other node.
    fn is_only_node(&self, node: i32) -> bool {
        let brokers = self.view.image.cluster.brokers.keys().copied();
        brokers.chain(self.voters.iter().map(|voter| voter.id)).all(|id| id == node)
    }

    /// The brokers that entered controlled shutdown and have not registered since. They count as down,
    /// whichever controller permitted the shutdown.
    fn shut_down_brokers(&self) -> BTreeSet<i32> {
        let brokers = self.view.image.cluster.brokers.values();
        brokers.filter(|broker| broker.in_controlled_shutdown).map(|broker| broker.id).collect()
    }

    /// Whether the node is running again, with all its replicas in sync.
    fn has_recovered(&self, node: i32) -> bool {
        let in_sync = |partition: &PartitionImage| {
            !partition.replicas.contains(&node) || partition.leader < 0 || partition.isr.contains(&node)
        };
        let topics = self.view.image.topics.iter();
        let broker = self.view.image.broker(node).is_none_or(|broker| broker.is_active());
        let voter = self.voters.iter().all(|voter| voter.id != node || voter.caught_up);
        broker
            && voter
            && topics.flat_map(|topic| topic.partitions.values()).all(|partition| in_sync(partition))
    }

    /// The blockers and the unavoidable impact of stopping `node` while the nodes in `down` are also
    /// unavailable.
    fn assess_stop(&self, down: &BTreeSet<i32>, node: i32) -> (Vec<RestartBlocker>, RestartImpact) {
        let mut blockers = Vec::new();
        let mut impact = RestartImpact::default();

        // A fenced broker serves none of its partitions, even if it has the last in-sync replica. Restarting
        // it may bring them back online.
        let is_unfenced = self.view.image.broker(node).is_some_and(|broker| !broker.fenced);
        for topic in self.view.image.topics.iter().filter(|_| is_unfenced) {
            let mut min_isr = None;
            for (index, partition) in &topic.partitions {
                if !partition.isr.contains(&node) {
                    continue;
                }

                let configured_min_isr =
                    *min_isr.get_or_insert_with(|| self.view.election_config(topic).min_isr);
                let min_isr = effective_min_isr(configured_min_isr, &partition.replicas);
                let stays_up = |id: &&i32| **id != node && !down.contains(*id);
                let in_sync: Vec<i32> = partition.isr.iter().filter(stays_up).copied().collect();
                if in_sync.len() >= min_isr {
                    continue;
                }

                let all_in_sync = partition.isr.len() == partition.replicas.len()
                    && !partition.isr.iter().any(|id| down.contains(id));
                if all_in_sync && min_isr == partition.replicas.len() {
                    impact.partitions.push((topic.name.clone(), *index));
                } else {
                    let topic = topic.name.clone();
                    let partition = *index;
                    blockers.push(RestartBlocker::BelowMinIsr { topic, partition, in_sync, min_isr });
                }
            }
        }

        if self.is_caught_up_voter(node) {
            let majority = self.voters.len() / 2 + 1;
            let stays_up =
                |voter: &&VoterState| voter.caught_up && voter.id != node && !down.contains(&voter.id);
            let voters: Vec<i32> = self.voters.iter().filter(stays_up).map(|voter| voter.id).collect();
            let all_in_sync = voters.len() + 1 == self.voters.len();
            if voters.len() < majority {
                if all_in_sync && majority == self.voters.len() {
                    impact.loses_majority = true;
                } else {
                    blockers.push(RestartBlocker::LosesMajority { voters });
                }
            }
        }

        (blockers, impact)
    }
}
