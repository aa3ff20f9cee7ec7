//! The shard's request and response types for offsets.

use ottla_wire::Uuid;

use crate::group::Str;
use crate::group::offsets::{CommittedOffset, TopicNamePartition};

/// OffsetCommit for topics that exist.
#[derive(Debug)]
pub struct CommitOffsets {
    /// The group's ID. Old clients may leave it empty.
    pub group: Str,
    /// The member; empty for clients that do not use groups.
    pub member_id: Str,
    /// The instance ID of a static member.
    pub instance_id: Option<Str>,
    /// The generation or member epoch; negative for clients that do not use groups.
    pub generation: i32,
    /// Versions 2 to 4: how long to keep the offsets, in milliseconds.
    pub retention_ms: Option<i64>,
    /// Whether the request's version has errors for an unknown group and for a stale member epoch.
    pub supports_member_epochs: bool,
    /// The offsets to commit.
    pub partitions: Vec<CommitPartition>,
}

/// One partition of an OffsetCommit.
#[derive(Debug, Clone)]
pub struct CommitPartition {
    /// The topic's name.
    pub topic: Str,
    /// The topic's ID; zero if the client did not give it.
    pub topic_id: Uuid,
    /// The partition.
    pub partition: i32,
    /// The next offset to consume.
    pub offset: i64,
    /// The leader epoch, or −1 if unknown.
    pub leader_epoch: i32,
    /// Bounded by `offset.metadata.max.bytes`.
    pub metadata: Str,
}

/// OffsetFetch of one group.
#[derive(Debug)]
pub struct FetchOffsets {
    /// The group's ID.
    pub group: Str,
    /// The ID of the requesting consumer group member, if the request has one.
    pub member_id: Option<Str>,
    /// The member epoch; negative without a member.
    pub member_epoch: i32,
    /// `None` for all offsets of the group.
    pub topics: Option<Vec<FetchOffsetsTopic>>,
    /// Wait for commits in progress, and do not return offsets that an open transaction may replace.
    pub require_stable: bool,
}

/// A topic of an OffsetFetch.
#[derive(Debug, Clone)]
pub struct FetchOffsetsTopic {
    /// The topic name.
    pub name: Str,
    /// The topic ID; zero if unknown.
    pub topic_id: Uuid,
    /// The partitions.
    pub partitions: Vec<i32>,
}

/// A topic in an OffsetFetch response.
#[derive(Debug, Clone, PartialEq)]
pub struct FetchedTopic {
    /// The topic name.
    pub name: Str,
    /// The partitions.
    pub partitions: Vec<(i32, FetchedOffset)>,
}

/// The OffsetFetch result for one partition.
#[derive(Debug, Clone, PartialEq)]
pub enum FetchedOffset {
    /// Committed.
    Committed(CommittedOffset),
    /// Never committed, or expired.
    Absent,
    /// An open transaction has a pending offset for the partition.
    Unstable,
}

/// The members and offsets of a group, for metrics.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GroupProgress {
    /// The group ID.
    pub id: Str,
    /// The number of members.
    pub members: usize,
    /// The committed offsets.
    pub offsets: Vec<(TopicNamePartition, i64)>,
}
