//! AlterClientQuotas: sets and removes quotas, and checks their entities, keys and values.

use std::collections::{BTreeMap, BTreeSet};

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::{MetadataImage, QuotaEntity};
use ottla_wire::messages::alter_client_quotas_request::{EntryData as RequestEntry, OpData};
use ottla_wire::messages::alter_client_quotas_response::{EntityData, EntryData};
use ottla_wire::messages::{AlterClientQuotasRequest, AlterClientQuotasResponse};
use ottla_wire::records::metadata::{ClientQuotaRecord, client_quota_record};
use ottla_wire::{ErrorCode, Str};

use crate::{ApiError, ControllerResult};

/// The user and client ID quotas that are measured in bytes per second.
const BYTE_RATES: [&str; 2] = ["producer_byte_rate", "consumer_byte_rate"];
/// The user and client ID quotas that allow fractional values.
const FRACTIONAL_QUOTAS: [&str; 2] = ["request_percentage", "controller_mutation_rate"];
/// The only quota for IP addresses.
const CONNECTION_RATE: &str = "connection_creation_rate";
/// The tolerance when checking that a value is an integer.
const EPSILON: f64 = 1e-6;

/// Handles AlterClientQuotas. An entity's changes apply together or not at all. `unknown_hosts` are the host
/// names that did not resolve.
pub(crate) fn alter_client_quotas(
    image: &MetadataImage,
    request: &AlterClientQuotasRequest,
    unknown_hosts: &BTreeSet<Str>,
) -> ControllerResult<AlterClientQuotasResponse> {
    let mut records = Vec::new();
    let mut entries = Vec::new();
    let mut positions = BTreeMap::new();
    for requested in &request.entries {
        let entity = entity(requested);
        let position = *positions.entry(entity.clone()).or_insert(entries.len());
        if let Some(first) = entries.get_mut(position) {
            // As in Kafka, the first entry still takes effect, but its result reports the duplicate.
            let duplicate = ApiError::new(
                ErrorCode::InvalidRequest,
                "a quota entity must not appear more than once in a request",
            );
            *first = response_entry(requested, Some(&duplicate));
            continue;
        }

        let outcome =
            check_entity(&entity, unknown_hosts).and_then(|is_ip| alter(image, requested, &entity, is_ip));
        let error = outcome.map(|changes| records.extend(changes)).err();
        entries.push(response_entry(requested, error.as_ref()));
    }

    if request.validate_only {
        records.clear();
    }
    ControllerResult { records, response: AlterClientQuotasResponse { entries, ..Default::default() } }
}

/// Builds a response that fails every entity with `error`.
pub fn error_response(request: &AlterClientQuotasRequest, error: &ApiError) -> AlterClientQuotasResponse {
    let entries = request.entries.iter().map(|requested| response_entry(requested, Some(error))).collect();
    AlterClientQuotasResponse { entries, ..Default::default() }
}

fn response_entry(requested: &RequestEntry, error: Option<&ApiError>) -> EntryData {
    let part = |(entity_type, entity_name): (Str, Option<Str>)| EntityData {
        entity_type,
        entity_name,
        ..Default::default()
    };
    EntryData {
        error_code: error.map_or(ErrorCode::None, |error| error.code).code(),
        error_message: error.map(|error| error.message.clone()),
        entity: response_entity(requested).into_iter().map(part).collect(),
        ..Default::default()
    }
}

/// The entry's entity, in canonical order. If an entity type appears twice, the last name wins.
fn entity(requested: &RequestEntry) -> QuotaEntity {
    let parts = requested.entity.iter().map(|part| (part.entity_type.clone(), part.entity_name.clone()));
    parts.collect::<BTreeMap<_, _>>().into_iter().collect()
}

/// The entity in Kafka's response order, with `ip` last.
fn response_entity(requested: &RequestEntry) -> QuotaEntity {
    let mut parts = entity(requested);
    parts.sort_by_key(|(kind, _)| &**kind == "ip");
    parts
}

fn alter(
    image: &MetadataImage,
    requested: &RequestEntry,
    entity: &QuotaEntity,
    is_ip: bool,
) -> Result<Vec<MetadataRecord>, ApiError> {
    let mut keys = BTreeSet::new();
    if requested.ops.iter().any(|op| !keys.insert(&op.key)) {
        return invalid("a quota key must not appear more than once for an entity");
    }

    let current = image.security.quotas.get(entity);
    let mut records = Vec::new();
    for op in &requested.ops {
        let value = current.and_then(|values| values.get(&op.key));
        let changed = if op.remove {
            value.is_some()
        } else {
            check_value(op, is_ip)?;
            value != Some(&op.value)
        };
        if changed {
            records.push(record(entity, op));
        }
    }
    Ok(records)
}

fn record(entity: &QuotaEntity, op: &OpData) -> MetadataRecord {
    let part = |(entity_type, entity_name): &(Str, Option<Str>)| client_quota_record::EntityData {
        entity_type: entity_type.clone(),
        entity_name: entity_name.clone(),
        ..Default::default()
    };
    MetadataRecord::ClientQuota(ClientQuotaRecord {
        entity: entity.iter().map(part).collect(),
        key: op.key.clone(),
        value: if op.remove { 0.0 } else { op.value },
        remove: op.remove,
        ..Default::default()
    })
}

/// Validates the entity. Returns true for an IP entity, and false for a user, a client ID or both.
fn check_entity(entity: &QuotaEntity, unknown_hosts: &BTreeSet<Str>) -> Result<bool, ApiError> {
    if entity.is_empty() {
        return invalid("Invalid empty client quota entity");
    }

    for (kind, name) in entity {
        if !["user", "client-id", "ip"].contains(&&**kind) {
            return invalid(format!("Unhandled client quota entity type: {kind}"));
        }
        if name.as_ref().is_some_and(|name| name.is_empty()) {
            return invalid(format!("Empty {kind} not supported"));
        }
    }

    let is_ip = entity.iter().any(|(kind, _)| &**kind == "ip");
    if is_ip && entity.len() > 1 {
        return invalid("an ip quota entity cannot be combined with a user or client-id entity");
    }

    let host = entity.first().and_then(|(_, name)| name.as_ref()).filter(|_| is_ip);
    if let Some(host) = host.filter(|host| unknown_hosts.contains(*host)) {
        return invalid(format!("{host} is not a valid IP address or resolvable host name"));
    }
    Ok(is_ip)
}

fn check_value(op: &OpData, is_ip: bool) -> Result<(), ApiError> {
    let key = &*op.key;
    let value = op.value;
    let is_known_key = if is_ip {
        key == CONNECTION_RATE
    } else {
        BYTE_RATES.contains(&key) || FRACTIONAL_QUOTAS.contains(&key)
    };
    if !is_known_key {
        return invalid(format!("Invalid configuration key {key}"));
    }

    if !value.is_finite() {
        return invalid(format!("Quota {key} must be a finite number"));
    }
    if value <= 0.0 {
        return invalid(format!("Quota {key} must be greater than 0"));
    }
    if FRACTIONAL_QUOTAS.contains(&key) {
        return Ok(());
    }

    let (max, type_name) =
        if is_ip { (f64::from(i32::MAX), "an INT") } else { (9_223_372_036_854_775_807.0, "a LONG") };
    if value > max {
        return invalid(format!("Proposed value for {key} is too large for {type_name}."));
    }
    if value % 1.0 > EPSILON {
        return invalid(format!("{key} cannot be a fractional value."));
    }
    Ok(())
}

fn invalid<T>(message: impl Into<String>) -> Result<T, ApiError> {
    Err(ApiError::new(ErrorCode::InvalidRequest, message))
}
