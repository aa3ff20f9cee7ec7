//! Builds a restore plan from a catalog (the backup's index at one restore point). A stored plan also
//! protects its packs (record data objects) from garbage collection.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_store::StoreErrorKind;
use ottla_wire::Uuid;
use serde::{Deserialize, Serialize};

use super::groups::{self, GroupOffset};
use super::partition::PartitionPlan;
use super::shares::ShareReplay;
use super::source::TopicRestore;
use crate::catalog::{Catalog, PartitionKey, PointId, TopicEntry};
use crate::codec::encode;
use crate::error::BackupError;
use crate::extent::PackId;
use crate::history::{SelectedRestorePoint, expired_error};
use crate::metadata::{OFFSETS_TOPIC, SHARE_STATE_TOPIC};
use crate::repository::Repository;
use crate::state::LostRange;
use crate::time;

/// 2026-01-01 in Unix seconds. Leader epochs after a restore count the seconds since then.
const EPOCH_ORIGIN: i64 = 1_767_225_600;
/// Producer IDs after a restore count microseconds. That stays below 2^53, for JavaScript clients.
const PRODUCER_IDS_PER_MS: i64 = 1000;
/// A topic is created in one batch of metadata records, with two for each partition.
const MAX_TOPIC_PARTITIONS: i32 = 19_000;
/// More partitions than any cluster has. It bounds the memory allocated for a forged catalog.
const MAX_PARTITIONS: i64 = 4_000_000;

/// Everything that a restore creates.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestorePlan {
    /// The restored point.
    pub point: PointId,
    /// The topics.
    pub topics: Vec<RestoredTopic>,
    /// Their partitions.
    pub partitions: BTreeMap<PartitionKey, PartitionPlan>,
    /// Cluster restores only: ACLs, users, quotas and configs, as encoded metadata records.
    pub records: Vec<Vec<u8>>,
    /// Cluster restores only: higher than every producer ID that a client of the source cluster can have.
    pub first_producer_id: i64,
    /// Cluster restores only: access that was revoked after the point.
    pub revoked: BTreeSet<String>,
    /// The missing or corrupt ranges that planning found and was allowed to skip. Not stored.
    #[serde(skip)]
    pub lost: Vec<LostRange>,
}

/// The restore of one topic.
#[derive(Debug)]
pub struct TopicPlan {
    /// The topic and its records.
    pub plan: RestorePlan,
    /// The consumer groups' offsets for the topic, if requested.
    pub offsets: Vec<GroupOffset>,
    /// The share groups' start offsets, if requested.
    pub share_offsets: Vec<GroupOffset>,
    /// Warnings about how the restore point differs from the requested one.
    pub warnings: Vec<String>,
}

/// A topic to create.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct RestoredTopic {
    /// Its name.
    pub name: String,
    /// Its ID.
    pub id: [u8; 16],
    /// Its replication factor, if the cluster has that many brokers.
    pub replicas: i16,
    /// Its configs.
    pub configs: BTreeMap<String, String>,
    /// The offsets of each partition.
    pub partitions: Vec<Range<Offset>>,
    /// Above every epoch that a client of the source cluster has seen, so that it detects the truncation.
    pub leader_epoch: LeaderEpoch,
    /// When its retention resumes.
    pub hold_until: TimestampMs,
}

/// The current time and the options of a restore.
#[derive(Debug, Clone, Copy)]
pub struct RestoreOptions {
    /// Leader epochs and producer IDs are derived from this time, so that a second restore does not reuse
    /// them.
    pub now: TimestampMs,
    /// How long time-based retention is suspended.
    pub retention_hold_ms: i64,
    /// Whether the records of missing or corrupt packs may be left out.
    pub allows_damaged: bool,
}

impl RestorePlan {
    /// The size of all records.
    pub fn bytes(&self) -> u64 {
        self.partitions
            .values()
            .fold(0, |sum, partition| sum.saturating_add(partition.bytes_in(&partition.offsets)))
    }

    pub(crate) fn packs(&self) -> BTreeSet<PackId> {
        self.partitions
            .values()
            .flat_map(|partition| &partition.extents)
            .filter(|extent| extent.bytes > 0)
            .map(|extent| extent.pack)
            .collect()
    }

