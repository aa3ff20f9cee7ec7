//! Plans the restore of one topic into a running cluster.

use ottla_log::TimestampMs;
use ottla_wire::Uuid;
use serde::{Deserialize, Serialize};

use super::end::BackupEnd;
use super::gap::OffsetGaps;
use super::groups::{self, GroupOffset};
use super::partition::PartitionPlan;
use super::plan::{RestoreOptions, RestorePlan, check_size, partitions_of};
use super::shares::ShareReplay;
use crate::catalog::{Catalog, IMPORTED, PartitionKey, PointId, TopicEntry};
use crate::error::BackupError;
use crate::history::{RestorePointSelector, SelectedRestorePoint};
use crate::metadata::is_group_topic;
use crate::repository::Repository;
use crate::time;

/// Restores one topic into a running cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct TopicRestore {
    /// The cluster whose backup has it. The default is this one.
    pub source: Option<String>,
    /// Its name in the backup.
    pub topic: String,
    /// The topic to create.
    pub new_name: String,
    /// The restore point. Without a time, it is the last one that contains the topic.
    pub point: RestorePointSelector,
    /// Whether to restore the offsets of its groups. The default is to do so under its own name.
    pub group_offsets: Option<bool>,
    /// Whether new records follow the restored ones directly, even under the topic's own name.
    pub omits_offset_gap: bool,
    /// Whether the records of missing or corrupt packs may be left out.
    pub allows_damaged: bool,
    /// The limits of a tenant's restore.
    pub tenant: Option<TenantGrant>,
}

/// What belongs to a tenant.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TenantGrant {
    /// Only the groups with this prefix get their offsets.
    pub prefix: String,
    /// When the tenant got its prefix. An earlier point can have another team's records, and is rejected.
    pub granted_at: TimestampMs,
}

/// The restore of one topic.
#[derive(Debug)]
pub struct TopicPlan {
    /// The topic and its records.
    pub plan: RestorePlan,
    /// The consumer groups' offsets to restore.
    pub offsets: Vec<GroupOffset>,
    /// The share groups' start offsets to restore.
    pub share_offsets: Vec<GroupOffset>,
    /// Warnings about how the restore point differs from the requested one.
    pub warnings: Vec<String>,
}

impl TopicRestore {
    /// Whether the groups get their offsets back.
    pub fn restores_offsets(&self) -> bool {
        self.group_offsets.unwrap_or(self.new_name == self.topic)
    }

    /// Whether a wave that has the topic would do the same. A tenant must not bring in ACLs.
    pub fn can_use_wave(&self) -> bool {
        self.source.is_some()
            && self.point.time.is_none()
            && self.new_name == self.topic
            && self.restores_offsets()
            && self.tenant.is_none()
            && !self.allows_damaged
    }

    /// No client has a position in a topic with a new name.
    fn may_need_gap(&self) -> bool {
        self.new_name == self.topic && !self.omits_offset_gap
    }

    fn includes_group(&self, group: &str) -> bool {
        self.tenant.as_ref().is_none_or(|tenant| group.starts_with(&tenant.prefix))
    }
}

impl Repository {
    /// Plans the restore of one topic under a new ID, with the offsets that groups had for it.
    ///
    /// # Errors
    /// No such point has the topic, the point is older than a tenant's grant, or the backup is damaged.
    pub async fn plan_topic(
        &self,
        request: &TopicRestore,
        id: Uuid,
        options: RestoreOptions,
    ) -> Result<TopicPlan, BackupError> {
        let selected = self.choose_with_topic(&request.topic, request.point, options.now).await?;
        if let Some(tenant) = &request.tenant {
            check_granted(&selected.catalog, tenant.granted_at)?;
        }

        if request.new_name == request.topic && request.point.time.is_none() {
            self.check_cut_over(&selected.catalog, &request.topic).await?;
        }

        let point = selected.catalog.id();
        self.unless_expired(point, self.build_topic_plan(selected, request, id, options).await).await
    }

