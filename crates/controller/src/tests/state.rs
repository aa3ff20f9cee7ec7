//! The controller with a real log on a fault-injecting disk, and a manual clock.

use std::path::Path;
use std::sync::Arc;

use ottla_config::Config;
use ottla_log::testing::FaultyDisk;
use ottla_quorum::bootstrap::{self, Bootstrap};
use ottla_quorum::voters::VoterEndpoint;
use ottla_quorum::{Now, Outbound, Quorum, QuorumError, QuorumRequest, VersionedRecord, Voter, VoterSet};
use ottla_security::InterNodeSettings;
use ottla_wire::Uuid;
use ottla_wire::messages::BrokerHeartbeatRequest;
use ottla_wire::records::metadata::{FeatureLevelRecord, PartitionRecord, TopicRecord};

use super::{directory, registration};
use crate::brokers::{heartbeat, registration};
use crate::state::{Controller, Job};
use crate::{ControllerError, ControllerIdentity, ControllerResult, ControllerSettings};

const DIRECTORY: Uuid = Uuid::from_bytes([5; 16]);

fn controller(root: &Path) -> (FaultyDisk, Controller) {
    controller_with_voters(root, &VoterSet::single(Voter::standalone(1, DIRECTORY, Vec::new())))
}

fn controller_with_voters(root: &Path, voters: &VoterSet) -> (FaultyDisk, Controller) {
    let disk = FaultyDisk::new(root).expect("a disk");
    bootstrap::write(&disk, root, &Bootstrap::default(), 0).expect("written");
    bootstrap::write_initial_voters(&disk, root, voters, 0).expect("written");

    let log_dir = root.to_str().expect("a UTF-8 path");
    let config = Arc::new(Config::from_overrides(&[("log.dirs", log_dir)]).expect("valid"));
    let incarnation_id = Uuid::from_bytes([1; 16]);
    let identity = ControllerIdentity { cluster_id: "c".into(), directory_id: DIRECTORY, incarnation_id };
    let settings = ControllerSettings { config, identity, links: InterNodeSettings::default() };

    let quorum = Quorum::open(settings.quorum(), Arc::new(disk.clone()), Now::at(0)).expect("opened");
    (disk, Controller::new(quorum, settings, Now::at(0)).expect("it leads"))
}

fn run(controller: &mut Controller, now: i64, job: impl FnOnce(&mut Controller) + Send + 'static) {
    let job: Job = Box::new(|controller| {
        job(controller);
        None
    });
    controller.run(job, Now::at(now));
    controller.tick(Now::at(now)).expect("no fatal error");
}

#[test]
fn retries_fencing_once_a_full_disk_has_space() {
    let root = tempfile::tempdir().expect("a directory");
    let (disk, mut controller) = controller(root.path());
    run(&mut controller, 1, |controller| {
        start_broker(controller, 2, 1);
    });
    let is_active = |controller: &Controller| controller.image().active_broker(2).is_some();
    assert!(is_active(&controller));

    disk.set_space_left(Some(0));
    let mut now = 1;
    while now < 20_000 {
        now += 250;
        run(&mut controller, now, |_| ());
    }
    assert!(is_active(&controller), "nothing can be written");

    disk.set_space_left(None);
    run(&mut controller, now + 250, |_| ());
    assert!(!is_active(&controller));
}

