//! Group commit: a directory's partitions whose appends are being waited for are flushed together, in rounds.
//! One file system sync makes all of them durable and costs little more than syncing one file. Each round
//! covers everything appended during the previous round.
//!
//! If syncs are slow, as on network storage, several rounds run concurrently, but no partition is in two of
//! them. A follower then need not wait for a round that has none of its partitions.
//!
//! A waiting thread runs rounds itself until its own partitions are flushed. It then leaves the rest to
//! another waiting thread or a background thread. So no fetcher spends long flushing other partitions, and
//! under low load no thread has to be woken.
//!
//! A file system sync also writes other processes' dirty pages. If that makes it slower, each log is synced
//! individually (see `sync_costs`).

use std::collections::HashSet;
use std::sync::Arc;

use ottla_common::clock;
use ottla_log::disk::DiskTree;
use ottla_log::{PendingFlush, TimestampMs};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::warn;

use super::LogDirectory;
use super::sync_costs::{SyncCosts, SyncStrategy};
use crate::partition::Partition;
use crate::partition::in_parallel::in_parallel;
use crate::partition::replica::FlushGuard;

/// Applies only while syncs are slow. Otherwise one round runs at a time.
const MAX_CONCURRENT_ROUNDS: usize = 4;

/// A directory's group commit state.
#[derive(Debug, Default)]
pub(super) struct GroupCommit {
    rounds: Mutex<Rounds>,
    /// Signaled when a round ends or another can begin.
    changed: Condvar,
}

#[derive(Debug, Default)]
struct Rounds {
    /// Requests queued for the next round.
    waiting: Vec<FlushRequest>,
    running: usize,
    /// Memory addresses of the partitions in running rounds.
    flushing: HashSet<usize>,
    /// Number of threads that are running a round or waiting to begin one.
    workers: usize,
    costs: SyncCosts,
}

#[derive(Debug)]
struct FlushRequest {
    partition: Arc<Partition>,
    /// Shared with the follower's fetcher, which blocks until this is dropped.
    completion_token: Option<Arc<()>>,
}

/// Flushes the partitions that acknowledge only flushed records, and blocks until done. A failed flush takes
/// the directory offline, so the partition's next operation reports the error.
pub fn flush_together<'a>(partitions: impl Iterator<Item = &'a Arc<Partition>>) {
    let mut by_directory: Vec<(Arc<LogDirectory>, Vec<Arc<Partition>>)> = Vec::new();
    for partition in partitions.filter(|partition| partition.has_to_flush()) {
        let directory = partition.directory();
        let group = by_directory.iter_mut().find(|(other, _)| Arc::ptr_eq(other, &directory));
        match group {
            Some((_, partitions)) => partitions.push(Arc::clone(partition)),
            None => by_directory.push((directory, vec![Arc::clone(partition)])),
        }
    }

    let first = by_directory.first().and_then(|(_, partitions)| partitions.first());
    let threads = if first.is_some_and(|partition| partition.context().is_single_threaded) {
        1
    } else {
        by_directory.len()
    };
    in_parallel(by_directory, threads, |(directory, partitions)| directory.flush_together(partitions));
}

impl FlushRequest {
    fn address(&self) -> usize {
        Arc::as_ptr(&self.partition).addr()
    }
}

impl Rounds {
    /// Whether a new round can start now.
    fn may_begin(&self) -> bool {
        if self.running == 0 {
            return !self.waiting.is_empty();
        }

        let is_urgent =
            |request: &FlushRequest| request.completion_token.is_some() && self.can_flush(request);
        self.running < MAX_CONCURRENT_ROUNDS
            && self.costs.are_syncs_slow()
            && self.waiting.iter().any(is_urgent)
    }

    fn can_flush(&self, request: &FlushRequest) -> bool {
        !self.flushing.contains(&request.address())
    }

    fn begin(&mut self) -> Vec<FlushRequest> {
        let waiting = std::mem::take(&mut self.waiting);
        let (round, later): (Vec<_>, Vec<_>) =
            waiting.into_iter().partition(|request| self.can_flush(request));
        self.waiting = later;

        self.flushing.extend(round.iter().map(FlushRequest::address));
        self.running += 1;
        round
    }

    fn end(&mut self, round: Vec<FlushRequest>) {
        for request in round {
            self.flushing.remove(&request.address());
        }
        self.running -= 1;
    }
}

impl LogDirectory {
    /// Queues the partition for the next round. It must already be marked as having a flush pending.
    pub(in crate::partition) fn flush_soon(self: &Arc<Self>, partition: Arc<Partition>) {
        let mut rounds = self.group_commit.rounds.lock();
        rounds.waiting.push(FlushRequest { partition, completion_token: None });
        self.schedule_next_round(&mut rounds);
    }

