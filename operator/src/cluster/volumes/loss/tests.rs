use super::*;
use crate::{
    fixtures::{cluster, observed_running},
    kafka::{PartitionPlacement, quorum::QuorumReplica},
};

/// Three nodes, the last of which has crashed with this termination message.
fn with_crashed_node(message: &str, ready: bool) -> (KafkaCluster, Observed) {
    let three = cluster(|s| s["nodePools"][0]["replicas"] = json!(3));
    let mut observed = observed_running(&three);
    for claim in &mut observed.pvcs {
        claim.metadata.uid = Some("uid".to_owned());
        claim.metadata.annotations.get_or_insert_default().insert(names::FORMATTED.into(), "true".into());
    }

    let ready = if ready { "True" } else { "False" };
    let status = json!({
        "conditions": [{"type": "Ready", "status": ready}],
        "containerStatuses": [{
            "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 3,
            "state": {"waiting": {"reason": "CrashLoopBackOff"}},
            "lastState": {"terminated": {"exitCode": 1, "message": message}},
        }],
    });
    observed.pods.last_mut().unwrap().status = Some(serde_json::from_value(status).unwrap());
    (three, observed)
}

const EMPTY: &str = "ERROR log directory /var/lib/ottla/0/log is not formatted: run ...";

fn peer_state(isr: &[i32], up: &[i32]) -> PeerState {
    let replica = |id: &i32| QuorumReplica {
        id: *id,
        directory: Uuid::from_bytes([1; 16]),
        caught_up_ms: if up.contains(id) { 1_000_000 } else { 0 },
        fetched_ms: 0,
    };
    PeerState {
        placement: Some(Placement(vec![PartitionPlacement {
            name: "orders-0".into(),
            replicas: vec![0, 1, 2],
            isr: isr.to_vec(),
        }])),
        quorum: Some(Quorum {
            leader: up.first().copied(),
            voters: [0, 1, 2].iter().map(replica).collect(),
            observers: Vec::new(),
        }),
        nodes: 3,
        controllers: 3,
    }
}

#[test]
fn an_empty_volume_is_lost_only_if_it_was_formatted() {
    let (cluster, observed) = with_crashed_node(EMPTY, false);
    let [lost_volume] = find_lost(&existing_volumes(&cluster, &observed)).try_into().unwrap();
    assert_eq!((lost_volume.node.0, lost_volume.loss, lost_volume.is_approved), (2, LossKind::Empty, false));

    for (message, ready) in [("address in use", false), (EMPTY, true)] {
        let (cluster, observed) = with_crashed_node(message, ready);
        assert_eq!(find_lost(&existing_volumes(&cluster, &observed)), []);
    }

    let (cluster, mut observed) = with_crashed_node(EMPTY, false);
    observed.pvcs[2].metadata.annotations.as_mut().unwrap().remove(names::FORMATTED);
    assert_eq!(find_lost(&existing_volumes(&cluster, &observed)), [], "it was never formatted");
}

#[test]
fn rebuilds_automatically_only_if_other_nodes_have_all_the_data() {
    let (cluster, observed) = with_crashed_node(EMPTY, false);
    let [volume] = find_lost(&existing_volumes(&cluster, &observed)).try_into().unwrap();
    assert_eq!(check_rebuild(&volume, &peer_state(&[0, 1], &[0, 1])), Ok(()));

    let last_copy = RebuildBlocker::LastCopy as fn(String) -> RebuildBlocker;
    let transient = RebuildBlocker::Transient;
    for (others, kind, why) in [
        (peer_state(&[2], &[0, 1]), last_copy, "partition orders-0 has no other in-sync replica"),
        (
            peer_state(&[0, 1], &[0]),
            transient,
            "too few of the other controllers have caught up to form a majority",
        ),
        (
            PeerState { placement: None, ..peer_state(&[0, 1], &[0, 1]) },
            transient,
            "the operator has not loaded the cluster's metadata",
        ),
        (
            PeerState { quorum: None, ..peer_state(&[0, 1], &[0, 1]) },
            transient,
            "the active controller is unknown",
        ),
        (
            PeerState { nodes: 1, controllers: 1, ..PeerState::default() },
            last_copy,
            "there is no other node to replicate from",
        ),
    ] {
        let blocker = kind(why.to_owned());
        assert_eq!(check_rebuild(&volume, &others), Err(blocker.clone()));
        let suggests_data_loss = blocked_problem(&volume, &blocker).message.contains("kubectl annotate");
        assert_eq!(
            suggests_data_loss,
            matches!(blocker, RebuildBlocker::LastCopy(_)),
            "{why}: data loss is suggested only if it helps"
        );

        let approved = LostVolume { is_approved: true, ..volume.clone() };
        assert_eq!(check_rebuild(&approved, &others), Ok(()), "an approval accepts the loss");
    }

    let last_copy = PeerState { controllers: 1, ..peer_state(&[0, 1], &[0, 1]) };
    let approved = LostVolume { is_approved: true, ..volume };
    assert!(check_rebuild(&approved, &last_copy).is_err(), "the only controller cannot be rebuilt");
}