    /// Formats the first 20 partition names for a message.
    pub(super) fn format_partition_names<'a>(
        &self,
        mut keys: impl Iterator<Item = &'a PartitionKey>,
    ) -> String {
        let name = |key: &PartitionKey| {
            let topic = self.topics.iter().find(|topic| topic.id == *key.topic_id().as_bytes());
            format!("{}-{}", topic.map_or("", |topic| &topic.name), key.index)
        };
        let mut names: Vec<_> = keys.by_ref().take(20).map(name).collect();
        names.extend(Some(keys.count()).filter(|count| *count > 0).map(|count| format!("and {count} more")));
        names.join(", ")
    }

    fn aborted_transactions_warning(&self) -> Option<String> {
        let affected = self.partitions.iter().filter(|(_, partition)| !partition.added.aborted.is_empty());
        let names = self.format_partition_names(affected.map(|(key, _)| key));
        (!names.is_empty()).then(|| {
            format!(
                "the transactions that were open at the restore point are aborted in {names}, even if they \
                 have since been committed in other topics"
            )
        })
    }

    fn add_topic(
        &mut self,
        name: &str,
        entry: &TopicEntry,
        partitions: Vec<PartitionPlan>,
        options: RestoreOptions,
    ) {
        let epoch_from_time = i32::try_from(options.now.0 / 1000 - EPOCH_ORIGIN).unwrap_or(0);
        let max_stored_epoch =
            partitions.iter().map(|partition| partition.added.last_epoch.0).max().unwrap_or(0);

        self.topics.push(RestoredTopic {
            name: name.to_owned(),
            id: entry.id,
            replicas: entry.replicas,
            configs: entry.configs.clone(),
            partitions: partitions.iter().map(|partition| partition.offsets.clone()).collect(),
            leader_epoch: LeaderEpoch(epoch_from_time.max(max_stored_epoch.saturating_add(1))),
            hold_until: TimestampMs(options.now.0.saturating_add(options.retention_hold_ms)),
        });
        self.partitions.extend((0..).map(|index| entry.key(index)).zip(partitions));
    }
}

impl Repository {
    /// Plans the restore of everything in a point.
    ///
    /// # Errors
    /// The store failed, a pack is missing, or the groups' records are damaged.
    pub async fn plan_cluster(
        &self,
        catalog: &Catalog,
        options: RestoreOptions,
    ) -> Result<RestorePlan, BackupError> {
        self.unless_expired(catalog.id(), self.build_cluster_plan(catalog, options).await).await
    }

    async fn build_cluster_plan(
        &self,
        catalog: &Catalog,
        options: RestoreOptions,
    ) -> Result<RestorePlan, BackupError> {
        check_size(catalog)?;

        let mut plan = RestorePlan {
            point: catalog.id(),
            records: catalog.metadata_records().cloned().collect(),
            first_producer_id: catalog
                .header
                .next_producer_id
                .max(options.now.0.saturating_mul(PRODUCER_IDS_PER_MS)),
            ..RestorePlan::default()
        };

        for (name, entry) in &catalog.topics {
            let partitions = match name.as_str() {
                OFFSETS_TOPIC => {
                    let groups = groups::load(self, catalog, options.allows_damaged).await?;
                    plan.lost.extend(groups.iter().flat_map(|loaded| &loaded.lost).cloned());
                    groups.into_iter().map(|loaded| loaded.into_log(options.now)).collect()
                }
                _ => partitions_of(catalog, entry),
            };
            plan.add_topic(name, entry, partitions?, options);
        }

        self.spot_check(&mut plan, options.allows_damaged).await?;
        Ok(plan)
    }

    /// Plans the restore of one topic under a new ID, with the offsets that groups had for it. For a tenant,
    /// `granted_at` is when it got its prefix.
    ///
    /// # Errors
    /// No such point has the topic, the point is older than the grant, or the backup is damaged.
    pub async fn plan_topic(
        &self,
        request: &TopicRestore,
        id: Uuid,
        options: RestoreOptions,
        granted_at: Option<TimestampMs>,
    ) -> Result<TopicPlan, BackupError> {
        let selected = self.choose_with_topic(&request.topic, request.point, options.now).await?;
        if let Some(granted_at) = granted_at {
            check_granted(&selected.catalog, granted_at)?;
        }

        let point = selected.catalog.id();
        self.unless_expired(point, self.build_topic_plan(selected, request, id, options).await).await
    }

