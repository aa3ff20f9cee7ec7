//! A first-come, first-served limit on concurrent work that can be changed at run time.

use parking_lot::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

pub(super) struct ConcurrencyLimit {
    permits: Semaphore,
    size: Mutex<usize>,
}

impl Default for ConcurrencyLimit {
    fn default() -> Self {
        Self { permits: Semaphore::new(0), size: Mutex::new(0) }
    }
}

impl ConcurrencyLimit {
    /// Waits until fewer than `limit` permits are held.
    pub(super) async fn acquire(&self, limit: impl Fn() -> usize) -> Option<SemaphorePermit<'_>> {
        loop {
            self.grow(limit().max(1));
            let permit = self.permits.acquire().await.ok()?;

            let mut size = self.size.lock();
            if *size <= limit().max(1) {
                return Some(permit);
            }

            *size -= 1;
            permit.forget();
        }
    }

    fn grow(&self, limit: usize) {
        let mut size = self.size.lock();
        self.permits.add_permits(limit.saturating_sub(*size));
        *size = limit.max(*size);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_limit_grows_and_shrinks() {
        let limit = ConcurrencyLimit::default();
        let admitted =
            |size| (0..9).filter_map(|_| limit.acquire(|| size).now_or_never()).collect::<Vec<_>>().len();
        assert_eq!([2, 5, 1].map(admitted), [2, 5, 1]);
    }
}
