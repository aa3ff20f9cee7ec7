//! `KafkaTopic.spec.restore`: a missing topic is restored instead of created.

use super::{adoption, plan::ExistingTopic, reconcile::TopicReconciler, resource::Topic, tenancy};
use crate::{context::report, kafka::Admin, tenant::grants::Grants};
use kube::runtime::events::EventType;
use ottla_api::{
    conditions::Outcome,
    reasons::{
        Reason,
        events::{OFFSETS_NOT_RESTORED, RECORDS_LOST, RESTORE_WARNING, TOPIC_RESTORED},
        topic::{RESTORE_FAILED, RESTORING},
    },
    topic::TopicRestoreSpec,
};
use ottla_backup::{
    RestorePointSelector,
    protocol::{TopicRestore, TopicRestored},
    time,
};

/// Whether the existing topic did not come from this resource's restore. Adopting it would report a restore
/// that did not happen.
pub fn is_name_taken(topic: &Topic, existing: &ExistingTopic) -> bool {
    topic.restore.is_some()
        && !(existing.is_restored && status_reports_restore(topic))
        && !adoption::is_managed(topic, existing.id)
}

/// Whether the resource's restore has just created this topic. After a failed one, the cluster's owner may
/// have restored it instead.
pub fn has_restored(topic: &Topic, existing: &ExistingTopic) -> bool {
    topic.restore.is_some()
        && existing.is_restored
        && status_reports_restore(topic)
        && topic.status_digest.has_reason(RESTORING)
}

/// Whether the status reports a restore. The restore starts only after that, so that its topic can be
/// distinguished from the result of an earlier restore.
fn status_reports_restore(topic: &Topic) -> bool {
    let status = &topic.status_digest;
    status.is_for_generation(topic.generation)
        && [RESTORING, RESTORE_FAILED].into_iter().any(|reason| status.has_reason(reason))
}

/// Starts or continues a restore. Returns the resource's condition until the topic exists.
pub fn advance(admin: &Admin, topic: &Topic, spec: &TopicRestoreSpec, grants: Option<&Grants>) -> Outcome {
    match request(admin, topic, spec, grants) {
        Err(error) => Outcome::degraded(RESTORE_FAILED, format!("spec.restore: {error}"), false),
        Ok(()) => Outcome::progressing(RESTORING, "the topic is being restored from the backup"),
    }
}

/// The error is why the restore cannot start, or why its last attempt failed.
fn request(
    admin: &Admin,
    topic: &Topic,
    spec: &TopicRestoreSpec,
    grants: Option<&Grants>,
) -> Result<(), String> {
    let time = spec.time.as_deref().map(time::parse).transpose().map_err(|error| error.to_string())?;
    let tenant = tenancy::restore_grant(topic, grants)?;
    if !status_reports_restore(topic) {
        return Ok(());
    }

    let name = topic.topic_name();
    let restore = TopicRestore {
        source: spec.cluster_id.clone(),
        topic: spec.topic.as_deref().unwrap_or(name).to_owned(),
        new_name: name.to_owned(),
        point: RestorePointSelector { time, allows_partial: spec.allow_partial },
        group_offsets: spec.group_offsets,
        omits_offset_gap: spec.offset_gap == Some(false),
        allows_damaged: spec.allow_damaged,
        tenant,
    };
    admin.restore_topic(restore).map_or(Ok(()), Err)
}

/// Publishes events about the restores that have ended.
pub async fn publish(reconciler: &TopicReconciler<'_>) {
    for (name, restored) in reconciler.admin.take_restored() {
        let Some(resources) = reconciler.by_topic.get(name.as_str()) else { continue };
        let object = resources.owner.reference(&reconciler.input.key.namespace);
        for (type_, reason, note) in events(&restored) {
            report::event(reconciler.context, &object, type_, reason, note).await;
        }
    }
}

/// The type, the reason and the note of each event.
fn events(restored: &TopicRestored) -> Vec<(EventType, Reason, String)> {
    let note = format!(
        "restored {} bytes as of {}, with a retention hold until {}",
        restored.bytes,
        time::format(restored.point),
        time::format(restored.hold_until)
    );
    let mut events = vec![(EventType::Normal, TOPIC_RESTORED, note)];

    let skipped =
        Vec::from_iter(restored.groups.iter().filter(|group| !group.1).map(|group| group.0.as_str()));
    if !skipped.is_empty() {
        let note = format!(
            "failed to restore the offsets of these groups; set them with kubectl ottla reset-offsets: {}",
            skipped.join(", ")
        );
        events.push((EventType::Warning, OFFSETS_NOT_RESTORED, note));
    }

    let lost = Vec::from_iter(restored.lost.iter().map(ToString::to_string));
    if !lost.is_empty() {
        let note = format!("restored without the records of damaged objects: {}", lost.join(", "));
        events.push((EventType::Warning, RECORDS_LOST, note));
    }

    events.extend(
        restored.warnings.iter().map(|warning| (EventType::Warning, RESTORE_WARNING, warning.clone())),
    );
    events
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        fixtures,
        topic::{
            plan::{TopicStep, plan},
            status::digest::StatusDigest,
        },
    };
    use ottla_api::KafkaTopicStatus;
    use ottla_backup::state::LostRange;
    use serde_json::json;

    #[test]
    fn a_topic_to_restore_is_never_created_empty_and_no_other_topic_is_changed() {
        let mut topic = fixtures::topic("orders", 0, &json!({"restore": {}, "config": {"retention.ms": 1}}));
        assert!(matches!(plan(&topic, None).steps[..], [TopicStep::Restore(_)]));

        let conflict_plan = plan(&topic, Some(&ExistingTopic::default()));
        assert_eq!(
            (conflict_plan.steps, conflict_plan.rejected.unwrap().reason.as_str()),
            (vec![], "TopicExists")
        );

        let existing = ExistingTopic { is_restored: true, ..ExistingTopic::default() };
        assert!(is_name_taken(&topic, &existing), "it comes from an earlier restore");
        assert!(!has_restored(&topic, &existing));

        let conditions =
            Outcome::progressing(RESTORING, "").conditions(&[], None, jiff::Timestamp::UNIX_EPOCH);
        topic.status_digest = StatusDigest::of(&KafkaTopicStatus {
            observed_generation: topic.generation,
            conditions,
            ..Default::default()
        });
        assert!(is_name_taken(&topic, &ExistingTopic::default()), "a client has created it");
        assert!(has_restored(&topic, &existing) && !has_restored(&topic, &ExistingTopic::default()));

        let restored = plan(&topic, Some(&existing));
        assert!(matches!((&restored.steps[..], restored.rejected), ([TopicStep::AlterConfig(_)], None)));
    }

    #[test]
    fn publishes_events_for_lost_records_and_an_older_restore_point() {
        let point = time::parse("2026-12-01T09:30:00Z").unwrap();
        let lost = LostRange { topic: "orders".to_owned(), partition: 0, offsets: Default::default() };
        let warnings = vec!["an older point".to_owned()];
        let all = events(&TopicRestored { point, warnings, lost: vec![lost], ..TopicRestored::default() });

        assert_eq!(
            Vec::from_iter(all.iter().map(|event| event.1)),
            ["TopicRestored", "RecordsLost", "RestoreWarning"]
        );
        assert!(all[0].2.contains("2026-12-01") && all[1].2.contains("orders-0"));
    }
}
