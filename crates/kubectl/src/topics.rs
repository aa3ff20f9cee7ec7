//! `kubectl ottla topics`.

use serde::Deserialize;

use super::cluster::Cluster;
use super::kubectl::Kubectl;
use super::terminal::{print_line, table};
use super::tunnel::Tunnel;

#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Topic {
    pub topic: String,
    replication_factor: usize,
    pub partitions: Vec<Partition>,
}

#[derive(Debug, Deserialize)]
pub struct Partition {
    pub partition: i32,
    leader: Option<i32>,
    replicas: Vec<i32>,
    isr: Vec<i32>,
}

impl Topic {
    /// Describes all topics, including internal ones.
    pub fn all(tunnel: &Tunnel) -> anyhow::Result<Vec<Self>> {
        tunnel.run_tool("topics", &["--describe"])
    }

    /// Summarizes the offline and under-replicated partitions. Empty if there are none.
    pub fn problems(&self) -> String {
        let (online, offline): (Vec<_>, Vec<_>) =
            self.partitions.iter().partition(|partition| partition.leader.is_some());
        let under_replicated =
            online.iter().filter(|partition| partition.isr.len() < partition.replicas.len()).count();
        let counts = [(offline.len(), "offline"), (under_replicated, "under-replicated")];
        Vec::from_iter(
            counts.iter().filter(|(count, _)| *count > 0).map(|(count, state)| format!("{count} {state}")),
        )
        .join(", ")
    }
}

pub fn list(kubectl: &Kubectl, cluster: &Cluster) -> anyhow::Result<()> {
    let rows = Topic::all(&Tunnel::open(kubectl, cluster)?)?.into_iter().map(|topic| {
        [
            topic.topic.clone(),
            topic.partitions.len().to_string(),
            topic.replication_factor.to_string(),
            topic.problems(),
        ]
    });
    print_line(table(["TOPIC", "PARTITIONS", "REPLICAS", "PROBLEMS"], rows));
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_partition_without_a_leader_counts_once() {
        let partition =
            |leader, isr: &[i32]| Partition { partition: 0, leader, replicas: vec![1, 2], isr: isr.to_vec() };
        let problems =
            |partitions| Topic { topic: String::new(), replication_factor: 2, partitions }.problems();

        assert_eq!(problems(vec![partition(Some(1), &[1, 2])]), "");
        let both = vec![partition(None, &[]), partition(Some(1), &[1])];
        assert_eq!(problems(both), "1 offline, 1 under-replicated");
    }
}
