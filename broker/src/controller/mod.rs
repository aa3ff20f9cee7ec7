//! This node's controller: its part in the metadata quorum, and its decisions while it is the active
//! controller. The [`ControllerHandle`] asks this node's controller. The [`ControllerChannel`] asks the
//! active controller, on whichever node that is.
//!
//! One thread (`task`) owns the quorum ([`ottla_quorum::Quorum`]), and requests are jobs in its queue. A
//! decision is a function: it takes the image, the request, the time and fresh ids, and returns records and a
//! response (`Decision`). Decisions are in `topics`, `configs`, `registration`, `heartbeat`,
//! `alter_partition`, `reassignment`, `elections` and others. What is known of brokers but not in the log is
//! in `brokers`. What the controller does by itself is in `upkeep`. `state` puts them together, without
//! threads or clock.
//!
//! The thread appends the records of all jobs that wait, and syncs once. When the quorum has committed them,
//! the thread publishes the image, and only then answers. The rest of the broker reads the last published
//! image.

mod alter_partition;
mod announce;
mod auto_join;
mod brokers;
#[expect(clippy::disallowed_methods, reason = "calls the active controller")]
mod channel;
mod configs;
mod controller_registration;
mod describe;
mod directories;
mod draft;
mod elections;
mod elr;
mod error;
mod features;
#[expect(clippy::disallowed_methods, reason = "waits for the thread")]
mod handle;
#[expect(clippy::disallowed_methods, reason = "waits for the thread")]
mod handle_cluster;
mod heartbeat;
mod leadership;
#[expect(clippy::disallowed_methods, reason = "connections to other voters")]
mod network;
mod partition_change;
pub mod permits;
mod producer_ids;
mod quotas;
mod reassignment;
mod registration;
mod remote;
mod replace_configs;
mod service;
mod settings;
mod state;
#[expect(clippy::disallowed_methods, reason = "the controller's thread")]
mod task;
mod topics;
mod upkeep;
mod view;
#[expect(clippy::disallowed_methods, reason = "a task that probes brokers")]
mod witness;

#[cfg(test)]
mod brokers_tests;
#[cfg(test)]
mod configs_tests;
#[cfg(test)]
mod features_tests;
#[cfg(test)]
mod handle_tests;
#[cfg(test)]
mod partition_change_tests;
#[cfg(test)]
mod partitions_tests;
#[cfg(test)]
mod permits_tests;
#[cfg(test)]
mod property_tests;
#[cfg(test)]
mod quorum_tests;
#[cfg(test)]
mod service_tests;
#[cfg(test)]
pub(crate) mod simulated;
#[cfg(test)]
mod state_tests;
#[cfg(test)]
mod tests;

use ottla_quorum::MetadataRecord;

pub use announce::announce;
pub use channel::{ControllerChannel, ControllerRequest};
pub(crate) use configs::{check_operations, response as refused_change, twice};
pub use error::{ControllerError, TopicError};
pub use handle::ControllerHandle;
pub use producer_ids::ProducerIdBlock;
pub(crate) use quotas::refuse_all as refused_quotas;
pub use registration::BrokerRegistration;
pub use remote::{ControllerConnections, RemoteController};
pub(crate) use replace_configs::response as refused_replacement;
pub use settings::{ControllerIdentity, ControllerSettings};
pub(crate) use state::Controller;
pub use task::Leadership;
pub(crate) use topics::name::check as check_topic_name;
pub(crate) use witness::connection_ended;
pub use witness::look_when_active;

/// The most changes that one request may make.
pub(crate) const MAX_CHANGES: usize = 10_000;

/// The responses for requests about which nothing can be decided.
pub(crate) mod refused {
    pub(crate) use super::configs::refuse_all as incremental_alter_configs;
    pub(crate) use super::features::refuse as update_features;
    pub(crate) use super::quotas::refuse_all as alter_client_quotas;
    pub(crate) use super::reassignment::refuse_alter as alter_partition_reassignments;
    pub(crate) use super::replace_configs::refuse_all as alter_configs;
    pub(crate) use super::topics::{
        refuse_create as create_topics, refuse_delete as delete_topics, refuse_grow as create_partitions,
    };
}

/// What follows from a request: records that are written all or not at all, and the response for when they
/// are.
#[derive(Debug)]
pub(crate) struct Decision<R> {
    /// Records, none if nothing is to change.
    pub(crate) records: Vec<MetadataRecord>,
    /// The answer.
    pub(crate) response: R,
}

impl<R> Decision<R> {
    /// A response without any change.
    pub(crate) fn answer(response: R) -> Self {
        Self { records: Vec::new(), response }
    }
}
