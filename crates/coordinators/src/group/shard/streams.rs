//! Streams groups in the shard.

use super::Shard;
use super::modern::{Groups, ShardGroupType};
use crate::group::Str;
use crate::group::classic::ClassicGroupState;
use crate::group::modern::{Entry, GroupError, JOIN_EPOCH};
use crate::group::record::AnyEntry;
use crate::group::streams::{Streams, StreamsGroup, StreamsHeartbeat, StreamsHeartbeatResult};
use crate::runtime::WriteContext;

impl ShardGroupType for Streams {
    fn groups(shard: &Shard) -> &Groups<Self> {
        &shard.streams
    }

    fn groups_mut(shard: &mut Shard) -> &mut Groups<Self> {
        &mut shard.streams
    }

    fn wrap(entry: Entry<Self>) -> AnyEntry {
        AnyEntry::Streams(entry)
    }

    fn unwrap(entry: &AnyEntry) -> Option<&Entry<Self>> {
        if let AnyEntry::Streams(entry) = entry { Some(entry) } else { None }
    }
}

impl Shard {
    /// Handles StreamsGroupHeartbeat. A joining member creates the group, which replaces an empty classic
    /// group and keeps its offsets.
    ///
    /// # Errors
    /// The heartbeat is rejected, in which case nothing is written.
    pub fn streams_heartbeat(
        &mut self,
        id: &Str,
        request: StreamsHeartbeat,
        context: &mut WriteContext<Self>,
    ) -> Result<StreamsHeartbeatResult, GroupError> {
        self.check_member_after_restore::<Streams>(id, request.epoch, context)?;

        let is_empty_classic_group =
            || self.classic_groups.get(id).is_some_and(|group| group.state() == ClassicGroupState::Empty);
        if request.epoch == JOIN_EPOCH && (!self.has_group(id) || is_empty_classic_group()) {
            let image = context.image();
            self.streams.empty(id).validate_heartbeat(
                &request,
                &self.streams.settings.for_group(id, &image),
                &image,
            )?;
            self.remove_classic_group(id, context);
            self.streams.get_or_create(id);
        }

        let response = self.with_modern_group(id, context, |group: &mut StreamsGroup, group_context| {
            group
                .validate_heartbeat(&request, &group_context.settings, group_context.image)
                .map(|topology| group.heartbeat(request, &topology, group_context))
        });
        response.ok_or_else(|| self.group_not_found::<Streams>(id))?
    }
}
