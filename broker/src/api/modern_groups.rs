//! Helpers shared by the handlers of consumer, share and streams groups.

use std::collections::BTreeSet;

use futures::future::join_all;
use ottla_coordinators::group::consumer::Consumer;
use ottla_coordinators::group::modern::{Group, GroupError};
use ottla_coordinators::group::record::copy_str;
use ottla_coordinators::group::shard::ShardGroupType;
use ottla_coordinators::group::share::Share;
use ottla_coordinators::group::streams::Streams;
use ottla_quorum::features::{GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION};
use ottla_security::{Operation, Resource};
use ottla_wire::{ErrorCode, Str};

use super::operations::{OPERATIONS_OMITTED, of_group};
use super::{RequestContext, duplicates};
use crate::broker::Broker;

/// A group type that can be disabled.
pub(super) trait GatedGroupType: ShardGroupType {
    /// Whether the cluster's features and this broker's `group.coordinator.rebalance.protocols` allow it.
    fn is_enabled(broker: &Broker) -> bool;
}

impl GatedGroupType for Consumer {
    fn is_enabled(broker: &Broker) -> bool {
        broker.config.group.consumer.is_enabled && broker.image().features.level(GROUP_VERSION) > 0
    }
}

impl GatedGroupType for Share {
    fn is_enabled(broker: &Broker) -> bool {
        broker.image().features.level(SHARE_VERSION) > 0
    }
}

impl GatedGroupType for Streams {
    fn is_enabled(broker: &Broker) -> bool {
        broker.config.group.streams.is_enabled && broker.image().features.level(STREAMS_VERSION) > 0
    }
}

/// An error code, with a message if it needs an explanation.
#[derive(Debug)]
pub(super) struct GroupApiError(pub(super) ErrorCode, pub(super) Option<Str>);

impl From<ErrorCode> for GroupApiError {
    fn from(error: ErrorCode) -> Self {
        Self(error, None)
    }
}

impl From<GroupError> for GroupApiError {
    fn from(GroupError(error, message): GroupError) -> Self {
        Self(error, Some(message.into()))
    }
}

/// Checks that the group type is enabled, and that the client may perform `operation` on the group.
pub(super) fn check_group_access<K: GatedGroupType>(
    broker: &Broker,
    context: &RequestContext,
    operation: Operation,
    group: &str,
) -> Result<(), ErrorCode> {
    if !K::is_enabled(broker) {
        Err(ErrorCode::UnsupportedVersion)
    } else if broker.allows(context, operation, Resource::Group(group)) {
        Ok(())
    } else {
        Err(ErrorCode::GroupAuthorizationFailed)
    }
}

/// Checks that the client may describe all these topics.
pub(super) fn authorize_topics<'a>(
    broker: &Broker,
    context: &RequestContext,
    names: impl IntoIterator<Item = &'a Str>,
) -> Result<(), ErrorCode> {
    let names: BTreeSet<_> = names.into_iter().collect();
    let all_allowed =
        names.into_iter().all(|name| broker.allows(context, Operation::Describe, Resource::Topic(name)));
    if all_allowed { Ok(()) } else { Err(ErrorCode::TopicAuthorizationFailed) }
}

/// Returns `INVALID_REQUEST` with the message of the first condition that is true.
pub(super) fn check_fields<const N: usize>(checks: [(bool, &'static str); N]) -> Result<(), GroupApiError> {
    let failed = checks.into_iter().find(|(is_invalid, _)| *is_invalid);
    failed.map_or(Ok(()), |(_, message)| {
        Err(GroupApiError(ErrorCode::InvalidRequest, Some(Str::from_static(message))))
    })
}

/// Whether Java's `trim` would return an empty string.
pub(super) fn is_blank(text: &Str) -> bool {
    text.chars().all(|c| c <= ' ')
}

/// Describes groups that this broker coordinates. `describe` returns a group's description and the topics
/// that it reveals. Each result has the group ID and the client's authorized operations. Group authorization
/// failures are sorted first.
pub(super) async fn describe_all<K: GatedGroupType, D>(
    broker: &Broker,
    context: &RequestContext,
    (mut ids, with_operations): (Vec<Str>, bool),
    describe: impl Fn(&Group<K>) -> (D, Vec<Str>),
) -> Vec<(Str, Result<(D, i32), GroupApiError>)> {
    duplicates::limit(&mut ids, |group| Some(group.clone()));
    let lookups: Vec<_> = ids.iter().map(|id| find::<K>(broker, context, id)).collect();
    let groups = join_all(lookups).await;

    let to_result = |(id, group): (Str, Result<Group<K>, GroupApiError>)| {
        let result = group.map(|group| describe(&group)).and_then(|(description, topics)| {
            let message = Str::from_static(
                "The group subscribes to a topic that the client is not authorized to describe.",
            );
            authorize_topics(broker, context, &topics)
                .map_err(|error| GroupApiError(error, Some(message)))?;
            Ok((
                description,
                if with_operations { of_group(broker, context, &id) } else { OPERATIONS_OMITTED },
            ))
        });
        (id, result)
    };

    let mut all: Vec<_> = ids.into_iter().zip(groups).map(to_result).collect();
    all.sort_by_key(|(_, result)| {
        !matches!(result, Err(GroupApiError(ErrorCode::GroupAuthorizationFailed, _)))
    });
    all
}

async fn find<K: GatedGroupType>(
    broker: &Broker,
    context: &RequestContext,
    group: &Str,
) -> Result<Group<K>, GroupApiError> {
    check_group_access::<K>(broker, context, Operation::Describe, group)?;
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }

    let id = copy_str(group);
    Ok(broker
        .groups
        .read(group, move |shard, write_context| Ok(shard.describe_modern(&id, write_context)))
        .await??)
}
