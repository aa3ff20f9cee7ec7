//! Metrics that are computed at scrape time. Counters are in [`crate::telemetry`].

mod access;
mod backup;
mod broker;
mod clients;
mod controller;
mod groups;
mod late_transactions;
mod share_groups;
mod tiering;

pub use access::AccessState;
pub use backup::BackupState;
pub use broker::BrokerState;
pub use clients::ClientState;
pub use controller::ControllerState;
pub use groups::{GroupState, group_progress};
pub use late_transactions::late_transactions;
pub use share_groups::ShareGroupLag;
pub use tiering::TieringState;
