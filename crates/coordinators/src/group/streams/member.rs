//! A member of a streams group, and the tasks that it may hold.

use std::collections::{BTreeMap, BTreeSet};

use crate::group::Str;

/// A subtopology's id and a partition.
pub type TaskId = (Str, i32);
/// Tasks, sorted by subtopology.
pub type Tasks = BTreeSet<Task>;
/// The sum of the changelog offsets of each task.
pub type TaskOffsets = BTreeMap<TaskId, i64>;
/// Host and port at which a process answers interactive queries.
pub type Endpoint = (Str, u16);

/// What a member does with a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// It processes the records.
    Active,
    /// It keeps a copy of the state.
    Standby,
    /// It builds a copy, to take the task over. The assignor here gives nobody this role.
    Warmup,
}

impl Role {
    /// In the order of Kafka's messages.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A task in one role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// Which task.
    pub id: TaskId,
    /// In which role.
    pub role: Role,
}

impl Task {
    pub(super) fn in_role(&self, role: Role) -> Self {
        Self { id: self.id.clone(), role }
    }
}

/// A thread of Kafka Streams.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Member {
    /// Set for a static member.
    pub instance_id: Option<Str>,
    /// Its client's rack.
    pub rack_id: Option<Str>,
    /// Its client's id.
    pub client_id: Str,
    /// Its client's address, as Kafka prints it.
    pub client_host: Str,
    /// How long it may take to give up tasks, in milliseconds.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology that it runs.
    pub topology_epoch: i32,
    /// Members of one process share their state on disk.
    pub process_id: Str,
    /// Where its process answers interactive queries.
    pub endpoint: Option<Endpoint>,
    /// Its `client.tag.*`.
    pub tags: BTreeMap<Str, Str>,
}

/// What a member has of each task's changelogs, and where these end.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Progress {
    /// What it has.
    pub offsets: TaskOffsets,
    /// Where they end.
    pub end_offsets: TaskOffsets,
}

/// Each subtopology once, with its partitions in this role.
pub fn by_subtopology<'a>(sorted: impl IntoIterator<Item = &'a Task>, role: Role) -> Vec<(Str, Vec<i32>)> {
    let mut all: Vec<(Str, Vec<i32>)> = Vec::new();
    for Task { id: (subtopology, partition), .. } in sorted.into_iter().filter(|task| task.role == role) {
        match all.last_mut().filter(|(last, _)| last == subtopology) {
            Some((_, partitions)) => partitions.push(*partition),
            None => all.push((subtopology.clone(), vec![*partition])),
        }
    }
    all
}
