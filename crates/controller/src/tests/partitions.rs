//! ISR changes, reassignments, leader elections and log directory assignments.

use ottla_quorum::image::NO_LEADER;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::alter_partition_request::{BrokerState, PartitionData, TopicData};
use ottla_wire::messages::elect_leaders_request::TopicPartitions;
use ottla_wire::messages::{
    AlterConfigsRequest, AlterPartitionReassignmentsRequest, AlterPartitionRequest,
    AssignReplicasToDirsRequest, ElectLeadersRequest, IncrementalAlterConfigsRequest,
    ListPartitionReassignmentsRequest, alter_configs_request, assign_replicas_to_dirs_request,
    incremental_alter_configs_request, list_partition_reassignments_request,
};
use ottla_wire::{ErrorCode, Uuid};

use super::brokers::TestController;
use super::{directory, uuid};
use crate::configs;
use crate::configs::legacy_alter;
use crate::partitions::{alter_partition, directories, elections, reassignment};

fn code(code: i16) -> ErrorCode {
    ErrorCode::try_from(code).expect("a code")
}

/// The leader's AlterPartition request for this ISR, with the current epochs.
fn isr_request(controller: &TestController, n: u8, isr: &[i32]) -> AlterPartitionRequest {
    let partition = controller.image.partition(&format!("t{n}"), 0).expect("exists");
    let member =
        |id: &i32| BrokerState { broker_id: *id, broker_epoch: controller.epoch(*id), ..Default::default() };
    let requested = PartitionData {
        partition_index: 0,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        new_isr_with_epochs: isr.iter().map(member).collect(),
        ..Default::default()
    };
    let topic = TopicData { topic_id: uuid(n), partitions: vec![requested], ..Default::default() };

    AlterPartitionRequest {
        broker_id: partition.leader,
        broker_epoch: controller.epoch(partition.leader),
        topics: vec![topic],
        ..Default::default()
    }
}

/// Handles the request and returns the first partition's error code.
pub(super) fn send_alter_partition(
    controller: &mut TestController,
    request: &AlterPartitionRequest,
) -> ErrorCode {
    let result = controller.decide(|view, _, _| alter_partition::alter_partition(view, request, 3));
    match result {
        Ok(response) => code(response.topics[0].partitions[0].error_code),
        Err(code) => code,
    }
}

pub(super) fn set_isr(controller: &mut TestController, n: u8, isr: &[i32]) -> ErrorCode {
    let request = isr_request(controller, n, isr);
    send_alter_partition(controller, &request)
}

#[test]
fn a_leader_shrinks_and_expands_its_isr() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2, 3]);

    let request = isr_request(&controller, 1, &[1, 3]);
    let response = controller
        .decide(|view, _, _| alter_partition::alter_partition(view, &request, 3))
        .expect("registered");
    let partition = &response.topics[0].partitions[0];
    assert_eq!((partition.leader_id, partition.leader_epoch, partition.partition_epoch), (1, 0, 1));
    assert_eq!(partition.isr, [1, 3]);

    assert_eq!(set_isr(&mut controller, 1, &[1, 3, 2]), ErrorCode::None);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 3, 2], vec![]));

    let offset = controller.next_offset;
    assert_eq!(set_isr(&mut controller, 1, &[1, 3, 2]), ErrorCode::None);
    assert_eq!(controller.next_offset, offset, "nothing changes");
}

#[test]
fn accepts_an_isr_without_broker_epochs_in_version_2() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    let mut request = isr_request(&controller, 1, &[]);
    request.topics[0].partitions[0].new_isr = vec![1];

    let response = controller.decide(|view, _, _| alter_partition::alter_partition(view, &request, 2));
    assert_eq!(response.expect("registered").topics[0].partitions[0].isr, [1]);
}

