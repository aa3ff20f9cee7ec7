//! Maintains the record of a cluster's topics, and deletes from Kafka those that [`deletion_plan`] selects.

use super::{
    deletion_plan::{self, Confirmed, Decision, SETTLE, Surroundings},
    due::Situation,
    final_policies::FinalPolicies,
    reconcile::{Input, Memory, Pass, PassError},
    record::{Data, PARTS, Record},
    resource::Sighted,
};
use crate::{
    cluster::observe::permitted,
    context::{Context, report},
    crd::{DeletionPolicy, KafkaCluster},
    fault_injection::Bug,
    ids::Uuid,
    kafka::KafkaError,
    names,
    write::WriteError,
};
use k8s_openapi::{
    api::core::v1::{ConfigMap, Namespace},
    apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{
    Api, Resource, ResourceExt, api::ListParams, core::PartialObjectMeta, runtime::events::EventType,
};
use ottla_quorum::MetadataImage;
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

/// Topics that are deleted in one pass, and in one request.
const AT_ONCE: usize = 1_000;
const IN_REQUEST: usize = 200;
/// Topics that the API server lists at once.
const PAGE: u32 = 500;
/// What the cluster did not delete it is not asked to before this time.
const REFUSED_FOR: Duration = Duration::from_secs(60);
/// Topics that an event names.
const NAMED: usize = 5;

/// What changes in the record because of the resources that there are.
#[derive(Debug, Default, PartialEq, Eq)]
struct Changes {
    /// Topics that are there and go with their resources.
    add: Vec<(String, Uuid)>,
    /// Those that are to stay.
    remove: Vec<String>,
    /// Whether topics in the record have no resource.
    is_missing: bool,
}

impl Changes {
    fn of(record: &Record, situation: Situation<'_, '_>, deleted: &FinalPolicies) -> Self {
        let Situation { claims, image, .. } = situation;
        let retained = deleted.iter().filter(|(_, policy)| **policy == DeletionPolicy::Retain);
        let mut changes =
            Self { remove: retained.map(|(name, _)| name.clone()).collect(), ..Self::default() };
        let mut found = 0;
        for (name, claim) in claims {
            let recorded = record.topics.get(*name);
            found += usize::from(recorded.is_some());
            match (claim.owner.deletion_policy, image.topics.by_name(name)) {
                // Deleting a resource that never took effect must not delete the topic that it failed to
                // adopt.
                (DeletionPolicy::Delete, Some(topic))
                    if recorded != Some(&topic.id) && situation.is_applied(name, claim.owner) =>
                {
                    changes.add.push(((*name).to_owned(), topic.id));
                }
                (DeletionPolicy::Retain, _) if recorded.is_some() => changes.remove.push((*name).to_owned()),
                _ => {}
            }
        }
        changes.is_missing = found < record.topics.len();
        changes
    }

    fn is_empty(&self) -> bool {
        self.add.is_empty() && self.remove.is_empty() && !self.is_missing
    }
}

/// Brings the record up to date and deletes the topics whose resources were deleted. When to look again, if
/// that is not settled yet.
///
/// # Errors
/// When the API server or the cluster does not answer.
pub async fn keep_record(
    pass: &Pass<'_>,
    image: &MetadataImage,
    memory: &mut Memory,
) -> Result<Option<Duration>, PassError> {
    let Pass { input, cluster, claims, context, .. } = *pass;
    // A resource that came back starts over if it is deleted again.
    memory.gone.retain(|name, _| !claims.contains_key(name.as_str()));
    memory.confirmed.topics.retain(|name| !claims.contains_key(name.as_str()));
    let before = match memory.record.take() {
        Some(record) => record,
        None => read(input, context).await?,
    };
    memory.final_policies.retain(|name, _| before.topics.contains_key(name));
    let situation = Situation { claims, image, tried: &memory.tried, now: input.now };
    let changes = Changes::of(&before, situation, &memory.final_policies);
    // A restored record gets this cluster's UID right away, so that later deletions count.
    let is_restored = !before.topics.is_empty() && before.cluster != cluster.metadata.uid;
    if changes.is_empty() && before.held.is_empty() && !is_restored {
        memory.record = Some(before);
        return Ok(None);
    }
    let mut record = before.clone();
    for name in &changes.remove {
        record.topics.remove(name);
    }
    let surroundings = surroundings(pass, &record, memory).await?;
    let live = claims.keys().map(|name| (*name).to_owned()).collect();
    let decision = deletion_plan::decide(&record, &live, &surroundings, &mut memory.gone, input.now);
    memory.confirmed =
        Confirmed { value: surroundings.confirmed.clone(), topics: decision.confirmed.clone() };
    match surroundings.is_terminating() {
        true => record.clone_from(&before),
        false => update(&mut record, changes.add, &surroundings, &decision),
    }
    save(cluster, &before, &record, context).await?;
    if !decision.forget.is_empty() {
        report_retained(cluster, &decision.forget, context).await;
    }
    if let Some(value) = &decision.confirmation {
        tell_held(cluster, &decision.hold, value, &surroundings, context).await;
    }
    let again = delete(pass, &mut record, &decision, memory).await?;
    memory.record = Some(record);
    Ok(again.or_else(|| decision.look_again.then_some(SETTLE)))
}

/// Applies a decision to the record, and adds new topics.
fn update(record: &mut Record, new: Vec<(String, Uuid)>, surroundings: &Surroundings, decision: &Decision) {
    record.cluster.clone_from(&surroundings.cluster);
    record.definition = surroundings.definition.clone().or(record.definition.take());
    record.topics.retain(|name, _| !decision.forget.contains(name));
    record.topics.extend(new);
    record.held = decision.hold.iter().filter(|name| record.topics.contains_key(*name)).cloned().collect();
}

/// Deletes what is decided, and what of it is gone in the record, too.
async fn delete(
    pass: &Pass<'_>,
    record: &mut Record,
    decision: &Decision,
    memory: &mut Memory,
) -> Result<Option<Duration>, PassError> {
    let input = pass.input;
    memory
        .undeleted
        .retain(|name, at| decision.delete.contains_key(name) && input.now.saturating_sub(*at) < REFUSED_FOR);
    let due = decision.delete.iter().filter(|(name, _)| !memory.undeleted.contains_key(*name));
    let due: Vec<_> = due.take(AT_ONCE).collect();
    if due.is_empty() {
        return Ok((!decision.delete.is_empty()).then_some(REFUSED_FOR));
    }
    // One that cannot be read may be about any topic.
    if input.has_unreadable {
        return Ok(None);
    }
    if !are_gone(pass, record, &due).await? {
        return Ok(Some(SETTLE));
    }
    let before = record.clone();
    let mut result = Ok(());
    for batch in due.chunks(IN_REQUEST) {
        let ids: Vec<_> = batch.iter().map(|(_, id)| **id).collect();
        let results = match pass.admin.delete_topics(&ids).await {
            Ok(results) => results,
            Err(error) => {
                result = Err(error);
                break;
            }
        };
        result = take(pass, batch, results, record, memory).await;
        if result.is_err() {
            break;
        }
    }
    save(pass.cluster, &before, record, pass.context).await?;
    result?;
    Ok((decision.delete.len() > due.len()).then_some(Duration::ZERO))
}

/// Notes and tells what became of each topic of a request.
async fn take(
    pass: &Pass<'_>,
    batch: &[(&String, &Uuid)],
    mut results: BTreeMap<Uuid, Result<(), KafkaError>>,
    record: &mut Record,
    memory: &mut Memory,
) -> Result<(), KafkaError> {
    let (mut deleted, mut failed) = (Vec::new(), Ok(()));
    for (name, id) in batch {
        match results.remove(id) {
            Some(Ok(())) => {
                record.topics.remove(*name);
                record.held.remove(*name);
                memory.gone.remove(*name);
                deleted.push(name.as_str());
            }
            Some(Err(error)) if error.is_final() => {
                memory.undeleted.insert((*name).clone(), pass.input.now);
                tell_kept(pass.cluster, name, &error, pass.context).await;
            }
            Some(Err(error)) => failed = Err(error),
            None => {}
        }
    }
    if !deleted.is_empty() {
        tell_deleted(pass.cluster, &deleted, pass.context).await;
    }
    failed
}

async fn read(input: &Input, context: &Context) -> Result<Record, PassError> {
    let api: Api<ConfigMap> = Api::namespaced(context.writer.client().clone(), &input.key.namespace);
    let first = api.get_opt(&names::topic_record(&input.key.name)).await?;
    let mut maps: Vec<_> = first.into_iter().collect();
    if maps.first().is_some_and(Record::goes_on) {
        for part in 0..PARTS {
            maps.extend(api.get_opt(&part_name(&input.key.name, part)).await?);
        }
    }
    Ok(Record::read(&maps))
}

/// No node's ConfigMap has a name with a dot.
fn part_name(cluster: &str, part: usize) -> String {
    format!("{}.{part}", names::topic_record(cluster))
}

/// Writes the ConfigMaps that differ; the first one last, as it says what the others are worth.
async fn save(
    cluster: &KafkaCluster,
    before: &Record,
    record: &Record,
    context: &Context,
) -> Result<(), WriteError> {
    if before == record {
        return Ok(());
    }
    let (before, after) = (before.data(), record.data());
    let is_changed = |(place, data): &(usize, Data)| before.get(*place) != Some(data);
    let changed = after.into_iter().enumerate().filter(is_changed);
    let (mut first, parts): (Vec<_>, Vec<_>) =
        changed.map(|(place, data)| (place, map(cluster, place, data))).partition(|(place, _)| *place == 0);
    let namespace = cluster.namespace().unwrap_or_default();
    let parts: Vec<_> = parts.into_iter().map(|(_, map)| map).collect();
    context.writer.apply(&namespace, &parts, &[]).await?;
    let first: Vec<_> = first.drain(..).map(|(_, map)| map).collect();
    context.writer.apply(&namespace, &first, &[]).await?;
    Ok(())
}

fn map(cluster: &KafkaCluster, place: usize, data: Data) -> ConfigMap {
    let mut labels = names::labels(&cluster.name_any());
    let name = match place.checked_sub(1) {
        None => names::topic_record(&cluster.name_any()),
        Some(part) => {
            // It is long, and a pass over the cluster reads all that has this label.
            labels.remove(names::CLUSTER);
            part_name(&cluster.name_any(), part)
        }
    };
    ConfigMap {
        metadata: ObjectMeta {
            name: Some(name),
            namespace: cluster.namespace(),
            labels: Some(labels),
            owner_references: cluster.controller_owner_ref(&()).map(|o| vec![o]),
            ..ObjectMeta::default()
        },
        data: Some(data),
        ..ConfigMap::default()
    }
}

async fn surroundings(pass: &Pass<'_>, record: &Record, memory: &Memory) -> Result<Surroundings, PassError> {
    let Pass { input, cluster, claims, context, .. } = *pass;
    let earlier = &memory.confirmed;
    let missing = record.topics.keys().filter(|name| !claims.contains_key(name.as_str()));
    let missing = missing.filter(|_| !Bug::RestoreDeletesTopic.is_injected());
    let unobserved = missing.filter(|name| !memory.final_policies.contains_key(*name)).cloned().collect();
    let client = context.writer.client();
    let definitions: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(client.clone());
    let namespaces: Api<PartialObjectMeta<Namespace>> = Api::all(client.clone());
    let clusters: Api<PartialObjectMeta<KafkaCluster>> =
        Api::namespaced(client.clone(), &input.key.namespace);
    // The outer `None` means forbidden, as in an installation without a ClusterRole.
    let definition = permitted(definitions.get_opt("kafkatopics.ottla.dev").await)?.map(active_uid);
    let namespace = permitted(namespaces.get_opt(&input.key.namespace).await)?.map(active_uid);
    // The watch of clusters may lag behind the watch of topics.
    let current = active_uid(clusters.get_opt(&input.key.name).await?);
    let confirmed = cluster.annotations().get(deletion_plan::CONFIRM).cloned();
    let limit = cluster.spec.topic_deletion.as_ref().and_then(|it| it.max_unconfirmed);
    Ok(Surroundings {
        leaving: current != cluster.uid() || namespace == Some(None) || definition == Some(None),
        is_forbidden: definition.is_none() || namespace.is_none(),
        cluster: cluster.uid(),
        definition: definition.flatten(),
        already_confirmed: if earlier.value == confirmed { earlier.topics.clone() } else { BTreeSet::new() },
        confirmed,
        unobserved,
        max_unconfirmed: limit.map(|max| usize::try_from(max).unwrap_or_default()),
    })
}

/// The UID of an object that exists and is not terminating.
fn active_uid<K>(object: Option<PartialObjectMeta<K>>) -> Option<String> {
    object.filter(|it| it.metadata.deletion_timestamp.is_none())?.metadata.uid
}

/// Asks the API server itself whether no resource is about the topics that are to be deleted, and whether the
/// watch has missed no deletion. A lagging watch can make a mass deletion look like a small one.
async fn are_gone(pass: &Pass<'_>, record: &Record, topics: &[(&String, &Uuid)]) -> Result<bool, PassError> {
    let cluster = &pass.input.key;
    let api: Api<Sighted> = Api::namespaced(pass.context.writer.client().clone(), &cluster.namespace);
    let topics: BTreeSet<_> = topics.iter().map(|(name, _)| name.as_str()).collect();
    let mut unseen: BTreeSet<_> =
        pass.claims.keys().copied().filter(|name| record.topics.contains_key(*name)).collect();
    let mut page = ListParams::default().fields(&format!("spec.cluster={}", cluster.name)).limit(PAGE);
    loop {
        let list = api.list(&page).await?;
        for item in list.items {
            match item.into_topic() {
                Ok((_, it)) if !topics.contains(it.topic_name()) => unseen.remove(it.topic_name()),
                _ => return Ok(false),
            };
        }
        match list.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return Ok(unseen.is_empty()),
        }
    }
}

