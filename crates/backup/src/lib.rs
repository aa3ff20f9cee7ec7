//! Continuous backup and point-in-time restore (`docs/dev/decisions/0038`).
//!
//! - Leaders [`upload`] committed batches into objects called *packs*. An [`Extent`] is one partition's part
//!   of a pack.
//! - The [`coordinator`] samples all partitions' offsets consistently, and publishes the changes as a restore
//!   point ([`Point`]).
//! - A [`Catalog`] is the state after applying all points so far. The [`Repository`] stores these objects.
//! - [`garbage`] deletes expired objects, and the [`audit`] finds missing ones. Both work page by page.
//! - The [`definition`] has what a restore needs besides the points, such as Kubernetes resources.
//! - The [`import`] writes such a backup of another Kafka cluster, which it reads as a client.
//! - [`restore`] turns a catalog into a plan, and downloads it into logs.
//!
//! Nothing here reads a clock or needs a runtime, so the broker's simulation runs the same code.

pub mod audit;
mod catalog;
mod codec;
pub mod coordinator;
mod damage_record;
pub mod definition;
mod error;
mod extent;
pub mod garbage;
mod history;
mod history_audit;
pub mod import;
mod listing;
mod metadata;
mod naming;
mod pack_writer;
pub mod protections;
pub mod protocol;
mod repository;
pub mod restore;
pub mod state;
pub mod time;
mod timeline;
pub mod upload;

#[cfg(test)]
mod tests;

pub use catalog::{Catalog, DeletedTopic, PartitionBackup, PartitionKey, Point, PointId};
pub use codec::{decode, encode};
pub use damage_record::DamageRecord;
pub use error::{BackupError, RESTORE_FAILURE_PREFIX};
pub use extent::{Extent, PackId};
pub use history::{RestorePointSelector, SelectedRestorePoint};
pub use naming::NamedBackup;
pub use repository::{BackupLocation, Repository, Spawner};
pub use timeline::TimeStep;
