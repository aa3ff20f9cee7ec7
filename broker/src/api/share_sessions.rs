//! Code shared by ShareFetch and ShareAcknowledge: member validation and acknowledgements.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::join_all;
use ottla_coordinators::group::modern::TopicPartition;
use ottla_coordinators::group::share::Share;
use ottla_coordinators::share_state::{Acknowledgement, DeliverySettings, OffsetRange, SharePartitionKey};
use ottla_quorum::MetadataImage;
use ottla_security::{Operation, Resource};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use super::leader_hint::LeaderHints;
use super::modern_groups::check_group_access;
use crate::broker::Broker;
use crate::partition::Partition;
use crate::share_leader::{HostedSharePartition, ShareSession};

/// In UTF-16 code units.
const MAX_MEMBER_ID_LENGTH: usize = 36;

/// The offset ranges that a member acknowledges. A range has either one acknowledgement type, or one per
/// offset.
pub(super) type AcknowledgedRanges = BTreeMap<TopicPartition, Vec<OffsetRange<Vec<i8>>>>;

/// Moves the acknowledgements out of a request. A macro, because the two requests have different generated
/// types.
macro_rules! take_acknowledgements {
    ($request:expr) => {{
        let mut acks = $crate::api::share_sessions::AcknowledgedRanges::new();
        for topic in &mut $request.topics {
            for row in &mut topic.partitions {
                let ranges = row.acknowledgement_batches.drain(..);
                let span =
                    |first, last, value| ottla_coordinators::share_state::OffsetRange { first, last, value };
                let spans = ranges.map(|ack| span(ack.first_offset, ack.last_offset, ack.acknowledge_types));
                acks.entry((topic.topic_id, row.partition_index)).or_default().extend(spans);
            }
        }
        acks
    }};
}
pub(super) use take_acknowledgements;

/// Authorizes the request, and returns its validated group ID and member ID.
pub(super) fn identify<'a>(
    broker: &Broker,
    context: &RequestContext,
    group: Option<&'a Str>,
    member: Option<&'a Str>,
) -> Result<(&'a Str, &'a Str), ErrorCode> {
    let group = group.ok_or(ErrorCode::InvalidRequest)?;
    check_group_access::<Share>(broker, context, Operation::Read, group)?;
    Ok((group, check_member_id(member)?))
}

pub(super) fn check_member_id(id: Option<&Str>) -> Result<&Str, ErrorCode> {
    id.filter(|id| (1..=MAX_MEMBER_ID_LENGTH).contains(&id.encode_utf16().count()))
        .ok_or(ErrorCode::InvalidRequest)
}

/// Resolves topic IDs and checks `Read` permission. Caches the result for consecutive lookups of a topic.
pub(super) struct TopicResolver<'a> {
    broker: &'a Broker,
    context: &'a RequestContext,
    image: Arc<MetadataImage>,
    last: Option<(Uuid, Result<Str, ErrorCode>)>,
}

impl<'a> TopicResolver<'a> {
    pub(super) fn new(broker: &'a Broker, context: &'a RequestContext) -> Self {
        Self { broker, context, image: broker.image(), last: None }
    }

    pub(super) fn name(&mut self, id: Uuid) -> Result<&Str, ErrorCode> {
        self.last.take_if(|(last, _)| *last != id);
        let (_, name) = self.last.get_or_insert_with(|| {
            let name =
                self.image.topics.by_id(&id).map(|topic| topic.name.clone()).ok_or(ErrorCode::UnknownTopicId);
            let can_read =
                |name: &Str| self.broker.allows(self.context, Operation::Read, Resource::Topic(name));
            (id, name.and_then(|name| Some(name).filter(can_read).ok_or(ErrorCode::TopicAuthorizationFailed)))
        });
        name.as_ref().map_err(|error| *error)
    }

    /// The partition, if this broker leads it.
    pub(super) fn leader_partition(
        &mut self,
        (id, index): TopicPartition,
    ) -> Result<Arc<Partition>, ErrorCode> {
        let partition = { self.broker }.find_partition(self.name(id)?, index)?;
        partition.check_leader(-1).map_err(|error| error.code())?;
        Ok(partition)
    }
}