async fn report_retained(cluster: &KafkaCluster, topics: &BTreeSet<String>, context: &Context) {
    let named = topics.iter().take(NAMED).map(String::as_str).collect::<Vec<_>>().join(", ");
    let more = if topics.len() > NAMED { " and others" } else { "" };
    let note = format!(
        "kept {} topic(s) without a KafkaTopic, because the KafkaCluster or the CRD was re-created: {named}{more}. Apply their KafkaTopics to manage them again",
        topics.len()
    );
    tracing::info!(cluster = cluster.name_any(), "{note}");
    report::event(context, &cluster.object_ref(&()), EventType::Normal, "TopicsRetained", note).await;
}

async fn tell_held(
    cluster: &KafkaCluster,
    topics: &BTreeSet<String>,
    value: &str,
    surroundings: &Surroundings,
    context: &Context,
) {
    let (count, named) = (topics.len(), abbreviate(topics));
    let why = match surroundings.max_unconfirmed {
        Some(max) if count > max => format!("spec.topicDeletion.maxUnconfirmed is {max}"),
        _ if surroundings.is_forbidden => {
            "the operator has no permission to check whether the namespace or the CRD is being deleted"
                .to_owned()
        }
        _ if !topics.is_disjoint(&surroundings.unobserved) => {
            "this operator instance did not see the deletion, and deletionPolicy may have been changed to Retain before it"
                .to_owned()
        }
        _ => "many KafkaTopics were deleted at once".to_owned(),
    };
    let note = format!(
        "the KafkaTopics of {count} topic(s) are gone ({named}), and the topics are kept because {why}. Apply the KafkaTopics again to manage them. To delete the topics and their records permanently: kubectl annotate kafkaclusters.ottla.dev {} -n {} --overwrite {}={value}",
        cluster.name_any(),
        cluster.namespace().unwrap_or_default(),
        deletion_plan::CONFIRM
    );
    tracing::warn!(cluster = cluster.name_any(), "{note}");
    report::event(context, &cluster.object_ref(&()), EventType::Warning, "TopicDeletionHeld", note).await;
}

