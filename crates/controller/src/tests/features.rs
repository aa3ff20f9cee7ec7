//! UpdateFeatures: rejected updates and their error messages.

use ottla_quorum::MetadataRecord;
use ottla_quorum::features::ELIGIBLE_LEADER_REPLICAS;
use ottla_wire::ErrorCode;
use ottla_wire::messages::UpdateFeaturesRequest;
use ottla_wire::messages::update_features_request::FeatureUpdateKey;
use ottla_wire::records::metadata::FeatureLevelRecord;

use super::brokers::TestController;
use super::registration;
use crate::features::{QuorumInfo, update_features};

const METADATA: &str = "metadata.version";
const UPGRADE: i8 = 1;
const SAFE_DOWNGRADE: i8 = 2;

struct Outcome {
    code: ErrorCode,
    message: String,
    records: Vec<MetadataRecord>,
}

fn controller_at(level: i16) -> TestController {
    let mut controller = TestController::new(&[1], &[]);
    controller.write(&[feature_record(METADATA, level)]);
    controller
}

fn feature_record(name: &str, level: i16) -> MetadataRecord {
    FeatureLevelRecord { name: name.into(), feature_level: level, ..Default::default() }.into()
}

fn quorum_info() -> QuorumInfo {
    QuorumInfo { voters: Vec::new(), upgrade: Ok(()) }
}

fn request_update(
    controller: &TestController,
    updates: &[(&str, i16, i8)],
    validate_only: bool,
    quorum: &QuorumInfo,
) -> Outcome {
    let update = |(feature, level, upgrade_type): &(&str, i16, i8)| FeatureUpdateKey {
        feature: (*feature).into(),
        max_version_level: *level,
        upgrade_type: *upgrade_type,
        ..Default::default()
    };
    let feature_updates = updates.iter().map(update).collect();
    let request = UpdateFeaturesRequest { feature_updates, validate_only, ..Default::default() };

    let decision = update_features(&controller.image, &request, 1, 1, quorum);
    Outcome {
        code: ErrorCode::try_from(decision.response.error_code).expect("a code"),
        message: decision.response.error_message.unwrap_or_default().to_string(),
        records: decision.records,
    }
}

#[test]
fn upgrades_a_feature_only_if_all_nodes_support_the_level() {
    let mut controller = controller_at(25);
    let mut old = registration(2, 1).request("cluster".into());
    old.features.iter_mut().for_each(|feature| feature.max_supported_version = 28);
    controller.register(&old).expect("supports the finalized levels");

    assert_eq!(
        request_update(&controller, &[(METADATA, 28, UPGRADE)], false, &quorum_info()).code,
        ErrorCode::None
    );
    let outcome = request_update(&controller, &[(METADATA, 29, UPGRADE)], false, &quorum_info());
    assert_eq!(outcome.code, ErrorCode::InvalidUpdateVersion);
    assert!(outcome.message.contains("Broker 2 only supports levels 7 to 28."), "{}", outcome.message);
}

#[test]
fn an_unregistered_voter_blocks_upgrades() {
    let controller = controller_at(25);
    let quorum = QuorumInfo { voters: vec![7], ..quorum_info() };
    let outcome = request_update(&controller, &[(METADATA, 26, UPGRADE)], false, &quorum);
    assert_eq!(outcome.code, ErrorCode::InvalidUpdateVersion);
    assert!(outcome.message.contains("Controller 7 has not registered"), "{}", outcome.message);
}

/// Partition records have no ELR fields before 4.0-IV1, so enabling ELR earlier would make them unwritable.
#[test]
fn rejects_an_upgrade_with_an_unmet_dependency() {
    let elr = (ELIGIBLE_LEADER_REPLICAS, 1, UPGRADE);
    for validate_only in [true, false] {
        let outcome = request_update(&controller_at(22), &[elr], validate_only, &quorum_info());
        assert_eq!(outcome.code, ErrorCode::InvalidUpdateVersion);
        assert!(outcome.records.is_empty());
        let reason = "Invalid update version 1 for feature eligible.leader.replicas.version. \
             eligible.leader.replicas.version=1 needs metadata.version=23 (4.0-IV1) or higher, not metadata.version=22 (4.0-IV0).";
        assert!(outcome.message.ends_with(reason), "{}", outcome.message);

        let outcome = request_update(
            &controller_at(22),
            &[elr, (METADATA, 23, UPGRADE)],
            validate_only,
            &quorum_info(),
        );
        assert_eq!(outcome.code, ErrorCode::None, "both at once: {}", outcome.message);
        assert_eq!(outcome.records.is_empty(), validate_only);
    }
    assert_eq!(request_update(&controller_at(23), &[elr], false, &quorum_info()).code, ErrorCode::None);
}

/// Kafka also rejects this, regardless of other features, because earlier versions cannot represent the
/// records of 4.0-IV1.
#[test]
fn rejects_a_downgrade_that_breaks_a_dependency() {
    let mut controller = controller_at(25);
    controller.write(&[feature_record(ELIGIBLE_LEADER_REPLICAS, 1)]);

    let outcome = request_update(&controller, &[(METADATA, 22, SAFE_DOWNGRADE)], false, &quorum_info());
    assert_eq!(outcome.code, ErrorCode::InvalidUpdateVersion);
    assert_eq!(
        request_update(&controller, &[(METADATA, 24, SAFE_DOWNGRADE)], false, &quorum_info()).code,
        ErrorCode::None
    );
}

/// An earlier Ottla release allowed this state. The cluster keeps running with ELR disabled, and must be able
/// to reach a valid state.
#[test]
fn an_existing_unmet_dependency_can_be_fixed_through_either_feature() {
    let mut controller = controller_at(20);
    controller.write(&[feature_record(ELIGIBLE_LEADER_REPLICAS, 1)]);
    assert!(!controller.image.features.is_elr_enabled());

    for update in
        [(METADATA, 21, UPGRADE), (METADATA, 25, UPGRADE), (ELIGIBLE_LEADER_REPLICAS, 0, SAFE_DOWNGRADE)]
    {
        assert_eq!(
            request_update(&controller, &[update], false, &quorum_info()).code,
            ErrorCode::None,
            "{update:?}"
        );
    }
}

#[test]
fn upgrades_kraft_version_only_if_the_voter_set_can_be_written() {
    let controller = controller_at(25);
    let raise = |upgrade, level, kind| {
        let outcome = request_update(
            &controller,
            &[("kraft.version", level, kind)],
            false,
            &QuorumInfo { upgrade, ..quorum_info() },
        );
        assert!(outcome.records.is_empty(), "kraft.version is not a metadata record");
        (outcome.code, outcome.message)
    };

    assert_eq!(raise(Ok(()), 1, UPGRADE).0, ErrorCode::None);
    assert_eq!(raise(Err("x".into()), 0, UPGRADE).0, ErrorCode::None, "nothing changes");

    let (code, message) = raise(Err("controller 3 is down".into()), 1, UPGRADE);
    assert_eq!(code, ErrorCode::InvalidUpdateVersion);
    assert!(
        message.ends_with("Invalid update version 1 for feature kraft.version. controller 3 is down."),
        "{message}"
    );
}
