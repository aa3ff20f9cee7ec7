//! Partitions and brokers with their load, as they will be when all reassignments are complete.

use super::super::{ReassignmentInputs, leaders, target_replicas};
use crate::{
    cluster::spec::reassignment::BalanceSettings,
    context::load::{BrokerSpace, ClusterLoad, PartitionLoad},
};
use ottla_wire::Str;
use std::collections::BTreeMap;

/// The metric to balance.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Goal {
    /// Client traffic, by changing preferred leaders.
    Traffic,
    /// Disk usage as a share of capacity, by moving replicas.
    Disk,
}

impl Goal {
    /// A partition's load in this metric.
    pub fn weight(self, load: PartitionLoad) -> u64 {
        if self == Self::Traffic { load.traffic() } else { load.size }
    }

    /// The smallest load difference that justifies a change, so that a nearly idle cluster is not rebalanced.
    pub fn min_imbalance(self) -> f64 {
        f64::from(if self == Self::Traffic { 64 << 10 } else { 64 << 20 })
    }
}

/// One leader change or replica move.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BalanceStep {
    pub goal: Goal,
    /// An index into [`LoadModel::partitions`].
    pub partition: usize,
    pub from: i32,
    pub to: i32,
}

#[derive(Clone, Debug)]
pub struct PartitionModel {
    pub topic: Str,
    pub index: i32,
    /// The preferred leader comes first.
    pub replicas: Vec<i32>,
    pub load: PartitionLoad,
    /// Whether the partition must not move, because its topic is excluded or internal.
    pub is_excluded: bool,
}

impl PartitionModel {
    /// The rate that the replication throttle must exceed for a new replica to catch up. The leader throttle
    /// also counts the traffic to in-sync followers.
    pub fn replication_rate(&self) -> u64 {
        self.load.rate_in.saturating_mul(self.replicas.len() as u64)
    }
}

#[derive(Clone, Debug, Default)]
pub struct BrokerModel {
    pub space: BrokerSpace,
    pub traffic: u64,
    pub disk: u64,
    /// The partitions of which it has a replica.
    pub partitions: Vec<usize>,
}

impl BrokerModel {
    /// Caps the headroom by the planned disk usage, because the measured free space may predate the last
    /// moves.
    fn limit_headroom(&mut self) {
        let allowed = self.space.capacity - self.space.capacity / 100 * BrokerSpace::FREE_PERCENT;
        let planned = allowed.saturating_sub(self.disk) / self.space.file_systems.max(1);
        self.space.headroom = self.space.headroom.min(planned);
    }
}

/// A broker's load and its fair share of the total.
#[derive(Clone, Copy, Debug)]
pub struct LoadAndShare {
    pub id: i32,
    pub load: f64,
    pub share: f64,
}

impl LoadAndShare {
    pub fn ratio(self) -> f64 {
        self.load / self.share
    }
}

#[derive(Clone, Debug)]
pub struct LoadModel {
    pub partitions: Vec<PartitionModel>,
    /// The brokers that may receive replicas. Replicas on other brokers do not move.
    pub brokers: BTreeMap<i32, BrokerModel>,
    racks: BTreeMap<i32, Option<Str>>,
}

impl LoadModel {
    /// `None` if a broker has not been measured.
    pub fn new(
        inputs: &ReassignmentInputs<'_>,
        settings: &BalanceSettings,
        load: &ClusterLoad,
    ) -> Option<Self> {
        let broker = |id| {
            Some((
                id,
                BrokerModel {
                    space: *load.space.get(&id).filter(|space| space.capacity > 0)?,
                    ..BrokerModel::default()
                },
            ))
        };
        let mut model = Self {
            partitions: Vec::new(),
            brokers: inputs.eligible_brokers().into_iter().map(broker).collect::<Option<_>>()?,
            racks: inputs
                .image
                .cluster
                .brokers
                .iter()
                .map(|(id, broker)| (*id, broker.rack.clone()))
                .collect(),
        };

        for topic in inputs.image.topics.iter() {
            let loads = load.partitions.get(&*topic.name);
            let is_excluded = settings.excludes(&topic.name);
            for (index, partition) in &topic.partitions {
                model.partitions.push(PartitionModel {
                    topic: topic.name.clone(),
                    index: *index,
                    replicas: target_replicas(partition),
                    load: loads.and_then(|loads| loads.get(index)).copied().unwrap_or_default(),
                    is_excluded,
                });
                model.update_broker_loads(model.partitions.len() - 1, true);
            }
        }

        model.brokers.values_mut().for_each(BrokerModel::limit_headroom);
        Some(model)
    }