#[test]
fn rejects_invalid_isr_changes_with_kafkas_error_codes() {
    use ErrorCode as E;
    type Mutation = fn(&mut AlterPartitionRequest);
    let cases: Vec<(Mutation, E)> = vec![
        (|req| req.broker_epoch -= 1, E::StaleBrokerEpoch),
        (|req| req.broker_id = 77, E::StaleBrokerEpoch),
        (|req| req.topics[0].topic_id = uuid(99), E::UnknownTopicId),
        (|req| req.topics[0].topic_id = Uuid::ZERO, E::UnknownTopicId),
        (|req| req.topics[0].partitions[0].partition_index = 1, E::UnknownTopicOrPartition),
        (|req| req.topics[0].partitions[0].leader_epoch += 1, E::NotController),
        (|req| req.topics[0].partitions[0].partition_epoch += 1, E::NotController),
        (|req| req.topics[0].partitions[0].leader_epoch -= 1, E::FencedLeaderEpoch),
        (|req| req.topics[0].partitions[0].partition_epoch -= 1, E::InvalidUpdateVersion),
        (|req| (req.broker_id, req.broker_epoch) = (3, 13), E::InvalidRequest),
        (|req| req.topics[0].partitions[0].new_isr_with_epochs.clear(), E::InvalidRequest),
        (|req| drop(req.topics[0].partitions[0].new_isr_with_epochs.remove(0)), E::InvalidRequest),
        (|req| req.topics[0].partitions[0].new_isr_with_epochs[1].broker_id = 4, E::InvalidRequest),
        (|req| req.topics[0].partitions[0].new_isr_with_epochs[1].broker_id = 2, E::InvalidRequest),
        (|req| req.topics[0].partitions[0].leader_recovery_state = 1, E::InvalidRequest),
        (|req| req.topics[0].partitions[0].leader_recovery_state = 7, E::InvalidRequest),
        (|req| req.topics[0].partitions[0].new_isr_with_epochs[1].broker_epoch -= 1, E::IneligibleReplica),
    ];

    let mut controller = TestController::new(&[1, 2, 3, 4], &[]);
    controller.create_topic(1, &[1, 2, 3]);
    controller.fence(1);
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2, 3], vec![]));

    for (mutate, expected) in cases {
        let mut request = isr_request(&controller, 1, &[2, 3]);
        mutate(&mut request);
        let before = controller.image.clone();
        assert_eq!(send_alter_partition(&mut controller, &request), expected, "{request:?}");
        assert_eq!(controller.image, before);
    }

    assert_eq!(set_isr(&mut controller, 1, &[2, 3, 1]), E::IneligibleReplica, "1 is fenced");
}

#[test]
fn a_delayed_duplicate_of_a_rejected_request_does_not_expand_the_isr() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.fence(2);

    let request = isr_request(&controller, 1, &[1, 2]);
    assert_eq!(send_alter_partition(&mut controller, &request), ErrorCode::IneligibleReplica);

    controller.heartbeat(&controller.heartbeat_request(2)).expect("registered");
    assert_eq!(send_alter_partition(&mut controller, &request), ErrorCode::InvalidUpdateVersion);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![]));
    assert_eq!(set_isr(&mut controller, 1, &[1, 2]), ErrorCode::None, "a new request is accepted");
}

#[test]
fn a_broker_in_controlled_shutdown_cannot_join_an_isr() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[2]);

    let mut stop = controller.heartbeat_request(2);
    stop.want_shut_down = true;
    controller.heartbeat(&stop).expect("registered");
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![]));
    assert_eq!(set_isr(&mut controller, 1, &[1, 2]), ErrorCode::IneligibleReplica);
}

#[test]
fn one_request_changes_a_partition_once() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2, 3]);
    let mut request = isr_request(&controller, 1, &[1, 2]);
    let duplicate = request.topics[0].clone();
    request.topics.push(duplicate);

    let response = controller
        .decide(|view, _, _| alter_partition::alter_partition(view, &request, 3))
        .expect("registered");
    let codes: Vec<_> = response.topics.iter().map(|topic| code(topic.partitions[0].error_code)).collect();
    assert_eq!(codes, [ErrorCode::None, ErrorCode::InvalidUpdateVersion]);
}

