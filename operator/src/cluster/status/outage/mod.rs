//! Offline partitions and unreachable listeners, which set `Degraded` whatever else is in progress.
//!
//! `Ready` and `Progressing` stay as they are, because topics, users and `kubectl wait` depend on them.

use super::{StatusInputs, nodes};
use crate::{
    clock,
    context::{Context, OutageKey, report::event},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{
    cluster::Mode,
    conditions::{self, ConditionType, Outcome},
    names,
    reasons::{
        Reason,
        cluster::{
            ADDRESS_PENDING, CERTIFICATE_PENDING, GATEWAY_API_MISSING, PARTITIONS_OFFLINE, ROUTE_FORBIDDEN,
            ROUTE_PENDING, ROUTE_REJECTED, SERVICE_MISSING,
        },
    },
};
use ottla_quorum::{MetadataImage, image::PartitionImage};
use std::{collections::BTreeMap, time::Duration};
use tokio::time::Instant;

/// Enough for an election, or for a Gateway to see a new Service.
const SHORT_GRACE: Duration = Duration::from_secs(30);
/// A pod that has moved can be unschedulable, or wait for its volume, for a moment.
const STUCK_POD_GRACE: Duration = Duration::from_secs(60);
/// A Gateway reports within seconds, unless its controller is restarting.
const ROUTE_GRACE: Duration = Duration::from_secs(120);
/// Image pulls and load balancers take minutes.
const LONG_GRACE: Duration = Duration::from_secs(300);

/// The current outages, each with its message.
type CurrentOutages = BTreeMap<OutageKey, String>;

/// The outages at this moment. `listeners` has the reason and message of a false `ListenersReady`.
pub fn find(
    inputs: &StatusInputs<'_>,
    image: Option<&MetadataImage>,
    listeners: Option<(Reason, String)>,
) -> CurrentOutages {
    if inputs.cluster.mode == Mode::Hibernated {
        return CurrentOutages::new();
    }

    let mut outages = match image {
        Some(image) => offline_partitions(inputs, image),
        None => without_metadata(inputs).into_iter().collect(),
    };
    if let Some((reason, message)) = listeners
        && let Some(grace) = listener_grace(inputs, reason)
    {
        outages.insert(OutageKey { reason, grace, broker: None }, message);
    }
    outages.extend(missing_service(inputs));
    outages
}

/// Returns `Degraded` if an outage has outlasted its grace period, and the time until the next one does.
pub async fn report(
    inputs: &StatusInputs<'_>,
    outages: &CurrentOutages,
    outcome: &Outcome,
    context: &Context,
) -> (Option<Condition>, Option<Duration>) {
    let keys = Vec::from_iter(outages.keys().copied());
    let grace_left =
        context.clusters.update(&inputs.cluster.key(), |state| state.outages.track(&keys, Instant::now()));
    let previous = inputs.conditions();

    // An outage that is already in the status stays reported, even though an operator restart resets the
    // timers.
    let mut persistent_outages = BTreeMap::new();
    for ((key, message), grace_left) in outages.iter().zip(&grace_left) {
        if grace_left.is_zero() || reported_message(previous, key.reason).is_some() {
            persistent_outages.entry(key.reason).or_insert(message.as_str());
        }
    }

    let degraded = combine(outcome, persistent_outages);
    if let Some((reason, message)) = &degraded
        && *reason != outcome.reason
        && reported_message(previous, *reason).is_none()
    {
        event(context, &inputs.resource.object_ref(&()), EventType::Warning, *reason, message.clone()).await;
    }

    let generation = inputs.resource.metadata.generation;
    let condition = degraded.map(|problem| {
        conditions::build(ConditionType::Degraded, true, Some(problem), previous, generation, clock::now())
    });
    (condition, grace_left.into_iter().filter(|remaining| !remaining.is_zero()).min())
}

/// The reason and the message of `Degraded`. The outcome's own problem comes first, as it is often the cause.
fn combine(outcome: &Outcome, mut persistent_outages: BTreeMap<Reason, &str>) -> Option<(Reason, String)> {
    let (reason, first) = if outcome.state.is_degraded() {
        persistent_outages.remove(&outcome.reason);
        (outcome.reason, outcome.message.as_str())
    } else {
        persistent_outages.pop_first()?
    };

    let mut messages = vec![first.to_owned()];
    messages.extend(persistent_outages.iter().map(|(reason, message)| format!("{reason}: {message}")));
    Some((reason, messages.join(conditions::REASON_SEPARATOR)))
}

/// The message that `Degraded` has for this reason.
fn reported_message(conditions: &[Condition], reason: Reason) -> Option<&str> {
    let degraded = conditions::find(ConditionType::Degraded, conditions)?;
    conditions::problems(degraded)
        .into_iter()
        .find(|(listed, _)| *listed == reason)
        .map(|(_, message)| message)
}

fn offline_partitions(inputs: &StatusInputs<'_>, image: &MetadataImage) -> CurrentOutages {
    let down = down_brokers(inputs);
    let mut count = 0_usize;
    let mut examples = BTreeMap::new();
    for topic in image.topics.iter() {
        for (index, partition) in topic.partitions.iter().filter(|(_, partition)| partition.leader < 0) {
            count += 1;
            let brokers = leader_candidates(partition);
            if let Some(key) = offline_key(&brokers, &down) {
                examples.entry(key).or_insert_with(|| {
                    format!("{}-{index} needs one of the brokers {brokers:?}", topic.name)
                });
            }
        }
    }

    examples
        .into_iter()
        .map(|(key, example)| (key, format!("{count} partition(s) have no leader; {example}")))
        .collect()
}

/// The outage to report if no metadata is available. All partitions are offline if every broker is down.
/// Otherwise the previously reported outage is kept.
fn without_metadata(inputs: &StatusInputs<'_>) -> Option<(OutageKey, String)> {
    let down = down_brokers(inputs);
    let brokers: Vec<_> = inputs.cluster.brokers().map(|node| node.id.0).collect();
    let was_ready = inputs
        .observed
        .stateful_sets
        .iter()
        .any(|set| set.annotations().contains_key(names::LAST_READY_TEMPLATE));
    if was_ready && brokers.iter().all(|id| down.contains_key(id)) {
        return Some((
            offline_key(&brokers, &down)?,
            "all partitions are offline, because no broker is ready".to_owned(),
        ));
    }

    let message = reported_message(inputs.conditions(), PARTITIONS_OFFLINE)?;
    Some((OutageKey { reason: PARTITIONS_OFFLINE, grace: SHORT_GRACE, broker: None }, message.to_owned()))
}

/// The brokers that the partition's next leader has to come from.
fn leader_candidates(partition: &PartitionImage) -> Vec<i32> {
    let electable = crate::metadata::electable_replicas(partition);
    if electable.is_empty() { partition.replicas.clone() } else { electable }
}

/// The nodes that are not ready, each with its grace period. It is `None` for a node in a rolling restart,
/// which is never an outage.
fn down_brokers(inputs: &StatusInputs<'_>) -> BTreeMap<i32, Option<Duration>> {
    let grace = |id: i32| match inputs.cluster.nodes.iter().find(|node| node.id.0 == id) {
        Some(node) if nodes::is_stuck(node, inputs.observed) => Some(STUCK_POD_GRACE),
        Some(node) if inputs.actions.restart.restarting.contains(&node.id) => None,
        _ => Some(LONG_GRACE),
    };
    inputs.nodes.iter().filter(|node| !node.ready).map(|node| (node.id, grace(node.id))).collect()
}

/// Any of `brokers` can end the outage, so the longest grace period applies. `None` in a rolling restart.
fn offline_key(brokers: &[i32], down: &BTreeMap<i32, Option<Duration>>) -> Option<OutageKey> {
    let mut key = OutageKey { reason: PARTITIONS_OFFLINE, grace: SHORT_GRACE, broker: None };
    for (id, grace) in brokers.iter().filter_map(|id| down.get_key_value(id)) {
        key = key.max(OutageKey { reason: PARTITIONS_OFFLINE, grace: (*grace)?, broker: Some(*id) });
    }
    Some(key)
}

/// Reports a missing pre-migration Service, which clients of an adopted cluster still use. The operator
/// normally recreates it immediately.
fn missing_service(inputs: &StatusInputs<'_>) -> Option<(OutageKey, String)> {
    let inherited = &inputs.observed.inherited;
    let mut recorded = inherited.config_map.as_ref()?.data.as_ref()?.keys();
    let name = recorded.find(|name| inherited.services.iter().all(|service| service.name_any() != **name))?;

    let message = format!("the inherited Service {name} was deleted or replaced; see status.warnings");
    Some((OutageKey { reason: SERVICE_MISSING, grace: SHORT_GRACE, broker: None }, message))
}

/// The grace period for this `ListenersReady` reason, or `None` if it is not an outage.
fn listener_grace(inputs: &StatusInputs<'_>, reason: Reason) -> Option<Duration> {
    // A Gateway may report a Service as unresolved while its broker restarts.
    let is_restart = inputs.actions.addresses.routes.problems.values().all(|problem| problem.is_accepted)
        && inputs.nodes.iter().any(|node| !node.ready);

    match reason {
        ROUTE_PENDING | ROUTE_REJECTED if is_restart => None,
        ROUTE_REJECTED | ROUTE_FORBIDDEN | GATEWAY_API_MISSING => Some(SHORT_GRACE),
        ROUTE_PENDING => Some(ROUTE_GRACE),
        ADDRESS_PENDING | CERTIFICATE_PENDING => Some(LONG_GRACE),
        _ => None,
    }
}

#[cfg(test)]
mod tests;
