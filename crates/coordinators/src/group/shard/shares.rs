//! Share groups in the shard. Some methods return partitions whose state must be initialized or deleted. The
//! caller sends them to the share coordinator and reports the result.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::{ErrorCode, Uuid};

use super::Shard;
use super::modern::{Groups, ShardGroupType};
use crate::group::Str;
use crate::group::modern::{Entry, GroupError, HeartbeatResult, JOIN_EPOCH, Partitions, TopicPartition};
use crate::group::record::AnyEntry;
use crate::group::share::{Share, ShareGroup, ShareHeartbeat, ShareInitialization};
use crate::runtime::WriteContext;

impl ShardGroupType for Share {
    fn groups(shard: &Shard) -> &Groups<Self> {
        &shard.shares
    }

    fn groups_mut(shard: &mut Shard) -> &mut Groups<Self> {
        &mut shard.shares
    }

    fn wrap(entry: Entry<Self>) -> AnyEntry {
        AnyEntry::Share(entry)
    }

    fn unwrap(entry: &AnyEntry) -> Option<&Entry<Self>> {
        if let AnyEntry::Share(entry) = entry { Some(entry) } else { None }
    }
}

impl Shard {
    /// Handles ShareGroupHeartbeat. A joining member creates the group.
    ///
    /// # Errors
    /// The heartbeat is rejected, in which case nothing is written.
    pub fn share_heartbeat(
        &mut self,
        id: &Str,
        request: ShareHeartbeat,
        context: &mut WriteContext<Self>,
    ) -> Result<(HeartbeatResult<TopicPartition>, Option<ShareInitialization>), GroupError> {
        if request.epoch == JOIN_EPOCH && !self.has_group(id) {
            self.shares.get_or_create(id);
        }
        self.check_member_after_restore::<Share>(id, request.epoch, context)?;

        let response = self.with_modern_group(id, context, |group: &mut ShareGroup, group_context| {
            group
                .validate_heartbeat(&request, &group_context.settings)
                .map(|()| group.heartbeat(request, group_context))
        });
        response.ok_or_else(|| self.group_not_found::<Share>(id))?
    }

    /// Records the result of an initialization.
    ///
    /// # Errors
    /// A later initialization, or another coordinator, has superseded it.
    pub fn on_initialized(
        &mut self,
        id: &Str,
        initialization: &ShareInitialization,
        succeeded: bool,
        context: &mut WriteContext<Self>,
    ) -> Result<(), ErrorCode> {
        let is_latest = self.with_modern_group(id, context, |group: &mut ShareGroup, group_context| {
            group.on_initialized(initialization, succeeded, group_context)
        });
        if is_latest == Some(false) { Err(ErrorCode::CoordinatorNotAvailable) } else { Ok(()) }
    }

    /// The partitions whose share state is initialized.
    pub fn initialized_partitions(&self, id: &Str) -> Partitions {
        self.shares.get(id).map(ShareGroup::initialized_partitions).unwrap_or_default()
    }

    /// Starts AlterShareGroupOffsets. Creates the group if it is missing.
    ///
    /// # Errors
    /// The group has members, or is of another kind.
    pub fn reset_share_offsets(
        &mut self,
        id: &Str,
        start_offsets: BTreeMap<TopicPartition, i64>,
        context: &mut WriteContext<Self>,
    ) -> Result<ShareInitialization, ErrorCode> {
        if !self.has_group(id) {
            self.shares.get_or_create(id);
        }
        self.with_modern_group(id, context, |group: &mut ShareGroup, group_context| {
            group.reset(start_offsets, group_context)
        })
        .ok_or(ErrorCode::GroupIdNotFound)?
    }

    /// Starts deleting a share group's state for the topics in `only`, or for all topics. Returns the
    /// affected partitions.
    ///
    /// # Errors
    /// The group has members, or there is no such share group.
    pub fn delete_share_offsets(
        &mut self,
        id: &Str,
        only: Option<&BTreeSet<Uuid>>,
        context: &mut WriteContext<Self>,
    ) -> Result<Partitions, ErrorCode> {
        let partitions = self.with_modern_group(id, context, |group: &mut ShareGroup, group_context| {
            group.begin_deletion(only, group_context)
        });
        partitions.ok_or(ErrorCode::GroupIdNotFound)?
    }

    /// Records that the share state of these topics has been deleted.
    pub fn on_share_offsets_deleted(
        &mut self,
        id: &Str,
        topics: &BTreeSet<Uuid>,
        context: &mut WriteContext<Self>,
    ) {
        self.with_modern_group(id, context, |group: &mut ShareGroup, group_context| {
            group.on_deleted(topics, group_context);
        });
    }
}