#[test]
fn an_unclean_leader_must_recover_before_expanding_the_isr() {
    let mut controller = TestController::new(&[1, 2], &[("unclean.leader.election.enable", "true")]);
    controller.create_topic(1, &[1, 2]);
    assert_eq!(set_isr(&mut controller, 1, &[1]), ErrorCode::None);
    controller.fence(1);
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2], vec![]));

    controller.unfence(1);
    let mut request = isr_request(&controller, 1, &[2, 1]);
    request.topics[0].partitions[0].leader_recovery_state = 1;
    assert_eq!(send_alter_partition(&mut controller, &request), ErrorCode::InvalidRequest);
    assert_eq!(set_isr(&mut controller, 1, &[2, 1]), ErrorCode::None, "it has recovered");
    assert_eq!(controller.image.partition("t1", 0).map(|state| state.leader_recovery_state.value()), Some(0));
}

#[test]
fn clears_the_elr_when_the_isr_reaches_min_isr() {
    let mut controller = TestController::new(&[1, 2, 3], &[("min.insync.replicas", "2")]).with_elr();
    controller.create_topic(1, &[1, 2, 3]);
    assert_eq!(set_isr(&mut controller, 1, &[1]), ErrorCode::None);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![2, 3]));
    assert_eq!(set_isr(&mut controller, 1, &[1, 3]), ErrorCode::None);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 3], vec![]));
}

fn reassign(
    controller: &mut TestController,
    n: u8,
    target: Option<&[i32]>,
    allow_factor_change: bool,
) -> ErrorCode {
    let partition = ReassignablePartition {
        partition_index: 0,
        replicas: target.map(<[i32]>::to_vec),
        ..Default::default()
    };
    let topic =
        ReassignableTopic { name: format!("t{n}").into(), partitions: vec![partition], ..Default::default() };
    let request = AlterPartitionReassignmentsRequest {
        allow_replication_factor_change: allow_factor_change,
        topics: vec![topic],
        ..Default::default()
    };

    let response = controller.decide(|view, _, _| Ok(reassignment::alter_reassignments(view, &request)));
    code(response.expect("decided").responses[0].partitions[0].error_code)
}

/// The partition's replicas, adding replicas and removing replicas.
fn assignment(controller: &TestController, n: u8) -> (Vec<i32>, Vec<i32>, Vec<i32>) {
    let partition = controller.image.partition(&format!("t{n}"), 0).expect("exists");
    (partition.replicas.clone(), partition.adding_replicas.clone(), partition.removing_replicas.clone())
}

#[test]
fn a_reassignment_completes_when_the_adding_replicas_are_in_sync() {
    let mut controller = TestController::new(&[1, 2, 3, 4], &[]);
    controller.create_topic(1, &[1, 2]);

    assert_eq!(reassign(&mut controller, 1, Some(&[3, 4]), false), ErrorCode::None);
    assert_eq!(assignment(&controller, 1), (vec![3, 4, 1, 2], vec![3, 4], vec![1, 2]));
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 2], vec![]));

    assert_eq!(set_isr(&mut controller, 1, &[1, 2, 3]), ErrorCode::None);
    assert_eq!(assignment(&controller, 1).1, [3, 4], "4 is not in sync yet");

    let epoch = controller.image.partition("t1", 0).map(|state| state.leader_epoch);
    assert_eq!(set_isr(&mut controller, 1, &[1, 2, 3, 4]), ErrorCode::NewLeaderElected);
    assert_eq!(assignment(&controller, 1), (vec![3, 4], vec![], vec![]));
    assert_eq!(controller.leader_isr_elr(1), (3, vec![3, 4], vec![]));
    let partition = controller.image.partition("t1", 0).expect("exists").clone();
    assert_eq!(Some(partition.leader_epoch), epoch.map(|epoch| epoch + 1));
    assert_eq!(partition.directories, [directory(3), directory(4)]);
}

#[test]
fn completing_a_reassignment_bumps_the_epoch_of_an_unchanged_leader() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2]);

    assert_eq!(reassign(&mut controller, 1, Some(&[1, 3]), false), ErrorCode::None);
    assert_eq!(set_isr(&mut controller, 1, &[1, 2, 3]), ErrorCode::None);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 3], vec![]));
    assert_eq!(controller.image.partition("t1", 0).map(|state| state.leader_epoch), Some(1));
}

