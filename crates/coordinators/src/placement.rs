//! The coordinators' internal topics.

pub use ottla_common::placement::partition_of;

/// The topic that holds groups and their offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that holds the states of transactions.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";

/// The topic that holds the delivery state of share groups.
pub const SHARE_STATE_TOPIC: &str = "__share_group_state";
