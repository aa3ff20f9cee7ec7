//! UpdateFeatures: validates the levels to finalize (KIP-584, KIP-778, KIP-1022). `kraft.version` (KIP-853)
//! is not a metadata record: the quorum writes it together with its voters.

use ottla_quorum::image::{FeatureRange, MetadataImage};
use ottla_quorum::{KRaftVersion, MetadataRecord, MetadataVersion, dependencies, features};
use ottla_wire::messages::update_features_request::FeatureUpdateKey;
use ottla_wire::messages::update_features_response::UpdatableFeatureResult;
use ottla_wire::messages::{UpdateFeaturesRequest, UpdateFeaturesResponse};
use ottla_wire::records::metadata::FeatureLevelRecord;
use ottla_wire::{ErrorCode, Str};

use crate::partitions::elr;
use crate::state::Controller;
use crate::{ApiError, ControllerError, ControllerResult};

/// The quorum state needed to validate a feature update.
#[derive(Debug)]
pub(crate) struct QuorumInfo {
    /// The node IDs of the voters.
    pub(crate) voters: Vec<i32>,
    /// `Ok` if the voter set can be written to the log, as upgrading `kraft.version` requires. Otherwise the
    /// reason why it cannot.
    pub(crate) upgrade: Result<(), String>,
}

/// The kind of level change that the client allows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum UpgradeType {
    Upgrade,
    SafeDowngrade,
    UnsafeDowngrade,
    Unknown,
}

/// Finalizes all levels in the request, or none. `static_min_isr` is the highest `min.insync.replicas` in a
/// node's file.
pub(crate) fn update_features(
    image: &MetadataImage,
    request: &UpdateFeaturesRequest,
    version: i16,
    static_min_isr: i32,
    quorum_info: &QuorumInfo,
) -> ControllerResult<UpdateFeaturesResponse> {
    let mut records = Vec::new();
    let elr = |update: &&FeatureUpdateKey| &*update.feature == features::ELIGIBLE_LEADER_REPLICAS;
    if request.feature_updates.iter().find(elr).is_some_and(|update| update.max_version_level > 0) {
        records.extend(elr::enable_records(image, static_min_isr));
    }

    let validation = request.feature_updates.iter().try_for_each(|update| {
        records.extend(check_update(image, update, upgrade_type(update, version), quorum_info)?);
        Ok(())
    });
    if let Err(error) = validation.and_then(|()| check_dependencies(image, &request.feature_updates)) {
        let message = format!(
            "The update failed for all features since the following feature had an error: {}",
            error.message
        );
        return ControllerResult::without_records(error_response(&ApiError::new(error.code, message)));
    }

    if request.validate_only {
        records.clear();
    }

    let result = |update: &FeatureUpdateKey| UpdatableFeatureResult {
        feature: update.feature.clone(),
        // Kafka's text for success.
        error_message: Some(Str::from_static("NONE")),
        ..Default::default()
    };
    let results = if version < 2 { request.feature_updates.iter().map(result).collect() } else { Vec::new() };
    ControllerResult {
        records,
        response: UpdateFeaturesResponse { results, error_message: None, ..Default::default() },
    }
}

/// Builds a response with a top-level error.
pub fn error_response(error: &ApiError) -> UpdateFeaturesResponse {
    UpdateFeaturesResponse {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    }
}

fn upgrade_type(update: &FeatureUpdateKey, version: i16) -> UpgradeType {
    match (version, update.upgrade_type) {
        (0, _) if update.allow_downgrade => UpgradeType::SafeDowngrade,
        (0, _) | (_, 1) => UpgradeType::Upgrade,
        (_, 2) => UpgradeType::SafeDowngrade,
        (_, 3) => UpgradeType::UnsafeDowngrade,
        _ => UpgradeType::Unknown,
    }
}

impl Controller {
    /// Finalizes all levels in the request, or none.
    pub(super) fn update_features(
        &mut self,
        request: &UpdateFeaturesRequest,
        version: i16,
    ) -> Result<UpdateFeaturesResponse, ControllerError> {
        let name = KRaftVersion::FEATURE;
        let level = KRaftVersion::Dynamic.level();
        let requests_dynamic_quorum =
            |update: &FeatureUpdateKey| &*update.feature == name && update.max_version_level == level;
        let upgrades_kraft = self.image().features.level(name) < level
            && request.feature_updates.iter().any(requests_dynamic_quorum);
        let quorum_info = QuorumInfo {
            voters: self.quorum.status().voters.iter().map(|voter| voter.id).collect(),
            upgrade: self.quorum.check_upgrade().map_err(|error| error.to_string()),
        };

        let static_min_isr = self.brokers.highest_static_min_isr(&self.settings.config);
        let decision = update_features(self.image(), request, version, static_min_isr, &quorum_info);
        let is_rejected = decision.response.error_code != ErrorCode::None.code();
        let response = self.write(decision)?;

        if upgrades_kraft && !is_rejected && !request.validate_only {
            self.upgrade_kraft_version()?;
            tracing::info!("upgraded to a dynamic controller quorum: kraft.version is now {level}");
        }
        Ok(response)
    }
}

