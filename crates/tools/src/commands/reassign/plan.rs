//! The JSON files of `kafka-reassign-partitions`, and the replica placement for `--generate`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::ensure;
use ottla_wire::Str;
use serde::{Deserialize, Serialize};

use crate::client::{Node, Replica};
use crate::partition::TopicPartition;

/// The log directory value that lets the broker choose.
const ANY: &str = "any";

/// The format of `--reassignment-json-file`.
#[derive(Debug, Serialize, Deserialize)]
pub struct ReassignmentFile {
    #[serde(default)]
    version: u8,
    #[serde(default)]
    partitions: Vec<Entry>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<i32>,
    log_dirs: Option<Vec<String>>,
}

/// The format of `--topics-to-move-json-file`.
#[derive(Debug, Deserialize)]
pub struct TopicsFile {
    #[serde(default)]
    topics: Vec<Named>,
}

#[derive(Debug, Deserialize)]
struct Named {
    topic: String,
}

impl TopicsFile {
    pub fn names(self) -> Vec<Str> {
        self.topics.into_iter().map(|entry| entry.topic.into()).collect()
    }
}

/// A current or target assignment of replicas.
#[derive(Debug, Default)]
pub struct ReassignmentPlan {
    /// The brokers of each partition.
    pub replicas: BTreeMap<TopicPartition, Vec<i32>>,
    /// The log directories that are specified explicitly.
    pub directories: BTreeMap<Replica, Str>,
}

impl ReassignmentPlan {
    /// Validates and converts a reassignment file.
    pub fn from_file(file: ReassignmentFile) -> anyhow::Result<Self> {
        let mut plan = Self::default();
        for Entry { topic, partition, replicas, log_dirs } in file.partitions {
            let name = TopicPartition::new(&topic.into(), partition);
            ensure!(
                log_dirs.as_ref().is_none_or(|dirs| dirs.len() == replicas.len()),
                "{name}: log_dirs must have as many entries as replicas"
            );
            ensure!(!replicas.is_empty(), "{name}: replicas is empty");
            ensure!(
                BTreeSet::from_iter(&replicas).len() == replicas.len(),
                "{name}: replicas lists a broker twice"
            );

            let explicit_dirs =
                replicas.iter().zip(log_dirs.into_iter().flatten()).filter(|(_, directory)| directory != ANY);
            plan.directories.extend(
                explicit_dirs.map(|(broker, directory)| (Replica(*broker, name.clone()), directory.into())),
            );
            ensure!(plan.replicas.insert(name.clone(), replicas).is_none(), "the file lists {name} twice");
        }
        Ok(plan)
    }

    /// Converts the plan to the file format.
    pub fn to_file(&self) -> ReassignmentFile {
        let entry = |(partition, replicas): (&TopicPartition, &Vec<i32>)| {
            let directory = |broker: &i32| {
                self.directories.get(&Replica(*broker, partition.clone())).map_or(ANY, |path| path).to_owned()
            };
            let log_dirs = Some(replicas.iter().map(directory).collect());
            Entry {
                topic: partition.topic.to_string(),
                partition: partition.partition,
                replicas: replicas.clone(),
                log_dirs,
            }
        };
        ReassignmentFile { version: 1, partitions: self.replicas.iter().map(entry).collect() }
    }

    /// The brokers in the plan.
    pub fn brokers(&self) -> BTreeSet<i32> {
        self.replicas.values().flatten().copied().collect()
    }

    /// The topics in the plan.
    pub fn topics(&self) -> BTreeSet<&Str> {
        self.replicas.keys().map(|partition| &partition.topic).collect()
    }

    /// Spreads the same partitions over `brokers`. Each replica is placed in the rack with the fewest
    /// replicas of its partition, on the least loaded broker. Ties favor a broker that already has the
    /// replica.
    pub fn spread(&self, brokers: &[Node]) -> anyhow::Result<Self> {
        let mut leader_counts = BTreeMap::<i32, usize>::new();
        let mut replica_counts = BTreeMap::<i32, usize>::new();
        let mut plan = Self::default();
        for (name, current) in &self.replicas {
            ensure!(
                current.len() <= brokers.len(),
                "{name} has {} replicas: --broker-list needs at least that many running brokers",
                current.len()
            );

            let mut chosen: Vec<&Node> = Vec::new();
            for _ in current {
                let cost = |node: &&Node| {
                    let in_rack = chosen.iter().filter(|other| other.rack == node.rack).count();
                    let leader_count = if chosen.is_empty() { leader_counts.get(&node.id) } else { None };
                    (in_rack, leader_count, replica_counts.get(&node.id), !current.contains(&node.id))
                };
                let best = brokers
                    .iter()
                    .filter(|node| chosen.iter().all(|other| other.id != node.id))
                    .min_by_key(cost);
                chosen.extend(best);
            }

            chosen.iter().take(1).for_each(|node| *leader_counts.entry(node.id).or_default() += 1);
            for node in chosen.iter() {
                *replica_counts.entry(node.id).or_default() += 1;
            }
            plan.replicas.insert(name.clone(), chosen.iter().map(|node| node.id).collect());
        }

        Ok(plan)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn spreads_replicas_across_racks_and_balances_leaders(racks in 1..4_i32, per_rack in 1..4_i32, partitions in 1..40_i32) {
            let node = |id: i32| Node { id, host: Str::new(), port: 0, rack: Some((id % racks).to_string().into()), is_fenced: false };
            let brokers: Vec<_> = (0..racks * per_rack).map(node).collect();
            let replicas = (0..partitions).map(|index| (TopicPartition::new(&"t".into(), index), Vec::from_iter(0..racks))).collect();
            let plan = ReassignmentPlan { replicas, ..ReassignmentPlan::default() }.spread(&brokers).unwrap();

            for replicas in plan.replicas.values() {
                prop_assert_eq!(BTreeSet::from_iter(replicas.iter().map(|id| id % racks)), BTreeSet::from_iter(0..racks));
            }
            let leader_counts: Vec<_> = brokers.iter().map(|node| plan.replicas.values().filter(|replicas| replicas[0] == node.id).count()).collect();
            prop_assert!(leader_counts.iter().max().unwrap() - leader_counts.iter().min().unwrap() <= 1);
        }
    }
}