/// As many names as leave room for the command in an event.
fn abbreviate(topics: &BTreeSet<String>) -> String {
    const MAX_LENGTH: usize = 300;
    let mut length = 0;
    let fits = |name: &&str| {
        length += name.len() + 2;
        length <= MAX_LENGTH
    };
    let named: Vec<_> = topics.iter().map(String::as_str).take_while(fits).collect();
    match topics.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

async fn tell_deleted(cluster: &KafkaCluster, topics: &[&str], context: &Context) {
    let note = match topics {
        [topic] => format!("deleted topic {topic}, because its KafkaTopic was deleted"),
        _ => {
            let named = topics.iter().take(NAMED).copied().collect::<Vec<_>>().join(", ");
            let more = if topics.len() > NAMED { " and others" } else { "" };
            format!("deleted {} topics, because their KafkaTopics were deleted: {named}{more}", topics.len())
        }
    };
    tracing::info!(cluster = cluster.name_any(), "{note}");
    report::event(context, &cluster.object_ref(&()), EventType::Normal, "TopicDeleted", note).await;
}

async fn tell_kept(cluster: &KafkaCluster, topic: &str, error: &KafkaError, context: &Context) {
    let note = format!(
        "failed to delete topic {topic} after its KafkaTopic was deleted: {error}; the topic and its \
         records still exist"
    );
    tracing::warn!(
        cluster = cluster.name_any(), topic, %error,
        "failed to delete a topic after its KafkaTopic was deleted; the topic and its records still exist"
    );
    report::event(context, &cluster.object_ref(&()), EventType::Warning, "TopicNotDeleted", note).await;
}
