//! Maintains a cluster's deletion records, and deletes from Kafka the topics that [`plan`] selects. A
//! deletion record is a list, stored in ConfigMaps, of the topics to delete when their `KafkaTopic` is
//! deleted. A "held" topic awaits the user's confirmation.
//!
//! Each namespace with resources has its own record, so the safeguards apply to each tenant separately.

mod checks;
mod events;
pub mod final_policies;
mod last_point;
pub mod plan;
pub mod recent;
pub mod record;
mod record_maps;

use self::{
    events::{report_confirmation_required, report_deleted, report_deletion_rejected, report_retained},
    final_policies::{FinalPolicies, FinalPolicy},
    last_point::{LastPoint, Verdict},
    plan::{ConfirmedDeletion, DeletionContext, DeletionPlan, MissingSince, SETTLE_PERIOD},
    recent::RecentDeletions,
    record::DeletionRecord,
    record_maps::RecordMaps,
};
use super::{
    adoption,
    due::TopicSnapshot,
    reconcile::{TopicReconcileError, TopicReconciler, TopicState},
    resource::Topic,
};
use crate::{fault_injection::Bug, kafka::KafkaError};
use ottla_api::{DeletionPolicy, ids::Uuid};
use ottla_quorum::MetadataImage;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

const MAX_DELETIONS_PER_RECONCILE: usize = 1_000;
const MAX_DELETIONS_PER_REQUEST: usize = 200;
/// Delay before retrying a deletion that the brokers rejected.
const REJECTION_BACKOFF: Duration = Duration::from_secs(60);

/// Deletion state of one namespace's resources, kept between reconciliations.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct DeletionState {
    /// The last policy of the topics whose resource's deletion was observed.
    pub final_policies: FinalPolicies,
    /// The resources that count toward the limit on deletions.
    pub recent: RecentDeletions,
    /// Topics whose resources are gone.
    missing_since: MissingSince,
    /// The topics whose deletion the user has confirmed, but that are not deleted yet.
    confirmed: ConfirmedDeletion,
    /// Topics whose deletion the brokers rejected, with the time of the attempt.
    rejected_at: BTreeMap<String, Duration>,
    /// The wait for a restore point with the records of the topics to delete.
    last_point: LastPoint,
    /// The record as last written.
    record: Option<DeletionRecord>,
}

/// Updates the records, and deletes the topics whose resources were deleted. Returns the requeue delay if
/// work remains.
///
/// # Errors
/// Fails if a request to the API server or to Kafka fails.
pub async fn reconcile_records(
    reconciler: &TopicReconciler<'_>,
    image: &MetadataImage,
    state: &mut TopicState,
) -> Result<Option<Duration>, TopicReconcileError> {
    let TopicReconciler { input, by_topic, .. } = *reconciler;
    let snapshot = reconciler.snapshot(image, &state.attempts, &state.creations);

    let tenant_namespaces =
        input.grants.iter().flat_map(|grants| grants.tenants()).flat_map(|tenant| &tenant.spec.namespaces);
    let mut owners: BTreeMap<_, Vec<_>> =
        tenant_namespaces.map(|namespace| (Some(namespace.as_str()), Vec::new())).collect();
    owners.insert(None, Vec::new());
    for resources in by_topic.values() {
        owners.entry(resources.owner.tenant_namespace()).or_default().push(resources.owner);
    }
    for namespace in owners.keys() {
        _ = state.deletions.entry(namespace.map(str::to_owned)).or_default();
    }

    let mut requeue_after = None;
    for (namespace, state) in
        state.deletions.iter_mut().filter(|entry| entry.0.is_none() || input.grants.is_some())
    {
        let tenant_namespace = namespace.as_deref();
        let config_maps =
            RecordMaps { cluster: reconciler.cluster, tenant_namespace, context: reconciler.context };
        let owners = owners.get(&tenant_namespace).map_or(&[][..], Vec::as_slice);
        let records = RecordReconciler { reconciler, snapshot, config_maps, owners };
        requeue_after = records.reconcile_record(state).await?.into_iter().chain(requeue_after).min();
        // Only now, because the decision can come much later than the deletions, as after a pause.
        state.recent.expire(input.at);
    }

    let is_done =
        |deletion: &DeletionState| deletion.record.as_ref().is_some_and(|record| record.topics.is_empty());
    state
        .deletions
        .retain(|namespace, deletion| owners.contains_key(&namespace.as_deref()) || !is_done(deletion));
    Ok(requeue_after)
}

