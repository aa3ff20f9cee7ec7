//! Restart permits: whether a node may stop now.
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
//! one or two voters. There a permit is granted while the cluster is healthy, and the response states the
//! impact.
//!
//! A broker that is asked to shut down without a permit keeps serving while the cluster needs it.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::image::{PartitionImage, effective_min_isr};
use ottla_wire::{Str, Uuid};

use crate::metadata::view::View;

/// How long a permit is valid, in milliseconds.
pub(crate) const LEASE_MS: i64 = 30_000;

/// How far a voter of the metadata quorum is, as its leader knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct VoterState {
    /// Node id.
    pub id: i32,
    /// Whether it fetches, and has all that is committed.
    pub caught_up: bool,
}

/// Why a node may not stop now.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Blocker {
    /// The partition would have too few replicas in sync.
    BelowMinIsr {
        /// Topic.
        topic: Str,
        /// Index of the partition.
        partition: i32,
        /// The replicas that would still be in sync.
        in_sync: Vec<i32>,
        /// How many must be in sync.
        min_isr: usize,
    },
    /// The quorum would lose its majority.
    Majority {
        /// The voters that would be left and are caught up.
        voters: Vec<i32>,
    },
    /// Another node has a permit, or has stopped and is not back.
    Away {
        /// That node.
        node: i32,
    },
    /// This controller has just become active, and does not know which permits its predecessor has granted.
    NewController {
        /// Until when it grants none, in the controller's milliseconds.
        until_ms: i64,
    },
}

/// What the stop of a node costs, if waiting would not help.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cost {
    /// Partitions that will have too few replicas in sync.
    pub partitions: Vec<(Str, i32)>,
    /// Whether the quorum will have no majority.
    pub majority: bool,
}

/// The answer to a request for a permit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// The node may stop, if it begins in time.
    Granted {
        /// Until when it must begin, in the controller's milliseconds.
        until_ms: i64,
        /// What the stop costs.
        cost: Cost,
    },
    /// As far as the cluster knows, the node does not run. Its stop changes nothing.
    NotNeeded,
    /// The node must not stop now, for these reasons.
    Refused(Vec<Blocker>),
}

/// The permits that a controller has granted.
#[derive(Debug)]
pub(crate) struct Permits {
    lease_ms: i64,
    silent_until_ms: i64,
    granted: BTreeMap<i32, Permit>,
}

#[derive(Debug)]
struct Permit {
    until_ms: i64,
    /// The run of the node for which it was granted.
    run: Run,
    /// Whether the node has left with this permit.
    left: bool,
}

/// One run of a node, from start to stop, as the metadata knows it.
#[derive(Debug, PartialEq, Eq)]
struct Run {
    /// The broker's epoch; `None` if the node is no broker.
    epoch: Option<i64>,
    /// The incarnation of its controller; `None` if it has none that is registered.
    controller: Option<Uuid>,
}

impl Permits {
    /// No permits. None is granted until those of an earlier controller must have expired.
    pub(crate) fn new(lease_ms: i64, active_since_ms: i64) -> Self {
        let silent_until_ms = active_since_ms.saturating_add(lease_ms);
        Self { lease_ms, silent_until_ms, granted: BTreeMap::new() }
    }

    /// The permits of a cluster's first active controller. No other controller has granted any.
    pub(crate) fn first(lease_ms: i64) -> Self {
        Self { lease_ms, silent_until_ms: i64::MIN, granted: BTreeMap::new() }
    }

    /// Whether the node may stop now, if up to `at_a_time` nodes may be away at once. A node that asks again
    /// gets a new permit.
    pub(crate) fn ask(
        &mut self,
        view: &View<'_>,
        voters: &[VoterState],
        node: i32,
        at_a_time: usize,
        now: i64,
    ) -> Verdict {
        self.observe(view, voters, now);
        let cluster = Cluster { view, voters };
        if !cluster.runs(node) {
            return Verdict::NotNeeded;
        }
        let away = self.away(&cluster, node);
        let is_in_the_way = |other: &&i32| away.len() >= at_a_time || cluster.are_tied(**other, node);
        let in_the_way = away.iter().filter(is_in_the_way);
        let mut blockers: Vec<_> = in_the_way.map(|node| Blocker::Away { node: *node }).collect();
        if now < self.silent_until_ms && !cluster.is_alone(node) {
            blockers.push(Blocker::NewController { until_ms: self.silent_until_ms });
        }
        let (found, cost) = cluster.without(&away, node);
        blockers.extend(found);
        if !blockers.is_empty() {
            return Verdict::Refused(blockers);
        }
        Verdict::Granted { until_ms: self.grant(&cluster, node, now), cost }
    }

    /// Whether others cannot do without a node that was told to stop. If they can, the node gets a permit. A
    /// node with a permit is not checked again, unless it now shares a new partition with a node that has
    /// left.
    pub(crate) fn would_miss(&mut self, view: &View<'_>, voters: &[VoterState], node: i32, now: i64) -> bool {
        self.observe(view, voters, now);
        let cluster = Cluster { view, voters };
        let is_tied =
            cluster.left_in_order().iter().any(|left| *left != node && cluster.are_tied(*left, node));
        if self.granted.get(&node).is_some_and(|permit| !permit.left) && !is_tied {
            return false;
        }
        let (blockers, _) = cluster.without(&self.away(&cluster, node), node);
        if blockers.is_empty() {
            self.grant(&cluster, node, now);
        }
        !blockers.is_empty()
    }

    /// Takes back the permit of a node that does not stop after all.
    pub(crate) fn give_back(&mut self, node: i32) {
        if self.granted.get(&node).is_some_and(|permit| !permit.left) {
            self.granted.remove(&node);
        }
    }

