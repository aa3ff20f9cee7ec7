//! The `object_store` clients for one bucket. They share their connections and credentials.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use object_store::ObjectStore;
use object_store::list::PaginatedListStore;
use object_store::multipart::MultipartStore;

use super::classify;
use crate::StoreError;

pub(super) trait Client: ObjectStore + MultipartStore + PaginatedListStore {}

impl<T: ObjectStore + MultipartStore + PaginatedListStore> Client for T {}

pub(super) struct Clients {
    /// Sends no encryption headers, which S3 defines only for requests that create an object.
    pub(super) plain: Arc<dyn Client>,
    pub(super) writer: Arc<dyn Client>,
    /// Object Lock demands checksums. They are not the default, because they cost CPU time and some
    /// compatible servers reject them.
    pub(super) checksum_writer: Arc<dyn Client>,
    pub(super) sends_checksums: AtomicBool,
}

impl Clients {
    /// Uses one client for all requests.
    pub(super) fn single(client: Arc<dyn Client>) -> Self {
        Self {
            plain: Arc::clone(&client),
            writer: Arc::clone(&client),
            checksum_writer: client,
            sends_checksums: AtomicBool::new(false),
        }
    }

    /// The client for a new object. All parts of an upload must use the same one.
    pub(super) fn for_write(&self) -> Arc<dyn Client> {
        let sends_checksums = self.sends_checksums.load(Ordering::Relaxed);
        Arc::clone(if sends_checksums { &self.checksum_writer } else { &self.writer })
    }

    /// Returns true if a write was rejected for the lack of a checksum, and so should be repeated.
    pub(super) fn enable_checksums_on_demand(&self, outcome: &Result<(), StoreError>) -> bool {
        let is_demanded = outcome.as_ref().is_err_and(classify::demands_checksum);
        self.sends_checksums.fetch_or(is_demanded, Ordering::Relaxed);
        is_demanded
    }
}
