//! Expensive computations that run outside the coordinator task, on a copy of the group's state.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::clock::Now;
use ottla_quorum::MetadataImage;

use super::assignor::AssignmentSpec;
use super::regex_subscriptions::resolve;
use super::{ConsumerGroup, GroupContext, ResolvedRegex};
use crate::group::Str;
use crate::group::modern::{Partitions, TopicsImageRef};

/// Offloaded work is considered lost after this time. The runtime drops it if the log rejects its
/// records.
const WORK_TIMEOUT_MS: i64 = 10_000;

/// Checks a client's Describe permission on a topic.
pub type MayDescribe = Box<dyn Fn(&str) -> bool + Send>;

/// A background computation for a group.
pub enum BackgroundWork {
    /// Runs the assignor.
    Assign {
        /// The start time, on the monotonic clock.
        started_at: i64,
        /// The group's epoch.
        epoch: i32,
        /// The members and topics of that epoch.
        spec: AssignmentSpec,
    },
    /// Matches regular expressions against all topics.
    Resolve {
        /// The start time.
        started_at: Now,
        /// The regexes to resolve.
        expressions: BTreeSet<Str>,
        /// The metadata.
        image: Box<MetadataImage>,
        /// The permissions of the member whose heartbeat triggered the resolution.
        may_describe: Option<MayDescribe>,
    },
}

/// The result of background work. The start time in the first field identifies the run.
#[derive(Debug)]
pub enum WorkResult {
    /// Each member's target for an epoch.
    Assigned(i64, i32, BTreeMap<Str, Partitions>),
    /// The topics that match each regex.
    Resolved(i64, BTreeMap<Str, ResolvedRegex>),
}

impl BackgroundWork {
    /// Runs the computation, which can be long and CPU-bound.
    pub fn run(self) -> WorkResult {
        match self {
            Self::Assign { started_at, epoch, spec } => {
                WorkResult::Assigned(started_at, epoch, spec.assign())
            }
            Self::Resolve { started_at, expressions, image, may_describe } => {
                let may_describe = |topic: &str| may_describe.as_ref().is_none_or(|check| check(topic));
                WorkResult::Resolved(
                    started_at.monotonic_ms,
                    resolve(expressions, &image, may_describe, started_at),
                )
            }
        }
    }
}

impl ConsumerGroup {
    /// Applies the result of background work, unless a newer run has superseded it.
    pub fn on_work_finished(&mut self, outcome: WorkResult, context: &mut GroupContext<'_>) {
        match outcome {
            WorkResult::Assigned(started_at, epoch, targets)
                if self.type_specific.background.assigning.end(started_at) =>
            {
                self.on_assigned(epoch, targets, context);
            }
            WorkResult::Resolved(started_at, resolved)
                if self.type_specific.background.resolving.end(started_at) =>
            {
                self.on_regexes_resolved(resolved, context);
            }
            WorkResult::Assigned(..) | WorkResult::Resolved(..) => {}
        }
    }
}

/// Tracks a group's background work, to avoid repeating it too soon.
#[derive(Debug, Clone, Default)]
pub(super) struct WorkTracker {
    /// The topic metadata and time of the last regex resolution.
    pub(super) last_resolution: Option<(TopicsImageRef, i64)>,
    pub(super) assigning: RunState,
    pub(super) resolving: RunState,
}

/// The start time of the run in progress, if any.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct RunState(Option<i64>);

impl RunState {
    pub(super) fn is_running(self, now: Now) -> bool {
        self.0.is_some_and(|started_at| now.monotonic_ms < started_at + WORK_TIMEOUT_MS)
    }

    /// Whether a run has started but did not finish in time.
    pub(super) fn has_timed_out(self, now: Now) -> bool {
        self.0.is_some() && !self.is_running(now)
    }

    pub(super) fn begin(&mut self, now: Now) -> i64 {
        *self.0.insert(now.monotonic_ms)
    }

    /// Finishes the run with this start time. Returns `false` if it is not the current run.
    fn end(&mut self, started_at: i64) -> bool {
        self.0.take_if(|current| *current == started_at).is_some()
    }
}
