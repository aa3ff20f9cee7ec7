//! Expensive computations that run outside the coordinator task, on a copy of the group's state.

use std::collections::{BTreeMap, BTreeSet};

use ottla_common::clock::Now;
use ottla_quorum::MetadataImage;

use super::assignor::Spec;
use super::expressions::resolve;
use super::{ConsumerGroup, Resolved, Step};
use crate::group::Str;
use crate::group::modern::{Partitions, Seen};

/// Offloaded work is considered lost after this time. The runtime drops it if the log rejects its
/// records.
const WORK_TIMEOUT_MS: i64 = 10_000;

/// Whether a client may see a topic.
pub type MayDescribe = Box<dyn Fn(&str) -> bool + Send>;

/// Work for a group.
pub enum Work {
    /// Runs the assignor.
    Assign {
        /// When it began, on the monotonic clock.
        began: i64,
        /// The group's epoch.
        epoch: i32,
        /// The members and topics of that epoch.
        spec: Spec,
    },
    /// Matches regular expressions against all topics.
    Resolve {
        /// When it began.
        began: Now,
        /// The expressions.
        expressions: BTreeSet<Str>,
        /// The metadata.
        image: Box<MetadataImage>,
        /// The rights of the member whose heartbeat has caused it.
        may_describe: Option<MayDescribe>,
    },
}

/// What came of [`Work`], with the time at which that began.
#[derive(Debug)]
pub enum Outcome {
    /// Each member's target for an epoch.
    Assigned(i64, i32, BTreeMap<Str, Partitions>),
    /// The topics of each expression.
    Resolved(i64, BTreeMap<Str, Resolved>),
}

impl Work {
    /// Does the work. It may keep a core busy for long.
    pub fn run(self) -> Outcome {
        match self {
            Self::Assign { began, epoch, spec } => Outcome::Assigned(began, epoch, spec.assign()),
            Self::Resolve { began, expressions, image, may_describe } => {
                let may_describe = |topic: &str| may_describe.as_ref().is_none_or(|may| may(topic));
                Outcome::Resolved(began.monotonic_ms, resolve(expressions, &image, may_describe, began))
            }
        }
    }
}

impl ConsumerGroup {
    /// Takes what came of the group's newest work of its kind.
    pub fn on_outcome(&mut self, outcome: Outcome, step: &mut Step<'_>) {
        match outcome {
            Outcome::Assigned(began, epoch, targets) if self.own.pace.assigning.end(began) => {
                self.on_assigned(epoch, targets, step);
            }
            Outcome::Resolved(began, resolved) if self.own.pace.resolving.end(began) => {
                self.on_resolved(resolved, step);
            }
            Outcome::Assigned(..) | Outcome::Resolved(..) => {}
        }
    }
}

/// What a group has done lately, so that it does not do it again too soon.
#[derive(Debug, Clone, Default)]
pub(super) struct Pace {
    /// The topics with which its expressions were last matched, and when.
    pub(super) matched: Option<(Seen, i64)>,
    pub(super) assigning: Run,
    pub(super) resolving: Run,
}

/// Since when work of one kind is under way.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Run(Option<i64>);

impl Run {
    pub(super) fn is_running(self, now: Now) -> bool {
        self.0.is_some_and(|began| now.monotonic_ms < began + WORK_TIMEOUT_MS)
    }

    /// Whether work has begun and has not come back in time.
    pub(super) fn is_lost(self, now: Now) -> bool {
        self.0.is_some() && !self.is_running(now)
    }

    pub(super) fn begin(&mut self, now: Now) -> i64 {
        *self.0.insert(now.monotonic_ms)
    }

    /// Whether this is the work that is awaited.
    fn end(&mut self, began: i64) -> bool {
        self.0.take_if(|awaited| *awaited == began).is_some()
    }
}
