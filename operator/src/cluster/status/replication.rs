//! Builds the `TopicsReplicated` condition, which appears once a multi-broker cluster has a topic with a
//! single replica, and the warning about a low `min.insync.replicas`.

use super::StatusInputs;
use crate::{clock, cluster::plan::size_defaults};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use ottla_api::{
    conditions::{self, ConditionType},
    reasons::cluster::SINGLE_REPLICA,
};
use ottla_quorum::MetadataImage;

/// The maximum number of topics listed in the message.
const MAX_LISTED_TOPICS: usize = 10;
const LOW_MIN_ISR: &str = "spec.config: the cluster-wide min.insync.replicas is 1 although the cluster has \
    three or more brokers, so one broker failure can lose acknowledged records; give every topic three \
    replicas and set min.insync.replicas: 2, or set it to 1 if that is intended";
const IGNORED_MIN_ISR: &str = "spec.config[min.insync.replicas]: a value with a variable has no effect, \
    because the cluster-wide value in Kafka's metadata overrides it; set a number";

/// `None` if no topic has ever had a single replica. Emits no event, because one replica may be intended.
pub fn condition(inputs: &StatusInputs<'_>, image: &MetadataImage) -> Option<Condition> {
    let type_ = ConditionType::TopicsReplicated;
    let before = inputs.conditions();
    let problem = message(image).filter(|_| inputs.cluster.brokers().count() > 1);
    if problem.is_none() {
        conditions::find(type_, before)?;
    }

    let is_replicated = problem.is_none();
    let cause = problem.map(|message| (SINGLE_REPLICA, message));
    Some(conditions::build(
        type_,
        is_replicated,
        cause,
        before,
        inputs.resource.metadata.generation,
        clock::now(),
    ))
}

/// The warning for a cluster whose `min.insync.replicas` is still 1 after a scale-up, or does not follow the
/// spec. The user may have set that value deliberately, so the operator does not change it.
pub fn min_isr_warning(inputs: &StatusInputs<'_>, image: Option<&MetadataImage>) -> Option<String> {
    let mut before = inputs.resource.status.iter().flat_map(|status| &status.warnings).map(String::as_str);
    let warning = match image {
        None => before.find(|warning| [LOW_MIN_ISR, IGNORED_MIN_ISR].contains(warning))?,
        Some(image) if size_defaults::has_low_min_isr(inputs.cluster, image) => LOW_MIN_ISR,
        Some(image) if size_defaults::has_ignored_min_isr(inputs.cluster, image) => IGNORED_MIN_ISR,
        Some(_) => return None,
    };
    (!inputs.actions.restart.awaits_scaling).then(|| warning.to_owned())
}

fn message(image: &MetadataImage) -> Option<String> {
    let single = image
        .topics
        .iter()
        .filter(|topic| topic.partitions.values().any(|partition| partition.replicas.len() == 1));
    let mut names: Vec<&str> = single.map(|topic| &*topic.name).collect();
    names.sort_unstable();

    let more = if names.len() > MAX_LISTED_TOPICS { " and others" } else { "" };
    names.truncate(MAX_LISTED_TOPICS);
    let names = Some(names.join(", ")).filter(|text| !text.is_empty())?;
    Some(format!(
        "topics with one replica are unavailable while their broker is down, and are lost with its volume: {names}{more}; raise spec.replicas of their KafkaTopics"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::plan::reassignment::world::FakeCluster;

    #[test]
    fn topics_with_one_replica_are_named() {
        let mut fixture = FakeCluster::new(&[(0, None), (1, None)]);
        fixture.topic("orders", &[&[0, 1]]);
        assert_eq!(message(&fixture.image), None);
        fixture.topic("early", &[&[0, 1], &[0]]);
        assert!(message(&fixture.image).unwrap().contains(": early; "));
    }
}
