//! Backs up another Kafka cluster, the *source*, by reading it as a client (`docs/dev/decisions/0046`).
//!
//! The [`ImportAgent`] writes the same packs, points and catalogs as the brokers of an Ottla cluster, and
//! [`ImportNotes`] beside each point. A [`CutOver`] waits for a point that equals a quiet source.

mod agent;
mod cut_over;
mod draft;
mod fetching;
mod groups;
mod lease;
mod log_copy;
mod merges;
mod notes;
mod partition;
mod positions;
mod preflight;
mod sampling;
mod source;
mod topics;

pub use agent::{ImportAgent, ImportSettings, ImportStep, ImportedPoint};
pub use cut_over::{CutOver, CutOverStep, changed_settings};
pub use notes::{AclEnforcement, ImportNotes, ImportSelection};
pub use positions::ClusterPositions;
pub use preflight::{PreflightReport, preflight};
pub use source::{
    EpochEnd, FetchLimits, FetchedRecords, OffsetKind, PartitionLeader, SourceAccess, SourceCluster,
    SourceFuture, SourceGroups, SourceOffset, SourcePartition, SourceTopic, SourceTopicConfig,
};
