//! `ControllerHandle` with a real log: responses after commits, image updates and restarts.

use std::path::Path;
use std::sync::Arc;

use ottla_common::clock;
use ottla_config::Config;
use ottla_log::disk::StdDisk;
use ottla_quorum::bootstrap::{self, Bootstrap};
use ottla_quorum::voters::VoterEndpoint;
use ottla_quorum::{DiskReserve, Voter, VoterSet};
use ottla_security::InterNodeSettings;
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use ottla_wire::messages::*;
use ottla_wire::{ErrorCode, Str, Uuid};
use tokio::runtime::Handle;

use crate::mutation_quota::Unlimited;
use crate::*;

fn uuid(n: u8) -> Uuid {
    Uuid::from_bytes([n; 16])
}

/// Formats the directory for a dynamic quorum with this node as the only voter.
fn format(dir: &Path) {
    let endpoint = VoterEndpoint { name: "CONTROLLER".into(), host: "localhost".into(), port: 9093 };
    let voters = VoterSet::single(Voter::standalone(1, uuid(5), vec![endpoint]));
    bootstrap::write(&StdDisk, dir, &Bootstrap::default(), 0).expect("written");
    bootstrap::write_initial_voters(&StdDisk, dir, &voters, 0).expect("written");
}

fn start(dir: &Path, incarnation: u8, overrides: &[(&str, &str)]) -> ControllerHandle {
    let log_dir = dir.to_str().expect("a UTF-8 path");
    let mut properties = vec![("log.dirs", log_dir)];
    properties.extend(overrides);
    let settings = ControllerSettings {
        config: Arc::new(Config::from_overrides(&properties).expect("valid")),
        identity: ControllerIdentity {
            cluster_id: "4L6g3nShT-eMCtK--X86sw".into(),
            directory_id: uuid(5),
            incarnation_id: uuid(incarnation),
        },
        links: InterNodeSettings::default(),
    };
    ControllerHandle::start(settings, Arc::new(StdDisk), DiskReserve::default(), Handle::current())
        .expect("started")
}

async fn register_and_unfence(handle: &ControllerHandle, incarnation: u8) -> i64 {
    let broker = BrokerRegistration {
        id: 1,
        incarnation_id: uuid(incarnation),
        endpoints: Vec::new(),
        rack: None,
        log_dirs: vec![uuid(5)],
        previous_epoch: -1,
    };
    let request = broker.request("4L6g3nShT-eMCtK--X86sw".into());
    let epoch = handle.broker_registration(request, 4).await.broker_epoch;

    let response = heartbeat(handle, 1, epoch, false).await;
    assert!(!response.is_fenced, "{response:?}");
    epoch
}

/// Sends a heartbeat from a broker that is caught up.
async fn heartbeat(handle: &ControllerHandle, id: i32, epoch: i64, stop: bool) -> BrokerHeartbeatResponse {
    let request = BrokerHeartbeatRequest {
        broker_id: id,
        broker_epoch: epoch,
        current_metadata_offset: handle.image().offset(),
        want_shut_down: stop,
        ..Default::default()
    };
    handle.broker_heartbeat(request, clock::monotonic_ms()).await
}

async fn producer_ids(handle: &ControllerHandle, epoch: i64) -> AllocateProducerIdsResponse {
    let request = AllocateProducerIdsRequest { broker_id: 1, broker_epoch: epoch, ..Default::default() };
    handle.allocate_producer_ids(request).await
}

fn topics(names: &[&str]) -> CreateTopicsRequest {
    let topic = |name: &&str| CreatableTopic {
        name: Str::from(*name),
        num_partitions: 2,
        replication_factor: 1,
        ..Default::default()
    };
    CreateTopicsRequest { topics: names.iter().map(topic).collect(), ..Default::default() }
}

