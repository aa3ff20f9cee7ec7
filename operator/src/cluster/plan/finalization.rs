//! Decides when to finalize `metadata.version` and the [`FEATURES`]. Finalizing prevents a rollback to an
//! older release, so all nodes first run the new release for a while.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use ottla_api::names;
use ottla_api::reasons::{
    Reason,
    events::{
        ELIGIBLE_LEADER_REPLICAS_VERSION_RAISED, GROUP_VERSION_RAISED, SHARE_VERSION_RAISED,
        STREAMS_VERSION_RAISED, TRANSACTION_VERSION_RAISED,
    },
};
use ottla_api::rollout::{FinalizationStatus, Rollout};
use ottla_quorum::{
    MetadataImage, MetadataVersion,
    features::{
        ELIGIBLE_LEADER_REPLICAS, GROUP_VERSION, SHARE_VERSION, STREAMS_VERSION, TRANSACTION_VERSION,
    },
    image::FeatureRange,
};
use std::time::Duration;

/// A feature that is finalized together with `metadata.version`.
#[derive(Debug)]
pub struct Feature {
    /// The feature's name in Kafka.
    pub name: &'static str,
    /// The reason of the event that reports the upgrade.
    pub reason: Reason,
    /// The highest level that the operator requests, even if the nodes support more.
    max_level: i16,
    /// The status field for the target level.
    field: fn(&mut FinalizationStatus) -> &mut Option<i32>,
}

/// In upgrade order. Other features are left unchanged, because level 0 may be a deliberate choice.
pub const FEATURES: [Feature; 5] = [
    Feature {
        name: TRANSACTION_VERSION,
        reason: TRANSACTION_VERSION_RAISED,
        max_level: 2,
        field: |status| &mut status.transaction_version,
    },
    Feature {
        name: GROUP_VERSION,
        reason: GROUP_VERSION_RAISED,
        max_level: 1,
        field: |status| &mut status.group_version,
    },
    Feature {
        name: SHARE_VERSION,
        reason: SHARE_VERSION_RAISED,
        max_level: 2,
        field: |status| &mut status.share_version,
    },
    Feature {
        name: STREAMS_VERSION,
        reason: STREAMS_VERSION_RAISED,
        max_level: 1,
        field: |status| &mut status.streams_version,
    },
    Feature {
        name: ELIGIBLE_LEADER_REPLICAS,
        reason: ELIGIBLE_LEADER_REPLICAS_VERSION_RAISED,
        max_level: 1,
        field: |status| &mut status.eligible_leader_replicas_version,
    },
];

/// The feature levels that a cluster can be upgraded to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TargetLevels {
    /// The target `metadata.version`.
    pub metadata: MetadataVersion,
    /// Whether the target is above the current version.
    pub is_metadata_newer: bool,
    /// The target level of each of the [`FEATURES`], if it is above the current level.
    features: [Option<i16>; FEATURES.len()],
}

impl TargetLevels {
    /// The features to upgrade, with their target levels.
    pub fn feature_upgrades(self) -> impl Iterator<Item = (Feature, i16)> {
        FEATURES.into_iter().zip(self.features).filter_map(|(feature, level)| Some((feature, level?)))
    }

    /// Whether the status has announced all these levels. It may also list features that were upgraded since.
    fn are_announced_in(self, mut status: FinalizationStatus) -> bool {
        status.metadata_version == self.metadata.to_string()
            && self
                .feature_upgrades()
                .all(|(feature, level)| *(feature.field)(&mut status) >= Some(level.into()))
    }
}

/// The highest levels supported by every node and by this operator, which also reads the metadata log.
/// Returns `None` if they are already finalized. `withholds_elr` leaves out eligible leader replicas.
pub fn available_upgrade(image: &MetadataImage, withholds_elr: bool) -> Option<TargetLevels> {
    let current = image.features.metadata_version()?;
    let metadata = max_common_level(image, MetadataVersion::FEATURE).min(MetadataVersion::LATEST.level());
    let newer = MetadataVersion::from_level(metadata).filter(|level| *level > current);
    let features = FEATURES.map(|Feature { name, max_level, .. }| {
        if withholds_elr && name == ELIGIBLE_LEADER_REPLICAS {
            return None;
        }
        Some(max_common_level(image, name).min(max_level)).filter(|level| *level > image.features.level(name))
    });

    let levels =
        TargetLevels { metadata: newer.unwrap_or(current), is_metadata_newer: newer.is_some(), features };
    (newer.is_some() || features.iter().any(Option::is_some)).then_some(levels)
}