#[test]
fn an_approval_applies_to_one_directory_id() {
    let (cluster, mut observed) = with_crashed_node(EMPTY, false);
    let annotations = observed.pvcs[2].metadata.annotations.as_mut().unwrap();
    let id = annotations[names::DIRECTORY_ID].clone();
    annotations.insert(names::REBUILD.into(), id);
    assert!(find_lost(&existing_volumes(&cluster, &observed))[0].is_approved);

    observed.pvcs[2].metadata.annotations.as_mut().unwrap().insert(names::REBUILD.into(), "another".into());
    assert!(!find_lost(&existing_volumes(&cluster, &observed))[0].is_approved);
}

#[test]
fn a_rebuilt_volume_has_a_new_directory_id_and_is_not_an_initial_voter() {
    let (cluster, mut observed) = with_crashed_node(EMPTY, false);
    let old = observed.pvcs[2].annotations()[names::DIRECTORY_ID].clone();

    let change = reformat_patch(&peer_state(&[0, 1], &[0, 1]), Uuid::from_bytes([77; 16]));
    let annotations = observed.pvcs[2].metadata.annotations.as_mut().unwrap();
    for (key, value) in change["metadata"]["annotations"].as_object().unwrap() {
        match value.as_str() {
            Some(value) => drop(annotations.insert(key.clone(), value.to_owned())),
            None => drop(annotations.remove(key)),
        }
    }

    let next = crate::fixtures::validated(&cluster, &observed).unwrap();
    let node = &next.nodes[2];
    assert!(!node.is_initial_voter && next.nodes[0].is_initial_voter);
    assert!(!node.volumes[0].directory.formatted && node.volumes[0].directory.id.to_string() != old);
    assert!(!next.initial_voters.contains(&old));
    let option = crate::cluster::build::stateful_set::initial_controllers_option(&next, node);
    assert_eq!(option, "--no-initial-controllers");
}

#[test]
fn reports_a_pvc_that_was_deleted_under_a_running_node() {
    let (cluster, mut observed) = with_crashed_node("", true);
    assert_eq!(deleted_pvc_problems(&existing_volumes(&cluster, &observed)), []);

    observed.pvcs[2].metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
    let [problem] = deleted_pvc_problems(&existing_volumes(&cluster, &observed)).try_into().unwrap();
    assert!(
        problem.message.contains("data-0-demo-main-2 was deleted and will be removed when pod demo-main-2-0"),
        "{problem:?}"
    );
}

#[test]
fn a_deleted_pvc_is_rebuilt_only_if_its_volume_is_lost_and_its_pod_blocks_the_removal() {
    let count_problems = |phase: &str, is_ready, kube_node: Option<&str>| {
        let (cluster, mut observed) = with_crashed_node("", is_ready);
        observed.pvcs[2].metadata.deletion_timestamp = Some(Time(jiff::Timestamp::UNIX_EPOCH));
        observed.pvcs[2].status.get_or_insert_default().phase = Some(phase.to_owned());
        observed.pods[2].spec.as_mut().unwrap().node_name = kube_node.map(str::to_owned);
        let volumes = existing_volumes(&cluster, &observed);
        (find_lost(&volumes).len(), deleted_pvc_problems(&volumes).len())
    };

    assert_eq!(count_problems("Lost", false, Some("a")), (1, 0));
    assert_eq!(
        [count_problems("Bound", false, Some("a")), count_problems("Lost", true, Some("a"))],
        [(0, 1); 2]
    );
    assert_eq!(count_problems("Lost", false, None).0, 0);
}