#[tokio::test]
async fn acknowledged_changes_are_in_the_image_and_survive_a_restart() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path());
    let handle = start(dir.path(), 1, &[]);
    let epoch = register_and_unfence(&handle, 1).await;
    assert_eq!(handle.image().broker(1).map(|broker| broker.epoch), Some(epoch));

    let response = handle.create_topics(topics(&["a", "b"]), Unlimited).await;
    assert!(response.topics.iter().all(|topic| topic.error_code == 0), "{response:?}");
    assert_eq!(handle.image().topics.len(), 2);

    let delete =
        DeleteTopicsRequest { topic_names: vec!["b".into()], timeout_ms: 5000, ..Default::default() };
    assert_eq!(handle.delete_topics(delete, Unlimited).await.responses[0].error_code, 0);

    let first = producer_ids(&handle, epoch).await;
    assert!(!heartbeat(&handle, 1, epoch, true).await.should_shut_down, "it had leaderships");
    assert!(heartbeat(&handle, 1, epoch, true).await.should_shut_down);

    handle.stop().await.expect("closed");
    assert_ne!(producer_ids(&handle, epoch).await.error_code, 0, "it has stopped");
    handle.stopped().await;

    let handle = start(dir.path(), 2, &[]);
    assert_eq!(handle.image().topics.len(), 1);
    let epoch = register_and_unfence(&handle, 2).await;
    let partition = handle.image().partition("a", 1).cloned().expect("the partition exists");
    assert_eq!((partition.leader, partition.leader_epoch), (1, 2));
    let second = producer_ids(&handle, epoch).await;
    assert_eq!((first.producer_id_start, second.producer_id_start), (0, 1000));
}

#[tokio::test]
async fn concurrent_clients_read_their_own_writes() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path());
    let handle = start(dir.path(), 1, &[]);
    register_and_unfence(&handle, 1).await;

    let clients = (0..200).map(|n| {
        let handle = handle.clone();
        tokio::spawn(async move {
            let name = format!("topic-{n}");
            let response = handle.create_topics(topics(&[&name]), Unlimited).await;
            assert_eq!(response.topics[0].error_code, 0);
            assert!(handle.image().topics.by_name(&name).is_some());
        })
    });
    for client in clients.collect::<Vec<_>>() {
        client.await.expect("the client succeeds");
    }
    assert_eq!(handle.image().topics.len(), 200);

    let mut changes = handle.image_changes();
    assert_eq!(changes.borrow_and_update().topics.len(), 200);
    handle.create_topics(topics(&["one-more"]), Unlimited).await;
    assert!(changes.has_changed().expect("running"));
}

#[tokio::test]
async fn describes_the_quorum() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path());
    let handle = start(dir.path(), 1, &[]);
    register_and_unfence(&handle, 1).await;

    let request = |topic: &str| DescribeQuorumRequest {
        topics: vec![TopicData {
            topic_name: Str::from(topic),
            partitions: vec![PartitionData::default()],
            ..Default::default()
        }],
        ..Default::default()
    };

    let response = handle.describe_quorum(request("__cluster_metadata")).await;
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.error_code, partition.leader_id, partition.leader_epoch), (0, 1, 1));
    let voter = &partition.current_voters[0];
    assert_eq!((voter.replica_id, voter.replica_directory_id), (1, uuid(5)));
    assert_eq!(voter.log_end_offset, partition.high_watermark);
    assert_eq!(response.nodes[0].listeners.len(), 1);

    let other = handle.describe_quorum(request("x")).await;
    assert_eq!(other.topics[0].partitions[0].error_code, ErrorCode::UnknownTopicOrPartition.code());
}

#[tokio::test]
async fn topic_deletion_can_be_disabled() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path());
    let handle = start(dir.path(), 1, &[("delete.topic.enable", "false")]);
    register_and_unfence(&handle, 1).await;
    handle.create_topics(topics(&["a"]), Unlimited).await;

    let delete =
        DeleteTopicsRequest { topic_names: vec!["a".into()], timeout_ms: 5000, ..Default::default() };
    let response = handle.delete_topics(delete, Unlimited).await;
    assert_eq!(response.responses[0].error_code, ErrorCode::TopicDeletionDisabled.code());
    assert_eq!(handle.image().topics.len(), 1);
}

