//! Additional restart checks for nodes with ephemeral storage. Deleting such a pod deletes its replicas and
//! its metadata log, even if its process is not running.

use super::view::NodeView;
use crate::{
    cluster::{
        observe::{KafkaState, pod},
        spec::{Node, ValidatedCluster, identity},
    },
    kafka::{Quorum, quorum::QuorumReplica},
    metadata,
};
use kube::ResourceExt;
use ottla_api::names;

/// Checks that the other nodes can rebuild this one. The error is the reason to wait.
pub fn can_discard_storage(
    view: &NodeView<'_>,
    views: &[NodeView<'_>],
    kafka_state: &KafkaState,
) -> Result<(), String> {
    // The quorum is described only if there are other nodes, including those that are being removed.
    let is_alone = views.len() == 1 && kafka_state.quorum.is_none();
    let is_failing = |other: &NodeView<'_>| other.pod.and_then(pod::failing).is_some();
    // If all pods that have data are failing, waiting cannot help, but a new template may.
    if !has_data(view) || is_alone || views.iter().filter(|other| has_data(other)).all(is_failing) {
        return Ok(());
    }

    if runs_controller(view) {
        let quorum = kafka_state.quorum.as_ref().filter(|quorum| quorum.leader.is_some());
        keeps_quorum(view, views, quorum.ok_or("there is no active controller to rebuild it from")?)?;
    }

    let id = view.node.id.0;
    let image = kafka_state.image.as_ref().ok_or("the operator has not loaded the cluster's metadata")?;
    let at_risk_partition = metadata::under_replicated_partitions(image).find(|(.., partition)| {
        let is_last_in_sync =
            partition.isr == [id] || (partition.isr.is_empty() && partition.replicas.contains(&id));
        is_last_in_sync || (view.is_ready() && partition.isr.contains(&id))
    });
    match at_risk_partition {
        Some((topic, index, _)) => {
            Err(format!("partition {}-{index} has out-of-sync replicas on other brokers", topic.name))
        }
        None => Ok(()),
    }
}

/// Describes the data loss that restarting the node would cause, and that waiting cannot avoid.
pub fn unavoidable_data_loss(
    cluster: &ValidatedCluster,
    kafka_state: &KafkaState,
    node: &Node,
) -> Option<String> {
    node.ephemeral.as_ref()?;
    if cluster.nodes.len() == 1 {
        return Some("the restart deletes all data: the only node has ephemeral storage".to_owned());
    }
    let mut topics = kafka_state.image.as_ref()?.topics.iter();
    let topic =
        topics.find(|topic| topic.partitions.values().any(|partition| partition.replicas == [node.id.0]))?;
    Some(format!("topic {} would lose records that are only on this node's ephemeral storage", topic.name))
}

/// A node that is to become a controller can vote only after its restart.
fn runs_controller(view: &NodeView<'_>) -> bool {
    view.node.is_controller() && view.pod.is_none_or(|pod| pod.labels().contains_key(names::CONTROLLER))
}

fn has_data(view: &NodeView<'_>) -> bool {
    let has_started = |pod| {
        identity::has_formatted(pod) || pod::container(pod).is_some_and(|status| status.restart_count > 0)
    };
    view.pod.is_some_and(|pod| pod::is_ephemeral(pod) && (view.is_running() || has_started(pod)))
}

fn keeps_quorum(view: &NodeView<'_>, views: &[NodeView<'_>], quorum: &Quorum) -> Result<(), String> {
    let is_down = |id: i32| views.iter().any(|other| other.node.id.0 == id && !other.is_ready());
    let others = quorum.voters.iter().filter(|voter| voter.id != view.node.id.0);
    let intact: Vec<_> =
        others.filter(|voter| !is_down(voter.id) && is_intact(voter, quorum)).map(|voter| voter.id).collect();

    let mut controllers = views
        .iter()
        .filter(|other| runs_controller(other))
        .map(|other| other.node)
        .filter(|node| node.id != view.node.id);
    if let Some(other) = controllers.find(|node| view.is_ready() && !intact.contains(&node.id.0)) {
        return Err(format!("controller {} has not caught up as a voter yet", other.id));
    }
    if intact.len() <= quorum.voters.len() / 2 {
        return Err("too few of the other controllers have caught up to keep a majority".to_owned());
    }
    Ok(())
}

