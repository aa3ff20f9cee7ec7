//! Checks the metadata for problems in a cluster whose pods are all ready. Readiness covers only a pod's own
//! process, whereas the controllers know whether the rest of the cluster can reach it.

use super::{StatusInputs, outcome};
use crate::{cluster::spec::ValidatedCluster, context::Context, metadata};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use ottla_api::{
    conditions::{self, ConditionType, Outcome, State},
    names,
    reasons::{
        Reason,
        cluster::{BROKER_FENCED, CONTROLLERS_UNREACHABLE, PARTITIONS_OFFLINE},
    },
};
use ottla_quorum::MetadataImage;
use tokio::time::Instant;

/// A problem that affects a cluster although all its pods are ready.
#[derive(Clone, Debug)]
pub enum HealthProblem {
    /// The problem has lasted long enough to be reported.
    Persistent(Outcome),
    /// The problem may resolve by itself.
    Transient {
        /// The previously reported problem. A newly started operator keeps reporting it until it knows that
        /// the problem is gone.
        last_reported: Option<Outcome>,
    },
}

/// Checks the metadata of an otherwise ready cluster, and tracks how long a problem has lasted.
pub fn check(inputs: &StatusInputs<'_>, context: &Context) -> Option<HealthProblem> {
    let key = inputs.cluster.key();
    let is_ready = outcome(inputs).state == State::Ready;
    let worst =
        is_ready.then(|| worst_problem(inputs.cluster, context.metadata.image(&key).as_deref())).flatten();
    let Some(worst) = worst else {
        context.clusters.update(&key, |state| state.problem_timers.clear(ConditionType::Ready));
        return None;
    };

    let is_persistent = context.clusters.update(&key, |state| {
        state.problem_timers.should_report((ConditionType::Ready, worst.reason), Instant::now())
    });
    Some(if is_persistent {
        HealthProblem::Persistent(worst)
    } else {
        HealthProblem::Transient { last_reported: reported_problem(inputs.conditions()) }
    })
}

const REASONS: [Reason; 3] = [CONTROLLERS_UNREACHABLE, BROKER_FENCED, PARTITIONS_OFFLINE];

/// The health problem that these conditions report.
fn reported_problem(conditions: &[Condition]) -> Option<Outcome> {
    // `Degraded` may list other outages too.
    let ready = conditions::find(ConditionType::Ready, conditions)?;
    let reason = REASONS.into_iter().find(|reason| ready.reason == *reason)?;
    Some(Outcome::degraded(reason, ready.message.clone(), true))
}

/// The most severe problem. `image` is the cluster's metadata, if available.
fn worst_problem(cluster: &ValidatedCluster, image: Option<&MetadataImage>) -> Option<Outcome> {
    match image {
        None => Some(unreachable(cluster)),
        Some(image) => fenced(cluster, image).or_else(|| leaderless(cluster, image)),
    }
}

fn unreachable(cluster: &ValidatedCluster) -> Outcome {
    let pods: Vec<_> = cluster.controllers().map(|node| names::pod(&node.name)).collect();
    let message = format!(
        "no controller responds to the operator, although all pods are ready: check that the controllers \
         ({}) can reach each other, and that the operator can reach them, on port {}",
        pods.join(", "),
        names::CONTROLLER_PORT
    );
    Outcome::degraded(CONTROLLERS_UNREACHABLE, message, true)
}

fn leaderless(cluster: &ValidatedCluster, image: &MetadataImage) -> Option<Outcome> {
    let partitions =
        image.topics.iter().flat_map(|topic| topic.partitions.iter().map(move |entry| (topic, entry)));
    let mut all = partitions.filter(|(_, (_, partition))| partition.leader < 0);
    let (topic, (index, partition)) = all.next()?;

    let fix = if cluster.has_ephemeral_brokers() {
        "to continue with an out-of-sync replica, see docs/operations/ephemeral-storage.md"
    } else {
        "repair or restore the volume"
    };
    let message = format!(
        "{} partition(s) have no leader; for {}-{index}, only nodes {:?} have all records, and their log \
         directory has failed or was lost; {fix}",
        all.count() + 1,
        topic.name,
        metadata::electable_replicas(partition),
    );
    Some(Outcome::degraded(PARTITIONS_OFFLINE, message, true))
}

fn fenced(cluster: &ValidatedCluster, image: &MetadataImage) -> Option<Outcome> {
    let is_fenced = |id: i32| image.broker(id).is_some_and(|broker| broker.fenced);
    let node = cluster.nodes.iter().find(|node| node.is_broker() && is_fenced(node.id.0))?;

    let message = format!(
        "pod {} is ready, but the controllers get no heartbeats from its broker and have fenced it; check \
         its Kubernetes node and its network path to the controllers",
        names::pod(&node.name)
    );
    Some(Outcome::degraded(BROKER_FENCED, message, true))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::observe::Observed,
        fixtures::{cluster, validated},
    };
    use ottla_api::reasons::cluster::POD_FAILING;
    use ottla_wire::{
        Uuid,
        records::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord},
    };

    fn image(leader: i32, fenced: bool) -> MetadataImage {
        let mut image = MetadataImage::empty("cluster".into());
        let topic_id = Uuid::from_bytes([1; 16]);
        let replicas = vec![0];
        let isr = vec![0];
        let partition =
            PartitionRecord { partition_id: 0, topic_id, leader, replicas, isr, ..Default::default() };
        let topic = TopicRecord { name: "orders".into(), topic_id, ..Default::default() };
        let broker = RegisterBrokerRecord { broker_id: 0, fenced, ..Default::default() };

        for record in [broker.into(), topic.into(), partition.into()] {
            image.apply(&record).unwrap();
        }
        image
    }

    #[test]
    fn reports_problems_that_pod_readiness_does_not_show() {
        let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
        let reason = |image: Option<&MetadataImage>| {
            worst_problem(&cluster, image).map(|outcome| outcome.reason.as_str())
        };

        assert_eq!(reason(Some(&image(0, false))), None);
        assert_eq!(reason(None), Some("ControllersUnreachable"));
        assert_eq!(reason(Some(&image(0, true))), Some("BrokerFenced"));
        assert_eq!(reason(Some(&image(-1, false))), Some("PartitionsOffline"));

        let offline = worst_problem(&cluster, Some(&image(-1, false))).unwrap();
        assert!(
            offline.message.contains("1 partition(s) have no leader; for orders-0, only nodes [0]"),
            "{offline:?}"
        );
    }

    #[test]
    fn reads_a_reported_problem_back_from_the_conditions() {
        let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
        let conditions = |outcome: &Outcome| outcome.conditions(&[], None, jiff::Timestamp::UNIX_EPOCH);

        for image in [None, Some(image(0, true)), Some(image(-1, false))] {
            let problem = worst_problem(&cluster, image.as_ref()).unwrap();
            assert_eq!(reported_problem(&conditions(&problem)), Some(problem));
        }
        assert_eq!(reported_problem(&conditions(&Outcome::degraded(POD_FAILING, "x", true))), None);
    }
}
