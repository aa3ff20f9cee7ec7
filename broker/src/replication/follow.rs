//! Executes the fetcher's commands on the follower logs.

use std::sync::Arc;

use ottla_log::TimestampMs;
use tracing::{debug, error, warn};

use super::fetcher::{FollowerAssignment, LogAction, LogCommand};
use super::session::TopicIdPartition;
use crate::partition::{
    AppendMode, FollowError, FollowerPosition, Partition, ReplicaManager, TopicPartition, flush_together,
};

/// More bytes than this are not appended on a thread that serves connections.
const MAX_INLINE_BYTES: usize = 1 << 20;

/// Log operations that a fetcher hands to its driver.
#[derive(Debug)]
pub(crate) enum LogWork {
    /// Look up the fetch positions of added partitions. Those with `None` are removed.
    FindPositions(Vec<(TopicIdPartition, Option<FollowerAssignment>)>),
    /// Execute commands, but defer any that could delay the others.
    Apply(Vec<LogCommand>),
    /// Execute deferred commands, which may block.
    ApplyDeferred(Vec<LogCommand>),
}

/// Each log's fetch position after [`LogWork`], or `None` where the work failed.
#[derive(Debug)]
pub(crate) enum FetchPositions {
    /// The result of `FindPositions`: the starting positions of added partitions.
    Found(Vec<(TopicIdPartition, Option<(FollowerAssignment, FollowerPosition)>)>),
    /// The result of `Apply`: the executed commands with their new positions, and the deferred commands.
    Applied { completed: Vec<(LogCommand, Option<FollowerPosition>)>, deferred: Vec<LogCommand> },
    /// The result of `ApplyDeferred`: the executed commands with their new positions.
    DeferredApplied(Vec<(LogCommand, Option<FollowerPosition>)>),
}

impl LogWork {
    /// Whether the work takes long or waits for a disk.
    pub(crate) fn may_block(&self, partitions: &ReplicaManager) -> bool {
        let Self::Apply(commands) = self else { return true };

        let mut bytes = 0;
        commands.iter().any(|command| {
            let LogAction::Append { records, .. } = &command.action else { return true };
            bytes += records.len();
            let needs_flush = |partition: Arc<Partition>| partition.leadership().durable_acks;
            bytes >= MAX_INLINE_BYTES
                || find(partitions, &command.key, &command.name).is_some_and(needs_flush)
        })
    }

    pub(crate) fn run(self, partitions: &ReplicaManager, now: TimestampMs) -> FetchPositions {
        let position = |key, assignment: FollowerAssignment| {
            let position = find(partitions, &key, &assignment.name)?.follower_position(now).ok()?;
            Some((assignment, position))
        };
        let look_up = |(key, followed): (_, Option<_>)| {
            (key, followed.and_then(|assignment| position(key, assignment)))
        };

        match self {
            Self::FindPositions(changes) => FetchPositions::Found(changes.into_iter().map(look_up).collect()),
            Self::Apply(commands) => append_nonblocking(partitions, commands, now),
            Self::ApplyDeferred(commands) => {
                FetchPositions::DeferredApplied(execute_commands(partitions, commands, now))
            }
        }
    }
}

/// The hosted partition, if its topic ID matches.
fn find(
    partitions: &ReplicaManager,
    key: &TopicIdPartition,
    name: &TopicPartition,
) -> Option<Arc<Partition>> {
    partitions.get(name).filter(|partition| partition.topic_id() == key.topic_id)
}

/// Executes the appends that only write to the page cache, and defers the other commands.
fn append_nonblocking(
    partitions: &ReplicaManager,
    commands: Vec<LogCommand>,
    now: TimestampMs,
) -> FetchPositions {
    let mut outcomes = Vec::with_capacity(commands.len());
    let mut deferred = Vec::new();
    for mut command in commands {
        let LogAction::Append { from, records, leader } = &command.action else {
            deferred.push(command);
            continue;
        };

        let partition = find(partitions, &command.key, &command.name);
        let appended = partition.as_ref().map(|partition| {
            partition.append_fetched(
                command.leader_epoch,
                *from,
                records.clone(),
                *leader,
                AppendMode::NonBlocking,
                now,
            )
        });
        match appended {
            Some(Err(FollowError::WouldBlock)) => deferred.push(command),
            Some(Err(error)) => {
                log_failure(&command, &error);
                command.is_stale = matches!(error, FollowError::Moved { .. });
                let partition = partition.filter(|_| command.is_stale);
                outcomes.push((command, partition));
            }
            _ => outcomes.push((command, partition)),
        }
    }

    FetchPositions::Applied { completed: positions(outcomes, now), deferred }
}