#[test]
fn cancels_a_reassignment_only_if_no_records_are_lost() {
    let mut controller = TestController::new(&[1, 2, 3, 4], &[]);
    controller.create_topic(1, &[1, 2]);
    assert_eq!(reassign(&mut controller, 1, None, false), ErrorCode::NoReassignmentInProgress);

    reassign(&mut controller, 1, Some(&[3, 4]), false);
    set_isr(&mut controller, 1, &[1, 2, 3]);
    assert_eq!(reassign(&mut controller, 1, None, false), ErrorCode::None);
    assert_eq!(assignment(&controller, 1), (vec![1, 2], vec![], vec![]));
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1, 2], vec![]));

    reassign(&mut controller, 1, Some(&[3, 4]), false);
    set_isr(&mut controller, 1, &[1, 3]);
    controller.fence(1);
    assert_eq!(controller.leader_isr_elr(1), (3, vec![3], vec![]));
    assert_eq!(reassign(&mut controller, 1, None, false), ErrorCode::InvalidReplicaAssignment);
    assert_eq!(controller.leader_isr_elr(1), (3, vec![3], vec![]), "only 3 has all records");
}

#[test]
fn a_reassignment_cannot_remove_the_last_elr_member_of_an_offline_partition() {
    let mut controller = TestController::new(&[1, 2, 3, 4], &[]).with_elr();
    controller.create_topic(1, &[1, 2]);
    reassign(&mut controller, 1, Some(&[3, 4]), false);
    set_isr(&mut controller, 1, &[1, 3]);
    controller.fence(1);
    controller.fence(3);
    assert_eq!(controller.leader_isr_elr(1), (NO_LEADER, vec![], vec![3]));

    for target in [Some(&[2, 4][..]), None] {
        assert_eq!(reassign(&mut controller, 1, target, false), ErrorCode::InvalidReplicaAssignment);
    }

    assert_eq!(reassign(&mut controller, 1, Some(&[2, 3]), false), ErrorCode::None);
    controller.unfence(3);
    assert_eq!(controller.leader_isr_elr(1), (3, vec![3], vec![]));
}

#[test]
fn a_new_target_is_computed_against_the_original_replicas() {
    let mut controller = TestController::new(&[1, 2, 3, 4, 5], &[]);
    controller.create_topic(1, &[1, 2]);
    reassign(&mut controller, 1, Some(&[3, 4]), false);

    assert_eq!(reassign(&mut controller, 1, Some(&[3, 5]), false), ErrorCode::None);
    assert_eq!(assignment(&controller, 1), (vec![3, 5, 1, 2], vec![3, 5], vec![1, 2]));
    assert_eq!(reassign(&mut controller, 1, Some(&[1, 2]), false), ErrorCode::None);
    assert_eq!(assignment(&controller, 1), (vec![1, 2], vec![], vec![]), "equivalent to canceling");
}

#[test]
fn the_replication_factor_changes_only_where_that_is_allowed() {
    let mut controller = TestController::new(&[1, 2, 3, 4], &[]);
    controller.create_topic(1, &[1, 2]);
    assert_eq!(reassign(&mut controller, 1, Some(&[1, 2, 3]), false), ErrorCode::InvalidReplicationFactor);
    assert_eq!(reassign(&mut controller, 1, Some(&[1, 2, 3]), true), ErrorCode::None);
    assert_eq!(assignment(&controller, 1), (vec![1, 2, 3], vec![3], vec![]));

    assert_eq!(
        reassign(&mut controller, 1, Some(&[1, 2]), false),
        ErrorCode::InvalidReplicationFactor,
        "the ongoing reassignment has three target replicas"
    );

    set_isr(&mut controller, 1, &[1, 2, 3]);
    assert_eq!(assignment(&controller, 1), (vec![1, 2, 3], vec![], vec![]));

    set_isr(&mut controller, 1, &[1]);
    assert_eq!(reassign(&mut controller, 1, Some(&[1, 2]), true), ErrorCode::None);
    assert_eq!(assignment(&controller, 1).2, [3], "a decrease waits for all target replicas");
    set_isr(&mut controller, 1, &[1, 2]);
    assert_eq!(assignment(&controller, 1), (vec![1, 2], vec![], vec![]));
}

