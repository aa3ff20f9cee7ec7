//! A greedy search for the leader changes and replica moves that bring each broker's load close to its fair
//! share.
//!
//! It converges: each replica move lowers the variance of disk usage by a margin, and each leader change
//! lowers the variance of traffic without changing disk usage.

use super::{
    super::slots::MoveSlots,
    model::{BalanceStep, Goal, LoadAndShare, LoadModel, PartitionModel},
};
use std::collections::{BTreeMap, BTreeSet};

/// A step may move at most this fraction of the amount that would merely swap the loads of two brokers.
const MARGIN: f64 = 0.9;
/// Partitions smaller than this fraction of the source broker's average partition are not moved.
const MIN_PARTITION_FRACTION: f64 = 0.05;
/// Limits the time that a proposal takes.
const MAX_STEPS: usize = 5000;
/// A leader replica with less traffic than this may move regardless of the traffic balance.
const IDLE_BYTES_PER_SECOND: u64 = 1024;

/// The limits on a batch of steps that start together. They do not apply to the proposal in the status.
#[derive(Debug)]
pub struct BatchLimits {
    pub slots: MoveSlots,
    /// The bytes that may still be moved today.
    pub bytes_left_today: u64,
    /// The partitions that already have a step in this batch.
    pub planned_partitions: BTreeSet<usize>,
}

#[derive(Debug)]
pub struct BalanceSearch {
    pub model: LoadModel,
    /// Limits the search to one batch.
    pub batch: Option<BatchLimits>,
    tolerance: f64,
    /// The maximum replication rate of moving partitions. A new replica catches up only if the throttle is
    /// well above it.
    max_rate: u64,
    /// The bytes that each broker gets.
    incoming_bytes: BTreeMap<i32, u64>,
    /// The replication rate of the partitions that each broker sends or gets in this batch.
    replication_rates: BTreeMap<i32, u64>,
}

/// How far loads may differ from their shares.
#[derive(Clone, Copy)]
struct ToleranceBand {
    goal: Goal,
    width: f64,
}

impl ToleranceBand {
    fn slack(self, level: LoadAndShare) -> f64 {
        (level.share * self.width).max(self.goal.min_imbalance())
    }

    fn excess(self, level: LoadAndShare) -> f64 {
        level.load - level.share - self.slack(level)
    }

    fn deficit(self, level: LoadAndShare) -> f64 {
        level.share - self.slack(level) - level.load
    }

    /// Whether load should move from `source` to `target`. The minimum gap avoids useless moves among brokers
    /// that are all underloaded because of one dominant partition elsewhere.
    fn needs_step(self, source: LoadAndShare, target: LoadAndShare) -> bool {
        let gap = (source.ratio() - target.ratio()) * target.share;
        (self.excess(source) > 0.0 || self.deficit(target) > 0.0) && gap > self.slack(target) / 2.0
    }
}

impl BalanceSearch {
    pub fn new(model: LoadModel, tolerance: f64, throttle: u64) -> Self {
        let (incoming_bytes, replication_rates) = Default::default();
        Self { model, batch: None, tolerance, max_rate: throttle / 2, incoming_bytes, replication_rates }
    }

    /// Whether all brokers are within the tolerance.
    pub fn is_balanced(&self, goal: Goal) -> bool {
        let band = ToleranceBand { goal, width: self.tolerance };
        self.model
            .loads_and_shares(goal)
            .iter()
            .all(|level| band.excess(*level) <= 0.0 && band.deficit(*level) <= 0.0)
    }

    /// Whether a step would help a broker that is beyond the tolerance.
    pub fn needs_balancing(&self, goal: Goal) -> bool {
        self.next_step(ToleranceBand { goal, width: self.tolerance }, &mut BTreeSet::new()).is_some()
    }

    /// The band at which balancing stops. It is narrower than the tolerance, so that noise does not trigger
    /// balancing again. It is much narrower for traffic, because leader changes move no data.
    fn final_band(&self, goal: Goal) -> ToleranceBand {
        ToleranceBand { goal, width: self.tolerance * if goal == Goal::Traffic { 0.5 } else { 0.95 } }
    }

    /// Applies steps to the model until none helps.
    pub fn run(&mut self, goal: Goal) -> Vec<BalanceStep> {
        let mut steps = Vec::new();
        let mut exhausted_pairs = BTreeSet::new();
        while steps.len() < MAX_STEPS
            && self.batch.as_ref().is_none_or(|batch| batch.slots.has_free())
            && let Some(step) = self.next_step(self.final_band(goal), &mut exhausted_pairs)
        {
            self.apply_step(step);
            steps.push(step);
        }
        steps
    }

