//! Plans the restore of a [`Wave`] into a running cluster, and the ACLs that follow the last one.
//!
//! Neither changes what an earlier wave has moved. An ACL that was deleted after its wave stays deleted.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::{MetadataImage, MetadataRecord, MetadataVersion};
use ottla_wire::Uuid;

use super::acls::{AclResource, AclSet, ResourceKind};
use super::topics::examples;
use super::wave::Wave;
use crate::catalog::{Catalog, PartitionKey, TopicEntry};
use crate::error::BackupError;
use crate::history::expired_error;
use crate::metadata::decode_record;
use crate::protocol::AclRestore;
use crate::repository::Repository;
use crate::restore::{GroupOffset, RestoreOptions, RestorePlan, check_size, partitions_of};
use crate::state::{self, FinishedCommits, MovedTopic};

/// A plan is deleted once its topics are downloaded, so all of them must be created with one request.
const TOPICS_PER_PLAN: usize = 100;

/// The running cluster, and what it is to get of a wave.
pub struct WaveTarget<'a> {
    /// Its metadata.
    pub image: &'a MetadataImage,
    /// The wave's topics to restore, each with a new ID.
    pub topics: BTreeMap<String, Uuid>,
    /// Whether its ACLs may grant more than the source's.
    pub allows_wider_access: bool,
}

/// What a wave changes, in the order in which it must be applied.
#[derive(Debug, Default)]
pub struct WavePlan {
    /// The ACLs that the cluster lacks.
    pub acls: AclSet,
    /// The commits that clients may repeat.
    pub commits: FinishedCommits,
    /// The topics that do not exist yet.
    pub plans: Vec<RestorePlan>,
    /// The groups' offsets in those topics, and in the ones that an interrupted restore has created.
    pub offsets: BTreeMap<String, Vec<GroupOffset>>,
    /// What the user has to know.
    pub warnings: Vec<String>,
}

/// The ACLs and quotas that a cluster lacks.
#[derive(Debug, Default)]
pub struct AccessPlan {
    /// The ACLs.
    pub acls: AclSet,
    /// The quotas, as encoded metadata records.
    pub quotas: Vec<Vec<u8>>,
}

impl Repository {
    /// Plans the restore of `wave`, which is one of `waves`. The topics get no offset gap.
    ///
    /// # Errors
    /// A name is taken, the source has changed since the wave, the cluster's ACLs are wider than the
    /// source's, or the backup is damaged.
    pub async fn plan_wave(
        &self,
        (wave, waves): (&Wave, &[Wave]),
        target: &WaveTarget<'_>,
        options: RestoreOptions,
    ) -> Result<WavePlan, BackupError> {
        let moved = self.moved_topics(target.image);
        let (new, unfinished) = split_topics((wave, waves), target, &moved)?;
        if new.is_empty() && unfinished.is_empty() {
            return Ok(WavePlan::default());
        }

        let catalog = self.state_at(wave.point.sequence).await?.ok_or_else(|| expired_error(wave.point))?;
        check_size(&catalog)?;
        let offsets = self.offsets_by_topic(&catalog).await?;
        self.check_unchanged(wave, (&catalog, &offsets), &new).await?;

        let mut plan = plan_access((wave, waves), &catalog, target, &new, &moved)?;
        for topics in Vec::from_iter(&new).chunks(TOPICS_PER_PLAN) {
            plan.plans.push(self.plan_topics(&catalog, topics, options).await?);
        }
        for (name, id) in new.into_iter().chain(unfinished) {
            // The other groups may have gone on since the first attempt.
            let skipped = moved.get(name).and_then(|topic| topic.skipped_groups.as_ref());
            let mut pending = offsets.get(name).cloned().unwrap_or_default();
            pending.retain(|offset| skipped.is_none_or(|groups| groups.contains(&offset.group)));
            for offset in &mut pending {
                offset.partition = PartitionKey::new(id, offset.partition.index);
            }
            plan.offsets.insert(name.to_owned(), pending);
        }
        Ok(plan)
    }

