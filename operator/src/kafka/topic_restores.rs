//! The topic restores of one cluster. A broker can need minutes to plan a restore, so the requests run as
//! background tasks that the reconciliation polls.

use futures::FutureExt;
use ottla_backup::protocol::TopicRestored;
use std::{collections::HashMap, time::Duration};
use tokio::{task::JoinHandle, time::Instant};

/// Each restore loads the backup's index into a broker's memory.
const MAX_CONCURRENT_RESTORES: usize = 2;
const RETRY_AFTER: Duration = Duration::from_secs(60);
/// Failures of requests that are not repeated are dropped after this time.
const FAILURE_TTL: Duration = Duration::from_mins(10);

/// A topic's name and the result of its restore.
type CompletedRestore = (String, TopicRestored);

/// The state of the restores, keyed by the text of their requests.
#[derive(Default)]
pub struct TopicRestores {
    running: HashMap<String, JoinHandle<Result<CompletedRestore, String>>>,
    failed: HashMap<String, (Instant, String)>,
    restored: Vec<CompletedRestore>,
}

impl TopicRestores {
    /// Starts `restore`, unless it is running, backing off or over the concurrency limit. Returns the error
    /// of its last attempt. The caller sees a success in the cluster's metadata.
    pub fn advance(
        &mut self,
        request: &str,
        restore: impl Future<Output = Result<CompletedRestore, String>> + Send + 'static,
    ) -> Option<String> {
        let was_running = self.running.contains_key(request);
        self.collect_finished();

        let failure = self.failed.get(request);
        if !was_running
            && self.running.len() < MAX_CONCURRENT_RESTORES
            && failure.is_none_or(|(at, _)| at.elapsed() >= RETRY_AFTER)
        {
            self.running.insert(request.to_owned(), tokio::spawn(restore));
        }
        failure.map(|(_, error)| error.clone())
    }

    /// The restores that have succeeded since the last call.
    pub fn take_restored(&mut self) -> Vec<CompletedRestore> {
        self.collect_finished();
        std::mem::take(&mut self.restored)
    }

    fn collect_finished(&mut self) {
        self.running.retain(|request, task| {
            let Some(result) = task.now_or_never() else { return true };
            self.failed.remove(request);
            match result.unwrap_or_else(|error| Err(error.to_string())) {
                Ok(restored) => self.restored.push(restored),
                Err(error) => drop(self.failed.insert(request.clone(), (Instant::now(), error))),
            }
            false
        });
        self.failed.retain(|_, (at, _)| at.elapsed() < FAILURE_TTL);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::{sync::mpsc, time::sleep};

    #[tokio::test(start_paused = true)]
    async fn slow_restores_are_not_repeated_and_failures_are_retried_after_a_pause() {
        let mut restores = TopicRestores::default();
        let (started, mut starts) = mpsc::unbounded_channel();

        for second in (0..=160).step_by(10) {
            for name in ["a", "b", "c"] {
                let started = started.clone();
                let failure = restores.advance(name, async move {
                    started.send((name, second)).unwrap();
                    sleep(Duration::from_secs(95)).await;
                    Err("damaged".to_owned())
                });
                assert_eq!(failure.is_some(), name != "c" && second >= 100);
            }
            sleep(Duration::from_secs(10)).await;
        }

        let starts = Vec::from_iter(std::iter::from_fn(|| starts.try_recv().ok()));
        assert_eq!(starts, [("a", 0), ("b", 0), ("c", 100), ("a", 160)]);
    }
}