#[test]
fn rejects_invalid_target_replicas() {
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1]);
    for target in [&[][..], &[9], &[1, 1], &[2, 2]] {
        assert_eq!(
            reassign(&mut controller, 1, Some(target), true),
            ErrorCode::InvalidReplicaAssignment,
            "{target:?}"
        );
    }
    assert_eq!(reassign(&mut controller, 7, Some(&[1]), true), ErrorCode::UnknownTopicOrPartition);
}

#[test]
fn lists_ongoing_reassignments() {
    let mut controller = TestController::new(&[1, 2, 3], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[1, 2]);
    reassign(&mut controller, 2, Some(&[1, 3]), false);

    let list = |controller: &TestController, topics: Option<&[&str]>| {
        let topic = |name: &&str| list_partition_reassignments_request::ListPartitionReassignmentsTopics {
            name: (*name).into(),
            partition_indexes: vec![0, 5],
            ..Default::default()
        };
        let topics = topics.map(|names| names.iter().map(topic).collect());
        let request = ListPartitionReassignmentsRequest { topics, ..Default::default() };
        reassignment::list_reassignments(&controller.image, &request).topics
    };

    let all = list(&controller, None);
    assert_eq!(all, list(&controller, Some(&["t1", "t2", "t3"])));
    assert_eq!((all.len(), &*all[0].name), (1, "t2"));
    let ongoing_reassignment = &all[0].partitions[0];
    assert_eq!(ongoing_reassignment.replicas, [1, 3, 2]);
    assert_eq!(
        (&*ongoing_reassignment.adding_replicas, &*ongoing_reassignment.removing_replicas),
        (&[3][..], &[2][..])
    );
}

fn elect(
    controller: &mut TestController,
    election_type: i8,
    topics: Option<&[&str]>,
) -> Vec<(String, i32, ErrorCode)> {
    let topic =
        |name: &&str| TopicPartitions { topic: (*name).into(), partitions: vec![0], ..Default::default() };
    let topic_partitions = topics.map(|names| names.iter().map(topic).collect());
    let request = ElectLeadersRequest { election_type, topic_partitions, ..Default::default() };

    let response = controller.decide(|view, _, _| Ok(elections::elect_leaders(view, &request)));
    let mut results = Vec::new();
    for topic in response.expect("decided").replica_election_results {
        for partition in &topic.partition_result {
            results.push((topic.topic.to_string(), partition.partition_id, code(partition.error_code)));
        }
    }
    results
}

#[test]
fn leaders_are_elected_on_demand() {
    use ErrorCode as E;
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[1, 2]);
    controller.fence(1);
    assert_eq!(elect(&mut controller, 0, Some(&["t1"])), [("t1".into(), 0, E::PreferredLeaderNotAvailable)]);

    controller.restart(1, 9, -1).expect("registered");
    controller.send_heartbeat(1);
    set_isr(&mut controller, 1, &[2, 1]);
    let early = elect(&mut controller, 0, Some(&["t1"]));
    assert_eq!(early, [("t1".into(), 0, E::PreferredLeaderNotAvailable)], "inside the reconnect window");

    controller.now += 11_000;
    assert_eq!(
        elect(&mut controller, 0, Some(&["t1", "t1", "t2", "t9"])),
        [
            ("t1".into(), 0, E::None),
            ("t1".into(), 0, E::None),
            ("t2".into(), 0, E::PreferredLeaderNotAvailable),
            ("t9".into(), 0, E::UnknownTopicOrPartition),
        ]
    );
    assert_eq!(controller.leader_isr_elr(1).0, 1);
    assert_eq!(controller.image.partition("t1", 0).map(|state| state.leader_epoch), Some(2), "elected once");

    assert_eq!(elect(&mut controller, 0, Some(&["t1"])), [("t1".into(), 0, E::ElectionNotNeeded)]);
    assert_eq!(elect(&mut controller, 0, None).len(), 1, "ELECTION_NOT_NEEDED results are omitted");
    assert!(elect(&mut controller, 9, None).is_empty());
}

