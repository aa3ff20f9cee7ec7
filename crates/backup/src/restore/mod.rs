//! Restores a cluster or a topic.
//!
//! A [`RestorePlan`] fixes what each partition gets. Its replicas start as empty logs at the end offset and
//! serve at once. `read` answers fetches of older offsets until `download` has put them in front of the log.

mod damage;
mod download;
mod groups;
mod partition;
mod plan;
mod read;
mod source;
mod verify;

pub use damage::without_consent;
pub use download::{DownloadTarget, download};
pub use groups::GroupOffset;
pub use partition::PartitionPlan;
pub use plan::{RestorePlan, RestoreTerms, RestoredTopic, TopicPlan};
pub use read::{BackupSlice, ReadPosition};
pub use source::{ClusterRestore, TopicRestore};
pub use verify::{VerifyOptions, restore_log, verify};

pub use crate::metadata::decode_record;
