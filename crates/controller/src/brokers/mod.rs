//! Broker registration, heartbeats, sessions and producer ID blocks.

pub(crate) mod heartbeat;
pub(crate) mod producer_ids;
pub(crate) mod registration;
pub(crate) mod sessions;
pub mod stalled_directories;
pub mod static_min_isr;
