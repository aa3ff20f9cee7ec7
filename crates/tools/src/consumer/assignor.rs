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
    pub fn assign(self, members: &[Vec<Str>], sizes: &BTreeMap<Str, usize>) -> Vec<Vec<TopicPartition>> {
        let mut shares = vec![Vec::new(); members.len()];
        let mut turn = 0;
        for (topic, size) in sizes {
            let readers: Vec<_> = (0..members.len())
                .filter(|at| members.get(*at).is_some_and(|it| it.contains(topic)))
                .collect();
            let runs = readers.iter().enumerate().flat_map(|(nth, reader)| {
                std::iter::repeat_n(*reader, size / readers.len() + usize::from(nth < size % readers.len()))
            });

            for (partition, in_run) in (0..).zip(runs) {
                let in_turn = readers
                    .iter()
                    .find(|reader| **reader >= turn)
                    .or(readers.first())
                    .copied()
                    .unwrap_or(in_run);
                turn = in_turn + 1;
                let share = shares.get_mut(if self == Self::Range { in_run } else { in_turn });
                share.into_iter().for_each(|share| share.push(TopicPartition::new(topic, partition)));
            }
        }

        shares
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::joined;

    #[test]
    fn each_partition_goes_to_one_of_its_readers() {
        let members = [vec!["a".into(), "b".into()], vec!["a".into(), "b".into()], vec!["c".into()]];
        let sizes = BTreeMap::from([("a".into(), 3), ("b".into(), 3), ("unread".into(), 1)]);
        let shares = |assignor: Assignor| {
            Vec::from_iter(assignor.assign(&members, &sizes).iter().map(|it| joined(it, " ")))
        };

        assert_eq!(shares(Assignor::Range), ["a-0 a-1 b-0 b-1", "a-2 b-2", ""]);
        assert_eq!(shares(Assignor::RoundRobin), ["a-0 a-2 b-1", "a-1 b-0 b-2", ""]);
    }
}
