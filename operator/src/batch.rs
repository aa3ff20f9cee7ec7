//! The loop that schedules the reconciliations of topics, users and tenants.
//!
//! kube's `Controller` reconciles one resource at a time. These kinds are reconciled in one batch per
//! cluster, because their resources can conflict with each other, and share requests to Kafka.

use crate::{
    lease::Leadership,
    triggers::{ClusterKey, Triggers},
};
use futures::{
    FutureExt, Stream, StreamExt,
    future::{self, BoxFuture},
    stream::{self, BoxStream, FuturesUnordered, SelectAll},
};
use std::{collections::BTreeSet, pin::pin, time::Duration};
use tokio::time::{Instant, Interval};
use tokio_util::sync::CancellationToken;

/// Every cluster is reconciled this often, to find changes that caused no event.
const RESYNC: Duration = Duration::from_secs(60);

/// The part of a controller that is specific to its kind of resource.
pub trait BatchController {
    /// An event of the controller's watches.
    type Event;
    /// The result of one reconciliation.
    type Outcome: Send + 'static;

    /// The maximum number of clusters that are reconciled at the same time.
    const CONCURRENCY: usize;
    /// Changes of a cluster's metadata within this time cause one reconciliation.
    const METADATA_DEBOUNCE: Duration;
    /// The interval between calls of [`Self::on_tick`], if any.
    const TICK: Option<Duration> = None;

    /// The clusters that a resync reconciles.
    fn all_keys(&self) -> BTreeSet<ClusterKey>;

    /// Whether reconciliations may start. A resource that is missing from a partial list is not deleted.
    fn is_ready(&self) -> bool;

    /// Starts a reconciliation. Each cluster has at most one at a time.
    fn start(&mut self, key: ClusterKey) -> BoxFuture<'static, Self::Outcome>;

    /// Records the result of a reconciliation.
    fn finish(&mut self, _outcome: Self::Outcome) {}

    /// The controller's streams to poll in the loop's next iteration.
    fn sources(&mut self) -> Sources<'_, Self::Event> {
        Sources { reports: None, events: None }
    }

    /// Handles a watch event. Running reconciliations make no progress until this completes.
    fn on_event(&mut self, _event: Self::Event) -> impl Future<Output = ()> + Send {
        future::ready(())
    }

    /// Called once, when the caches have synced.
    fn on_synced(&mut self) {}

    /// Called when this instance becomes the leader, before all clusters are queued.
    fn on_takeover(&mut self) {}

    /// Called at each periodic resync, before all clusters are queued.
    fn on_resync(&mut self) {}

    /// Called every [`Self::TICK`].
    fn on_tick(&mut self) {}
}

/// A controller's own streams. One that is `None` is not polled.
pub struct Sources<'a, Event> {
    /// Writes of statuses and Kubernetes events that belong to no reconciliation.
    pub reports: Option<&'a mut FuturesUnordered<BoxFuture<'static, ()>>>,
    /// The watches that feed [`BatchController::on_event`].
    pub events: Option<&'a mut SelectAll<BoxStream<'static, Event>>>,
}

/// The inputs of one controller's loop.
pub struct BatchLoop {
    /// The controller's work queue.
    pub triggers: Triggers,
    /// The clusters whose metadata has changed.
    pub metadata: BoxStream<'static, ClusterKey>,
    /// If set, all clusters are reconciled when this instance becomes the leader.
    pub leadership: Option<Leadership>,
    /// Ends the loop, which then waits for the running reconciliations.
    pub stop: CancellationToken,
}

