//! Registers brokers (KIP-631), fences and unfences them, and removes them from the cluster.

use std::collections::BTreeSet;

use ottla_config::Listener;
use ottla_quorum::image::{BrokerImage, Endpoint, MetadataImage};
use ottla_quorum::{MetadataRecord, MetadataVersion, features};
use ottla_wire::messages::{BrokerRegistrationRequest, broker_registration_request};
use ottla_wire::records::metadata::{
    BrokerRegistrationChangeRecord, RegisterBrokerRecord, UnregisterBrokerRecord, register_broker_record,
};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::sessions::BrokerSessions;
use crate::metadata::draft::MetadataDraft;
use crate::metadata::view::MetadataView;
use crate::partitions::leadership;
use crate::{ControllerError, ControllerResult};

/// The first request version with `previous_broker_epoch`, which signals a clean shutdown (KIP-966).
const FIRST_WITH_PREVIOUS_EPOCH: i16 = 3;

/// The details that a broker registers at startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerRegistration {
    /// `node.id`.
    pub id: i32,
    /// Unique to each start of the broker process.
    pub incarnation_id: Uuid,
    /// Advertised listeners.
    pub endpoints: Vec<Endpoint>,
    /// `broker.rack`.
    pub rack: Option<Str>,
    /// The IDs of the broker's log directories.
    pub log_dirs: Vec<Uuid>,
    /// The broker epoch at the last clean shutdown. It is -1 after an unclean shutdown, or if the broker or
    /// one of its log directories is new, because records may have been lost in these cases.
    pub previous_epoch: i64,
}

impl BrokerRegistration {
    /// Converts advertised listeners to registration endpoints.
    pub fn endpoints(listeners: &[Listener]) -> Vec<Endpoint> {
        listeners.iter().map(endpoint).collect()
    }

    /// Converts endpoints to the listeners of a registration request.
    pub fn listeners(endpoints: &[Endpoint]) -> Vec<broker_registration_request::Listener> {
        let listener = |endpoint: &Endpoint| broker_registration_request::Listener {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
            ..Default::default()
        };
        endpoints.iter().map(listener).collect()
    }

    /// Builds the registration request for the latest API version.
    pub fn request(&self, cluster_id: Str) -> BrokerRegistrationRequest {
        let feature = |feature: features::SupportedFeature| broker_registration_request::Feature {
            name: Str::from(feature.name),
            min_supported_version: feature.min,
            max_supported_version: feature.max,
            ..Default::default()
        };

        BrokerRegistrationRequest {
            broker_id: self.id,
            cluster_id,
            incarnation_id: self.incarnation_id,
            listeners: Self::listeners(&self.endpoints),
            features: features::SUPPORTED.iter().copied().map(feature).collect(),
            rack: self.rack.clone(),
            is_migrating_zk_broker: false,
            log_dirs: self.log_dirs.clone(),
            previous_broker_epoch: self.previous_epoch,
            ..Default::default()
        }
    }
}

/// Registers a broker. A new incarnation starts fenced, and its epoch is the offset of the decision's first
/// record. It loses any leadership that the previous incarnation had. If the same incarnation registers
/// again, its registration is only amended.
///
/// # Errors
/// The same error codes as Kafka for an invalid, duplicate or unsupported registration.
pub(crate) fn register_broker(
    view: &MetadataView<'_>,
    brokers: &mut BrokerSessions,
    request: &BrokerRegistrationRequest,
    version: i16,
    next_offset: i64,
    now: i64,
) -> Result<ControllerResult<i64>, ControllerError> {
    let image = view.image;
    let id = request.broker_id;
    let existing = image.broker(id).map(|broker| &**broker);
    check_identity(image, brokers, request, existing, now)?;
    let level = image.metadata_version().ok_or(rejected(ErrorCode::UnsupportedVersion))?;
    check_directories(image, request, level)?;
    check_features(image, request)?;

    let same_incarnation = existing.filter(|broker| broker.incarnation_id == request.incarnation_id);
    let mut records = Vec::new();
    if same_incarnation.is_none() {
        let epoch_matches = existing.map_or(-2, |broker| broker.epoch) == request.previous_broker_epoch;
        let was_clean_shutdown = version < FIRST_WITH_PREVIOUS_EPOCH || epoch_matches;
        records = if !view.is_elr_enabled() {
            leadership::remove_from_isrs(view, id)
        } else if was_clean_shutdown {
            leadership::handle_clean_shutdown(view, id, &request.log_dirs)
        } else {
            leadership::handle_unclean_shutdown(view, id)
        };
        brokers.end_session(id);
    }

    let epoch = same_incarnation.map_or(next_offset, |broker| broker.epoch);
    records.push(MetadataRecord::RegisterBroker(registration_record(
        request,
        level,
        epoch,
        same_incarnation,
    )));
    let offset = next_offset.saturating_add(i64::try_from(records.len()).unwrap_or(i64::MAX)) - 1;
    brokers.register(id, epoch, offset, now);
    Ok(ControllerResult { records, response: epoch })
}