#[test]
fn a_requested_unclean_election_elects_any_live_replica() {
    use ErrorCode as E;
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.fence(2);
    controller.fence(1);
    assert_eq!(elect(&mut controller, 1, Some(&["t1"])), [("t1".into(), 0, E::EligibleLeadersNotAvailable)]);

    controller.unfence(2);
    assert_eq!(controller.leader_isr_elr(1), (NO_LEADER, vec![1], vec![]));
    assert_eq!(elect(&mut controller, 1, Some(&["t1"])), [("t1".into(), 0, E::None)]);
    assert_eq!(controller.leader_isr_elr(1), (2, vec![2], vec![]));
    assert_eq!(elect(&mut controller, 1, Some(&["t1"])), [("t1".into(), 0, E::ElectionNotNeeded)]);
}

#[test]
fn assigns_replicas_to_directories() {
    use ErrorCode as E;
    let mut controller = TestController::new(&[1, 2], &[]);
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[2]);

    let assign = |controller: &mut TestController, n: u8, index: i32, to: Uuid| {
        let partition =
            assign_replicas_to_dirs_request::PartitionData { partition_index: index, ..Default::default() };
        let topic = assign_replicas_to_dirs_request::TopicData {
            topic_id: uuid(n),
            partitions: vec![partition],
            ..Default::default()
        };
        let directory_data = assign_replicas_to_dirs_request::DirectoryData {
            id: to,
            topics: vec![topic],
            ..Default::default()
        };
        let request = AssignReplicasToDirsRequest {
            broker_id: 1,
            broker_epoch: controller.epoch(1),
            directories: vec![directory_data],
            ..Default::default()
        };

        let response = controller.decide(|view, _, _| directories::assign_replicas(view, &request));
        code(response.expect("registered").directories[0].topics[0].partitions[0].error_code)
    };

    assert_eq!(assign(&mut controller, 9, 0, directory(1)), E::UnknownTopicId);
    assert_eq!(assign(&mut controller, 1, 3, directory(1)), E::UnknownTopicOrPartition);
    assert_eq!(assign(&mut controller, 2, 0, directory(1)), E::NotLeaderOrFollower);
    assert_eq!(assign(&mut controller, 1, 0, directory(1)), E::None);
    assert_eq!(controller.leader_isr_elr(1).0, 1);

    assert_eq!(assign(&mut controller, 1, 0, uuid(88)), E::None);
    let partition = controller.image.partition("t1", 0).expect("exists");
    assert_eq!(partition.directories, [uuid(88), directory(2)]);
    assert_eq!((partition.leader, &*partition.isr), (2, &[2][..]), "that directory is not online");

    controller.create_topic(3, &[1]);
    assert_eq!(assign(&mut controller, 3, 0, uuid(88)), E::None);
    assert_eq!(controller.leader_isr_elr(3).0, -1);
    assert_eq!(assign(&mut controller, 3, 0, directory(1)), E::None);
    assert_eq!(controller.leader_isr_elr(3).0, 1, "the only replica is online again");
}

pub(super) fn set_min_isr(
    controller: &mut TestController,
    kind: i8,
    name: &str,
    value: Option<&str>,
) -> ErrorCode {
    let config = incremental_alter_configs_request::AlterableConfig {
        name: "min.insync.replicas".into(),
        config_operation: i8::from(value.is_none()),
        value: value.map(Into::into),
        ..Default::default()
    };
    let resource = incremental_alter_configs_request::AlterConfigsResource {
        resource_type: kind,
        resource_name: name.into(),
        configs: vec![config],
        ..Default::default()
    };
    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };

    let config = controller.config.clone();
    let response =
        controller.decide(|view, _, _| Ok(configs::incremental_alter_configs(view.image, &request, &config)));
    code(response.expect("decided").responses[0].error_code)
}

