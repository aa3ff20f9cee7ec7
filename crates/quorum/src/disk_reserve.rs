//! Reserved disk space for the writes that must succeed on a full disk: votes, and an epoch's first record.

use std::fmt;
use std::sync::Arc;

/// Disk space that the owner of a [`Quorum`](crate::Quorum) reserves and can free when the disk is full.
/// The default is no reserve.
#[derive(Clone, Default)]
pub struct DiskReserve(Option<Arc<dyn Fn() + Send + Sync>>);

impl DiskReserve {
    /// `release` frees the reserve. It is called on the quorum's thread, and may block on disk I/O.
    pub fn new(release: impl Fn() + Send + Sync + 'static) -> Self {
        Self(Some(Arc::new(release)))
    }

    /// Calls `write`. If the disk is full, frees the reserve and calls it once more.
    pub(crate) fn retry_if_full<T, E>(
        &self,
        is_no_space: impl Fn(&E) -> bool,
        mut write: impl FnMut() -> Result<T, E>,
    ) -> Result<T, E> {
        match (write(), &self.0) {
            (Err(error), Some(release)) if is_no_space(&error) => {
                release();
                write()
            }
            (result, _) => result,
        }
    }
}

impl fmt::Debug for DiskReserve {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("LastRoom").field(&self.0.is_some()).finish()
    }
}
