//! Streams group members and tasks.

use std::collections::{BTreeMap, BTreeSet};

use crate::group::Str;

/// A subtopology's ID and a partition.
pub type TaskId = (Str, i32);
/// Tasks, sorted by subtopology.
pub type Tasks = BTreeSet<Task>;
/// The sum of the changelog offsets of each task.
pub type TaskOffsets = BTreeMap<TaskId, i64>;
/// The host and port on which a process serves interactive queries.
pub type Endpoint = (Str, u16);

/// The role in which a member runs a task.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum TaskRole {
    /// Processes records.
    Active,
    /// Maintains a replica of the task's state.
    Standby,
    /// Restores the state in preparation for becoming active. Our assignor never assigns this role.
    Warmup,
}

impl TaskRole {
    /// In the order of Kafka's messages.
    pub const ALL: [Self; 3] = [Self::Active, Self::Standby, Self::Warmup];
}

/// A task in one role.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// The task ID.
    pub id: TaskId,
    /// The role.
    pub role: TaskRole,
}

impl Task {
    pub(super) fn in_role(&self, role: TaskRole) -> Self {
        Self { id: self.id.clone(), role }
    }
}

/// A member, which is one stream thread.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct StreamsMember {
    /// Set for a static member.
    pub instance_id: Option<Str>,
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address, in Kafka's format.
    pub client_host: Str,
    /// The time limit for revoking tasks.
    pub rebalance_timeout_ms: i32,
    /// The epoch of the topology that it runs.
    pub topology_epoch: i32,
    /// Members of one process share their state on disk.
    pub process_id: Str,
    /// The process's interactive query endpoint.
    pub endpoint: Option<Endpoint>,
    /// The `client.tag.*` settings.
    pub tags: BTreeMap<Str, Str>,
}

/// A member's changelog restoration progress, per task.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct ChangelogProgress {
    /// The changelog offsets that the member has reached.
    pub offsets: TaskOffsets,
    /// The changelog end offsets.
    pub end_offsets: TaskOffsets,
}

/// Groups the partitions of the tasks with this role by subtopology.
pub fn by_subtopology<'a>(
    sorted: impl IntoIterator<Item = &'a Task>,
    role: TaskRole,
) -> Vec<(Str, Vec<i32>)> {
    let mut grouped: Vec<(Str, Vec<i32>)> = Vec::new();
    for Task { id: (subtopology, partition), .. } in sorted.into_iter().filter(|task| task.role == role) {
        match grouped.last_mut().filter(|(last, _)| last == subtopology) {
            Some((_, partitions)) => partitions.push(*partition),
            None => grouped.push((subtopology.clone(), vec![*partition])),
        }
    }
    grouped
}
