//! Client-side partition assignors that match Kafka's assignors of the same names.

use std::collections::BTreeMap;

use ottla_wire::Str;

use crate::partition::TopicPartition;

/// A partition assignment strategy.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Assignor {
    /// Splits each topic into one contiguous range per subscriber.
    Range,
    /// Assigns the partitions of all topics to the subscribers in turn.
    RoundRobin,
}

impl Assignor {
    /// Looks up an assignor by its Java class name.
    pub fn of_class(class: &str) -> Option<Self> {
        match class.rsplit('.').next()? {
            "RangeAssignor" => Some(Self::Range),
            "RoundRobinAssignor" => Some(Self::RoundRobin),
            _ => None,
        }
    }

    /// The protocol name in JoinGroup.
    pub fn name(self) -> &'static str {
        match self {
            Self::Range => "range",
            Self::RoundRobin => "roundrobin",
        }
    }

    /// Returns each member's partitions, given each member's subscribed topics and each topic's partition
    /// count.
    pub fn assign(
        self,
        members: &[Vec<Str>],
        partition_counts: &BTreeMap<Str, usize>,
    ) -> Vec<Vec<TopicPartition>> {
        let mut assignments = vec![Vec::new(); members.len()];
        let mut next_member = 0;
        for (topic, size) in partition_counts {
            let subscribers: Vec<_> = (0..members.len())
                .filter(|index| members.get(*index).is_some_and(|topics| topics.contains(topic)))
                .collect();
            let range_owners = subscribers.iter().enumerate().flat_map(|(nth, member)| {
                std::iter::repeat_n(
                    *member,
                    size / subscribers.len() + usize::from(nth < size % subscribers.len()),
                )
            });

            for (partition, range_owner) in (0..).zip(range_owners) {
                let round_robin_owner = subscribers
                    .iter()
                    .find(|member| **member >= next_member)
                    .or(subscribers.first())
                    .copied()
                    .unwrap_or(range_owner);
                next_member = round_robin_owner + 1;
                let assignment =
                    assignments.get_mut(if self == Self::Range { range_owner } else { round_robin_owner });
                if let Some(assignment) = assignment {
                    assignment.push(TopicPartition::new(topic, partition));
                }
            }
        }

        assignments
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::joined;

    #[test]
    fn assigns_each_partition_to_one_subscriber() {
        let members = [vec!["a".into(), "b".into()], vec!["a".into(), "b".into()], vec!["c".into()]];
        let sizes = BTreeMap::from([("a".into(), 3), ("b".into(), 3), ("unread".into(), 1)]);
        let assignments = |assignor: Assignor| {
            Vec::from_iter(assignor.assign(&members, &sizes).iter().map(|partitions| joined(partitions, " ")))
        };

        assert_eq!(assignments(Assignor::Range), ["a-0 a-1 b-0 b-1", "a-2 b-2", ""]);
        assert_eq!(assignments(Assignor::RoundRobin), ["a-0 a-2 b-1", "a-1 b-0 b-2", ""]);
    }
}