    fn apply_step(&mut self, step: BalanceStep) {
        let Some(partition) = self.model.partitions.get(step.partition) else { return };
        let moved_load = (step.goal == Goal::Disk).then_some(partition.load);
        if let Some(load) = moved_load {
            *self.incoming_bytes.entry(step.to).or_default() += load.size;
        }

        if let Some(batch) = &mut self.batch {
            batch.planned_partitions.insert(step.partition);
            batch.slots.reserve_replicas(moved_load.map(|_| step.to).into_iter());
            if let Some(load) = moved_load {
                batch.bytes_left_today = batch.bytes_left_today.saturating_sub(load.size);
                for id in partition.replicas.first().into_iter().chain([&step.to]) {
                    *self.replication_rates.entry(*id).or_default() += partition.replication_rate();
                }
            }
        }

        self.model.apply(step);
    }

    /// `exhausted_pairs` caches the source and target brokers between which nothing can move.
    fn next_step(
        &self,
        band: ToleranceBand,
        exhausted_pairs: &mut BTreeSet<(i32, i32)>,
    ) -> Option<BalanceStep> {
        let levels = self.model.loads_and_shares(band.goal);
        for source in &levels {
            let mut targets: Vec<_> =
                levels.iter().rev().filter(|level| band.needs_step(*source, **level)).collect();
            // Traffic between racks costs money.
            targets.sort_by_key(|level| {
                (
                    band.deficit(**level) <= 0.0,
                    level.ratio() >= 1.0,
                    !self.model.have_same_rack(source.id, level.id),
                )
            });

            for target in targets {
                if exhausted_pairs.contains(&(source.id, target.id)) {
                    continue;
                }
                if let Some(partition) = self.best_partition(band, *source, *target) {
                    return Some(BalanceStep { goal: band.goal, partition, from: source.id, to: target.id });
                }
                exhausted_pairs.insert((source.id, target.id));
            }
        }
        None
    }

    /// The partition whose load best matches the imbalance between the two brokers. Prefers followers to
    /// leaders.
    fn best_partition(
        &self,
        band: ToleranceBand,
        source: LoadAndShare,
        target: LoadAndShare,
    ) -> Option<usize> {
        let equalizing_load = (source.ratio() - target.ratio()) / (1.0 / source.share + 1.0 / target.share);
        let needs = [band.excess(source), band.deficit(target)];
        let ideal = needs.into_iter().filter(|need| *need > 0.0).fold(equalizing_load, f64::min);
        let hosted = &self.model.brokers.get(&source.id)?.partitions;
        let useful_range = (MIN_PARTITION_FRACTION * source.load / hosted.len() as f64).max(1.0)
            ..=2.0 * equalizing_load * MARGIN;
        let spare_traffic = self.spare_traffic(source.id, target.id);

        let mut best: Option<((bool, f64), usize)> = None;
        for index in hosted {
            let partition = self.model.partitions.get(*index)?;
            let weight = band.goal.weight(partition.load) as f64;
            let is_leader = partition.replicas.first() == Some(&source.id);
            let cost = (is_leader, (weight - ideal).abs());
            let is_movable = || {
                !partition.is_excluded
                    && self.batch.as_ref().is_none_or(|batch| !batch.planned_partitions.contains(index))
            };
            let is_possible = || match band.goal {
                Goal::Traffic => is_leader && partition.replicas.contains(&target.id),
                Goal::Disk => {
                    (!is_leader || partition.load.traffic() as f64 <= spare_traffic)
                        && self.can_move_replica(partition, source.id, target.id)
                }
            };

            if useful_range.contains(&weight)
                && best.is_none_or(|best_so_far| cost < best_so_far.0)
                && is_movable()
                && is_possible()
            {
                best = Some((cost, *index));
            }
        }

        best.map(|(_, index)| index)
    }

    /// The traffic that can go from one broker to the other without unbalancing either.
    fn spare_traffic(&self, from: i32, to: i32) -> f64 {
        let band = self.final_band(Goal::Traffic);
        let levels = self.model.loads_and_shares(Goal::Traffic);
        let source = levels.iter().find(|level| level.id == from).map_or(0.0, |level| -band.deficit(*level));
        let target = levels.iter().find(|level| level.id == to).map_or(0.0, |level| -band.excess(*level));
        source.min(target).max(IDLE_BYTES_PER_SECOND as f64)
    }

    fn can_move_replica(&self, partition: &PartitionModel, from: i32, to: i32) -> bool {
        let Some(space) = self.model.brokers.get(&to).map(|broker| broker.space) else { return false };

        let load = partition.load;
        let received = self.incoming_bytes.get(&to).copied().unwrap_or_default();
        let keeps_up = |id: &i32| {
            self.replication_rates.get(id).unwrap_or(&0) + partition.replication_rate() <= self.max_rate
        };
        let fits = match &self.batch {
            Some(batch) => {
                received + load.size <= space.headroom
                    && load.size <= batch.bytes_left_today
                    && batch.slots.has_free_on(to)
            }
            None => {
                load.size <= space.headroom
                    && received + load.size <= space.headroom.saturating_mul(space.file_systems)
            }
        };

        fits && !partition.replicas.contains(&to)
            && partition.replicas.first().into_iter().chain([&to]).all(keeps_up)
            && self.model.preserves_rack_spread(&partition.replicas, from, to)
    }
}
