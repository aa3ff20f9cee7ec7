//! The KRaft controller: this node's part in the metadata quorum, and its decisions while it is active.
//!
//! [`ControllerHandle`] sends requests to this node's controller. [`ControllerChannel`] sends them to the
//! active controller, on whichever node that runs.
//!
//! One thread (`task`) owns the [`ottla_quorum::Quorum`] and takes requests from a queue. Each decision is a
//! pure function from the metadata image, the request, the time and new IDs to a [`ControllerResult`], which
//! holds records and a response. The decisions are in `topics`, `configs`, `brokers`, `partitions` and
//! `features`. `brokers::sessions` has the broker state that is not persisted, and `upkeep` has the periodic
//! work. `state` combines them without threads or clocks.
//!
//! The thread appends the records of all queued requests and syncs once. When the quorum has committed them,
//! it publishes the new image and then responds. The rest of the node reads the last published image.
#![cfg_attr(
    test,
    allow(clippy::disallowed_methods, reason = "tests drive the code with real clocks and tasks")
)]

mod announce;
mod auto_join;
mod brokers;
mod client;
mod configs;
mod error;
#[expect(clippy::disallowed_methods, reason = "a task that probes brokers")]
mod failure_detector;
mod features;
#[expect(clippy::disallowed_methods, reason = "waits for the controller thread")]
mod handle;
mod metadata;
mod metrics;
mod mutation_quota;
#[expect(clippy::disallowed_methods, reason = "connections to other voters")]
mod network;
mod partitions;
pub mod permits;
mod quorum;
mod settings;
#[cfg(feature = "testing")]
pub mod simulated;
mod state;
#[expect(clippy::disallowed_methods, reason = "the controller's thread")]
mod task;
mod topics;
mod upkeep;

#[cfg(test)]
mod tests;

use ottla_quorum::MetadataRecord;

pub use announce::maintain_controller_registration;
pub use brokers::producer_ids::ProducerIdBlock;
pub use brokers::registration::BrokerRegistration;
pub use brokers::{stalled_directories, static_min_isr};
pub use client::channel::{ControllerChannel, ControllerRequest};
pub use client::forwarding::{ControllerConnections, RemoteController};
pub use configs::legacy_alter::response as alter_configs_result;
pub use configs::quotas::error_response as client_quotas_error;
pub use configs::{check_operations, duplicate_resources, response as incremental_alter_result};
pub use error::{ApiError, ControllerError};
pub use failure_detector::on_heartbeat_connection_closed;
pub use failure_detector::probe_brokers_on_failover;
pub use handle::ControllerHandle;
pub use metrics::RaftMetrics;
pub use mutation_quota::{MutationLimit, QuotaExceeded};
pub use settings::{ControllerIdentity, ControllerSettings};
pub use state::Controller;
pub use task::Leadership;
pub use topics::name::{MAX_LENGTH as MAX_TOPIC_NAME_LENGTH, check as check_topic_name};

/// The maximum number of metadata changes in one request.
pub const MAX_CHANGES: usize = 10_000;

/// Builders for the responses that fail a whole request with one error.
pub mod error_responses {
    pub use crate::configs::error_response as incremental_alter_configs;
    pub use crate::configs::legacy_alter::error_response as alter_configs;
    pub use crate::configs::quotas::error_response as alter_client_quotas;
    pub use crate::features::error_response as update_features;
    pub use crate::partitions::reassignment::error_response as alter_partition_reassignments;
    pub use crate::topics::{
        create_partitions_error as create_partitions, create_topics_error as create_topics,
        delete_topics_error as delete_topics,
    };
}

/// The result of handling a request: the records to write atomically, and the response to send once they are
/// committed.
#[derive(Debug)]
pub struct ControllerResult<R> {
    /// Empty if the request changes nothing.
    pub records: Vec<MetadataRecord>,
    /// The response to the request.
    pub response: R,
}

impl<R> ControllerResult<R> {
    /// A decision that writes no records.
    pub fn without_records(response: R) -> Self {
        Self { records: Vec::new(), response }
    }
}
