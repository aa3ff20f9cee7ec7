//! Finalizes `metadata.version` and the [`finalization::FEATURES`] when they are due.

use crate::{
    clock,
    cluster::{
        plan::finalization::{self, TargetLevels},
        spec::ValidatedCluster,
    },
    context::Context,
};
use k8s_openapi::api::core::v1::Pod;
use ottla_api::{
    reasons::{Reason, events::METADATA_VERSION_RAISED},
    rollout::FinalizationStatus,
};
use ottla_quorum::MetadataVersion;
use std::time::Duration;

/// The pending and the completed feature upgrades.
#[derive(Debug, Default, PartialEq)]
pub struct Finalization {
    /// The levels that are not finalized yet, or `None` if all are up to date.
    pub status: Option<FinalizationStatus>,
    /// The time until they are due.
    pub wait: Option<Duration>,
    /// The event reason and message for each level that was just finalized.
    pub events: Vec<(Reason, String)>,
}

/// Finalizes the levels that are due if `is_settled`, which means that all nodes are ready and none is about
/// to change. `previous` comes from the status.
pub async fn reconcile(
    cluster: &ValidatedCluster,
    pods: &[Pod],
    previous: Option<&FinalizationStatus>,
    is_settled: bool,
    context: &Context,
) -> Finalization {
    let Some(image) = context.metadata.image(&cluster.key()) else {
        return Finalization { status: previous.cloned(), ..Finalization::default() };
    };

    // Every new pod of an ephemeral broker starts empty, so a stopped replica is never worth waiting for.
    let withholds_elr = cluster.has_ephemeral_brokers() || finalization::runs_unsafe_elr(pods);
    let Some(levels) = finalization::available_upgrade(&image, withholds_elr) else {
        return Finalization::default();
    };

    let (status, wait) = finalization::plan(levels, &cluster.rollout, previous, clock::now());
    if wait != Some(Duration::ZERO) || !is_settled {
        return Finalization {
            status: Some(status),
            wait: wait.filter(|wait| !wait.is_zero()),
            events: Vec::new(),
        };
    }

    let mut events = Vec::new();
    for (feature, level, name, reason) in feature_upgrades(levels) {
        if let Err(error) = context.kafka.any_broker(&cluster.key()).upgrade_feature(feature, level).await {
            tracing::warn!(
                cluster = cluster.name, feature, level, %error,
                "failed to finalize a feature version; retrying at the next reconciliation"
            );
            return Finalization { status: Some(status), wait: None, events };
        }

        events.push((
            reason,
            format!(
                "finalized {feature} at {name}; rollback to a release that does not support this version \
                 is no longer possible"
            ),
        ));
    }

    Finalization { events, ..Finalization::default() }
}

/// Feature, level, the level's name and the event's reason. The metadata comes first: other features may
/// depend on it.
fn feature_upgrades(levels: TargetLevels) -> Vec<(&'static str, i16, String, Reason)> {
    let metadata = levels.is_metadata_newer.then_some(levels.metadata);
    let metadata = metadata.map(|version| {
        (MetadataVersion::FEATURE, version.level(), version.to_string(), METADATA_VERSION_RAISED)
    });
    let others = levels
        .feature_upgrades()
        .map(|(feature, level)| (feature.name, level, level.to_string(), feature.reason));
    metadata.into_iter().chain(others).collect()
}