    fn update_broker_loads(&mut self, partition_index: usize, is_added: bool) {
        let Some(partition) = self.partitions.get(partition_index) else { return };
        let change = if is_added { u64::saturating_add } else { u64::saturating_sub };

        for (position, id) in partition.replicas.iter().enumerate() {
            let Some(broker) = self.brokers.get_mut(id) else { continue };
            broker.disk = change(broker.disk, partition.load.size);
            broker.traffic = change(broker.traffic, if position == 0 { partition.load.traffic() } else { 0 });
            if is_added {
                broker.partitions.push(partition_index);
            } else {
                broker.partitions.retain(|other| *other != partition_index);
            }
        }
    }

    pub fn apply(&mut self, step: BalanceStep) {
        self.update_broker_loads(step.partition, false);
        if let Some(PartitionModel { replicas, .. }) = self.partitions.get_mut(step.partition) {
            match step.goal {
                Goal::Traffic => leaders::set_preferred_leader(replicas, step.to),
                Goal::Disk => replicas.iter_mut().filter(|id| **id == step.from).for_each(|id| *id = step.to),
            }
        }
        self.update_broker_loads(step.partition, true);
    }

    /// Each broker's ID, load and weight. The weight is the disk capacity, or 1 for traffic.
    fn loads(&self, goal: Goal) -> impl Iterator<Item = (i32, u64, u64)> {
        self.brokers.iter().map(move |(id, broker)| match goal {
            Goal::Traffic => (*id, broker.traffic, 1),
            Goal::Disk => (*id, broker.disk, broker.space.capacity.max(1)),
        })
    }

    fn totals(&self, goal: Goal) -> (u128, u128) {
        let add =
            |(loads, weights), (_, load, weight)| (loads + u128::from(load), weights + u128::from(weight));
        self.loads(goal).fold((0, 0), add)
    }

    /// The most loaded broker comes first.
    pub fn loads_and_shares(&self, goal: Goal) -> Vec<LoadAndShare> {
        let (total, weights) = self.totals(goal);
        let share = |weight: u64| (total as f64 * weight as f64 / weights as f64).max(1.0);
        let level = |(id, load, weight): (i32, u64, u64)| LoadAndShare {
            id,
            load: load as f64,
            share: share(weight),
        };
        let mut levels: Vec<_> = self.loads(goal).map(level).collect();
        levels.sort_by(|one, other| other.ratio().total_cmp(&one.ratio()));
        levels
    }

    /// The largest difference between a broker's load and its share.
    pub fn spread_percent(&self, goal: Goal) -> i64 {
        let (total, weights) = self.totals(goal);
        let percent = |(_, load, weight): (i32, u64, u64)| {
            let share = total.saturating_mul(weight.into()) / weights;
            (share.abs_diff(load.into()) * 100).checked_div(share)
        };
        self.loads(goal).filter_map(percent).max().unwrap_or(0).try_into().unwrap_or(i64::MAX)
    }

    pub fn have_same_rack(&self, one: i32, other: i32) -> bool {
        self.racks.get(&one) == self.racks.get(&other)
    }

    /// Whether a replica can move without making the spread over racks less even.
    pub fn preserves_rack_spread(&self, replicas: &[i32], from: i32, to: i32) -> bool {
        let in_rack_of = |broker| replicas.iter().filter(|id| self.have_same_rack(**id, broker)).count();
        self.have_same_rack(from, to) || in_rack_of(to) < in_rack_of(from)
    }
}