/// Applies the acknowledgements immediately. The future returns each partition's outcome once it is stored.
/// Renewals are only valid if `renews` is set.
pub(super) fn acknowledge(
    mut topics: TopicResolver<'_>,
    session: &ShareSession,
    acks: AcknowledgedRanges,
    (settings, renews): (&DeliverySettings, bool),
) -> impl Future<Output = Vec<(TopicPartition, ErrorCode)>> + use<> {
    let mut apply = |partition: TopicPartition,
                     ranges: Vec<OffsetRange<Vec<i8>>>|
     -> Result<Option<Arc<HostedSharePartition>>, ErrorCode> {
        let spans = acknowledgements(&ranges, renews);
        if spans.is_none() && topics.name(partition.0) != Err(ErrorCode::UnknownTopicId) {
            return Err(ErrorCode::InvalidRequest);
        }

        topics.leader_partition(partition)?;
        let Some(spans) = spans.filter(|spans| !spans.is_empty()) else { return Ok(None) };

        let key =
            SharePartitionKey { group: session.group.clone(), topic_id: partition.0, partition: partition.1 };
        let share_partition =
            topics.broker.share_partitions.find(&key).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        share_partition.acknowledge(&session.member, &spans, settings).map(|()| Some(share_partition))
    };

    let applied: Vec<_> =
        acks.into_iter().map(|(partition, ranges)| (partition, apply(partition, ranges))).collect();

    join_all(applied.into_iter().map(|(partition, applied)| async move {
        let stored = match applied {
            Ok(Some(share_partition)) => share_partition.persist().await,
            other => other.map(drop),
        };
        (partition, stored.err().unwrap_or(ErrorCode::None))
    }))
}

/// `None` unless the ranges are sorted, and have known types for all their offsets.
fn acknowledgements(
    ranges: &[OffsetRange<Vec<i8>>],
    renews: bool,
) -> Option<Vec<OffsetRange<Acknowledgement>>> {
    let mut spans: Vec<OffsetRange<Acknowledgement>> = Vec::new();
    for range in ranges {
        let types = i64::try_from(range.value.len()).ok()?;
        let follows = spans.last().map_or(-1, |span| span.last) < range.first;
        if !follows || range.first > range.last || (types != 1 && types != range.size()) {
            return None;
        }

        for (first, code) in (range.first..=range.last).zip(&range.value) {
            let value =
                Acknowledgement::from_code(*code).filter(|ack| renews || *ack != Acknowledgement::Renew)?;
            let last = if types == 1 { range.last } else { first };
            match spans.last_mut().filter(|span| span.last == first - 1 && span.value == value) {
                Some(previous) => previous.last = last,
                None => spans.push(OffsetRange { first, last, value }),
            }
        }
    }

    Some(spans)
}

/// The current leader and its epoch after NOT_LEADER_OR_FOLLOWER. Otherwise zeros, as in Kafka.
pub(super) fn leader_hint_for(
    hints: &mut LeaderHints<'_>,
    image: &MetadataImage,
    partition: TopicPartition,
    errors: &[ErrorCode],
) -> (i32, i32) {
    let topic = image.topics.by_id(&partition.0).filter(|_| errors.contains(&ErrorCode::NotLeaderOrFollower));
    topic.map_or((0, 0), |topic| hints.leader(&topic.name, partition.1))
}

/// Groups rows by topic. The rows of each topic must be adjacent in `sorted`.
pub(super) fn rows_by_topic<T>(sorted: impl IntoIterator<Item = (Uuid, T)>) -> Vec<(Uuid, Vec<T>)> {
    let mut topics: Vec<(Uuid, Vec<T>)> = Vec::new();
    for (id, row) in sorted {
        match topics.last_mut().filter(|(last, _)| *last == id) {
            Some((_, rows)) => rows.push(row),
            None => topics.push((id, vec![row])),
        }
    }
    topics
}

/// The default message of an error code.
pub(super) fn default_error_message(error: ErrorCode) -> Option<Str> {
    error.is_error().then(|| error.to_string().into())
}
