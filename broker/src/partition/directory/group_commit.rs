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
use ottla_log::{Flush, TimestampMs};
use parking_lot::{Condvar, Mutex, MutexGuard};
use tracing::warn;

use super::LogDirectory;
use super::sync_costs::{SyncCosts, Way};
use crate::partition::Partition;
use crate::partition::in_parallel::in_parallel;
use crate::partition::replica::FlushTurn;

/// Applies only while syncs are slow. Otherwise one round runs at a time.
const AT_ONCE: usize = 4;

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
    waiting: Vec<Waiting>,
    under_way: usize,
    /// Memory addresses of the partitions in running rounds.
    in_hand: HashSet<usize>,
    /// Number of threads that are running a round or waiting to begin one.
    hands: usize,
    costs: SyncCosts,
}

#[derive(Debug)]
struct Waiting {
    partition: Arc<Partition>,
    /// Shared with the follower's fetcher, which blocks until this is dropped.
    ticket: Option<Arc<()>>,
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
    let threads =
        if first.is_some_and(|partition| partition.context().is_one_thread) { 1 } else { by_directory.len() };
    in_parallel(by_directory, threads, |(directory, partitions)| directory.flush_together(partitions));
}

impl Waiting {
    fn address(&self) -> usize {
        Arc::as_ptr(&self.partition).addr()
    }
}

impl Rounds {
    /// Whether a new round can start now.
    fn may_begin(&self) -> bool {
        if self.under_way == 0 {
            return !self.waiting.is_empty();
        }

        let is_urgent = |request: &Waiting| request.ticket.is_some() && self.is_free(request);
        self.under_way < AT_ONCE && self.costs.are_high() && self.waiting.iter().any(is_urgent)
    }

    fn is_free(&self, request: &Waiting) -> bool {
        !self.in_hand.contains(&request.address())
    }

    fn begin(&mut self) -> Vec<Waiting> {
        let waiting = std::mem::take(&mut self.waiting);
        let (round, later): (Vec<_>, Vec<_>) = waiting.into_iter().partition(|request| self.is_free(request));
        self.waiting = later;

        self.in_hand.extend(round.iter().map(Waiting::address));
        self.under_way += 1;
        round
    }

    fn end(&mut self, round: Vec<Waiting>) {
        for request in round {
            self.in_hand.remove(&request.address());
        }
        self.under_way -= 1;
    }
}

impl LogDirectory {
    /// Queues the partition for the next round. It must already be marked as having a flush pending.
    pub(in crate::partition) fn flush_soon(self: &Arc<Self>, partition: Arc<Partition>) {
        let mut rounds = self.commits.rounds.lock();
        rounds.waiting.push(Waiting { partition, ticket: None });
        self.hand_over(&mut rounds);
    }

    pub(in crate::partition) fn flush_together(self: &Arc<Self>, partitions: Vec<Arc<Partition>>) {
        let ticket = Arc::new(());
        let waiting =
            partitions.into_iter().map(|partition| Waiting { partition, ticket: Some(Arc::clone(&ticket)) });

        let mut rounds = self.commits.rounds.lock();
        rounds.waiting.extend(waiting);
        rounds.hands += 1;
        while Arc::strong_count(&ticket) > 1 {
            self.next_round(&mut rounds);
        }

        rounds.hands -= 1;
        self.hand_over(&mut rounds);
    }

    /// Wakes or spawns a thread for the next round, if that round can begin. Otherwise a thread that is
    /// running a round checks again when it finishes.
    fn hand_over(self: &Arc<Self>, rounds: &mut Rounds) {
        if !rounds.may_begin() {
            return;
        }
        if rounds.hands > rounds.under_way {
            self.commits.changed.notify_one();
            return;
        }

        let Some(Waiting { partition, .. }) = rounds.waiting.first() else { return };
        let directory = Arc::clone(self);
        partition.context().spawn(move || directory.flush_waiting());
        rounds.hands += 1;
    }

    fn flush_waiting(&self) {
        let mut rounds = self.commits.rounds.lock();
        while !rounds.waiting.is_empty() {
            self.next_round(&mut rounds);
        }
        rounds.hands -= 1;
    }

    /// Runs a round, or waits until one may begin or has ended.
    fn next_round(&self, rounds: &mut MutexGuard<'_, Rounds>) {
        if !rounds.may_begin() {
            return self.commits.changed.wait(rounds);
        }

        let round = rounds.begin();
        let began = clock::running();
        let tree = self.tree().filter(|_| rounds.costs.choose(round.len(), began) == Way::Together);
        MutexGuard::unlocked(rounds, || self.flush_all(&round, tree, clock::now()));

        let strategy = if tree.is_some() { Way::Together } else { Way::Each };
        rounds.costs.took(strategy, round.len(), clock::running().saturating_sub(began));
        rounds.end(round);
        self.commits.changed.notify_all();
    }

    /// Flushes a round. With `tree`, all partitions still in this directory share one sync.
    fn flush_all(&self, round: &[Waiting], tree: Option<&dyn DiskTree>, now: TimestampMs) {
        let partitions: Vec<_> = round.iter().map(|request| &request.partition).collect();
        // From here on, an append requests a new flush in the next round.
        partitions.iter().for_each(|partition| partition.take_up_flush());

        let individual = match tree {
            Some(tree) => {
                let (prepared, individual) = self.begin(&partitions);
                sync(tree, &prepared, now);
                individual
            }
            None => partitions,
        };

        let threads = individual.first().map_or(1, |partition| partition.context().syncing_threads());
        in_parallel(individual, threads, |partition| drop(partition.flush(now)));
    }

    /// Prepares the flushes of one round. Also returns the partitions to flush individually afterward,
    /// because they have moved to another directory or another thread is flushing them.
    fn begin<'a>(&self, partitions: &[&'a Arc<Partition>]) -> (Vec<Begun<'a>>, Vec<&'a Arc<Partition>>) {
        let mut prepared = Vec::with_capacity(partitions.len());
        let mut individual = Vec::new();
        for &partition in partitions {
            // Never wait for a flush lock while holding another. The lock keeps the partition in its
            // directory.
            match partition.try_flush_turn() {
                Some(flush_lock) if partition.lies_in(self) => {
                    let Ok(Some(flush)) = partition.prepare_flush(&flush_lock) else { continue };
                    prepared.push(Begun { partition, flush, turn: flush_lock });
                }
                _ => individual.push(partition),
            }
        }

        (prepared, individual)
    }
}

struct Begun<'a> {
    partition: &'a Partition,
    flush: Flush,
    turn: FlushTurn<'a>,
}

/// Syncs the file system and completes each prepared flush.
fn sync(tree: &dyn DiskTree, prepared: &[Begun<'_>], now: TimestampMs) {
    if prepared.is_empty() {
        return;
    }

    let synced = tree.sync();
    if let Err(error) = &synced {
        warn!(%error, "file system sync failed, possibly because of another program's file; syncing each log separately");
    }

    for Begun { partition, flush, turn: flush_lock } in prepared {
        let result = if synced.is_ok() { Ok(()) } else { flush.run() };
        // A failure has already taken the directory offline.
        drop(partition.complete_flush(flush_lock, flush, result, now));
    }
}
