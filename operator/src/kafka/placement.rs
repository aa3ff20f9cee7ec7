//! The replica assignment and ISR of each partition.

use ottla_quorum::MetadataImage;

/// Every partition of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement(pub Vec<PartitionPlacement>);

/// One partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionPlacement {
    /// `topic-index`.
    pub name: String,
    /// The IDs of the assigned brokers.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
}

impl Placement {
    /// The partitions with a replica on `broker`.
    pub fn on(&self, broker: i32) -> impl Iterator<Item = &PartitionPlacement> {
        self.0.iter().filter(move |p| p.replicas.contains(&broker))
    }
}

impl PartitionPlacement {
    /// Whether a replica on another broker is out of sync, so that stopping `broker` might leave too few in
    /// the ISR.
    pub fn has_lagging_replica_besides(&self, broker: i32) -> bool {
        self.replicas.iter().any(|r| *r != broker && !self.isr.contains(r))
    }
}

impl From<&MetadataImage> for Placement {
    fn from(image: &MetadataImage) -> Self {
        let partitions = image.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|(index, partition)| PartitionPlacement {
                name: format!("{}-{index}", topic.name),
                replicas: partition.replicas.clone(),
                isr: partition.isr.clone(),
            })
        });
        Self(partitions.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ignores_the_lag_of_the_broker_itself() {
        let partition = |isr: &[i32]| PartitionPlacement {
            name: "t-0".into(),
            replicas: vec![0, 1, 2],
            isr: isr.to_vec(),
        };
        assert!(!partition(&[0, 1, 2]).has_lagging_replica_besides(0));
        assert!(!partition(&[1, 2]).has_lagging_replica_besides(0), "it is out of sync already");
        assert!(partition(&[0, 1]).has_lagging_replica_besides(0));
    }
}
