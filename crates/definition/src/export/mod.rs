//! Selects the objects for the file of `kubectl ottla backup export`: a cluster's resources and Secrets.

use std::collections::BTreeSet;

use jiff::Timestamp;
use ottla_api::export::{ExportedVersions, RESTORE_CAS};
use ottla_api::json::{annotate, has_field, items, kind, name, text};
use ottla_api::names;
use ottla_api::reasons::Reason;
use ottla_api::reasons::cluster::{
    INVALID_SPEC, REFERENCE_NOT_FOUND, RESTORE_REFUSED, STORE_CHANGE_REFUSED, STORE_UNUSABLE,
};
use ottla_client::admin::fingerprint;
use serde_json::Value;

use crate::collect::{Collector, Resources};
use crate::members::Members;
use crate::object::{CLUSTER, CONFIG_MAP, SECRET, TENANT, has_reason};
use crate::portable::to_portable;
use crate::secrets::{ca_fingerprints, is_generated};

/// Condition reasons that mean the brokers may be writing to a different object store than the spec names.
const SPEC_REJECTIONS: [Reason; 5] =
    [INVALID_SPEC, STORE_CHANGE_REFUSED, STORE_UNUSABLE, REFERENCE_NOT_FOUND, RESTORE_REFUSED];

/// The content of an export file.
#[derive(Debug)]
pub struct ClusterExport {
    /// In the order for `kubectl create`. Secrets come first, or the operator would generate new ones.
    pub items: Vec<Value>,
    /// Warnings, such as about objects that were left out.
    pub warnings: Vec<String>,
    /// A digest of the exported object versions. It is stored in a cluster annotation, so that the operator
    /// can detect an outdated export.
    pub digest: String,
}

/// Why a cluster cannot be exported.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ExportError {
    /// The cluster with this name has no `spec.backup`.
    #[error("KafkaCluster {0} has no backup; set spec.backup")]
    NoBackup(String),
    /// The cluster's backup has no restore point yet.
    #[error("KafkaCluster {0} has no restore point; set spec.backup, and wait for BackupCurrent")]
    NoRestorePoint(String),
    /// The spec may name another store than the brokers write to.
    #[error("the spec is not in effect, so the file might restore nothing; run `kubectl ottla status`")]
    SpecNotInEffect,
}

/// Builds the export of `cluster`. `objects` are the objects in its namespace, read after `now`.
///
/// # Errors
/// The file would restore nothing.
pub fn plan(cluster: &Value, objects: &[Value], now: Timestamp) -> Result<ClusterExport, ExportError> {
    check_restorable(cluster)?;

    let mut collector = Collector::new(cluster, Some(now));
    for object in objects {
        collector.add(object);
    }
    let Resources { lines, secrets: references, mut warnings } = collector.finish();

    let is_needed =
        |secret: &Value| is_generated(name(cluster), secret) || references.all.contains(name(secret));
    let secrets = objects.iter().filter(|object| kind(object) == SECRET && is_needed(object));
    let mut items = Vec::from_iter(secrets.map(to_portable));
    let existing: BTreeSet<&str> = items.iter().map(name).collect();
    for missing in references.required.iter().filter(|name| !existing.contains(name.as_str())) {
        warnings.push(format!("Secret {missing} does not exist, so the file lacks it"));
    }

    for line in lines {
        let mut resource: Value = serde_json::from_str(&line).unwrap_or_default();
        if kind(&resource) == CLUSTER {
            annotate(&mut resource, RESTORE_CAS, &ca_fingerprints(name(cluster), objects));
        }
        items.push(resource);
    }
    Ok(ClusterExport { items, warnings, digest: versions_digest(cluster, objects) })
}

fn check_restorable(cluster: &Value) -> Result<(), ExportError> {
    if !has_field(cluster, "/status/backup/newestPoint") || !has_field(cluster, "/status/clusterId") {
        return Err(ExportError::NoRestorePoint(name(cluster).to_owned()));
    }
    if !has_field(cluster, "/spec/backup/store") {
        return Err(ExportError::NoBackup(name(cluster).to_owned()));
    }

    let is_observed =
        cluster.pointer("/status/observedGeneration") == cluster.pointer("/metadata/generation");
    let is_rejected = SPEC_REJECTIONS.into_iter().any(|reason| has_reason(cluster, reason));
    let is_change_pending = status_warnings(cluster).any(|warning| warning.starts_with("spec.backup"));
    if !is_observed || is_rejected || is_change_pending {
        return Err(ExportError::SpecNotInEffect);
    }
    Ok(())
}

fn status_warnings(cluster: &Value) -> impl Iterator<Item = &str> {
    items(cluster, "/status/warnings").iter().filter_map(Value::as_str)
}

fn tenant_users_config_map<'a>(cluster: &Value, objects: &'a [Value]) -> Option<&'a Value> {
    let config_map_name = names::tenant_user_record(name(cluster));
    objects.iter().find(|object| kind(object) == CONFIG_MAP && name(object) == config_map_name)
}

fn versions_digest(cluster: &Value, objects: &[Value]) -> String {
    let members = Members::of(cluster);
    let tenants =
        Vec::from_iter(objects.iter().filter(|object| kind(object) == TENANT && members.includes(object)));
    let tenant_users = tenant_users_config_map(cluster, objects).filter(|_| !tenants.is_empty());

    let mut versions = ExportedVersions::default();
    for object in objects.iter().filter(|object| is_generated(name(cluster), object)).chain(tenant_users) {
        versions.add(name(object), text(object, "/metadata/resourceVersion"));
    }
    for tenant in tenants {
        let generation = tenant.pointer("/metadata/generation").and_then(Value::as_i64);
        versions.add_tenant(text(tenant, "/metadata/uid"), generation.unwrap_or_default());
    }
    fingerprint(versions.into_text(text(cluster, "/status/backup/location")).as_bytes())
}

#[cfg(test)]
mod tests;