    /// Plans the copy of the newest point's ACLs.
    ///
    /// # Errors
    /// The ACLs would change the access to a moved topic or to one that is not from the source, or the store
    /// failed.
    pub async fn plan_acls(
        &self,
        catalog: &Catalog,
        request: &AclRestore,
        image: &MetadataImage,
    ) -> Result<AccessPlan, BackupError> {
        let source = AclSet::of_encoded(catalog.metadata_records());
        let mut acls =
            request.prefix.as_ref().map_or_else(|| source.clone(), |prefix| source.within_prefix(prefix));
        let moved = self.moved_topics(image);
        let moved_resources = moved_resources(&self.waves().await?, &moved);
        for resource in &moved_resources {
            acls.remove(resource);
        }

        let existing = AclSet::of(image.security.acls.values());
        let undone = acls.narrowed_to(&moved_resources).missing_in(&existing).describe();
        if !undone.is_empty() && !request.allows_wider_access {
            return Err(BackupError::Refused(format!(
                "the source's patterns would give moved applications rules that this cluster does not have, or \
                 no longer has: {}. Choose a narrower --prefix, remove those rules on the source, or pass \
                 --allow-wider-access",
                examples(undone)
            )));
        }

        let own = image.topics.iter().map(|topic| &*topic.name);
        let own = own.filter(|name| !moved.contains_key(*name) && !name.starts_with("__"));
        let mut own: Vec<_> = own.map(|name| ResourceKind::TOPIC.literal(name)).collect();
        if !own.is_empty() {
            // Those topics have clients, whose groups and transactional IDs are not known here.
            own.extend([ResourceKind::GROUP, ResourceKind::TRANSACTIONAL_ID].map(|kind| kind.prefixed("")));
            own.push(ResourceKind::CLUSTER.literal("kafka-cluster"));
        }
        let changes = acls.narrowed_to(&own).missing_in(&existing).describe();
        if !changes.is_empty() && !request.allows_wider_access {
            return Err(BackupError::Refused(format!(
                "the source's ACLs would also apply to this cluster's own applications: {}. Choose a narrower \
                 --prefix, or pass --allow-wider-access",
                examples(changes)
            )));
        }

        let quotas = if request.prefix.is_none() { unset_quotas(catalog, image) } else { Vec::new() };
        Ok(AccessPlan { acls: acls.missing_in(&existing), quotas })
    }

    fn moved_topics(&self, image: &MetadataImage) -> BTreeMap<String, MovedTopic> {
        let mut moved = state::moved_topics(image);
        moved.retain(|_, topic| topic.source == self.cluster_id);
        moved
    }

    async fn offsets_by_topic(&self, catalog: &Catalog) -> Result<OffsetsByTopic, BackupError> {
        let names: BTreeMap<_, _> =
            catalog.topics.iter().map(|(name, it)| (Uuid::from_bytes(it.id), name)).collect();
        let mut offsets = OffsetsByTopic::new();
        for offset in self.group_offsets(catalog).await? {
            if let Some(name) = names.get(&offset.partition.topic_id()) {
                offsets.entry((*name).clone()).or_default().push(offset);
            }
        }
        Ok(offsets)
    }

    /// Clients may have gone back to the source after the cut-over.
    async fn check_unchanged(
        &self,
        wave: &Wave,
        (catalog, offsets): (&Catalog, &OffsetsByTopic),
        topics: &TopicIds<'_>,
    ) -> Result<(), BackupError> {
        let newest = self.newest_catalog().await?;
        let newest_offsets = self.offsets_by_topic(&newest).await?;

        let has_changed = |name: &&&str| {
            let has_new_records =
                newest.topics.contains_key(**name) && ends(&newest, name) != ends(catalog, name);
            has_new_records || !positions(&newest_offsets, name).is_subset(&positions(offsets, name))
        };
        let changed: Vec<_> = topics.keys().filter(has_changed).collect();
        if changed.is_empty() {
            return Ok(());
        }
        Err(BackupError::Refused(format!(
            "the source has new records or group offsets in {} since wave {}: stop their clients, and run backup \
             cut-over again",
            examples(changed),
            wave.number
        )))
    }