/// Whether a pod runs a broker that announces eligible leader replicas, but can then lead with an empty log
/// after its volume is replaced. Only the image's tag tells.
pub fn runs_unsafe_elr(pods: &[Pod]) -> bool {
    let containers = pods.iter().filter_map(|pod| pod.spec.as_ref()).flat_map(|spec| &spec.containers);
    containers
        .filter(|container| container.name == names::BROKER_CONTAINER)
        .any(|container| container.image.as_deref().is_some_and(|image| image.contains(":0.3.")))
}

/// A node that does not list a feature supports only level 0.
fn max_common_level(image: &MetadataImage, feature: &str) -> i16 {
    let max_level = |features: &[FeatureRange]| {
        features.iter().find(|range| &*range.name == feature).map_or(0, |range| range.max)
    };
    let brokers = image.cluster.brokers.values().map(|broker| max_level(&broker.features));
    let controllers = image.cluster.controllers.values().map(|controller| max_level(&controller.features));
    brokers.chain(controllers).min().unwrap_or(0)
}

/// Returns the status, which says since when the upgrade has been possible and when it is due, and the time
/// remaining. That is `None` if the user has disabled finalization.
pub fn plan(
    levels: TargetLevels,
    rollout: &Rollout,
    previous: Option<&FinalizationStatus>,
    now: Timestamp,
) -> (FinalizationStatus, Option<Duration>) {
    let since = previous
        .filter(|&status| levels.are_announced_in(status.clone()))
        .map_or(now, |status| status.since.0);
    let at = rollout.finalize_after().and_then(|after| since.checked_add(after).ok());
    let wait = at.map(|at| Duration::try_from(at.duration_since(now)).unwrap_or_default());

    let mut status = FinalizationStatus {
        metadata_version: levels.metadata.to_string(),
        transaction_version: None,
        group_version: None,
        share_version: None,
        streams_version: None,
        eligible_leader_replicas_version: None,
        since: Time(since),
        at: at.map(Time),
    };
    for (feature, level) in levels.feature_upgrades() {
        *(feature.field)(&mut status) = Some(level.into());
    }
    (status, wait)
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_quorum::MetadataRecord;
    use ottla_wire::records::metadata::{
        FeatureLevelRecord, RegisterBrokerRecord, RegisterControllerRecord, register_broker_record,
        register_controller_record,
    };
    use serde_json::json;

    fn image(brokers: &[i16], controllers: &[i16], finalized: i16) -> MetadataImage {
        with_feature(MetadataImage::default(), MetadataVersion::FEATURE, brokers, controllers, finalized)
    }

    fn metadata_upgrade(metadata: MetadataVersion) -> TargetLevels {
        TargetLevels { metadata, is_metadata_newer: true, features: Default::default() }
    }

    /// Registers brokers and controllers with these maximum levels of a feature, and sets its finalized
    /// level.
    fn with_feature(
        image: MetadataImage,
        feature: &'static str,
        brokers: &[i16],
        controllers: &[i16],
        finalized: i16,
    ) -> MetadataImage {
        let name = || feature.into();
        let broker = |(id, max): (i32, &i16)| {
            let feature = register_broker_record::BrokerFeature {
                name: name(),
                min_supported_version: 0,
                max_supported_version: *max,
                ..Default::default()
            };
            let record =
                RegisterBrokerRecord { broker_id: id, features: vec![feature], ..Default::default() };
            MetadataRecord::RegisterBroker(record)
        };
        let controller = |(id, max): (i32, &i16)| {
            let feature = register_controller_record::ControllerFeature {
                name: name(),
                min_supported_version: 0,
                max_supported_version: *max,
                ..Default::default()
            };
            let record =
                RegisterControllerRecord { controller_id: id, features: vec![feature], ..Default::default() };
            MetadataRecord::RegisterController(record)
        };

        let level = FeatureLevelRecord { name: name(), feature_level: finalized, ..Default::default() };
        let records = [MetadataRecord::FeatureLevel(level)].into_iter();
        let records =
            records.chain((0..).zip(brokers).map(broker)).chain((0..).zip(controllers).map(controller));
        records.fold(image, |mut image, record| {
            image.apply(&record).unwrap();
            image
        })
    }

    #[test]
    fn a_level_is_available_once_every_node_supports_it() {
        let level = |image| available_upgrade(&image, false).map(|levels| levels.metadata.level());
        assert_eq!(level(image(&[30, 30], &[30], 29)), Some(30));
        assert_eq!(level(image(&[30, 28], &[30], 27)), Some(28));
        assert_eq!(level(image(&[30, 30], &[29], 29)), None);
        assert_eq!(level(image(&[30], &[], 30)), None);
        let latest = MetadataVersion::LATEST.level();
        assert_eq!(level(image(&[99], &[99], latest)), None, "this operator does not support it");
    }

    #[test]
    fn features_are_upgraded_independently_of_the_metadata_version() {
        for (name, field, max_level) in [
            (TRANSACTION_VERSION, "transactionVersion", 2),
            (GROUP_VERSION, "groupVersion", 1),
            (SHARE_VERSION, "shareVersion", 2),
            (STREAMS_VERSION, "streamsVersion", 1),
            (ELIGIBLE_LEADER_REPLICAS, "eligibleLeaderReplicasVersion", 1),
        ] {
            let levels = |brokers: &[i16], controllers: &[i16], finalized| {
                available_upgrade(
                    &with_feature(image(&[], &[], 30), name, brokers, controllers, finalized),
                    false,
                )
            };

            let target_levels = levels(&[max_level, max_level], &[max_level], max_level - 1).unwrap();
            assert!(!target_levels.is_metadata_newer);
            assert_eq!(
                Vec::from_iter(
                    target_levels.feature_upgrades().map(|(feature, level)| (feature.name, level))
                ),
                [(name, max_level)]
            );
            let status = json!(plan(target_levels, &Rollout::default(), None, Timestamp::UNIX_EPOCH).0);
            assert_eq!(status[field], max_level, "{status}");

            assert_eq!(
                levels(&[9], &[9], 0),
                Some(target_levels),
                "this operator supports no higher level of {name}"
            );
            assert_eq!(levels(&[max_level, 0], &[max_level], 0), None);
            assert_eq!(levels(&[max_level, max_level], &[0], 0), None);
            assert_eq!(levels(&[max_level], &[max_level], max_level), None);
        }

        assert_eq!(
            available_upgrade(&image(&[30], &[30], 30), false),
            None,
            "an older release does not name the features"
        );
    }

    #[test]
    fn ephemeral_brokers_get_every_feature_but_eligible_leader_replicas() {
        let upgrade = |name| available_upgrade(&with_feature(image(&[], &[], 30), name, &[1], &[1], 0), true);
        assert!(upgrade(GROUP_VERSION).is_some());
        assert_eq!(upgrade(ELIGIBLE_LEADER_REPLICAS), None);
    }

    #[test]
    fn one_broker_of_the_last_release_withholds_eligible_leader_replicas() {
        let pod = |container: &str, image: &str| -> Pod {
            serde_json::from_value(json!({"spec": {"containers": [{"name": container, "image": image}]}}))
                .unwrap()
        };
        let upgraded = pod(names::BROKER_CONTAINER, "registry.example:5000/ottla-broker:0.4.0");

        assert!(!runs_unsafe_elr(&[upgraded.clone(), pod("sidecar", "proxy:0.3.0")]));
        assert!(runs_unsafe_elr(&[upgraded, pod(names::BROKER_CONTAINER, "ottla-broker:0.3.0@sha256:00")]));
    }

    #[test]
    fn a_release_with_a_new_feature_restarts_the_delay() {
        let now: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
        let later = now + jiff::SignedDuration::from_hours(23);
        let wait = |levels, previous| plan(levels, &Rollout::default(), Some(previous), later).1;
        let before = TargetLevels {
            features: [Some(2), Some(1), None, None, None],
            ..metadata_upgrade(MetadataVersion::LATEST)
        };
        let all = TargetLevels { features: [Some(2), Some(1), Some(2), Some(1), Some(1)], ..before };
        let [without, with] = [before, all].map(|levels| plan(levels, &Rollout::default(), None, now).0);

        assert_eq!(wait(all, &without), Some(Duration::from_hours(24)));
        let rest =
            TargetLevels { is_metadata_newer: false, features: [None, None, None, Some(1), Some(1)], ..all };
        assert_eq!(wait(rest, &with), Some(Duration::from_hours(1)), "the earlier features are finalized");
    }

    #[test]
    fn the_delay_starts_when_the_upgrade_first_becomes_possible() {
        let now: Timestamp = "2026-03-01T12:00:00Z".parse().unwrap();
        let later = |hours| now + jiff::SignedDuration::from_hours(hours);
        let rollout = |after| serde_json::from_value::<Rollout>(json!({ "finalizeAfter": after })).unwrap();
        let newest = metadata_upgrade(MetadataVersion::LATEST);

        let (status, wait) = plan(newest, &Rollout::default(), None, now);
        assert_eq!((status.since.0, wait), (now, Some(Duration::from_hours(24))));
        assert_eq!(plan(newest, &Rollout::default(), Some(&status), later(25)).1, Some(Duration::ZERO));
        assert_eq!(plan(newest, &rollout("30h"), Some(&status), later(25)).1, Some(Duration::from_hours(5)));

        let (disabled_status, wait) = plan(newest, &rollout("never"), Some(&status), later(99));
        assert_eq!((disabled_status.since.0, disabled_status.at, wait), (now, None, None));

        let older = metadata_upgrade(MetadataVersion::from_level(29).unwrap());
        assert_eq!(plan(older, &Rollout::default(), Some(&status), later(9)).0.since.0, later(9));
    }
}