fn invalid(name: &str, level: i16, reason: &str) -> ApiError {
    let message = format!("Invalid update version {level} for feature {name}. {reason}");
    ApiError::new(ErrorCode::InvalidUpdateVersion, message)
}

/// Checks that all feature dependencies are still met after the updates.
fn check_dependencies(image: &MetadataImage, updates: &[FeatureUpdateKey]) -> Result<(), ApiError> {
    let requested = |name: &str| updates.iter().rev().find(|update| &*update.feature == name);
    let before = |name: &str| image.features.level(name);
    let after = |name: &str| requested(name).map_or_else(|| before(name), |update| update.max_version_level);
    dependencies::check_change(before, after, |name| requested(name).is_some()).map_err(|unmet| {
        let feature = unmet.dependency.feature;
        let changed_feature = if requested(feature).is_some() { feature } else { unmet.dependency.needs };
        invalid(changed_feature, after(changed_feature), &format!("{unmet}."))
    })
}

fn check_update(
    image: &MetadataImage,
    update: &FeatureUpdateKey,
    upgrade: UpgradeType,
    quorum_info: &QuorumInfo,
) -> Result<Option<MetadataRecord>, ApiError> {
    let name = &*update.feature;
    let level = update.max_version_level;
    let current = image.features.level(name);
    let invalid = |reason: &str| Err(invalid(name, level, reason));

    if upgrade == UpgradeType::Unknown {
        let message = "The controller does not support the given upgrade type.";
        return Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message));
    }
    if level < 0 {
        return invalid("A feature version cannot be less than 0.");
    }
    if let Some(reason) = unsupported_locally(name, level) {
        return invalid(&reason);
    }
    if let Some(reason) = unsupported_in_cluster(image, name, level, &quorum_info.voters) {
        return invalid(&reason);
    }
    if level < current && upgrade == UpgradeType::Upgrade {
        return invalid("This is a downgrade. Set the upgrade type to safe or unsafe downgrade.");
    }
    if level > current && upgrade != UpgradeType::Upgrade {
        return invalid("Can't downgrade to a newer version.");
    }

    match name {
        MetadataVersion::FEATURE => check_metadata_downgrade(current, level, upgrade)?,
        KRaftVersion::FEATURE if level < current => {
            return invalid("Can't downgrade the version of this feature.");
        }
        KRaftVersion::FEATURE => {
            return match &quorum_info.upgrade {
                Err(reason) if level > current => invalid(&format!("{reason}.")),
                _ => Ok(None),
            };
        }
        _ => {}
    }

    Ok(Some(MetadataRecord::FeatureLevel(FeatureLevelRecord {
        name: Str::from(name),
        feature_level: level,
        ..Default::default()
    })))
}

fn unsupported_locally(name: &str, level: i16) -> Option<String> {
    match features::SUPPORTED.iter().find(|feature| feature.name == name) {
        Some(feature) if (feature.min..=feature.max).contains(&level) => None,
        Some(feature) => {
            Some(format!("The active controller supports levels {} to {}.", feature.min, feature.max))
        }
        None => Some("The active controller does not know the feature.".to_owned()),
    }
}

/// Returns a reason if any node does not support the level. A node that does not list a feature supports only
/// level 0. If `metadata.version` has controller registration, an unregistered voter supports nothing.
fn unsupported_in_cluster(image: &MetadataImage, name: &str, level: i16, voters: &[i32]) -> Option<String> {
    let reason =
        |kind: &str, id: i32, ranges: &[FeatureRange]| match ranges.iter().find(|range| &*range.name == name)
        {
            Some(range) if (range.min..=range.max).contains(&level) => None,
            Some(range) => Some(format!("{kind} {id} only supports levels {} to {}.", range.min, range.max)),
            None if level == 0 => None,
            None => Some(format!("{kind} {id} does not support this feature.")),
        };

    let mut controllers = image.cluster.controllers.values();
    let mut brokers = image.cluster.brokers.values();
    controllers
        .find_map(|node| reason("Controller", node.id, &node.features))
        .or_else(|| brokers.find_map(|node| reason("Broker", node.id, &node.features)))
        .or_else(|| {
            image.metadata_version().filter(|level| level.has_controller_registration())?;
            let unknown = voters.iter().find(|id| !image.cluster.controllers.contains_key(id))?;
            Some(format!("Controller {unknown} has not registered, and may not support this feature."))
        })
}

/// Rejects a `metadata.version` downgrade that could lose metadata.
fn check_metadata_downgrade(current: i16, level: i16, upgrade: UpgradeType) -> Result<(), ApiError> {
    let changes_format = (level.saturating_add(1)..=current).any(MetadataVersion::changes_metadata);
    if !changes_format {
        return Ok(());
    }

    let reason = match upgrade {
        UpgradeType::UnsafeDowngrade => "Unsafe metadata downgrade is not supported in this version.",
        _ => "Refusing to perform the requested downgrade because it might delete metadata information.",
    };
    let name = |level: i16| {
        MetadataVersion::from_level(level).map_or_else(|| level.to_string(), |version| version.to_string())
    };
    let message =
        format!("Unsupported metadata.version downgrade from {} to {}. {reason}", name(current), name(level));
    Err(ApiError::new(ErrorCode::InvalidUpdateVersion, message))
}