/// Maintains the record of one namespace.
struct RecordReconciler<'a> {
    reconciler: &'a TopicReconciler<'a>,
    snapshot: TopicSnapshot<'a, 'a>,
    config_maps: RecordMaps<'a>,
    /// The namespace's resources that own their topic.
    owners: &'a [&'a Topic],
}

/// Updates to the record that follow from the current resources.
#[derive(Debug, Default, PartialEq, Eq)]
struct RecordChanges {
    /// Existing topics that are to be deleted with their resources.
    add: Vec<(String, Uuid)>,
    /// Topics that must no longer be deleted through this record.
    remove: Vec<String>,
    /// Whether any topic in the record has no `KafkaTopic` that manages it.
    has_orphans: bool,
}

impl RecordReconciler<'_> {
    /// The resource that controls the deletion of a recorded topic. A resource that has not taken effect does
    /// not qualify. The topic is then treated as an unobserved deletion, and held until a resource is
    /// applied.
    fn managing_resource(&self, name: &str, record: &DeletionRecord) -> Option<&Topic> {
        let TopicSnapshot { by_topic, image, .. } = self.snapshot;
        let resources = by_topic.get(name)?;
        let id = record.topics.get(name)?;
        if image.topics.by_id(id).is_none() || Bug::AnyKafkaTopicUnblocksDeletion.is_injected() {
            return Some(resources.owner);
        }

        let was_in_effect =
            !record.awaiting_confirmation.contains(name) && adoption::is_managed(resources.owner, *id);
        let is_in_effect = was_in_effect || self.snapshot.is_applied(name, resources.owner);
        (is_in_effect && resources.is_managed_by_owner(image)).then_some(resources.owner)
    }

    fn changes(&self, record: &DeletionRecord, deleted: &FinalPolicies) -> RecordChanges {
        let TopicSnapshot { image, creations, .. } = self.snapshot;
        let namespace = self.config_maps.tenant_namespace;
        let mut changes = RecordChanges::default();

        for name in record.topics.keys() {
            let owner = self.managing_resource(name, record);
            let is_kept = match owner {
                Some(owner) => !creations.deletes_topic(owner, image),
                None => deleted.get(name).is_some_and(|policy| *policy != FinalPolicy::Delete),
            };
            let is_granted = |namespace| {
                self.reconciler.input.grants.iter().any(|grants| grants.find(namespace, name).is_some())
            };
            let has_moved = owner.is_some_and(|owner| owner.tenant_namespace() != namespace);
            if is_kept || has_moved || !namespace.is_none_or(is_granted) {
                changes.remove.push(name.clone());
            }
            changes.has_orphans |= owner.is_none();
        }

        for owner in self.owners.iter().filter(|owner| creations.deletes_topic(owner, image)) {
            let name = owner.topic_name();
            let new = image.topics.by_name(name).filter(|topic| record.topics.get(name) != Some(&topic.id));
            // Deleting a resource that never took effect must not delete the topic that it failed to adopt.
            if let Some(topic) = new.filter(|_| self.snapshot.is_applied(name, owner)) {
                changes.add.push((name.to_owned(), topic.id));
            }
        }

        changes
    }

    async fn reconcile_record(
        &self,
        state: &mut DeletionState,
    ) -> Result<Option<Duration>, TopicReconcileError> {
        let TopicReconciler { input, cluster, by_topic, context, .. } = *self.reconciler;
        state.confirmed.topics.retain(|name| !by_topic.contains_key(name.as_str()));
        let may_have_new_namespace = state.record.is_none() && self.config_maps.tenant_namespace.is_some();
        let before = match state.record.take() {
            Some(record) => record,
            None => self.config_maps.read().await?,
        };

        // Reset the timer of a recreated resource, in case it is deleted again.
        state.missing_since.retain(|name, _| {
            before.topics.contains_key(name) && self.managing_resource(name, &before).is_none()
        });
        state.final_policies.retain(|name, _| before.topics.contains_key(name));
        state.last_point.given_up.retain(|name| before.awaiting_confirmation.contains(name));
        if state.missing_since.is_empty() {
            state.last_point.stop_waiting();
        }

        let changes = self.changes(&before, &state.final_policies);
        // Update the UIDs of a record restored from a backup immediately, so that later deletions are not
        // ignored.
        let is_restored = !before.topics.is_empty()
            && (before.cluster_uid != cluster.metadata.uid || may_have_new_namespace);
        if changes == RecordChanges::default() && before.awaiting_confirmation.is_empty() && !is_restored {
            state.record = Some(before);
            return Ok(None);
        }

        let mut record = before.clone();
        changes.remove.iter().for_each(|name| _ = record.topics.remove(name));
        let deletion_context = self.deletion_context(&record, state).await?;
        let managed_topics = record
            .topics
            .keys()
            .filter(|name| self.managing_resource(name, &record).is_some())
            .cloned()
            .collect();
        let mut decision =
            plan::decide(&record, &managed_topics, &deletion_context, &mut state.missing_since, input.now);
        decision.block_referenced(|name| by_topic.contains_key(name));
        state.confirmed = ConfirmedDeletion {
            value: deletion_context.confirmation_token.clone(),
            topics: decision.confirmed.clone(),
        };

        if deletion_context.is_terminating() {
            record.clone_from(&before);
        } else {
            update(&mut record, changes.add, &deletion_context, &decision);
        }
        self.config_maps.save(&before, &record).await?;

        if !decision.untrack.is_empty() {
            report_retained(cluster, &decision.untrack, context).await;
        }
        if let Some(value) = &decision.confirmation {
            report_confirmation_required(cluster, &decision.hold, value, &deletion_context, context).await;
        }

        let requeue_after = self.delete(&mut record, &decision, state).await?;
        state.record = Some(record);
        Ok(requeue_after.or_else(|| decision.requeue.then_some(SETTLE_PERIOD)))
    }

    async fn deletion_context(
        &self,
        record: &DeletionRecord,
        state: &DeletionState,
    ) -> Result<DeletionContext, TopicReconcileError> {
        let mut deletion_context =
            checks::deletion_context(self.reconciler, self.config_maps.tenant_namespace).await?;
        if state.confirmed.value == deletion_context.confirmation_token {
            deletion_context.already_confirmed.clone_from(&state.confirmed.topics);
        }

        let missing = record.topics.keys().filter(|name| self.managing_resource(name, record).is_none());
        let missing = missing.filter(|_| !Bug::RestoreDeletesTopic.is_injected());
        deletion_context.unobserved =
            missing.filter(|name| !state.final_policies.contains_key(*name)).cloned().collect();

        deletion_context.without_point.clone_from(&state.last_point.given_up);

        let is_retaining = |owner: &&Topic| owner.deletion_policy == Some(DeletionPolicy::Retain);
        deletion_context.other_deletions = state.recent.count_besides(record, self.reconciler.input.at);
        deletion_context.are_adopted_gone_too =
            state.recent.ends_with_adopted() && self.owners.iter().all(is_retaining);
        Ok(deletion_context)
    }

    /// Deletes the selected topics from Kafka, and removes the deleted ones from the record.
    async fn delete(
        &self,
        record: &mut DeletionRecord,
        decision: &DeletionPlan,
        state: &mut DeletionState,
    ) -> Result<Option<Duration>, TopicReconcileError> {
        let reconciler = self.reconciler;
        let input = self.reconciler.input;

        state.rejected_at.retain(|name, at| {
            decision.delete.contains_key(name) && input.now.saturating_sub(*at) < REJECTION_BACKOFF
        });
        let due = decision.delete.iter().filter(|(name, _)| !state.rejected_at.contains_key(*name));
        let mut due: Vec<_> = due.take(MAX_DELETIONS_PER_RECONCILE).collect();
        if due.is_empty() {
            return Ok((!decision.delete.is_empty()).then_some(REJECTION_BACKOFF));
        }

        let names: BTreeSet<_> = due.iter().map(|(name, _)| name.as_str()).collect();
        // A resource that cannot be parsed might name any topic, and a resource whose grant is not known yet
        // might become the owner.
        let has_pending_resource = || input.topics.iter().any(|topic| names.contains(topic.topic_name()));
        if input.has_unreadable || (input.grants.is_none() && has_pending_resource()) {
            return Ok(None);
        }

        let backed_up = last_point::backed_up(reconciler.cluster, names.iter().copied());
        let verdict =
            if backed_up.is_empty() { Verdict::Delete } else { state.last_point.take(reconciler).await };
        if !checks::verify_resources_deleted(reconciler, self.config_maps.tenant_namespace, record, &names)
            .await?
        {
            return Ok(Some(SETTLE_PERIOD));
        }

        let before = record.clone();
        let lacks_point = |name: &String| {
            verdict != Verdict::Delete
                && backed_up.contains(name.as_str())
                && !decision.confirmed.contains(name)
        };
        let postponed =
            Vec::from_iter(due.extract_if(.., |(name, _)| lacks_point(name)).map(|(name, _)| name.clone()));
        if verdict == Verdict::AskUser {
            record.awaiting_confirmation.extend(postponed.iter().cloned());
            state.last_point.given_up.extend(postponed.iter().cloned());
        }

        let mut result = Ok(());
        for batch in due.chunks(MAX_DELETIONS_PER_REQUEST) {
            result = delete_batch(reconciler, batch, record, state).await;
            if result.is_err() {
                break;
            }
        }

        self.config_maps.save(&before, record).await?;
        result?;
        if !postponed.is_empty() {
            return Ok(Some(SETTLE_PERIOD));
        }
        Ok((decision.delete.len() > due.len()).then_some(Duration::ZERO))
    }
}

