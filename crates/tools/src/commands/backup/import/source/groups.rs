//! Reads the committed offsets of all selected groups.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::try_join_all;
use futures::{StreamExt as _, stream};
use ottla_backup::BackupError;
use ottla_backup::import::{SourceGroups, SourceOffset};
use ottla_log::{LeaderEpoch, Offset};
use ottla_wire::messages::list_groups_response::ListedGroup;
use ottla_wire::messages::{ListGroupsRequest, OffsetFetchRequest};
use ottla_wire::{ErrorCode, Str};

use super::{KafkaSource, check_code, examples, request_error};

const CONCURRENT_REQUESTS: usize = 8;

/// The brokers, and the leader and epoch of each visible partition of `__consumer_offsets`.
#[derive(PartialEq)]
struct Coordinators {
    brokers: BTreeSet<i32>,
    leaders: BTreeMap<i32, (i32, i32)>,
}

impl KafkaSource {
    pub(super) async fn read_groups(&self, known: &BTreeSet<Str>) -> Result<SourceGroups, BackupError> {
        let mut listed = self.list_groups().await?;
        let unselected = self.group_filter.left_out(listed.iter().map(|(_, group)| &group.group_id));
        listed.retain(|(_, group)| self.group_filter.matches(&group.group_id));
        let mut groups = describe(&listed);
        groups.left_out.extend(unselected);

        let unlisted = known.iter().filter(|group| self.group_filter.matches(group));
        let mut coordinators: BTreeMap<_, _> = unlisted.map(|group| (group.clone(), None)).collect();
        for (broker, group) in listed.into_iter().filter(|(_, group)| !has_type(group, "share")) {
            coordinators.insert(group.group_id, Some(broker));
        }

        let read = |(group, broker): (Str, Option<i32>)| async move {
            let result = self.read_group(&group, broker).await;
            (group, result)
        };
        let mut results = stream::iter(coordinators).map(read).buffered(CONCURRENT_REQUESTS);
        while let Some((group, result)) = results.next().await {
            let (offsets, is_stable) = result.map_err(|error| match error {
                BackupError::Refused(cause) => BackupError::Refused(format!("{group}: {cause}")),
                error => BackupError::Unavailable(format!("the coordinator of {group} failed: {error}")),
            })?;
            groups.offsets.extend(offsets);
            groups.unstable.extend((!is_stable).then_some(group));
        }
        Ok(groups)
    }

    /// Each group with its coordinator. No broker lists the groups of a partition that is offline or moving.
    pub(super) async fn list_groups(&self) -> Result<Vec<(i32, ListedGroup)>, BackupError> {
        let before = self.coordinators().await?;
        if !before.leaders.values().all(|(leader, _)| before.brokers.contains(leader)) {
            return Err(BackupError::unavailable("a partition of __consumer_offsets has no leader"));
        }

        let request = ListGroupsRequest::default();
        let responses =
            try_join_all(before.brokers.iter().map(|broker| self.call(*broker, &request))).await?;
        if self.coordinators().await? != before {
            return Err(BackupError::unavailable("the group coordinators have changed"));
        }

        let mut listed = Vec::new();
        for (broker, response) in before.brokers.into_iter().zip(responses) {
            check_code(response.error_code)?;
            listed.extend(response.groups.into_iter().map(|group| (broker, group)));
        }
        Ok(listed)
    }

    async fn coordinators(&self) -> Result<Coordinators, BackupError> {
        let response = self.metadata(Some(&["__consumer_offsets".into()])).await?;
        let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
        Ok(Coordinators {
            brokers: response.brokers.iter().map(|broker| broker.node_id).collect(),
            leaders: partitions.map(|it| (it.partition_index, (it.leader_id, it.leader_epoch))).collect(),
        })
    }

    /// Returns the offsets, and whether none of them is in an open transaction.
    async fn read_group(
        &self,
        group: &Str,
        broker: Option<i32>,
    ) -> Result<(Vec<SourceOffset>, bool), BackupError> {
        let address = match broker {
            Some(broker) => self.client.address_of(broker),
            None => self.client.coordinator(group).await.map(|node| node.address()),
        };
        let address = address.map_err(request_error)?;

        match self.fetch_offsets(&address, group, true).await? {
            Some(offsets) => Ok((offsets, true)),
            None => {
                let offsets = self.fetch_offsets(&address, group, false).await?;
                Ok((offsets.ok_or_else(|| BackupError::unavailable("its offsets are unstable"))?, false))
            }
        }
    }

    /// Returns `None` if an offset is in an open transaction.
    async fn fetch_offsets(
        &self,
        address: &str,
        group: &Str,
        require_stable: bool,
    ) -> Result<Option<Vec<SourceOffset>>, BackupError> {
        let request = OffsetFetchRequest {
            group_id: group.clone(),
            topics: None,
            require_stable,
            ..Default::default()
        };
        let response = self.call_address(address, &request).await?;
        if response.error_code != ErrorCode::GroupIdNotFound.code() {
            check_code(response.error_code)?;
        }

        let mut offsets = Vec::new();
        for topic in response.topics.into_iter().filter(|topic| self.topic_filter.matches(&topic.name)) {
            for committed in topic.partitions {
                if committed.error_code == ErrorCode::UnstableOffsetCommit.code() {
                    return Ok(None);
                }
                check_code(committed.error_code)?;
                offsets.extend((committed.committed_offset >= 0).then(|| SourceOffset {
                    group: group.clone(),
                    topic: topic.name.clone(),
                    partition: committed.partition_index,
                    offset: Offset(committed.committed_offset),
                    leader_epoch: LeaderEpoch(committed.committed_leader_epoch),
                    metadata: committed.metadata.unwrap_or_default(),
                }));
            }
        }
        Ok(Some(offsets))
    }
}

fn has_type(group: &ListedGroup, name: &str) -> bool {
    group.group_type.eq_ignore_ascii_case(name)
}

/// Everything except for the offsets.
fn describe(listed: &[(i32, ListedGroup)]) -> SourceGroups {
    let names = |is_wanted: &dyn Fn(&ListedGroup) -> bool| -> BTreeSet<Str> {
        listed.iter().filter(|(_, group)| is_wanted(group)).map(|(_, group)| group.group_id.clone()).collect()
    };
    let active = names(&|group| !["", "Empty", "Dead"].contains(&&*group.group_state));
    let mut groups = SourceGroups { active: active.into_iter().collect(), ..SourceGroups::default() };

    let shares = names(&|group| has_type(group, "share"));
    if !shares.is_empty() {
        groups.left_out.push(format!(
            "the share groups {}: set their start offsets with kafka-share-groups",
            examples(shares)
        ));
    }
    let streams = names(&|group| has_type(group, "streams"));
    if !streams.is_empty() {
        groups.left_out.push(format!(
            "the topologies and configs of the streams groups {}. Their offsets are copied",
            examples(streams)
        ));
    }
    groups
}