/// Whether the voter is caught up and still has its log. The voter entry of a deleted pod looks caught up for
/// a few seconds, while the replacement pod already fetches as an observer.
fn is_intact(voter: &QuorumReplica, quorum: &Quorum) -> bool {
    let is_replacement = |observer: &QuorumReplica| {
        observer.id == voter.id
            && observer.directory != voter.directory
            && observer.fetched_ms >= voter.fetched_ms
    };
    quorum.leader == Some(voter.id)
        || (quorum.recently_reached_log_end(voter) && !quorum.observers.iter().any(is_replacement))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{
            build::{self, address::Addresses},
            plan::restart::view::views,
        },
        fixtures::{ephemeral_cluster, observed_running, validated},
    };
    use ottla_api::ids::Uuid;
    use ottla_quorum::MetadataImage;
    use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};
    use serde_json::json;

    fn replica(id: i32, directory: u8, at: i64) -> QuorumReplica {
        QuorumReplica { id, directory: Uuid::from_bytes([directory; 16]), caught_up_ms: at, fetched_ms: at }
    }

    /// Whether node 1 of three can be deleted.
    fn check_deletion(has_crashed: bool, observers: &[QuorumReplica], isr: &[i32]) -> Result<(), String> {
        check_deletion_with_voters(0, has_crashed, observers, isr)
    }

    /// The pods below `first_voter` do not have their controller role yet.
    fn check_deletion_with_voters(
        first_voter: usize,
        has_crashed: bool,
        observers: &[QuorumReplica],
        isr: &[i32],
    ) -> Result<(), String> {
        let mut observed = observed_running(&ephemeral_cluster(3));
        for pod in &mut observed.pods[..first_voter] {
            pod.labels_mut().remove(names::CONTROLLER).unwrap();
        }
        if has_crashed {
            let broker = json!({"name": "broker", "restartCount": 3, "state": {"waiting": {"reason": "CrashLoopBackOff"}}});
            observed.pods[1].status = serde_json::from_value(json!({"containerStatuses": [broker]})).unwrap();
        }

        let cluster = validated(&ephemeral_cluster(3), &observed).unwrap();
        let workload = build::workload(&cluster, &observed, &Addresses::default());

        let mut image = MetadataImage::empty("id".into());
        let topic_id = Uuid::from_bytes([1; 16]);
        image.apply(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into()).unwrap();
        let replicas = vec![0, 1, 2];
        let isr = isr.to_vec();
        image
            .apply(&PartitionRecord { partition_id: 0, topic_id, replicas, isr, ..Default::default() }.into())
            .unwrap();

        let voters =
            vec![replica(0, 1, 5000), replica(1, 2, 9000), replica(2, 3, 9000)].split_off(first_voter);
        let quorum = Some(Quorum { leader: Some(2), voters, observers: observers.to_vec() });
        let views = views(&cluster, &workload, &observed);
        can_discard_storage(
            &views[1],
            &views,
            &KafkaState { quorum, placement: None, image: Some(image.into()) },
        )
    }

    #[test]
    fn the_vote_of_a_replaced_pod_does_not_count() {
        let replacement_pod = [replica(0, 9, 9000)];
        let previous_pod = [replica(0, 9, 1000)];
        assert!(check_deletion(false, &replacement_pod, &[0, 1, 2]).unwrap_err().contains("controller 0"));
        assert!(check_deletion(true, &replacement_pod, &[0, 2]).unwrap_err().contains("majority"));
        assert_eq!(check_deletion(false, &previous_pod, &[0, 1, 2]), Ok(()));
    }

    #[test]
    fn brokers_that_become_controllers_do_not_wait_for_each_other() {
        assert_eq!(check_deletion_with_voters(2, false, &[], &[0, 1, 2]), Ok(()));
    }

    #[test]
    fn a_crashed_pod_stays_while_it_has_the_last_in_sync_replica() {
        assert!(check_deletion(true, &[], &[1]).unwrap_err().contains("t-0"));
        assert_eq!(check_deletion(true, &[], &[0, 2]), Ok(()));
    }
}