    async fn build_topic_plan(
        &self,
        SelectedRestorePoint { catalog, mut warnings }: SelectedRestorePoint,
        request: &TopicRestore,
        id: Uuid,
        options: RestoreOptions,
    ) -> Result<TopicPlan, BackupError> {
        let name = &request.topic;
        check_size(&catalog)?;
        let entry = catalog
            .topics
            .get(name)
            .filter(|_| ![OFFSETS_TOPIC, SHARE_STATE_TOPIC].contains(&name.as_str()))
            .ok_or_else(|| {
                let time = time::format(catalog.id().time);
                let notes: String =
                    warnings.iter().flat_map(|warning| [". Note: ", warning.as_str()]).collect();
                BackupError::Refused(format!(
                    "the restore point of {time} has no topic {name:?}: check the name and the time{notes}"
                ))
            })?;
        let mut plan = RestorePlan { point: catalog.id(), ..RestorePlan::default() };
        let new_entry = TopicEntry { id: *id.as_bytes(), ..entry.clone() };
        plan.add_topic(&request.new_name, &new_entry, partitions_of(&catalog, entry)?, options);
        self.spot_check(&mut plan, options.allows_damaged).await?;
        warnings.extend(plan.aborted_transactions_warning());

        let mut offsets = Vec::<GroupOffset>::new();
        let mut share_offsets = Vec::new();
        if request.group_offsets {
            for groups in groups::load(self, &catalog, options.allows_damaged).await? {
                offsets.extend(groups.offsets.into_iter().map(|(_, offset)| offset));
                plan.lost.extend(groups.lost);
            }

            let shares =
                ShareReplay::load(self, &catalog, Uuid::from_bytes(entry.id), options.allows_damaged).await?;
            share_offsets = shares.offsets(id, &plan.partitions);
            plan.lost.extend(shares.lost);
        }
        offsets.retain(|offset| offset.partition == entry.key(offset.partition.index));
        offsets.iter_mut().for_each(|offset| offset.partition = new_entry.key(offset.partition.index));
        Ok(TopicPlan { plan, offsets, share_offsets, warnings })
    }

    /// The committed offsets in a point.
    ///
    /// # Errors
    /// The store failed, or the groups' records are damaged.
    pub async fn group_offsets(&self, catalog: &Catalog) -> Result<Vec<GroupOffset>, BackupError> {
        Ok(groups::load(self, catalog, false)
            .await?
            .into_iter()
            .flat_map(|groups| groups.offsets)
            .map(|(_, offset)| offset)
            .collect())
    }

    /// Stores a plan for the brokers that download it.
    ///
    /// # Errors
    /// The store failed, or the point has expired meanwhile.
    pub async fn store_plan(&self, nonce: u64, plan: &RestorePlan) -> Result<(), BackupError> {
        self.write(&self.plan_key(nonce), encode(plan)).await?;

        if self.has_expired(plan.point).await? {
            self.delete_plan(nonce).await?;
            return Err(expired_error(plan.point));
        }
        Ok(())
    }

    /// Reads a stored plan.
    ///
    /// # Errors
    /// The store failed, or the plan is missing or corrupt.
    pub async fn load_plan(&self, nonce: u64) -> Result<RestorePlan, BackupError> {
        self.read(&self.plan_key(nonce)).await
    }

    /// Deletes a plan that no replica needs.
    ///
    /// # Errors
    /// The store failed.
    pub async fn delete_plan(&self, nonce: u64) -> Result<(), BackupError> {
        match self.store().delete(&[self.plan_key(nonce)]).await {
            // The old backup may have been deleted together with its bucket.
            Err(error) if error.kind == StoreErrorKind::BucketNotFound => Ok(()),
            deleted => Ok(deleted?),
        }
    }
}

/// Judges a partial point by the last complete one, because the partitions that are behind can be as old.
fn check_granted(catalog: &Catalog, granted_at: TimestampMs) -> Result<(), BackupError> {
    let is_granted = |point: PointId| point.time >= granted_at;
    if is_granted(catalog.id()) && catalog.last_complete.is_some_and(is_granted) {
        return Ok(());
    }

    Err(BackupError::Refused(format!(
        "the restore point is from before the tenant's grant of {}, so its records may belong to another \
         team: choose a later time, or ask the cluster's owner to run kubectl ottla restore topic",
        time::format(granted_at)
    )))
}

fn partitions_of(catalog: &Catalog, topic: &TopicEntry) -> Result<Vec<PartitionPlan>, BackupError> {
    if topic.partitions > MAX_TOPIC_PARTITIONS {
        return Err(BackupError::Refused(format!(
            "a topic has more than {MAX_TOPIC_PARTITIONS} partitions: restore the other topics one by one"
        )));
    }
    (0..topic.partitions).map(|index| PartitionPlan::of(catalog, topic.key(index))).collect()
}

fn check_size(catalog: &Catalog) -> Result<(), BackupError> {
    let count: i64 = catalog.topics.values().map(|topic| i64::from(topic.partitions.max(0))).sum();
    if count <= MAX_PARTITIONS {
        Ok(())
    } else {
        Err(BackupError::Damaged(format!("a point claims {count} partitions")))
    }
}
