//! The nodes of one cluster, each a process. The CPU time and memory that they use are added up.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context as _;

use super::node::{Kind, Node, Place, Programs};
use crate::usage;

/// Nodes that form one cluster. They are killed when it is dropped.
pub struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Formats so many nodes in directories below `home`.
    ///
    /// # Errors
    ///
    /// Where the format command fails; the error holds its output.
    pub fn format(
        kind: Kind,
        home: &Path,
        programs: &Programs,
        nodes: u16,
        more: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let cluster = Self::configure(kind, home, programs, nodes, more)?;
        cluster.nodes.iter().try_for_each(Node::format_storage)?;
        Ok(cluster)
    }

    /// Like [`Cluster::format`], but leaves the log directories to the caller.
    pub(super) fn configure(
        kind: Kind,
        home: &Path,
        programs: &Programs,
        nodes: u16,
        more: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let place = |index| Place { index, nodes };
        let home = |index: u16| home.with_extension(index.to_string());
        let nodes = (0..nodes).map(|index| Node::configure(kind, home(index), programs, place(index), more));
        Ok(Self { nodes: nodes.collect::<Result<_, _>>()? })
    }

    /// Its nodes.
    pub fn nodes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut()
    }

    /// Starts all nodes, on one CPU if one is named. They are not ready when this returns.
    ///
    /// # Errors
    ///
    /// Where the program cannot be started.
    pub fn start(&mut self, cpu: Option<usize>) -> anyhow::Result<()> {
        self.nodes().try_for_each(|node| node.start(cpu))
    }

    /// Ends the nodes. A single one is asked to stop. Of several all are killed, because the last ones could
    /// not stop cleanly without a quorum.
    ///
    /// # Errors
    ///
    /// A node had ended by itself, or does not stop.
    pub fn stop(&mut self) -> anyhow::Result<()> {
        if let [node] = self.nodes.as_mut_slice() {
            return node.stop();
        }
        self.pids()?;
        self.nodes().for_each(Node::kill);
        Ok(())
    }

    /// The address of the first node.
    ///
    /// # Errors
    ///
    /// The cluster has no nodes.
    pub fn first(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.nodes.first().context("a cluster without a node")?.address())
    }

    /// The addresses of all nodes, as clients take them in `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(|node| node.address().to_string()).collect::<Vec<_>>().join(",")
    }

    /// The process ids of the nodes.
    ///
    /// # Errors
    ///
    /// Where a node does not run; the error holds the end of its log.
    pub fn pids(&mut self) -> anyhow::Result<Vec<u32>> {
        self.nodes().map(Node::pid).collect()
    }

    /// CPU-seconds, user and system, that the nodes used since they started.
    ///
    /// # Errors
    ///
    /// Where a node does not run.
    pub fn cpu_seconds(&mut self) -> anyhow::Result<f64> {
        self.nodes().map(|node| usage::cpu_seconds(node.pid()?)).sum()
    }
}

impl Drop for Cluster {
    fn drop(&mut self) {
        // Deleting thousands of partitions takes seconds, which surviving nodes would spend on failover.
        self.nodes().for_each(Node::kill);
        std::thread::scope(|scope| {
            for node in self.nodes.drain(..) {
                scope.spawn(|| drop(node));
            }
        });
    }
}
