//! Decides which `KafkaTopic` owns a topic that several of them claim, using the rules of
//! [`crate::ownership`]. Does no I/O.

use super::{
    adoption,
    plan::{ExistingTopic, ResourcesByTopic, SpecRejection, TopicResources},
    resource::Topic,
    restore,
};
use crate::ownership::{self, NoOwner, OwnedKind, OwnerCandidate, OwnerRecords, RenameTarget};
use ottla_api::{
    DeletionPolicy,
    names::unqualify,
    reasons::topic::{CONFLICT, CREATING, RESTORING},
};
use ottla_quorum::MetadataImage;

/// Sets the owner of each topic. If there is no clear owner, rejects all of the topic's resources.
pub fn assign(by_topic: &mut ResourcesByTopic<'_>, image: &MetadataImage) {
    let records = OwnerRecords::read(OwnedKind::Topic, image);
    for (name, resources) in by_topic {
        if resources.others.is_empty() && records.owner(name).is_none() {
            continue;
        }

        match choose(resources, &records, ExistingTopic::of(name, image).as_ref()) {
            Ok(owner) => {
                resources.others = resources.all().filter(|topic| topic.name != owner.name).collect();
                resources.owner = owner;
            }
            Err(problem) => resources.rejection = Some(Box::new(conflict_rejection(resources, &problem))),
        }
    }
}

/// The owner records that must be saved in Kafka before any of these resources is applied.
pub fn records(by_topic: &ResourcesByTopic<'_>, image: &MetadataImage) -> OwnerRecords {
    let exists = |name: &str| image.topics.by_name(name).is_some();
    let mut records = OwnerRecords::read(OwnedKind::Topic, image);
    for (name, resources) in by_topic.iter().filter(|(_, resources)| resources.is_managed_by_owner(image)) {
        // Do not record an owner for a new topic that exceeds its tenant's limits.
        let is_contested = !resources.others.is_empty() && (resources.rejection.is_none() || exists(name));
        records.set_owner(name, &resources.owner.name, is_contested);

        let rename_targets =
            resources.others.iter().copied().filter(|other| can_take_over(resources.owner, other));
        records.set_rename_target(name, &Vec::from_iter(rename_targets.map(to_rename_target)));
    }

    records.remove_unused(exists);
    records
}

/// Whether `other` would change nothing by taking over, and would not make a retained topic deletable.
fn can_take_over(owner: &Topic, other: &Topic) -> bool {
    other.partitions == owner.partitions
        && other.replicas == owner.replicas
        && other.config == owner.config
        && other.readers == owner.readers
        && other.restore.is_none()
        && (other.deletion_policy != Some(DeletionPolicy::Delete)
            || other.deletion_policy == owner.deletion_policy)
}

fn to_rename_target(topic: &Topic) -> RenameTarget {
    RenameTarget::new(&topic.name, &topic.uid, topic.generation)
}

fn choose<'a>(
    resources: &TopicResources<'a>,
    records: &OwnerRecords,
    existing_topic: Option<&ExistingTopic>,
) -> Result<&'a Topic, NoOwner> {
    let mut topics: Vec<_> = resources.all().collect();
    let mut recorded = records.owner(resources.owner.topic_name());

    // Resources in the cluster's namespace take precedence over tenants' resources, unless their restore has
    // failed.
    let has_failed =
        |topic: &Topic| existing_topic.is_some_and(|existing| restore::is_name_taken(topic, existing));
    if topics.iter().any(|topic| topic.tenant_namespace().is_none() && !has_failed(topic)) {
        topics.retain(|topic| topic.tenant_namespace().is_none());
        recorded = recorded.filter(|owner| unqualify(owner).0.is_none());
    }

    let claimants: Vec<_> = topics.iter().map(|topic| to_candidate(topic, records, existing_topic)).collect();
    let index = ownership::choose_owner(&claimants, recorded, existing_topic.is_some())?;
    Ok(topics.swap_remove(index))
}

fn to_candidate<'a>(
    topic: &'a Topic,
    records: &OwnerRecords,
    existing_topic: Option<&ExistingTopic>,
) -> OwnerCandidate<'a> {
    let is_creating = [CREATING, RESTORING].into_iter().any(|reason| topic.status_digest.has_reason(reason));
    OwnerCandidate {
        resource: &topic.name,
        created: topic.created,
        is_owner_in_status: is_creating
            || existing_topic.is_some_and(|existing| adoption::is_managed(topic, existing.id)),
        has_owner_annotation: topic.has_owner_annotation,
        is_rename_target: records.has_rename_target(topic.topic_name(), &to_rename_target(topic)),
    }
}

/// All resources of the topic get the same message.
fn conflict_rejection(resources: &TopicResources<'_>, problem: &NoOwner) -> SpecRejection {
    let value = if resources.others.is_empty() {
        &*resources.owner.name
    } else {
        "its own name (NAMESPACE/NAME in a tenant's namespace)"
    };
    SpecRejection {
        reason: CONFLICT,
        message: problem.message(OwnedKind::Topic, resources.owner.topic_name(), value),
    }
}
