//! Admin requests: ListGroups, DescribeGroups, DeleteGroups and OffsetDelete.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_wire::ErrorCode;

use super::{GroupUndo, Shard, ShardGroupType};
use crate::group::Str;
use crate::group::classic::{ClassicGroup, ClassicGroupState, Member};
use crate::group::consumer::Consumer;
use crate::group::modern::Group;
use crate::group::offsets::TopicNamePartition;
use crate::group::share::Share;
use crate::group::streams::Streams;
use crate::runtime::WriteContext;

/// The filters of a ListGroups request.
#[derive(Debug, Clone, Default)]
pub struct ListFilter {
    /// The states to list, in lower case; empty for all states.
    pub states: BTreeSet<String>,
    /// The types to list, in lower case; empty for all types.
    pub types: BTreeSet<String>,
}

/// A group in a ListGroups response.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedGroup {
    /// The group ID.
    pub id: Str,
    /// The protocol type of its members; `None` if the group only stores offsets.
    pub protocol_type: Option<Str>,
    /// The group type.
    pub kind: &'static str,
    /// The group state.
    pub state: &'static str,
}

/// A classic group with its members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedGroup {
    /// The group state.
    pub state: ClassicGroupState,
    /// The protocol type of its members; `None` if the group only stores offsets.
    pub protocol_type: Option<Str>,
    /// The selected protocol; `None` unless the group is stable.
    pub protocol_name: Option<Str>,
    /// The group's members.
    pub members: Vec<DescribedMember>,
}

/// A member of a described group.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DescribedMember {
    /// The member ID.
    pub member_id: Str,
    /// The instance ID of a static member.
    pub instance_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address.
    pub client_host: Str,
    /// The member's metadata for the selected protocol; empty unless the group is stable.
    pub metadata: Bytes,
    /// The member's assignment; empty unless the group is stable.
    pub assignment: Bytes,
}

impl Shard {
    /// Handles ListGroups.
    pub fn list(&self, filter: &ListFilter, context: &WriteContext<Self>) -> Vec<ListedGroup> {
        let replicated = replicated_groups(context);
        let unchanged = self.classic_groups.values().filter(|group| !replicated.contains_key(group.id()));
        let classic = unchanged.chain(replicated.values().flatten().copied()).map(|group| ListedGroup {
            id: group.id().clone(),
            protocol_type: group.protocol_type().cloned(),
            kind: "classic",
            state: group.state().name(),
        });
        let modern = [
            self.list_modern::<Consumer>(context),
            self.list_modern::<Share>(context),
            self.list_modern::<Streams>(context),
        ];

        let passes = |names: &BTreeSet<String>, name: &str| {
            names.is_empty() || names.contains(&name.to_ascii_lowercase())
        };
        let matches_filter =
            |group: &ListedGroup| passes(&filter.states, group.state) && passes(&filter.types, group.kind);
        classic.chain(modern.into_iter().flatten()).filter(matches_filter).collect()
    }

    fn list_modern<K: ShardGroupType>(&self, context: &WriteContext<Self>) -> Vec<ListedGroup> {
        let to_listing = |group: &Group<K>| ListedGroup {
            id: group.id().clone(),
            protocol_type: Some(Str::from_static(K::NAME)),
            kind: K::NAME,
            state: group.state().name(),
        };
        self.all_replicated_groups(context).iter().map(|group| to_listing(group)).collect()
    }

    /// Handles DescribeGroups for one group; `None` if there is no such classic group.
    pub fn describe(&self, id: &Str, context: &WriteContext<Self>) -> Option<DescribedGroup> {
        let group = replicated_groups(context).remove(id).unwrap_or_else(|| self.classic_groups.get(id))?;
        // During a rebalance, the next protocol is not known yet, and the last assignment may be revoked.
        let is_stable = group.state() == ClassicGroupState::Stable;
        let protocol_name = group.protocol_name().filter(|_| is_stable);
        let describe_member = |member: &Member| DescribedMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            metadata: member.metadata(protocol_name),
            assignment: if is_stable { member.assignment.clone() } else { Bytes::new() },
        };

        Some(DescribedGroup {
            state: group.state(),
            protocol_type: group.protocol_type().cloned(),
            protocol_name: protocol_name.cloned(),
            members: group.members().iter().map(describe_member).collect(),
        })
    }

    /// Handles DeleteGroups for one group, and deletes its offsets. A share group's partition states must be
    /// deleted first.
    ///
    /// # Errors
    /// There is no such group, or it has members.
    pub fn delete(&mut self, id: &Str, context: &mut WriteContext<Self>) -> Result<(), ErrorCode> {
        let is_empty = self.classic_groups.get(id).map(|group| group.state() == ClassicGroupState::Empty);
        let is_empty = is_empty.or_else(|| Some(self.consumer_or_streams_group(id)?.size() == 0));
        let is_empty = is_empty.or_else(|| {
            self.shares.get(id).map(|group| group.members().is_empty() && !group.has_share_state())
        });
        if !is_empty.ok_or(ErrorCode::GroupIdNotFound)? {
            return Err(ErrorCode::NonEmptyGroup);
        }

        self.remove_offsets(id, self.offsets.partitions_of(id), context);
        self.remove_group(id.clone(), context);
        Ok(())
    }

    /// Handles OffsetDelete. Offsets of topics to which the members subscribe are kept. Returns the outcome
    /// for each partition.
    ///
    /// # Errors
    /// The group does not exist, or its members' subscriptions are unknown.
    pub fn delete_offsets(
        &mut self,
        id: &Str,
        partitions: &[TopicNamePartition],
        context: &mut WriteContext<Self>,
    ) -> Result<Vec<ErrorCode>, ErrorCode> {
        let classic = self.classic_groups.get(id);
        let modern = self.consumer_or_streams_group(id);
        if classic.is_none() && modern.is_none() {
            return Err(ErrorCode::GroupIdNotFound);
        }
        if classic.is_some_and(|group| group.state() != ClassicGroupState::Empty && !group.is_consumer()) {
            return Err(ErrorCode::NonEmptyGroup);
        }

        let is_subscribed = |(topic, _): &TopicNamePartition| {
            classic.is_some_and(|group| group.may_consume(topic))
                || modern.is_some_and(|group| group.may_consume(topic))
        };
        let result_for =
            |index| if is_subscribed(index) { ErrorCode::GroupSubscribedToTopic } else { ErrorCode::None };
        let results = partitions.iter().map(result_for).collect();

        let deletable: BTreeSet<_> =
            partitions.iter().filter(|index| !is_subscribed(index)).cloned().collect();
        self.remove_offsets(id, &deletable & &self.offsets.partitions_of(id), context);
        Ok(results)
    }
}

/// The last replicated state of each classic group that an unreplicated record has created or removed.
fn replicated_groups(context: &WriteContext<Shard>) -> BTreeMap<&Str, Option<&ClassicGroup>> {
    let mut replicated = BTreeMap::new();
    for change in context.unreplicated().flatten() {
        if let GroupUndo::Group(id, previous) = change {
            replicated.entry(id).or_insert(previous.as_deref());
        }
    }
    replicated
}
