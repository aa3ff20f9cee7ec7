//! Metrics that are computed at scrape time. Counters are in [`crate::telemetry`].

mod access;
mod backup;
mod broker;
mod clients;
mod controller;
mod groups;
mod late_transactions;
mod process;
mod quorum;
mod replicas;
mod share_groups;
mod tiering;
mod workers;

pub use access::SecurityCollector;
pub use backup::BackupCollector;
pub use broker::BrokerCollector;
pub use clients::ClientMetricsCollector;
pub use controller::ControllerCollector;
pub use groups::{GroupCollector, group_progress};
pub use late_transactions::late_transactions;
pub use process::ProcessCollector;
pub use quorum::QuorumCollector;
pub use replicas::ReplicaCollector;
pub use share_groups::ShareGroupLag;
pub use tiering::TieringCollector;
pub use workers::WorkerCollector;