    /// Grants a permit. Returns until when it is valid.
    fn grant(&mut self, cluster: &Cluster<'_>, node: i32, now: i64) -> i64 {
        let until_ms = now.saturating_add(self.lease_ms);
        self.granted.insert(node, Permit { until_ms, run: cluster.run_of(node), left: false });
        until_ms
    }

    /// The other nodes that have left, or may leave at any moment.
    fn away(&self, cluster: &Cluster<'_>, node: i32) -> BTreeSet<i32> {
        let mut away = cluster.left_in_order();
        away.extend(self.granted.keys());
        away.remove(&node);
        away
    }

    /// Notes which nodes have left and which are back. Removes permits that have expired unused.
    fn observe(&mut self, view: &View<'_>, voters: &[VoterState], now: i64) {
        let cluster = Cluster { view, voters };
        self.granted.retain(|node, permit| {
            permit.left |= !cluster.runs(*node) || cluster.run_of(*node) != permit.run;
            if permit.left { !cluster.is_back(*node) } else { now < permit.until_ms }
        });
    }
}

struct Cluster<'a> {
    view: &'a View<'a>,
    voters: &'a [VoterState],
}

impl Cluster<'_> {
    /// Whether the node does anything that others could miss.
    fn runs(&self, node: i32) -> bool {
        self.view.image.active_broker(node).is_some() || self.votes(node)
    }

    fn run_of(&self, node: i32) -> Run {
        Run {
            epoch: self.view.image.broker(node).map(|broker| broker.epoch),
            controller: self.view.image.cluster.controllers.get(&node).map(|it| it.incarnation_id),
        }
    }

    fn votes(&self, node: i32) -> bool {
        self.voters.iter().any(|voter| voter.id == node && voter.caught_up)
    }

    /// Whether both nodes vote, or have replicas of the same partition. Such nodes are never away together.
    fn are_tied(&self, one: i32, other: i32) -> bool {
        let is_voter = |id: i32| self.voters.iter().any(|voter| voter.id == id);
        let topics = self.view.image.topics.iter();
        let mut replicas = topics.flat_map(|topic| topic.partitions.values()).map(|it| &it.replicas);
        (is_voter(one) && is_voter(other)) || replicas.any(|it| it.contains(&one) && it.contains(&other))
    }

    /// Whether the cluster has no other node.
    fn is_alone(&self, node: i32) -> bool {
        let brokers = self.view.image.cluster.brokers.keys().copied();
        brokers.chain(self.voters.iter().map(|voter| voter.id)).all(|id| id == node)
    }

    /// Brokers that have given up their leadership, and have not registered since. They are away, whoever has
    /// permitted it.
    fn left_in_order(&self) -> BTreeSet<i32> {
        let brokers = self.view.image.cluster.brokers.values();
        brokers.filter(|broker| broker.in_controlled_shutdown).map(|broker| broker.id).collect()
    }

    /// Whether the node is back, and all its replicas are in sync again.
    fn is_back(&self, node: i32) -> bool {
        let in_sync = |partition: &PartitionImage| {
            !partition.replicas.contains(&node) || partition.leader < 0 || partition.isr.contains(&node)
        };
        let topics = self.view.image.topics.iter();
        let broker = self.view.image.broker(node).is_none_or(|broker| broker.is_active());
        let voter = self.voters.iter().all(|voter| voter.id != node || voter.caught_up);
        broker && voter && topics.flat_map(|topic| topic.partitions.values()).all(|it| in_sync(it))
    }

    /// What would be wrong without the node, if those in `away` are missing, too.
    fn without(&self, away: &BTreeSet<i32>, node: i32) -> (Vec<Blocker>, Cost) {
        let mut blockers = Vec::new();
        let mut cost = Cost::default();
        // A fenced broker serves none of its partitions, even if it has the last replica in sync. A restart
        // may be what they need.
        let serves = self.view.image.broker(node).is_some_and(|broker| !broker.fenced);
        for topic in self.view.image.topics.iter().filter(|_| serves) {
            let mut min_isr = None;
            for (index, partition) in &topic.partitions {
                if !partition.isr.contains(&node) {
                    continue;
                }
                let wanted = *min_isr.get_or_insert_with(|| self.view.rules(topic).min_isr);
                let min_isr = effective_min_isr(wanted, &partition.replicas);
                let stays = |id: &&i32| **id != node && !away.contains(*id);
                let in_sync: Vec<i32> = partition.isr.iter().filter(stays).copied().collect();
                if in_sync.len() >= min_isr {
                    continue;
                }
                let whole = partition.isr.len() == partition.replicas.len()
                    && !partition.isr.iter().any(|id| away.contains(id));
                if whole && min_isr == partition.replicas.len() {
                    cost.partitions.push((topic.name.clone(), *index));
                } else {
                    let topic = topic.name.clone();
                    let partition = *index;
                    blockers.push(Blocker::BelowMinIsr { topic, partition, in_sync, min_isr });
                }
            }
        }
        if self.votes(node) {
            let majority = self.voters.len() / 2 + 1;
            let stays =
                |voter: &&VoterState| voter.caught_up && voter.id != node && !away.contains(&voter.id);
            let voters: Vec<i32> = self.voters.iter().filter(stays).map(|voter| voter.id).collect();
            let whole = voters.len() + 1 == self.voters.len();
            if voters.len() < majority {
                if whole && majority == self.voters.len() {
                    cost.majority = true;
                } else {
                    blockers.push(Blocker::Majority { voters });
                }
            }
        }
        (blockers, cost)
    }
}
