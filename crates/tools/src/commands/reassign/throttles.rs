//! Sets and clears the replication throttles of a reassignment.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::Str;

use super::plan::ReassignmentPlan;
use crate::client::{Client, Reassignment, Resource, ResourceKind, Result};
use crate::output::{Output, joined, plural};
use crate::partition::TopicPartition;

const RATES: [&str; 2] = ["leader.replication.throttled.rate", "follower.replication.throttled.rate"];
const REPLICAS: [&str; 2] =
    ["leader.replication.throttled.replicas", "follower.replication.throttled.replicas"];
const DIRECTORY_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";

fn broker(id: i32) -> Resource {
    Resource(ResourceKind::Broker, id.to_string().into())
}

/// Throttles the source and target brokers of this plan and of the reassignments in progress.
pub async fn between_brokers(
    client: &Client,
    (current, plan): (&ReassignmentPlan, &ReassignmentPlan),
    in_progress: &BTreeMap<TopicPartition, Reassignment>,
    rate: i64,
) -> Result<()> {
    let mut topics = BTreeMap::<&Str, [BTreeSet<String>; 2]>::new();
    let mut brokers = BTreeSet::new();
    for name in in_progress.keys().chain(plan.replicas.keys()) {
        let (all, adding) = match in_progress.get(name) {
            Some(reassignment) => (reassignment.replicas.clone(), reassignment.adding_replicas.clone()),
            None => (current.replicas.get(name).cloned().unwrap_or_default(), Vec::new()),
        };
        let sources: Vec<_> = all.into_iter().filter(|id| !adding.contains(id)).collect();
        let targets = plan
            .replicas
            .get(name)
            .unwrap_or(&adding)
            .iter()
            .filter(|id| !sources.contains(id))
            .copied()
            .collect();

        for (throttled, ids) in topics.entry(&name.topic).or_default().iter_mut().zip([sources, targets]) {
            throttled.extend(ids.iter().map(|id| format!("{}:{id}", name.partition)));
            brokers.extend(ids);
        }
    }

    for (topic, lists) in topics {
        let changes: Vec<_> = REPLICAS
            .iter()
            .zip(lists)
            .map(|(key, list)| ((*key).to_owned(), Some(joined(list, ","))))
            .collect();
        client.alter_configs(&Resource(ResourceKind::Topic, topic.clone()), &changes).await?;
    }

    set_broker_rates(client, brokers, &RATES, Some(rate)).await
}

/// Throttles moves between log directories on the affected brokers.
pub async fn between_directories(client: &Client, plan: &ReassignmentPlan, rate: i64) -> Result<()> {
    set_broker_rates(
        client,
        plan.directories.keys().map(|replica| replica.0).collect(),
        &[DIRECTORY_RATE],
        Some(rate),
    )
    .await
}

/// Removes the throttles from all running brokers and from the plan's topics.
pub async fn clear(client: &Client, plan: &ReassignmentPlan, out: Output) -> Result<()> {
    let brokers: BTreeSet<_> = client.cluster(false).await?.1.iter().map(|node| node.id).collect();
    out.text(format!(
        "Clearing broker-level throttles on broker{} {}",
        plural(brokers.len()),
        joined(&brokers, ",")
    ));
    set_broker_rates(client, brokers, &[&RATES[..], &[DIRECTORY_RATE]].concat(), None).await?;

    let topics = plan.topics();
    out.text(format!(
        "Clearing topic-level throttles on topic{} {}",
        plural(topics.len()),
        joined(&topics, ",")
    ));
    for topic in topics {
        client
            .alter_configs(
                &Resource(ResourceKind::Topic, topic.clone()),
                &REPLICAS.map(|key| (key.to_owned(), None)),
            )
            .await?;
    }
    Ok(())
}

async fn set_broker_rates(
    client: &Client,
    brokers: BTreeSet<i32>,
    keys: &[&str],
    rate: Option<i64>,
) -> Result<()> {
    let changes: Vec<_> =
        keys.iter().map(|key| ((*key).to_owned(), rate.map(|rate| rate.to_string()))).collect();

    // Skip brokers that are down. An outage is often the reason for the reassignment.
    for node in client.cluster(false).await?.1.iter().filter(|node| brokers.contains(&node.id)) {
        client.alter_configs(&broker(node.id), &changes).await?;
    }
    Ok(())
}
