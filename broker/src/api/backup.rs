//! The requests of backup and restore, which DescribeCluster carries ([`ottla_backup::protocol`]).

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_backup::BackupError;
use ottla_backup::protocol::{
    BackupCall as _, BackupRequest, CommitOffsetsRequest, DamagedTopicRestore, DownloadedRequest,
    EpochsRequest, HoldRequest, MetadataChange, PointRequest, ProbeRequest, ReleaseRequest, SampleScope,
    StatusRequest, TopicRestore, failure,
};
use ottla_backup::restore::GroupOffset;
use ottla_backup::upload::UploadRequest;
use ottla_coordinators::group::shard::{Commit, CommitPartition};
use ottla_security::{Operation, Resource};
use ottla_wire::messages::{DescribeClusterRequest, DescribeClusterResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::backup::{changes, leader};
use crate::broker::{Broker, NodeContext};

/// How long a request waits for the metadata that it refers to.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

/// Handles a request to a broker.
pub(super) async fn handle(
    broker: &Broker,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    route(broker, context, request).await.unwrap_or_else(failure)
}

/// Handles a request to a controller.
pub(super) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> DescribeClusterResponse {
    MetadataChange::respond(&match authorized(node, context, request) {
        Ok(BackupRequest::Change(change)) => changes::commit(&node.controller, change).await,
        Ok(_) => Err(BackupError::Refused("this is a controller: connect to a broker".to_owned())),
        Err(error) => Err(error),
    })
}

async fn route(
    broker: &Broker,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> Result<DescribeClusterResponse, BackupError> {
    let backup = &broker.backup;
    Ok(match authorized(broker, context, request)? {
        BackupRequest::Sample(scope) => SampleScope::respond(&Ok(backup.logs().sample(scope))),
        BackupRequest::Hold(HoldRequest { nonce, duration_ms }) => {
            HoldRequest::respond(&Ok(leader::hold(&broker.transactions, nonce, duration_ms).await))
        }
        BackupRequest::Release(ReleaseRequest { nonce }) => {
            ReleaseRequest::respond(&Ok(leader::release(&broker.transactions, nonce).await))
        }
        BackupRequest::Epochs(wanted) => EpochsRequest::respond(&Ok(backup.logs().epochs(&wanted.0))),
        BackupRequest::Upload(request) => UploadRequest::respond(&backup.upload(request).await),
        BackupRequest::Downloaded(DownloadedRequest { metadata_offset }) => {
            wait_for_metadata(broker, metadata_offset).await?;
            DownloadedRequest::respond(&backup.downloaded().await)
        }
        BackupRequest::CommitOffsets(CommitOffsetsRequest { metadata_offset, topic, offsets }) => {
            wait_for_metadata(broker, metadata_offset).await?;
            CommitOffsetsRequest::respond(&Ok(commit_offsets(broker, topic.into(), offsets).await))
        }
        BackupRequest::Change(_) => {
            return Err(BackupError::Refused("this is not a controller listener".to_owned()));
        }
        BackupRequest::RestoreTopic(request) => {
            TopicRestore::respond(&backup.restore_topic(request, false).await)
        }
        BackupRequest::Status(_) => StatusRequest::respond(&Ok(backup.status())),
        BackupRequest::Probe(_) => ProbeRequest::respond(&Ok(backup.probe())),
        BackupRequest::TakePoint(_) => PointRequest::respond(&backup.take_point().await),
        BackupRequest::RestoreDamagedTopic(request) => {
            DamagedTopicRestore::respond(&backup.restore_topic(request.0, true).await)
        }
    })
}

/// A restore can copy any topic, so it needs the permission with which brokers read all topics.
fn authorized(
    node: &NodeContext,
    context: &RequestContext,
    request: &DescribeClusterRequest,
) -> Result<BackupRequest, BackupError> {
    let is_status = request.unknown_tagged_fields == StatusRequest.into_kafka().unknown_tagged_fields;
    let operation = if is_status { Operation::Describe } else { Operation::ClusterAction };
    if !node.allows(context, operation, Resource::Cluster) {
        let user = &context.principal.name;
        return Err(BackupError::Refused(format!(
            "the user {user} needs the permission {operation:?} on the cluster"
        )));
    }
    BackupRequest::carried_by(request)
}

async fn wait_for_metadata(broker: &Broker, offset: i64) -> Result<(), BackupError> {
    let waited = tokio::time::timeout(METADATA_TIMEOUT, broker.until(|image| image.offset() >= offset)).await;
    waited.map_err(|_| BackupError::unavailable("its metadata is behind"))
}

/// Returns the groups that took their offsets. A group with members refuses a commit without a generation.
async fn commit_offsets(broker: &Broker, topic: Str, offsets: Vec<GroupOffset>) -> Vec<String> {
    let mut groups = BTreeMap::<String, Vec<_>>::new();
    for GroupOffset { group, partition, offset, leader_epoch, metadata } in offsets {
        let (topic, topic_id, partition) = (topic.clone(), partition.topic_id(), partition.index);
        groups.entry(group).or_default().push(CommitPartition {
            topic,
            topic_id,
            partition,
            offset,
            leader_epoch,
            metadata: metadata.into(),
        });
    }
    let mut committed = Vec::new();
    for (group, partitions) in groups {
        let commit = Commit {
            group: group.as_str().into(),
            member_id: Str::default(),
            instance_id: None,
            generation: -1,
            retention_ms: None,
            knows_consumer_groups: true,
            partitions,
        };
        let codes = broker.groups.decide(&group, |shard, turn| shard.commit(commit, turn)).await;
        committed.extend(codes.is_ok_and(|all| all.iter().all(|it| *it == ErrorCode::None)).then_some(group));
    }
    committed
}