    async fn plan_topics(
        &self,
        catalog: &Catalog,
        topics: &[(&&str, &Uuid)],
        options: RestoreOptions,
    ) -> Result<RestorePlan, BackupError> {
        let mut plan = RestorePlan { point: catalog.id(), ..RestorePlan::default() };
        for (name, id) in topics {
            let missing = || BackupError::Damaged(format!("the point of a wave lacks its topic {name}"));
            let entry = catalog.topics.get(**name).ok_or_else(missing)?;
            let new_entry = TopicEntry { id: *id.as_bytes(), ..entry.clone() };
            plan.add_topic(name, &new_entry, partitions_of(catalog, entry)?, options);
        }
        self.spot_check(&mut plan, options.allows_damaged).await?;
        Ok(plan)
    }
}

type OffsetsByTopic = BTreeMap<String, Vec<GroupOffset>>;
type TopicIds<'a> = BTreeMap<&'a str, Uuid>;

/// Returns the topics to create, and those that still lack their groups' offsets.
fn split_topics<'a>(
    (wave, waves): (&Wave, &[Wave]),
    target: &'a WaveTarget<'_>,
    moved: &BTreeMap<String, MovedTopic>,
) -> Result<(TopicIds<'a>, TopicIds<'a>), BackupError> {
    let mut new = TopicIds::new();
    let mut unfinished = TopicIds::new();
    let mut taken = Vec::new();
    let mut deleted = Vec::new();
    for (name, new_id) in &target.topics {
        let ends_of = |number| waves.iter().find(|it| it.number == number).and_then(|it| it.topics.get(name));
        let is_this_topic =
            |state: &MovedTopic| !state.was_deleted && ends_of(state.wave) == wave.topics.get(name);
        match (target.image.topics.by_name(name), moved.get(name)) {
            (None, Some(state)) if state.wave >= wave.number => deleted.push(name),
            (None, _) => drop(new.insert(name, *new_id)),
            (Some(_), Some(state)) if is_this_topic(state) && state.has_offsets => {}
            (Some(topic), Some(state)) if is_this_topic(state) => drop(unfinished.insert(name, topic.id)),
            (Some(_), _) => taken.push(name),
        }
    }

    if !deleted.is_empty() {
        return Err(BackupError::Refused(format!(
            "wave {} has topics that were moved and then deleted here: {}. Restore them from this cluster's own \
             backup. To take the source's records instead, run backup cut-over again",
            wave.number,
            examples(deleted)
        )));
    }
    if taken.is_empty() {
        return Ok((new, unfinished));
    }
    Err(BackupError::Refused(format!(
        "this cluster already has topics of wave {} with other records: {}. Delete them if no client has written \
         to them here, or run backup cut-over again without them",
        wave.number,
        examples(taken)
    )))
}

fn plan_access(
    (wave, waves): (&Wave, &[Wave]),
    catalog: &Catalog,
    target: &WaveTarget<'_>,
    new: &TopicIds<'_>,
    moved: &BTreeMap<String, MovedTopic>,
) -> Result<WavePlan, BackupError> {
    let used = wave.resources(&|name| new.contains_key(name));
    let resources = &used - &moved_resources(waves, moved);
    let source = AclSet::of_encoded(catalog.metadata_records());
    let existing = AclSet::of(target.image.security.acls.values());

    let wider = existing.grants_beyond(&source, &resources).describe();
    if !wider.is_empty() && !target.allows_wider_access {
        return Err(BackupError::Refused(format!(
            "this cluster's ACLs would grant more than the source's: {}. Narrow them, or restore wave {} with \
             --allow-wider-access",
            examples(wider),
            wave.number
        )));
    }

    let mut commits = wave.commits.clone();
    commits.retain(|id, _| {
        !wave.transactional_ids.contains_key(id) || used.contains(&ResourceKind::TRANSACTIONAL_ID.literal(id))
    });
    Ok(WavePlan {
        acls: source.narrowed_to(&resources).missing_in(&existing),
        commits,
        warnings: Vec::from_iter(wave.pattern_warning(&source.missing_in(&existing))),
        ..WavePlan::default()
    })
}