    /// An imported topic that is still in use would leave its later records behind.
    async fn check_cut_over(&self, catalog: &Catalog, topic: &str) -> Result<(), BackupError> {
        if catalog.header.next_producer_id != IMPORTED || !catalog.topics.contains_key(topic) {
            return Ok(());
        }
        let end = self.end_of_topic(catalog, topic).await?;
        let is_deleted =
            !self.is_newest(catalog.id()).await? && !self.newest_catalog().await?.topics.contains_key(topic);
        if end.is_reached || is_deleted {
            return Ok(());
        }

        Err(BackupError::Refused(format!(
            "the source may still write to {topic}. To move it, run backup cut-over --topics, and restore it \
             with its group offsets as the cluster's owner. For a copy, give a time or another name"
        )))
    }

    async fn build_topic_plan(
        &self,
        SelectedRestorePoint { catalog, mut warnings }: SelectedRestorePoint,
        request: &TopicRestore,
        id: Uuid,
        options: RestoreOptions,
    ) -> Result<TopicPlan, BackupError> {
        check_size(&catalog)?;
        let entry = find_topic(&catalog, &request.topic, &warnings)?;
        let new_entry = TopicEntry { id: *id.as_bytes(), ..entry.clone() };
        let mut partitions = partitions_of(&catalog, entry)?;
        let gaps = self.add_gaps(&catalog, request, &new_entry, &mut partitions).await?;

        let mut plan = RestorePlan { point: catalog.id(), ..RestorePlan::default() };
        plan.add_topic(&request.new_name, &new_entry, partitions, options);
        self.spot_check(&mut plan, options.allows_damaged).await?;
        warnings.extend(plan.aborted_transactions_warning());

        let mut topic = TopicPlan { plan, offsets: Vec::new(), share_offsets: Vec::new(), warnings };
        if request.restores_offsets() {
            self.add_offsets(&mut topic, &catalog, (entry, id), options.allows_damaged).await?;
        }
        for offsets in [&mut topic.offsets, &mut topic.share_offsets] {
            offsets.retain(|offset| request.includes_group(&offset.group));
            for offset in offsets.iter_mut() {
                gaps.skip(offset);
            }
        }
        Ok(topic)
    }

    async fn add_gaps(
        &self,
        catalog: &Catalog,
        request: &TopicRestore,
        topic: &TopicEntry,
        partitions: &mut [PartitionPlan],
    ) -> Result<OffsetGaps, BackupError> {
        let mut gaps = OffsetGaps::default();
        if request.may_need_gap() {
            let end = match self.end_of_topic(catalog, &request.topic).await {
                Err(BackupError::Damaged(_)) => BackupEnd::of(catalog),
                end => end?,
            };
            gaps.add((&request.topic, topic), partitions, &end)?;
        }
        Ok(gaps)
    }

    /// Adds the offsets that all groups had for the `stored` topic, under its new ID.
    async fn add_offsets(
        &self,
        topic: &mut TopicPlan,
        catalog: &Catalog,
        (stored, new_id): (&TopicEntry, Uuid),
        allows_damaged: bool,
    ) -> Result<(), BackupError> {
        let stored_id = Uuid::from_bytes(stored.id);
        for groups in groups::load(self, catalog, allows_damaged).await? {
            let offsets = groups.offsets.into_iter().map(|(_, offset)| offset);
            let of_topic = offsets.filter(|offset| offset.partition.topic_id() == stored_id);
            topic.offsets.extend(of_topic.map(|offset| GroupOffset {
                partition: PartitionKey::new(new_id, offset.partition.index),
                ..offset
            }));
            topic.plan.lost.extend(groups.lost);
        }

        let shares = ShareReplay::load(self, catalog, stored_id, allows_damaged).await?;
        topic.share_offsets = shares.offsets(new_id, &topic.plan.partitions);
        topic.plan.lost.extend(shares.lost);
        Ok(())
    }
}

impl RestorePlan {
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
}

fn find_topic<'a>(
    catalog: &'a Catalog,
    name: &str,
    warnings: &[String],
) -> Result<&'a TopicEntry, BackupError> {
    catalog.topics.get(name).filter(|_| !is_group_topic(name)).ok_or_else(|| {
        let time = time::format(catalog.id().time);
        let notes: String = warnings.iter().flat_map(|warning| [". Note: ", warning.as_str()]).collect();
        BackupError::Refused(format!(
            "the restore point of {time} has no topic {name:?}: check the name and the time{notes}"
        ))
    })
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
