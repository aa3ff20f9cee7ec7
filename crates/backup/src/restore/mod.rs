//! Restores a cluster or a topic.
//!
//! A [`RestorePlan`] lists each partition's records. Replicas start as empty logs at the end offset and serve
//! clients immediately. `read` serves fetches of older offsets until `download` has prepended them to the
//! log. The records of a tiered topic go to tiered storage instead, one `chunk` at a time.

mod chunk;
mod damage;
mod download;
mod groups;
mod partition;
mod plan;
mod read;
mod shares;
mod source;
mod verify;

pub use chunk::RestoreChunk;
pub use damage::with_allow_damaged_hint;
pub use download::{DownloadTarget, download};
pub use groups::GroupOffset;
pub use partition::PartitionPlan;
pub use plan::{RestoreOptions, RestorePlan, RestoredTopic, TopicPlan};
pub use read::{BackupSlice, ReadPosition};
pub use shares::replay_share_state;
pub use source::{ClusterRestore, TopicRestore};
pub use verify::{VerifyOptions, restore_log, verify};

pub use crate::metadata::decode_record;

/// A warning that every restore prints, because a broker cannot detect a fetch offset from before the
/// restore.
pub const CONSUMER_NOTICE: &str = "aiokafka consumers, and consumers that keep their own offsets in memory \
    or outside Kafka, can skip new records. Stop them and rewind them before producers write (see \
    docs/operations/disaster-recovery.md#clients-after-a-restore)";