/// The resources whose ACLs were copied with the moved topics.
fn moved_resources(waves: &[Wave], moved: &BTreeMap<String, MovedTopic>) -> BTreeSet<AclResource> {
    let of_wave =
        |wave: &Wave| wave.resources(&|name| moved.get(name).is_some_and(|it| it.wave == wave.number));
    waves.iter().flat_map(of_wave).collect()
}

fn ends(catalog: &Catalog, topic: &str) -> Vec<(PartitionKey, i64)> {
    let partitions = catalog.topics.get(topic).map(|it| catalog.partitions.range(it.keys()));
    partitions.into_iter().flatten().map(|(key, stored)| (*key, stored.offsets().end.0)).collect()
}

fn positions<'a>(offsets: &'a OffsetsByTopic, topic: &str) -> BTreeSet<(&'a str, i32, i64)> {
    let committed = offsets.get(topic).into_iter().flatten();
    committed.map(|it| (it.group.as_str(), it.partition.index, it.offset)).collect()
}

/// The point's quotas that the cluster has no value for.
fn unset_quotas(catalog: &Catalog, image: &MetadataImage) -> Vec<Vec<u8>> {
    let records = MetadataImage { topics: Default::default(), ..image.clone() }.to_records();
    let existing: BTreeSet<_> = records.iter().filter_map(|entry| quota_name(&entry.record)).collect();
    let is_unset = |encoded: &&Vec<u8>| {
        decode_record(encoded)
            .ok()
            .and_then(|it| quota_name(&it))
            .is_some_and(|name| !existing.contains(&name))
    };
    catalog.metadata_records().filter(is_unset).cloned().collect()
}

/// The quota's entity and key.
fn quota_name(record: &MetadataRecord) -> Option<(BTreeMap<String, Option<String>>, String)> {
    let MetadataRecord::ClientQuota(quota) = record else { return None };
    let parts = quota.entity.iter();
    let entity = parts.map(|it| (it.entity_type.to_string(), it.entity_name.as_deref().map(str::to_owned)));
    Some((entity.collect(), quota.key.to_string()))
}

/// The point's quotas that are not among a cluster's encoded `records`.
pub(super) fn missing_quotas<'a>(catalog: &'a Catalog, records: &BTreeSet<Vec<u8>>) -> Vec<&'a Vec<u8>> {
    let is_quota = |encoded: &&Vec<u8>| matches!(decode_record(encoded), Ok(MetadataRecord::ClientQuota(_)));
    catalog.metadata_records().filter(|encoded| !records.contains(*encoded)).filter(is_quota).collect()
}

impl AclSet {
    /// The encoded metadata records, with consecutive IDs from `first_id` on.
    ///
    /// # Errors
    /// A name is too long.
    pub fn encode(&self, first_id: Uuid) -> Result<Vec<Vec<u8>>, BackupError> {
        let first = u128::from_be_bytes(*first_id.as_bytes());
        let mut encoded = Vec::new();
        for (number, mut record) in (0..).zip(self.records()) {
            record.id = Uuid::from_bytes(first.wrapping_add(number).to_be_bytes());
            let bytes = MetadataRecord::AccessControlEntry(record).encode(MetadataVersion::MINIMUM);
            encoded.push(bytes.map_err(BackupError::damaged)?.into());
        }
        Ok(encoded)
    }
}
