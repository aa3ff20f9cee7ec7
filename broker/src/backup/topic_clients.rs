//! Prepares the transactions and the groups of a running cluster for a restored topic.

use std::collections::{BTreeMap, BTreeSet};

use ottla_backup::coordinator::{BackupCluster as _, call_each, for_all};
use ottla_backup::protocol::{AbortTransactionsRequest, CommitOffsetsRequest, ShareOffsetsRequest};
use ottla_backup::restore::GroupOffset;
use ottla_backup::{BackupError, state};
use ottla_coordinators::placement::TRANSACTIONS_TOPIC;

use super::service::BackupService;

/// Each group's ID, and whether its offsets were restored.
type GroupOutcomes = Vec<(String, bool)>;

impl BackupService {
    /// A transaction that wrote to the deleted topic has lost those records, so it must not commit.
    /// Returns warnings.
    pub(super) async fn abort_open_transactions(&self, topic: &str) -> Result<Vec<String>, BackupError> {
        let image = self.cluster.fresh_image().await?;
        let coordinators = image.topics.by_name(TRANSACTIONS_TOPIC).map_or(0, |topic| topic.partitions.len());
        if coordinators == 0 {
            return Ok(Vec::new());
        }

        let request = AbortTransactionsRequest { metadata_offset: image.offset(), topic: topic.to_owned() };
        let requests = for_all(&state::active_brokers(&image), &request);
        let results = call_each(&self.cluster, requests).await;
        let aborted: BTreeMap<_, _> =
            results.into_iter().flat_map(|(_, result)| result.unwrap_or_default()).collect();

        let describe =
            |id| format!("aborted the open transaction of {id}, which had written to the deleted topic");
        let mut warnings: Vec<_> = aborted.values().flatten().map(describe).collect();
        if aborted.len() < coordinators {
            warnings.push(format!(
                "not all transaction coordinators have responded: restart the transactional producers of \
                 {topic}, or an open transaction can commit in part"
            ));
        }
        Ok(warnings)
    }

    pub(super) async fn commit_offsets(&self, topic: &str, offsets: Vec<GroupOffset>) -> GroupOutcomes {
        // Sent even without offsets, because the responses confirm that each broker serves the topic.
        let metadata_offset = self.cluster.fresh_image().await.unwrap_or_else(|_| self.image()).offset();
        let request = CommitOffsetsRequest { metadata_offset, topic: topic.to_owned(), offsets };
        let requests = for_all(&state::active_brokers(&self.image()), &request);
        let results = call_each(&self.cluster, requests).await;
        outcomes(&request.offsets, results.into_iter().flat_map(|(_, result)| result.unwrap_or_default()))
    }

    /// Must follow [`Self::commit_offsets`], after which all share coordinators know the topic.
    pub(super) async fn reset_share_offsets(
        &self,
        offsets: Vec<GroupOffset>,
        warnings: &mut Vec<String>,
    ) -> GroupOutcomes {
        if offsets.is_empty() {
            return Vec::new();
        }

        let request = ShareOffsetsRequest(offsets);
        let requests = for_all(&state::active_brokers(&self.image()), &request);
        let results = call_each(&self.cluster, requests).await;
        let groups =
            outcomes(&request.0, results.into_iter().flat_map(|(_, result)| result.unwrap_or_default()));

        for (group, _) in groups.iter().filter(|(_, is_restored)| !is_restored) {
            let group_offsets = request.0.iter().filter(|commit| commit.group == *group);
            let starts: Vec<_> =
                group_offsets.map(|commit| format!("{}:{}", commit.partition.index, commit.offset)).collect();
            warnings.push(format!(
                "the share group {group} may skip its backlog: stop its members, and reset it to these \
                 partitions and offsets: {}",
                starts.join(", ")
            ));
        }
        groups
    }
}

fn outcomes(offsets: &[GroupOffset], restored: impl Iterator<Item = String>) -> GroupOutcomes {
    let restored: BTreeSet<_> = restored.collect();
    let groups: BTreeSet<_> = offsets.iter().map(|commit| &commit.group).collect();
    groups.into_iter().map(|group| (group.clone(), restored.contains(group))).collect()
}