/// Executes all commands. Returns each log's new fetch position, or `None` if its command failed. Truncations
/// are checkpointed before anything more is appended to those logs.
pub fn execute_commands(
    partitions: &ReplicaManager,
    commands: Vec<LogCommand>,
    now: TimestampMs,
) -> Vec<(LogCommand, Option<FollowerPosition>)> {
    let mut needs_checkpoint = false;
    let mut outcomes = Vec::with_capacity(commands.len());
    for mut command in commands {
        let partition = find(partitions, &command.key, &command.name);
        needs_checkpoint |= !matches!(command.action, LogAction::Append { .. });
        let updated_partition =
            partition.filter(|partition| match execute_command(partitions, partition, &command, now) {
                Ok(()) => true,
                Err(error) => {
                    log_failure(&command, &error);
                    // A failed command or the previous fetcher changed the log, so continue from its new end.
                    command.is_stale = matches!(error, FollowError::Moved { .. });
                    needs_checkpoint |=
                        command.is_stale || matches!(error, FollowError::TruncationNotCheckpointed);
                    command.is_stale
                }
            });
        outcomes.push((command, updated_partition));
    }

    let affected = outcomes.iter().filter_map(|(command, _)| find(partitions, &command.key, &command.name));
    if needs_checkpoint && !partitions.checkpoint_truncations_of(affected) {
        warn!(
            "failed to checkpoint log truncations; replication of the truncated partitions is paused until \
             it succeeds. Check this broker's disk health and free space"
        );
    }

    positions(outcomes, now)
}

fn execute_command(
    partitions: &ReplicaManager,
    partition: &Arc<Partition>,
    command: &LogCommand,
    now: TimestampMs,
) -> Result<(), FollowError> {
    let epoch = command.leader_epoch;
    let requested = (command.fetch_offset, command.last_epoch);

    // The leader cannot confirm a gap at offsets that it does not have locally.
    let is_below_leader_log = match command.action {
        LogAction::Bootstrap => true,
        LogAction::ResetToRange { start, .. } => command.fetch_offset < start,
        LogAction::Append { .. } | LogAction::Truncate { .. } => false,
    };
    if is_below_leader_log {
        partition.truncate_at_unverified_gap(epoch, command.fetch_offset, now)?;
    }

    match &command.action {
        LogAction::Append { from, records, leader } => {
            let append = |from| partition.append_as_follower(epoch, from, records.clone(), *leader, now);
            match append(*from) {
                Err(FollowError::OverlappingBatch(base)) => {
                    partition.truncate_to_batch_start(epoch, base, now)?;
                    partitions.checkpoint_truncations_of([Arc::clone(partition)]);
                    append(base)
                }
                other => other,
            }
        }
        LogAction::Truncate { epoch: diverging_epoch, end } => partition
            .truncate_if_at(requested, || partition.truncate_to_leader(epoch, (*diverging_epoch, *end), now)),
        LogAction::Bootstrap if partition.log_end_offset() != command.fetch_offset => {
            Err(FollowError::Moved { asked: command.fetch_offset, end: partition.log_end_offset() })
        }
        LogAction::Bootstrap => {
            partition.request_bootstrap();
            Ok(())
        }
        LogAction::ResetToRange { start, end } => {
            partition.truncate_if_at(requested, || partition.reset_to_leader_range(epoch, *start, *end, now))
        }
    }
}

fn log_failure(command: &LogCommand, error: &FollowError) {
    let partition = &command.name;
    match error {
        FollowError::NotFollower(_) | FollowError::Moved { .. } => {
            debug!(%partition, %error, "discarded a stale fetch response");
        }
        FollowError::NoSpace | FollowError::TruncationNotCheckpointed => {
            warn!(%partition, %error, "failed to replicate partition from the leader; \
                 retrying. Check this broker's free disk space");
        }
        _ => {
            error!(
                %partition, %error,
                "failed to replicate partition from the leader: this follower could not update its own log, \
                 and may fall out of the ISR. If this persists, check both brokers for disk errors or \
                 damaged records (see docs/operations/disks.md)"
            );
        }
    }
}

type Outcome = (LogCommand, Option<Arc<Partition>>);

/// The logs' fetch positions. Logs with durable acknowledgments are first flushed together.
fn positions(outcomes: Vec<Outcome>, now: TimestampMs) -> Vec<(LogCommand, Option<FollowerPosition>)> {
    flush_together(outcomes.iter().filter_map(|(_, partition)| partition.as_ref()));
    let position = |(command, partition): Outcome| {
        let position = partition.and_then(|partition| partition.follower_position(now).ok());
        (command, position)
    };
    outcomes.into_iter().map(position).collect()
}