fn check_identity(
    image: &MetadataImage,
    brokers: &BrokerSessions,
    request: &BrokerRegistrationRequest,
    existing: Option<&BrokerImage>,
    now: i64,
) -> Result<(), ControllerError> {
    if image.cluster_id != request.cluster_id {
        return Err(rejected(ErrorCode::InconsistentClusterId));
    }
    if request.is_migrating_zk_broker {
        return Err(rejected(ErrorCode::BrokerIdNotRegistered));
    }

    let is_duplicate = existing.is_some_and(|broker| {
        broker.incarnation_id != request.incarnation_id && brokers.is_live(broker.id, broker.epoch, now)
    });
    if is_duplicate { Err(rejected(ErrorCode::DuplicateBrokerRegistration)) } else { Ok(()) }
}

/// Validates the log directory IDs, if `metadata.version` supports them (KIP-858).
fn check_directories(
    image: &MetadataImage,
    request: &BrokerRegistrationRequest,
    level: MetadataVersion,
) -> Result<(), ControllerError> {
    if !level.has_directory_assignment() {
        return Ok(());
    }

    let distinct: BTreeSet<&Uuid> = request.log_dirs.iter().collect();
    let used_by_other_broker = |directory: &Uuid| {
        let mut others = image.cluster.brokers.values().filter(|broker| broker.id != request.broker_id);
        others.any(|broker| broker.log_dirs.contains(directory))
    };
    let is_invalid = |directory: &Uuid| is_reserved(directory) || used_by_other_broker(directory);

    if request.log_dirs.is_empty()
        || distinct.len() != request.log_dirs.len()
        || request.log_dirs.iter().any(is_invalid)
    {
        return Err(rejected(ErrorCode::InvalidRegistration));
    }
    Ok(())
}

/// The first 100 directory IDs are reserved as sentinel values.
fn is_reserved(directory: &Uuid) -> bool {
    matches!(directory.as_bytes(), [0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, last] if *last < 100)
}

/// The broker must support all finalized features.
fn check_features(image: &MetadataImage, request: &BrokerRegistrationRequest) -> Result<(), ControllerError> {
    let supported = |name: &str| request.features.iter().find(|feature| &*feature.name == name);
    if supported(MetadataVersion::FEATURE).is_none() {
        return Err(rejected(ErrorCode::InvalidRegistration));
    }

    let level = |name: &str| image.features.level(name);
    let out_of_range = request.features.iter().any(|feature| {
        !(feature.min_supported_version..=feature.max_supported_version).contains(&level(&feature.name))
    });
    let kraft = features::KRaftVersion::FEATURE;
    let finalized = image.features.levels.keys().map(|name| &**name).chain([kraft]);
    let missing = finalized.into_iter().any(|name| level(name) > 0 && supported(name).is_none());
    if out_of_range || missing { Err(rejected(ErrorCode::UnsupportedVersion)) } else { Ok(()) }
}

fn registration_record(
    request: &BrokerRegistrationRequest,
    level: MetadataVersion,
    epoch: i64,
    same_incarnation: Option<&BrokerImage>,
) -> RegisterBrokerRecord {
    let endpoint =
        |listener: &broker_registration_request::Listener| register_broker_record::BrokerEndpoint {
            name: listener.name.clone(),
            host: listener.host.clone(),
            port: listener.port,
            security_protocol: listener.security_protocol,
            ..Default::default()
        };
    let feature = |feature: &broker_registration_request::Feature| register_broker_record::BrokerFeature {
        name: feature.name.clone(),
        min_supported_version: feature.min_supported_version,
        max_supported_version: feature.max_supported_version,
        ..Default::default()
    };
    let log_dirs = if level.has_directory_assignment() { request.log_dirs.clone() } else { Vec::new() };

    RegisterBrokerRecord {
        broker_id: request.broker_id,
        incarnation_id: request.incarnation_id,
        broker_epoch: epoch,
        end_points: request.listeners.iter().map(endpoint).collect(),
        features: request.features.iter().map(feature).collect(),
        rack: request.rack.clone(),
        fenced: same_incarnation.is_none_or(|broker| broker.fenced),
        in_controlled_shutdown: same_incarnation.is_some_and(|broker| broker.in_controlled_shutdown),
        cordoned_log_dirs: same_incarnation.and_then(|broker| broker.cordoned_log_dirs.clone()),
        log_dirs,
        ..Default::default()
    }
}