impl BatchLoop {
    /// Drives `controller` until it is stopped. `synced` completes when its caches have synced.
    pub async fn run<C: BatchController>(self, mut controller: C, synced: impl Future<Output = ()>) {
        let Self { triggers, mut metadata, leadership, stop } = self;
        let mut synced = pin!(synced.fuse());
        let mut takeovers = leadership.map(|leadership| Box::pin(takeovers(leadership)));
        let mut resync = tokio::time::interval(RESYNC);
        let mut ticks = C::TICK.map(tokio::time::interval);
        let mut running = FuturesUnordered::<BoxFuture<'static, (ClusterKey, C::Outcome)>>::new();

        while !stop.is_cancelled() {
            let is_ready = controller.is_ready();
            while is_ready && let Some(key) = triggers.start(C::CONCURRENCY) {
                running.push(start(&mut controller, key));
            }

            // At the limit, an overdue cluster would wake the loop continuously.
            let awaits_queue = is_ready && running.len() < C::CONCURRENCY;
            let Sources { reports, events } = controller.sources();

            // Rare events come first, so that a flood of watch events cannot starve them. The fixed order
            // also keeps the simulation deterministic.
            tokio::select! {
                biased;
                () = stop.cancelled() => {}
                () = &mut synced => controller.on_synced(),
                Some(()) = next_item(takeovers.as_mut()) => {
                    controller.on_takeover();
                    enqueue_all(&controller, &triggers);
                }
                _ = resync.tick() => {
                    controller.on_resync();
                    enqueue_all(&controller, &triggers);
                }
                Some(_) = next_tick(ticks.as_mut()) => controller.on_tick(),
                Some((key, outcome)) = running.next() => {
                    triggers.finish(&key);
                    controller.finish(outcome);
                }
                Some(()) = next_item(reports) => {}
                Some(key) = metadata.next() => triggers.schedule(key, C::METADATA_DEBOUNCE),
                Some(event) = next_item(events) => controller.on_event(event).await,
                () = triggers.wait_until_due(), if awaits_queue => {}
            }
        }

        while running.next().await.is_some() {}
    }
}

/// Queues all of a controller's clusters without delay.
pub fn enqueue_all(controller: &impl BatchController, triggers: &Triggers) {
    for key in controller.all_keys() {
        triggers.schedule(key, Duration::ZERO);
    }
}

fn start<C: BatchController>(
    controller: &mut C,
    key: ClusterKey,
) -> BoxFuture<'static, (ClusterKey, C::Outcome)> {
    future::join(future::ready(key.clone()), controller.start(key)).boxed()
}

/// Yields an item each time that this instance acquires the Lease.
fn takeovers(leadership: Leadership) -> impl Stream<Item = ()> {
    stream::unfold(leadership, async |mut leadership| {
        leadership.lost().await;
        leadership.acquired().await;
        Some(((), leadership))
    })
}

async fn next_item<S: Stream + Unpin>(stream: Option<&mut S>) -> Option<S::Item> {
    stream?.next().await
}

async fn next_tick(interval: Option<&mut Interval>) -> Option<Instant> {
    Some(interval?.tick().await)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// Has two clusters, and needs ten seconds for each.
    #[derive(Default)]
    struct SlowController {
        iterations: Cell<usize>,
        finished: Cell<usize>,
    }

    impl BatchController for &SlowController {
        type Event = ();
        type Outcome = ();

        const CONCURRENCY: usize = 1;
        const METADATA_DEBOUNCE: Duration = Duration::ZERO;

        fn all_keys(&self) -> BTreeSet<ClusterKey> {
            ["a", "b"].map(|name| ClusterKey { namespace: "kafka".into(), name: name.into() }).into()
        }

        fn is_ready(&self) -> bool {
            self.iterations.update(|count| count + 1);
            assert!(self.iterations.get() < 20, "the loop spins");
            true
        }

        fn start(&mut self, _: ClusterKey) -> BoxFuture<'static, ()> {
            tokio::time::sleep(Duration::from_secs(10)).boxed()
        }

        fn finish(&mut self, (): ()) {
            self.finished.update(|count| count + 1);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn an_overdue_cluster_waits_for_a_free_slot_without_spinning() {
        let controller = SlowController::default();
        let batches = BatchLoop {
            triggers: Triggers::default(),
            metadata: stream::pending().boxed(),
            leadership: None,
            stop: CancellationToken::new(),
        };

        let run = batches.run(&controller, future::ready(()));
        tokio::time::timeout(Duration::from_secs(21), run).await.unwrap_err();

        assert_eq!(controller.finished.get(), 2);
    }
}