#[tokio::test]
async fn handles_all_requests_from_another_broker() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path());
    let handle = start(dir.path(), 1, &[]);
    let local_epoch = register_and_unfence(&handle, 1).await;

    let other = BrokerRegistration {
        id: 2,
        incarnation_id: uuid(7),
        endpoints: Vec::new(),
        rack: None,
        log_dirs: vec![uuid(8)],
        previous_epoch: -1,
    };
    let request = other.request("4L6g3nShT-eMCtK--X86sw".into());
    let registered = handle.broker_registration(request.clone(), 4).await;
    assert_eq!(registered.error_code, 0);
    let epoch = registered.broker_epoch;

    let wrong_cluster = BrokerRegistrationRequest { cluster_id: "another".into(), ..request };
    let rejected = handle.broker_registration(wrong_cluster, 4).await;
    assert_eq!(rejected.error_code, ErrorCode::InconsistentClusterId.code());

    let response = heartbeat(&handle, 2, epoch, false).await;
    assert_eq!((response.error_code, response.is_fenced, response.is_caught_up), (0, false, true));
    assert!(handle.image().active_broker(2).is_some());
    let response = heartbeat(&handle, 2, epoch - 1, false).await;
    assert_eq!(response.error_code, ErrorCode::StaleBrokerEpoch.code());

    let ids = AllocateProducerIdsRequest { broker_id: 2, broker_epoch: epoch, ..Default::default() };
    let block = handle.allocate_producer_ids(ids).await;
    assert_eq!((block.error_code, block.producer_id_start, block.producer_id_len), (0, 0, 1000));
    assert_eq!(producer_ids(&handle, local_epoch).await.producer_id_start, 1000);

    assert_eq!(handle.elect_leaders(ElectLeadersRequest::default()).await.error_code, 0);
    let empty = AlterPartitionRequest { broker_id: 2, broker_epoch: epoch, ..Default::default() };
    assert_eq!(handle.alter_partition(empty, 3).await.error_code, 0);
    let empty = AlterPartitionReassignmentsRequest::default();
    assert_eq!(handle.alter_partition_reassignments(empty).await.error_code, 0);
    assert!(handle.list_partition_reassignments(&Default::default()).topics.is_empty());
    let empty = AssignReplicasToDirsRequest { broker_id: 2, broker_epoch: epoch, ..Default::default() };
    assert_eq!(handle.assign_replicas_to_dirs(empty).await.error_code, 0);

    let controller = ControllerRegistrationRequest { controller_id: 2, ..Default::default() };
    assert_eq!(handle.controller_registration(controller).await.error_code, 0);
    assert!(handle.image().cluster.controllers.contains_key(&2));

    assert!(
        !handle.fence_dead_broker(2, epoch, 0).await.expect("registered"),
        "it has been in contact since"
    );
    assert!(handle.fence_dead_broker(2, epoch, i64::MAX).await.expect("registered"));
    assert!(handle.image().active_broker(2).is_none());

    let unregister = UnregisterBrokerRequest { broker_id: 2, ..Default::default() };
    assert_eq!(handle.unregister_broker(unregister.clone()).await.error_code, 0);
    let second_response = handle.unregister_broker(unregister).await;
    assert_eq!(second_response.error_code, ErrorCode::BrokerIdNotRegistered.code());
    handle.stop().await.expect("stopped");
}

#[tokio::test]
async fn the_only_node_may_always_stop() {
    let dir = tempfile::tempdir().expect("temporary directory");
    format(dir.path());
    let handle = start(dir.path(), 1, &[]);
    register_and_unfence(&handle, 1).await;

    let decision = handle.request_restart_permit(1, 1).await.expect("running");
    assert!(matches!(decision, permits::PermitDecision::Granted { .. }), "{decision:?}");
    handle.release_restart_permit(1).await.expect("running");
    handle.stop().await.expect("stopped");
}