    pub(in crate::partition) fn flush_together(self: &Arc<Self>, partitions: Vec<Arc<Partition>>) {
        let completion_token = Arc::new(());
        let waiting = partitions.into_iter().map(|partition| FlushRequest {
            partition,
            completion_token: Some(Arc::clone(&completion_token)),
        });

        let mut rounds = self.group_commit.rounds.lock();
        rounds.waiting.extend(waiting);
        rounds.workers += 1;
        while Arc::strong_count(&completion_token) > 1 {
            self.next_round(&mut rounds);
        }

        rounds.workers -= 1;
        self.schedule_next_round(&mut rounds);
    }

    /// Wakes or spawns a thread for the next round, if that round can begin. Otherwise a thread that is
    /// running a round checks again when it finishes.
    fn schedule_next_round(self: &Arc<Self>, rounds: &mut Rounds) {
        if !rounds.may_begin() {
            return;
        }
        if rounds.workers > rounds.running {
            self.group_commit.changed.notify_one();
            return;
        }

        let Some(FlushRequest { partition, .. }) = rounds.waiting.first() else { return };
        let directory = Arc::clone(self);
        partition.context().spawn(move || directory.flush_waiting());
        rounds.workers += 1;
    }

    fn flush_waiting(&self) {
        let mut rounds = self.group_commit.rounds.lock();
        while !rounds.waiting.is_empty() {
            self.next_round(&mut rounds);
        }
        rounds.workers -= 1;
    }

    /// Runs a round, or waits until one may begin or has ended.
    fn next_round(&self, rounds: &mut MutexGuard<'_, Rounds>) {
        if !rounds.may_begin() {
            return self.group_commit.changed.wait(rounds);
        }

        let round = rounds.begin();
        let began = clock::uptime();
        let syncfs = self
            .syncfs_handle()
            .filter(|_| rounds.costs.choose(round.len(), began) == SyncStrategy::FileSystem);
        MutexGuard::unlocked(rounds, || self.flush_all(&round, syncfs, clock::now()));

        let strategy = if syncfs.is_some() { SyncStrategy::FileSystem } else { SyncStrategy::PerLog };
        rounds.costs.record(strategy, round.len(), clock::uptime().saturating_sub(began));
        rounds.end(round);
        self.group_commit.changed.notify_all();
    }

    /// Flushes a round. With `syncfs`, all partitions still in this directory share one sync.
    fn flush_all(&self, round: &[FlushRequest], syncfs: Option<&dyn DiskTree>, now: TimestampMs) {
        let partitions: Vec<_> = round.iter().map(|request| &request.partition).collect();
        // From here on, an append requests a new flush in the next round.
        for partition in partitions.iter() {
            partition.clear_flush_request();
        }

        let individual = match syncfs {
            Some(syncfs) => {
                let (prepared, individual) = self.prepare_flushes(&partitions);
                sync(syncfs, &prepared, now);
                individual
            }
            None => partitions,
        };

        let threads = individual.first().map_or(1, |partition| partition.context().syncing_threads());
        in_parallel(individual, threads, |partition| drop(partition.flush(now)));
    }

    /// Prepares the flushes of one round. Also returns the partitions to flush individually afterward,
    /// because they have moved to another directory or another thread is flushing them.
    fn prepare_flushes<'a>(
        &self,
        partitions: &[&'a Arc<Partition>],
    ) -> (Vec<PreparedFlush<'a>>, Vec<&'a Arc<Partition>>) {
        let mut prepared = Vec::with_capacity(partitions.len());
        let mut individual = Vec::new();
        for &partition in partitions {
            // Never wait for a flush lock while holding another. The lock keeps the partition in its
            // directory.
            match partition.try_lock_flush() {
                Some(flush_lock) if partition.is_stored_in(self) => {
                    let Ok(Some(flush)) = partition.prepare_flush(&flush_lock) else { continue };
                    prepared.push(PreparedFlush { partition, flush, flush_lock });
                }
                _ => individual.push(partition),
            }
        }

        (prepared, individual)
    }
}

struct PreparedFlush<'a> {
    partition: &'a Partition,
    flush: PendingFlush,
    flush_lock: FlushGuard<'a>,
}

/// Syncs the file system and completes each prepared flush.
fn sync(syncfs: &dyn DiskTree, prepared: &[PreparedFlush<'_>], now: TimestampMs) {
    if prepared.is_empty() {
        return;
    }

    let synced = syncfs.sync();
    if let Err(error) = &synced {
        warn!(%error, "file system sync failed, possibly because of another program's file; syncing each log separately");
    }

    for PreparedFlush { partition, flush, flush_lock } in prepared {
        let result = if synced.is_ok() { Ok(()) } else { flush.run() };
        // A failure has already taken the directory offline.
        drop(partition.complete_flush(flush_lock, flush, result, now));
    }
}
