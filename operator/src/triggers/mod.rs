//! A shared work queue through which any component can trigger the reconciliation of a cluster.

mod queue;

pub use queue::{ClusterKey, ReconcileQueue};

use futures::{Stream, stream};
use parking_lot::Mutex;
use std::{sync::Arc, time::Duration};
use tokio::{sync::Notify, time::Instant};

/// A handle to the work queue. Cheap to clone.
#[derive(Clone)]
pub struct Triggers(Arc<Shared>);

struct Shared {
    queue: Mutex<ReconcileQueue>,
    changed: Notify,
    epoch: Instant,
}

impl Default for Triggers {
    fn default() -> Self {
        Self(Arc::new(Shared { queue: Mutex::default(), changed: Notify::new(), epoch: Instant::now() }))
    }
}

impl Triggers {
    /// Schedules a reconciliation of `key` after `delay`.
    pub fn schedule(&self, key: ClusterKey, delay: Duration) {
        let at = self.now() + delay;
        self.with(|queue| queue.add(key, at));
        self.0.changed.notify_one();
    }

    /// A stream of the scheduled keys, each yielded when it is due.
    pub fn into_stream(self) -> impl Stream<Item = ClusterKey> + Send {
        stream::unfold(self, async |triggers| {
            loop {
                match triggers.start(1) {
                    Some(key) => {
                        triggers.finish(&key);
                        return Some((key, triggers));
                    }
                    None => triggers.wait_until_due().await,
                }
            }
        })
    }

    /// Marks a due key as running and returns it, unless `limit` keys are already running.
    pub fn start(&self, limit: usize) -> Option<ClusterKey> {
        self.with(|queue| queue.start(self.now(), limit))
    }

    /// Marks the reconciliation of `key` as finished.
    pub fn finish(&self, key: &ClusterKey) {
        self.with(|queue| queue.finish(key));
    }

    /// Waits until a key may be due.
    pub async fn wait_until_due(&self) {
        let wait = self.with(|queue| queue.next()).map(|at| at.saturating_sub(self.now()));
        let timer = async {
            match wait {
                Some(wait) => tokio::time::sleep(wait).await,
                None => std::future::pending().await,
            }
        };

        tokio::select! {
            biased;
            () = self.0.changed.notified() => {}
            () = timer => {}
        }
    }

    /// The time since the queue was created.
    pub fn now(&self) -> Duration {
        self.0.epoch.elapsed()
    }

    fn with<T>(&self, f: impl FnOnce(&mut ReconcileQueue) -> T) -> T {
        f(&mut self.0.queue.lock())
    }
}