/// While the disk hangs or the thread is not scheduled, the node cannot receive messages.
#[test]
fn a_stall_does_not_trigger_an_election() {
    let endpoints = || vec![VoterEndpoint { name: "CONTROLLER".into(), host: "h".into(), port: 9093 }];
    let other = Voter::standalone(2, Uuid::from_bytes([6; 16]), endpoints());
    let voters = VoterSet::single(Voter::standalone(1, DIRECTORY, endpoints())).with(other);

    let starts_election = |stall_ms: i64, ticks: &[i64]| {
        let root = tempfile::tempdir().expect("a directory");
        let (_disk, mut controller) = controller_with_voters(root.path(), &voters);
        controller.record_stall(stall_ms);
        for now in ticks {
            controller.tick(Now::at(*now)).expect("no fatal error");
        }

        assert!(controller.next_deadline() > ticks.last().copied().unwrap_or_default());
        controller
            .take_outbound()
            .iter()
            .any(|outbound| matches!(outbound, Outbound::Request { request: QuorumRequest::Vote(_), .. }))
    };

    assert!(starts_election(0, &[10_000]), "the election timeout has expired");
    assert!(!starts_election(10_000, &[10_000]), "the stall does not count");
    assert!(starts_election(10_000, &[15_000]), "time after the stall counts");
}

/// A partition with an ELR, which 4.0-IV0 cannot represent but an earlier release could still write. Later
/// changes to this partition fail to encode.
fn partition_with_unsupported_elr(leader: i32, n: u8) -> [VersionedRecord; 2] {
    let topic_id = Uuid::from_bytes([n; 16]);
    let topic = TopicRecord { name: format!("t{n}").into(), topic_id, ..Default::default() };
    let partition = PartitionRecord {
        topic_id,
        replicas: vec![leader, 9],
        isr: vec![leader],
        leader,
        eligible_leader_replicas: Some(vec![9]),
        directories: vec![directory(leader), directory(9)],
        ..Default::default()
    };
    [
        VersionedRecord { record: topic.into(), version: 0 },
        VersionedRecord { record: partition.into(), version: 2 },
    ]
}

fn start_broker(controller: &mut Controller, id: i32, now: i64) -> i64 {
    let incarnation = u8::try_from(id).expect("small");
    let epoch =
        controller.register(&registration(id, incarnation).request("c".into()), 4).expect("registered");
    send_heartbeat(controller, id, epoch, now).expect("unfenced");
    epoch
}

fn send_heartbeat(controller: &mut Controller, id: i32, epoch: i64, now: i64) -> Result<(), ControllerError> {
    let request = BrokerHeartbeatRequest {
        broker_id: id,
        broker_epoch: epoch,
        current_metadata_offset: i64::MAX,
        ..Default::default()
    };
    controller
        .decide_and_write(|view, brokers, next| heartbeat::heartbeat(view, brokers, &request, next, now))
        .map(drop)
}

#[test]
fn an_unwritable_record_fails_its_request_without_stopping_the_controller() {
    let root = tempfile::tempdir().expect("a directory");
    let (_disk, mut controller) = controller(root.path());
    run(&mut controller, 1, |controller| {
        let epochs = [2, 3].map(|id| start_broker(controller, id, 1));
        let level =
            FeatureLevelRecord { name: "metadata.version".into(), feature_level: 22, ..Default::default() };
        controller.write(ControllerResult { records: vec![level.into()], response: () }).expect("written");
        controller.quorum.append(&partition_with_unsupported_elr(2, 1), 1).expect("written");

        // Fencing through a request.
        let fenced = controller.decide_and_write(|view, brokers, _| {
            brokers.end_session(2);
            registration::fence_broker(view, 2, epochs[0])
        });
        assert!(matches!(fenced, Err(ControllerError::Quorum(QuorumError::Record(_)))), "{fenced:?}");
        assert!(controller.brokers.had_contact_since(2, epochs[0], 1), "the session is restored");
    });

    // Fencing through session expiry: neither broker sends heartbeats.
    let is_active = |controller: &Controller, id: i32| controller.image().active_broker(id).is_some();
    for now in (250..20_000).step_by(250) {
        run(&mut controller, now, |_| ());
    }
    assert!(is_active(&controller, 2), "the records to fence 2 cannot be written");
    assert!(!is_active(&controller, 3), "broker 3 is fenced regardless");

    run(&mut controller, 20_000, |controller| {
        start_broker(controller, 4, 20_000);
    });
    assert!(is_active(&controller, 4), "other requests still succeed");
}
