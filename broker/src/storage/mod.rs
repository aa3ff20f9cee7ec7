//! Log directory management: node and cluster identity (`meta.properties`), formatting (`format`,
//! `random-uuid`), locking against other processes, and free disk space.

mod contents;
pub mod descriptors;
#[expect(clippy::disallowed_methods, reason = "locks directories with a real file")]
pub mod directories;
mod file_system;
pub mod format;
mod format_args;
mod initial_users;
mod missing_disks;
mod new_directories;
#[cfg(test)]
mod tests;

pub use directories::{Directories, Directory, StorageError};
pub use file_system::{FileSystem, Writer};
pub use format_args::FormatArgs;
pub(crate) use format_args::key_and_value;
pub use missing_disks::record_lost_directories;
pub use new_directories::JoiningRole;