/// Applies a decision to the record, and adds new topics.
fn update(
    record: &mut DeletionRecord,
    new: Vec<(String, Uuid)>,
    deletion_context: &DeletionContext,
    decision: &DeletionPlan,
) {
    record.cluster_uid.clone_from(&deletion_context.cluster_uid);
    record.crd_uid = deletion_context.crd_uid.clone().or(record.crd_uid.take());
    record.namespace_uid = deletion_context.namespace_uid.clone().or(record.namespace_uid.take());
    record.topics.retain(|name, _| !decision.untrack.contains(name));
    record.topics.extend(new);
    record.awaiting_confirmation =
        decision.hold.iter().filter(|name| record.topics.contains_key(*name)).cloned().collect();
}

/// Sends one DeleteTopics request, then records and reports each topic's result.
async fn delete_batch(
    reconciler: &TopicReconciler<'_>,
    batch: &[(&String, &Uuid)],
    record: &mut DeletionRecord,
    state: &mut DeletionState,
) -> Result<(), KafkaError> {
    let ids: Vec<_> = batch.iter().map(|(_, id)| **id).collect();
    let mut results = reconciler.admin.delete_topics(&ids).await?;

    let mut deleted = Vec::new();
    let mut outcome = Ok(());
    for (name, id) in batch {
        match results.remove(id) {
            Some(Ok(())) => {
                record.topics.remove(*name);
                record.awaiting_confirmation.remove(*name);
                state.missing_since.remove(*name);
                state.recent.settle(
                    name,
                    state.confirmed.topics.contains(*name),
                    record,
                    reconciler.input.at,
                );
                deleted.push(name.as_str());
            }
            Some(Err(error)) if error.is_permanent() => {
                state.rejected_at.insert((*name).clone(), reconciler.input.now);
                report_deletion_rejected(reconciler.cluster, name, &error, reconciler.context).await;
            }
            Some(Err(error)) => outcome = Err(error),
            None => {}
        }
    }

    if !deleted.is_empty() {
        report_deleted(reconciler.cluster, &deleted, reconciler.context).await;
    }
    outcome
}
