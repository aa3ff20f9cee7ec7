//! Enabling eligible leader replicas, and the cluster-wide `min.insync.replicas` that they need.

use ottla_quorum::image::{NO_LEADER, resource_type};
use ottla_quorum::min_isr;
use ottla_wire::private_tags::STATIC_MIN_ISR;
use ottla_wire::{ErrorCode, RawTaggedField};

use super::brokers::TestController;
use super::partitions::set_min_isr;
use super::{registration, uuid};
use crate::brokers::static_min_isr;
use crate::partitions::elr;

/// Sends a heartbeat from a broker whose file has this value.
fn report(controller: &mut TestController, id: i32, value: i32) {
    let mut request = controller.heartbeat_request(id);
    request.unknown_tagged_fields.extend(static_min_isr::encode(value));
    controller.heartbeat(&request).expect("registered");
}

fn set(controller: &mut TestController, broker: &str, value: &str) {
    assert_eq!(set_min_isr(controller, resource_type::BROKER, broker, Some(value)), ErrorCode::None);
}

fn enable_elr(mut controller: TestController) -> TestController {
    let in_files = controller.brokers.highest_static_min_isr(&controller.config);
    let records = elr::enable_records(&controller.image, in_files);
    controller.write(&records);
    controller.with_elr()
}

fn cluster_wide(controller: &TestController) -> Option<i32> {
    min_isr::cluster_wide(&controller.image)
}

#[test]
fn enabling_elr_lowers_no_brokers_minimum() {
    for (name, controller_file, broker_file, default, per_broker, expected) in [
        ("nothing is set", "1", 1, None, None, 1),
        ("the controller's file", "2", 1, None, None, 2),
        ("a broker's file", "1", 2, None, None, 2),
        ("a higher override", "2", 2, None, Some("3"), 3),
        ("a lower override", "1", 2, None, Some("1"), 2),
        ("an override above the cluster-wide value", "1", 1, Some("2"), Some("3"), 3),
        ("an administrator has lowered it", "2", 2, Some("1"), None, 1),
    ] {
        let mut controller = TestController::new(&[1, 2], &[("min.insync.replicas", controller_file)]);
        report(&mut controller, 2, broker_file);
        assert_eq!(cluster_wide(&controller), None, "without ELR, each broker uses its file");
        if let Some(value) = default {
            set(&mut controller, "", value);
        }
        if let Some(value) = per_broker {
            set(&mut controller, "1", value);
        }

        let controller = enable_elr(controller);
        assert_eq!(cluster_wide(&controller), Some(expected), "{name}");
        assert!(controller.image.configs.broker(1).is_empty(), "{name}");
        assert!(elr::enable_records(&controller.image, 9).is_empty(), "{name}");
    }
}

#[test]
fn a_broker_that_joins_later_raises_a_derived_minimum_while_it_is_fenced() {
    let mut controller = enable_elr(TestController::new(&[1], &[]));
    controller.restart(2, 1, -1).expect("a new broker");

    let mut request = controller.heartbeat_request(2);
    request.want_fence = true;
    request.unknown_tagged_fields.extend(static_min_isr::encode(2));
    assert!(controller.heartbeat(&request).expect("registered").is_fenced);
    assert_eq!(cluster_wide(&controller), Some(2));

    let offset = controller.next_offset;
    report(&mut controller, 1, 1);
    report(&mut controller, 1, 2);
    assert_eq!(controller.next_offset, offset, "a file lowers nothing");
    report(&mut controller, 1, 3);
    assert_eq!(cluster_wide(&controller), Some(3));
}

#[test]
fn no_file_overrides_an_administrator() {
    for chosen in [1, 2] {
        let mut controller = enable_elr(TestController::new(&[1], &[("min.insync.replicas", "2")]));
        set(&mut controller, "", &chosen.to_string());
        report(&mut controller, 1, 3);
        assert_eq!(cluster_wide(&controller), Some(chosen));
    }
}

#[test]
fn a_change_through_another_implementations_controller_is_an_administrators() {
    let mut controller = enable_elr(TestController::new(&[1], &[("min.insync.replicas", "2")]));
    controller.write(&[min_isr::record(ottla_quorum::image::ConfigResource::default_broker(), Some(1))]);
    report(&mut controller, 1, 2);
    assert_eq!(cluster_wide(&controller), Some(1));
}

#[test]
fn an_invalid_report_changes_nothing() {
    let mut controller = enable_elr(TestController::new(&[1], &[]));
    for data in [&[][..], &[0, 0, 2], &[0xff; 4]] {
        let mut request = controller.heartbeat_request(1);
        request
            .unknown_tagged_fields
            .push(RawTaggedField { tag: STATIC_MIN_ISR, data: data.to_vec().into() });
        controller.heartbeat(&request).expect("registered");
        assert_eq!(cluster_wide(&controller), Some(1));
    }
}

#[test]
fn only_another_value_clears_the_elr() {
    let mut controller = enable_elr(TestController::new(&[1, 2], &[("min.insync.replicas", "2")]));
    controller.create_topic(1, &[1, 2]);
    controller.fence(2);

    set(&mut controller, "", "2");
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![2]));
}

#[test]
fn a_partition_that_was_offline_when_elr_was_enabled_survives_an_unclean_restart() {
    let mut controller = TestController::new(&[1], &[]);
    controller.create_topic(1, &[1]);
    controller.fence(1);

    let mut controller = enable_elr(controller);
    controller.restart(1, 2, -1).expect("its session has ended");
    controller.unfence(1);
    assert_eq!(controller.leader_isr_elr(1), (1, vec![1], vec![]));
}

#[test]
fn a_replica_whose_directory_was_removed_is_not_eligible_after_a_clean_shutdown() {
    for is_removed in [false, true] {
        let mut controller = enable_elr(TestController::new(&[1, 2], &[("min.insync.replicas", "2")]));
        controller.create_topic(1, &[1, 2]);
        controller.fence(2);
        controller.fence(1);

        let mut broker = registration(2, 2);
        broker.previous_epoch = controller.epoch(2);
        if is_removed {
            broker.log_dirs = vec![uuid(77)];
        }
        let request = broker.request(controller.image.cluster_id.clone());
        controller.register(&request).expect("its session has ended");
        controller.unfence(2);

        let expected = if is_removed { (NO_LEADER, vec![], vec![1]) } else { (2, vec![2], vec![1]) };
        assert_eq!(controller.leader_isr_elr(1), expected);
    }
}