#[test]
fn changing_min_isr_clears_the_elr() {
    for elr_enabled in [false, true] {
        let mut controller = TestController::new(&[1, 2], &[("min.insync.replicas", "2")]);
        if elr_enabled {
            controller = controller.with_elr();
        }
        controller.create_topic(1, &[1, 2]);
        controller.create_topic(2, &[1, 2]);
        controller.fence(2);
        let eligible = if elr_enabled { vec![2] } else { vec![] };
        assert_eq!(controller.leader_isr_elr(1).2, eligible);

        assert_eq!(set_min_isr(&mut controller, 2, "t1", Some("1")), ErrorCode::None);
        assert_eq!((controller.leader_isr_elr(1).2, controller.leader_isr_elr(2).2), (vec![], eligible));
        assert_eq!(set_min_isr(&mut controller, 4, "", Some("1")), ErrorCode::None);
        assert!(controller.leader_isr_elr(2).2.is_empty());
    }
}

#[test]
fn an_override_that_equals_the_inherited_min_isr_keeps_the_elr() {
    let mut controller = TestController::new(&[1, 2], &[("min.insync.replicas", "2")]).with_elr();
    controller.create_topic(1, &[1, 2]);
    controller.fence(2);

    for value in [Some("2"), None] {
        assert_eq!(set_min_isr(&mut controller, 2, "t1", value), ErrorCode::None);
        assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![2]), "{value:?}");
    }
}

#[test]
fn a_cluster_wide_change_keeps_the_elr_of_a_topic_with_its_own_min_isr() {
    let mut controller = TestController::new(&[1, 2], &[("min.insync.replicas", "2")]).with_elr();
    controller.create_topic(1, &[1, 2]);
    controller.create_topic(2, &[1, 2]);
    assert_eq!(set_min_isr(&mut controller, 2, "t1", Some("2")), ErrorCode::None);
    controller.fence(2);

    assert_eq!(set_min_isr(&mut controller, 4, "", Some("1")), ErrorCode::None);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![2]));
    assert_eq!(controller.leader_isr_elr(2), (1, vec![1], vec![]));
}

/// With an empty ISR, only the ELR members are known to have all acknowledged records.
#[test]
fn changing_min_isr_keeps_a_clean_candidate_for_an_offline_partition() {
    for (min_isr, eligible) in [("1", vec![1]), ("2", vec![1, 2])] {
        let mut controller = TestController::new(&[1, 2, 3], &[("min.insync.replicas", "2")]).with_elr();
        controller.create_topic(1, &[1, 2]);
        controller.create_topic(2, &[3, 2]);
        controller.fence(2);
        controller.fence(1);
        assert_eq!(controller.leader_isr_elr(1), (NO_LEADER, vec![], vec![1, 2]));

        assert_eq!(set_min_isr(&mut controller, 2, "t1", Some(min_isr)), ErrorCode::None);
        assert_eq!(
            controller.leader_isr_elr(1),
            (NO_LEADER, vec![], eligible.clone()),
            "includes the last leader"
        );

        controller.unfence(1);
        let remaining = eligible.into_iter().filter(|id| *id != 1).collect();
        assert_eq!(controller.leader_isr_elr(1), (1, vec![1], remaining));
    }
}

#[test]
fn min_isr_must_be_cluster_wide_while_elr_is_enabled() {
    let mut controller = TestController::new(&[1], &[]);
    assert_eq!(set_min_isr(&mut controller, 4, "1", Some("1")), ErrorCode::None);

    let mut controller = controller.with_elr();
    assert_eq!(set_min_isr(&mut controller, 4, "1", Some("1")), ErrorCode::InvalidConfig);
    assert_eq!(set_min_isr(&mut controller, 4, "", Some("2")), ErrorCode::None);
    assert_eq!(set_min_isr(&mut controller, 4, "", None), ErrorCode::InvalidConfig);

    let replaced = alter_configs_request::AlterConfigsResource {
        resource_type: 4,
        resource_name: "".into(),
        configs: Vec::new(),
        ..Default::default()
    };
    let request = AlterConfigsRequest { resources: vec![replaced], ..Default::default() };
    let decision = legacy_alter::alter_configs(&controller.image, &request, &controller.config);
    assert_eq!(code(decision.response.responses[0].error_code), ErrorCode::InvalidConfig);
}
