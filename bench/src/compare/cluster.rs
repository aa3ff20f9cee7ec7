//! A cluster of node processes, whose CPU time and memory usage are summed.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::Context as _;

use super::node::{BrokerKind, BrokerOptions, Node, NodeSlot};
use crate::usage;

/// Nodes that form one cluster. They are killed when it is dropped.
pub struct Cluster {
    nodes: Vec<Node>,
}

impl Cluster {
    /// Formats `nodes` nodes in directories derived from `home`.
    ///
    /// # Errors
    ///
    /// Fails if the format command fails. The error includes its output.
    pub fn format(
        kind: BrokerKind,
        home: &Path,
        broker_options: &BrokerOptions,
        nodes: u16,
        extra_properties: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let cluster = Self::configure(kind, home, broker_options, nodes, extra_properties)?;
        cluster.nodes.iter().try_for_each(Node::format_storage)?;
        Ok(cluster)
    }

    /// Like [`Cluster::format`], but leaves the log directories to the caller.
    pub(super) fn configure(
        kind: BrokerKind,
        home: &Path,
        broker_options: &BrokerOptions,
        nodes: u16,
        extra_properties: &[(&str, &str)],
    ) -> anyhow::Result<Self> {
        let slot = |index| NodeSlot { index, nodes };
        let home = |index: u16| home.with_extension(index.to_string());
        let nodes = (0..nodes)
            .map(|index| Node::configure(kind, home(index), broker_options, slot(index), extra_properties));
        Ok(Self { nodes: nodes.collect::<Result<_, _>>()? })
    }

    /// Iterates over the nodes.
    pub fn nodes(&mut self) -> impl Iterator<Item = &mut Node> {
        self.nodes.iter_mut()
    }

    /// Starts all nodes, pinned to `cpu` if given. Does not wait until they are ready.
    ///
    /// # Errors
    ///
    /// Fails if a process cannot be spawned.
    pub fn start(&mut self, cpu: Option<usize>) -> anyhow::Result<()> {
        self.nodes().try_for_each(|node| node.start(cpu))
    }

    /// Stops the cluster. A single node shuts down gracefully. Multiple nodes are killed, because the last
    /// ones could not shut down cleanly without a quorum.
    ///
    /// # Errors
    ///
    /// Fails if a node has already exited, or does not stop.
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
    /// Fails if the cluster has no nodes.
    pub fn first_address(&self) -> anyhow::Result<SocketAddr> {
        Ok(self.nodes.first().context("a cluster without a node")?.address())
    }

    /// The addresses of all nodes, formatted for `bootstrap.servers`.
    #[must_use]
    pub fn bootstrap(&self) -> String {
        self.nodes.iter().map(|node| node.address().to_string()).collect::<Vec<_>>().join(",")
    }

    /// The process ids of the nodes.
    ///
    /// # Errors
    ///
    /// Fails if a node is not running. The error includes the tail of its log.
    pub fn pids(&mut self) -> anyhow::Result<Vec<u32>> {
        self.nodes().map(Node::pid).collect()
    }

    /// CPU-seconds, user and system, that the nodes used since they started.
    ///
    /// # Errors
    ///
    /// Fails if a node is not running.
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
