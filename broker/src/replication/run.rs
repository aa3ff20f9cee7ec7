//! Drives the replication state machines on tokio, with one task per fetcher and one for ISR proposals.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use ottla_common::clock;
use ottla_common::peer::{AlterPartitionClient, Connect, Peer};
use ottla_quorum::image::MetadataImage;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::error;

use super::fetch_loop::{FetchAction, FetchLoop};
use super::follow::{FetchPositions, LogWork};
use super::isr::IsrProposer;
use super::requests::adapt_to_version;
use super::supervisor::FetcherSupervisor;
use crate::config::Config;
use crate::partition::{BrokerContext, ReplicaManager, WriteKind};
use crate::{blocking, timer};

/// The fetchers of this broker.
#[derive(Debug)]
pub struct Replication<C> {
    supervisor: Mutex<FetcherSupervisor>,
    broker_epoch: Arc<AtomicI64>,
    connect: C,
    runtime: Handle,
    tracker: TaskTracker,
}

impl<C: Connect> Replication<C> {
    /// Starts with no fetchers. Their tasks will run on `runtime` and be added to `tracker`.
    pub fn new(
        config: &Config,
        partitions: Arc<ReplicaManager>,
        connect: C,
        runtime: Handle,
        tracker: TaskTracker,
    ) -> Self {
        let supervisor = Mutex::new(FetcherSupervisor::new(config, partitions));
        Self { supervisor, broker_epoch: Arc::new(AtomicI64::new(-1)), connect, runtime, tracker }
    }

    /// Sets the source of this broker's current epoch, which identifies its incarnation to leaders.
    #[must_use]
    pub fn with_broker_epoch(self, broker_epoch: Arc<AtomicI64>) -> Self {
        Self { broker_epoch, ..self }
    }

    /// Changes `num.replica.fetchers`, and redistributes the partitions of `image` among the fetchers.
    pub fn set_fetchers(&self, fetchers: usize, image: &MetadataImage) {
        self.start(self.supervisor.lock().set_fetchers(fetchers, image));
    }

    /// Updates the fetchers for the differences between `old` and `new`. Call it after
    /// [`ReplicaManager::apply`] with the same images, and with an empty `old` after missing partitions were
    /// created.
    pub fn apply(&self, old: &MetadataImage, new: &MetadataImage) {
        self.start(self.supervisor.lock().apply(old, new));
    }

    /// Stops all fetchers.
    pub fn stop(&self) {
        self.supervisor.lock().stop();
    }

    fn start(&self, loops: Vec<FetchLoop>) {
        for fetch_loop in loops {
            let stop = fetch_loop.inbox.stop.clone();
            let peer = self.connect.peer(fetch_loop.leader);
            let fetching = fetch(fetch_loop, peer, Arc::clone(&self.broker_epoch));
            self.tracker.spawn_on(stop.run_until_cancelled_owned(fetching), &self.runtime);
        }
    }
}

async fn fetch(mut fetch_loop: FetchLoop, mut peer: impl Peer, broker_epoch: Arc<AtomicI64>) {
    let mut background: JoinSet<Option<FetchPositions>> = JoinSet::new();
    loop {
        while let Some(finished) = background.try_join_next() {
            report_positions(&mut fetch_loop, finished.ok().flatten());
        }

        match fetch_loop.next_action(broker_epoch.load(Ordering::Acquire), clock::monotonic()) {
            FetchAction::Fetch(request) => {
                let mut response = pin!(peer.call(move |version| adapt_to_version(request, version)));
                loop {
                    tokio::select! {
                        biased;
                        response = &mut response => break fetch_loop.on_fetch_response(response, clock::monotonic()),
                        () = timer::wait(fetch_loop.inbox.notified(), fetch_loop.next_deadline()) => {}
                    }
                    if fetch_loop.should_abandon_fetch(clock::monotonic()) {
                        break;
                    }
                }
            }
            FetchAction::ListOffsets([latest, earliest]) => {
                let responses = async { Ok([peer.call(|_| latest).await?, peer.call(|_| earliest).await?]) };
                fetch_loop.on_list_offsets_responses(responses.await, clock::monotonic());
            }
            FetchAction::Work(work) => run_log_work(&mut fetch_loop, work).await,
            FetchAction::Background(work) => drop(background.spawn(in_background(&fetch_loop, work))),
            FetchAction::Wait => tokio::select! {
                Some(finished) = background.join_next() => report_positions(&mut fetch_loop, finished.ok().flatten()),
                () = timer::wait(fetch_loop.inbox.notified(), fetch_loop.next_deadline()) => {}
            },
        }
    }
}

async fn run_log_work(fetch_loop: &mut FetchLoop, work: LogWork) {
    let positions = if work.may_block(&fetch_loop.partitions) {
        let partitions = Arc::clone(&fetch_loop.partitions);
        tokio::task::spawn_blocking(move || work.run(&partitions, clock::now())).await
    } else {
        Ok(fetch_loop.partitions.context().run_appends(|| work.run(&fetch_loop.partitions, clock::now())))
    };
    report_positions(fetch_loop, positions.ok());
}

fn in_background(
    fetch_loop: &FetchLoop,
    work: LogWork,
) -> impl Future<Output = Option<FetchPositions>> + use<> {
    let partitions = Arc::clone(&fetch_loop.partitions);
    let directory = fetch_loop.directory.clone();

    async move {
        // The permit bounds the threads of all fetchers that wait for one disk.
        let permit = match directory {
            Some(directory) => directory.write_permit(WriteKind::SlowReplication, || false).await,
            None => None,
        };
        blocking::run_holding_permit(permit, move || work.run(&partitions, clock::now())).await.ok()
    }
}

fn report_positions(fetch_loop: &mut FetchLoop, positions: Option<FetchPositions>) {
    match positions {
        Some(positions) => fetch_loop.on_work_done(positions, clock::monotonic()),
        None => error!(
            leader = fetch_loop.leader,
            "internal error: a replica fetcher task panicked, so replication from this leader may stall. \
             Restart this broker and report this bug"
        ),
    }
}

/// Sends ISR proposals until `stopping` is canceled. `controller` finds the active controller for each
/// request.
pub async fn propose(
    context: Arc<BrokerContext>,
    broker_epoch: Arc<AtomicI64>,
    mut controller: impl AlterPartitionClient,
    stopping: CancellationToken,
) {
    let mut proposer = IsrProposer::new(Arc::clone(&context));
    let proposing = async {
        loop {
            match proposer.next_request(broker_epoch.load(Ordering::Acquire), clock::monotonic()) {
                Some(request) => {
                    let response = controller.alter_partition(request).await;
                    proposer.handle_response(response, clock::monotonic());
                }
                None => timer::wait(context.proposals.submitted(), proposer.next_deadline()).await,
            }
        }
    };

    stopping.run_until_cancelled(proposing).await;
}
