//! Decides from Kafka's own view whether a node may stop, and whether one has recovered.

use std::collections::BTreeMap;

use crate::platform::ClusterMetadata;

/// The first voter, broker or replica that is not healthy, other than those of the `ignored` node.
pub(crate) fn problem(
    voters: &BTreeMap<i32, bool>,
    metadata: &ClusterMetadata,
    brokers: &[i32],
    ignored: Option<i32>,
) -> Option<String> {
    let is_checked = |id: &i32| Some(*id) != ignored;
    if let Some((id, _)) = voters.iter().find(|(id, has_caught_up)| is_checked(id) && !**has_caught_up) {
        return Some(format!("controller {id} lags behind the quorum"));
    }
    if let Some(id) = brokers.iter().find(|id| is_checked(id) && !metadata.brokers.contains(id)) {
        return Some(format!("broker {id} is fenced"));
    }

    for (topic, partitions) in &metadata.topics {
        for (index, partition) in partitions {
            if let Some(id) =
                partition.replicas.iter().find(|id| is_checked(id) && !partition.isr.contains(id))
            {
                return Some(format!("broker {id} is not in the ISR of {topic}-{index}"));
            }
            if partition.leader < 0 && partition.replicas.iter().any(is_checked) {
                return Some(format!("partition {topic}-{index} is offline"));
            }
        }
    }

    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::platform::PartitionReplicas;

    #[test]
    fn only_the_ignored_node_may_be_unhealthy() {
        let check = |lagging, brokers: &[i32], isr: &[i32], ignored| {
            let partition = PartitionReplicas { leader: 0, replicas: vec![0, 1, 2], isr: isr.to_vec() };
            let topics = [("t".to_owned(), [(0, partition)].into())].into();
            let voters = [0, 1, 2].map(|id| (id, id != lagging)).into();
            problem(&voters, &ClusterMetadata { brokers: brokers.to_vec(), topics }, &[0, 1, 2], ignored)
        };

        assert_eq!(check(2, &[0, 1], &[0, 1], Some(2)), None);
        assert_eq!(check(2, &[0, 1], &[0, 1], Some(1)).unwrap(), "controller 2 lags behind the quorum");
        assert_eq!(check(9, &[0, 1], &[0, 1], Some(1)).unwrap(), "broker 2 is fenced");
        assert_eq!(check(9, &[0, 1, 2], &[0, 1], None).unwrap(), "broker 2 is not in the ISR of t-0");
    }
}