/// Unfences a broker, and elects it for leaderless partitions where it is eligible.
pub(crate) fn unfence_broker(
    view: &MetadataView<'_>,
    id: i32,
    epoch: i64,
) -> Result<ControllerResult<()>, ControllerError> {
    if !check_epoch(view.image, id, epoch)?.fenced {
        return Ok(ControllerResult::without_records(()));
    }

    let mut records = vec![change_record(id, epoch, |record| record.fenced = -1)];
    records.extend(leadership::handle_unfenced(view, id));
    Ok(ControllerResult { records, response: () })
}

/// Starts a broker's controlled shutdown by moving all leadership off it.
pub(crate) fn controlled_shutdown(
    view: &MetadataView<'_>,
    id: i32,
    epoch: i64,
) -> Result<ControllerResult<()>, ControllerError> {
    let already_shutting_down = check_epoch(view.image, id, epoch)?.in_controlled_shutdown;
    let state_change = (!already_shutting_down)
        .then(|| change_record(id, epoch, |record| record.in_controlled_shutdown = 1));
    let records = state_change.into_iter().chain(leadership::remove_from_isrs(view, id)).collect();
    Ok(ControllerResult { records, response: () })
}

/// Fences a broker that has shut down or stopped sending heartbeats.
pub(crate) fn fence_broker(
    view: &MetadataView<'_>,
    id: i32,
    epoch: i64,
) -> Result<ControllerResult<()>, ControllerError> {
    if check_epoch(view.image, id, epoch)?.fenced {
        return Ok(ControllerResult::without_records(()));
    }

    let mut records = leadership::remove_from_isrs(view, id);
    records.push(change_record(id, epoch, |record| record.fenced = 1));
    Ok(ControllerResult { records, response: () })
}

/// Handles UnregisterBroker: removes the broker from the cluster.
///
/// # Errors
/// `BROKER_ID_NOT_REGISTERED`.
pub(crate) fn unregister_broker(
    view: &MetadataView<'_>,
    brokers: &mut BrokerSessions,
    id: i32,
) -> Result<ControllerResult<()>, ControllerError> {
    let broker = view.image.broker(id).ok_or(rejected(ErrorCode::BrokerIdNotRegistered))?;

    let mut draft = MetadataDraft::new(view.image);
    draft.push(leadership::handle_unregistered(view, id));
    let record = UnregisterBrokerRecord { broker_id: id, broker_epoch: broker.epoch, ..Default::default() };
    draft.push([MetadataRecord::UnregisterBroker(record)]);

    brokers.end_session(id);
    Ok(ControllerResult { records: draft.into_records(), response: () })
}

fn check_epoch(image: &MetadataImage, id: i32, epoch: i64) -> Result<&BrokerImage, ControllerError> {
    let broker = image.broker(id).ok_or(rejected(ErrorCode::BrokerIdNotRegistered))?;
    if broker.epoch != epoch {
        return Err(rejected(ErrorCode::StaleBrokerEpoch));
    }
    Ok(broker)
}

/// Builds a `BrokerRegistrationChangeRecord` whose fields are filled in by `set`.
pub(crate) fn change_record(
    broker_id: i32,
    broker_epoch: i64,
    set: impl FnOnce(&mut BrokerRegistrationChangeRecord),
) -> MetadataRecord {
    let mut record = BrokerRegistrationChangeRecord { broker_id, broker_epoch, ..Default::default() };
    set(&mut record);
    MetadataRecord::BrokerRegistrationChange(record)
}

fn rejected(code: ErrorCode) -> ControllerError {
    ControllerError::Rejected(code)
}

/// Converts a listener to a registration endpoint.
pub(crate) fn endpoint(listener: &Listener) -> Endpoint {
    Endpoint {
        name: Str::from(listener.name.as_str()),
        host: Str::from(listener.host.as_str()),
        port: listener.port,
        security_protocol: listener.protocol.id(),
    }
}
