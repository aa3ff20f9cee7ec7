//! Drives each background task on tokio, and runs its jobs on the blocking pool.

use ottla_common::clock;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::warn;

use super::BackgroundTask;
use crate::timer;

impl BackgroundTask {
    /// Spawns the driver. When `stopping` is canceled, it finishes the current job and exits.
    pub(crate) fn spawn(self, stopping: &CancellationToken, tracker: &TaskTracker) {
        tracker.spawn(self.run(stopping.clone()));
    }

    async fn run(mut self, stopping: CancellationToken) {
        loop {
            let deadline = self.next_deadline();
            tokio::select! {
                biased;
                () = stopping.cancelled() => return,
                () = timer::wait(self.notified(), deadline) => {}
            }

            let Some(job) = self.next_job(clock::monotonic()) else { continue };
            if tokio::task::spawn_blocking(move || job(clock::now())).await.is_err() {
                warn!(
                    background_task = self.name,
                    "internal error: a background partition task panicked; it will run again. Please report \
                     this bug"
                );
            }
            self.done(clock::monotonic());
        }
    }
}
