//! This broker as a client of the other nodes, for transactions, share groups, tiered storage and backup.

mod fresh_metadata;
pub(crate) mod inter_broker_sender;

pub(crate) use fresh_metadata::{FreshMetadata, ReadMetadata};

use ottla_controller::{ControllerChannel, ControllerHandle};

use crate::replication::Connections;

/// A broker's clients for the other nodes of its cluster.
pub struct ClusterClients {
    /// Provides this node's latest committed metadata.
    pub controller: ControllerHandle,
    /// Sends requests to the active controller.
    pub channel: ControllerChannel,
    /// Connects to the brokers.
    pub connections: Connections,
    /// Reads the metadata linearizably.
    pub metadata_reader: FreshMetadata,
}
