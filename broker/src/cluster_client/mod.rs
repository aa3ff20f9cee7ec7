//! This broker as a client of the other nodes, for transactions, share groups, tiered storage and backup.

mod fresh_metadata;
pub(crate) mod inter_broker_sender;

pub(crate) use fresh_metadata::{FreshMetadata, ReadMetadata};

use ottla_controller::{ControllerChannel, ControllerHandle};

use crate::replication::Connections;

/// How a broker reaches the other nodes.
pub struct ClusterLinks {
    /// Has the newest metadata that this node knows.
    pub controller: ControllerHandle,
    /// Sends requests to the active controller.
    pub channel: ControllerChannel,
    /// Connects to the brokers.
    pub connections: Connections,
    /// Reads the metadata linearizably.
    pub fresh: FreshMetadata,
}
