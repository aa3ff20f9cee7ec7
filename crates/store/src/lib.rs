//! One client for S3, Google Cloud Storage, Azure Blob Storage and a directory.
//!
//! [`StoreConfig::parse`] validates the properties, and [`open`] returns the [`Store`] that they describe.

mod cloud;
mod config;
mod directory;
mod error;
mod extent;
mod key;
mod limits;
#[cfg(any(test, feature = "testing"))]
mod memory;
mod page;
mod source;
mod store;
#[cfg(test)]
mod tests;

use std::sync::Arc;

use config::Backend;
pub use config::{StoreConfig, StoreConfigError};
#[cfg(any(test, feature = "testing"))]
pub use memory::MemoryStore;
pub use store::{
    ListedObject, ObjectMetadata, ObjectPage, Store, StoreError, StoreErrorKind, StoreFuture, UploadSource,
};

/// Creates a client without contacting the store. Its operations need a tokio runtime, but this call does
/// not. Concurrency and memory limits apply per client.
///
/// # Errors
/// The CA file is unusable, inline credentials are malformed, or workload identity lacks a property.
/// A missing bucket, root directory, credentials file or injected identity fails the operations instead.
pub fn open(config: &StoreConfig) -> Result<Arc<dyn Store>, StoreConfigError> {
    Ok(match &config.backend {
        Backend::Directory(root) => Arc::new(directory::DirectoryStore::new(root, config)),
        Backend::Cloud(cloud) => Arc::new(cloud::CloudStore::new(cloud, config)?),
    })
}
