//! Selects the objects that re-create a cluster: the KafkaCluster, its Secrets and object stores, and its
//! members (tenants, topics, users and Kafka Connect). Only `command` does I/O.

pub(crate) mod command;
mod members;

pub(crate) use members::with_explicit_group;

use std::collections::BTreeSet;

use jiff::Timestamp;
use ottla_api::cluster::state_listener_security;
use ottla_api::export::{
    ExportedVersions, RESTORE_CAS, SETTINGS_EXPORTED, STARTED_EMPTY, ca_secrets, certificate_bodies,
    is_ca_or_truststore, protective_settings,
};
use ottla_api::names::{self, SECRETS_EXPORTED, STORE_CHANGE, STORE_TAKEOVER};
use ottla_client::admin::fingerprint;
use serde_json::{Value, json};

use crate::object::{
    CONFIG_MAP, CONNECT, CONNECTOR, SECRET, STORE, TENANT, TOPIC, annotate, has_field, has_reason, kind,
    label, list, name, remove, secret_text, set, text,
};

/// Annotations that describe the original objects, or pause or approve actions on the original cluster.
const DROPPED_ANNOTATIONS: [&str; 6] = [
    names::PAUSE_RECONCILIATION,
    SECRETS_EXPORTED,
    SETTINGS_EXPORTED,
    STORE_TAKEOVER,
    STORE_CHANGE,
    "kubectl.kubernetes.io/last-applied-configuration",
];
/// Condition reasons that mean the brokers may be writing to a different object store than the spec names.
const SPEC_REJECTIONS: [&str; 5] =
    ["InvalidSpec", "StoreChangeRefused", "StoreUnusable", "ReferenceNotFound", "RestoreRefused"];

/// The content of an export file.
pub struct ClusterExport {
    /// In the order for `kubectl create`. Secrets come first, or the operator would generate new ones.
    pub items: Vec<Value>,
    /// Warnings, such as about objects that were left out.
    pub warnings: Vec<String>,
    /// A digest of the exported object versions. It is stored in a cluster annotation, so that the operator
    /// can detect an outdated export.
    pub digest: String,
    /// The same for the cluster's settings. `None` if this release cannot parse them.
    pub settings_digest: Option<String>,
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

    let started_empty = status_warnings(cluster).filter(|warning| warning.starts_with(STARTED_EMPTY));
    let mut warnings: Vec<String> = started_empty.map(str::to_owned).collect();
    let resources = resources(cluster, objects, now, &mut warnings);
    let secrets = secrets(name(cluster), &resources, objects, &mut warnings);

    let items = secrets.into_iter().chain(&resources).map(to_portable).collect();
    let digest = versions_digest(cluster, objects);
    Ok(ClusterExport { items, warnings, digest, settings_digest: settings_digest(cluster) })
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
    let is_rejected = SPEC_REJECTIONS.iter().any(|reason| has_reason(cluster, reason));
    let is_change_pending = status_warnings(cluster).any(|warning| warning.starts_with("spec.backup"));
    if !is_observed || is_rejected || is_change_pending {
        return Err(ExportError::SpecNotInEffect);
    }
    Ok(())
}

fn status_warnings(cluster: &Value) -> impl Iterator<Item = &str> {
    list(cluster, "/status/warnings").iter().filter_map(Value::as_str)
}

fn resources(cluster: &Value, objects: &[Value], now: Timestamp, warnings: &mut Vec<String>) -> Vec<Value> {
    let store_names =
        ["/spec/backup/store", "/spec/tieredStorage/store"].map(|pointer| text(cluster, pointer));
    let stores =
        objects.iter().filter(|object| kind(object) == STORE && store_names.contains(&name(object))).cloned();
    let tenant_users = tenant_users_config_map(cluster, objects).cloned();

    // Tenants must precede the cluster. If a tenant is missing when the cluster starts, the operator revokes
    // the users that the ConfigMap lists for it.
    let members = members::select(cluster, objects, warnings)
        .into_iter()
        .map(|member| members::with_export_annotations(member, now));
    let (tenants, mut members): (Vec<Value>, Vec<Value>) = members.partition(|member| kind(member) == TENANT);
    // Workers come last, or the operator would create their users and topics, and revoke their connectors'
    // ACLs.
    members.sort_by_key(|member| (kind(member) == CONNECT, kind(member) == CONNECTOR));

    stores
        .chain(tenants)
        .chain(tenant_users)
        .chain([with_restore_spec(cluster, objects)])
        .chain(members)
        .collect()
}

fn tenant_users_config_map<'a>(cluster: &Value, objects: &'a [Value]) -> Option<&'a Value> {
    let config_map_name = names::tenant_user_record(name(cluster));
    objects.iter().find(|object| kind(object) == CONFIG_MAP && name(object) == config_map_name)
}

/// A copy of the KafkaCluster `old` that restores from `old`'s backup.
fn with_restore_spec(old: &Value, objects: &[Value]) -> Value {
    let mut cluster = old.clone();
    let restore =
        json!({"store": text(old, "/spec/backup/store"), "clusterId": text(old, "/status/clusterId")});
    set(&mut cluster, &["spec", "restore"], restore);
    annotate(&mut cluster, RESTORE_CAS, &ca_fingerprints(name(old), objects));

    // The listeners of the restored cluster are new to the operator.
    if let Some(spec) = cluster.get_mut("spec") {
        state_listener_security(spec);
    }
    // A hibernated cluster would never restore.
    remove(&mut cluster, "/spec", "mode");
    // The restored cluster uploads its own remote segments.
    remove(&mut cluster, "/spec/tieredStorage", "keyPrefix");
    // The restored cluster lacks the PVCs and Services that were inherited from Strimzi or Bitnami.
    if remove(&mut cluster, "/spec", "adoption").is_some() {
        let listeners = cluster.pointer_mut("/spec/listeners").and_then(Value::as_array_mut);
        for listener in listeners.into_iter().flatten() {
            remove(listener, "", "advertised");
        }
    }
    cluster
}

/// The value of [`RESTORE_CAS`] for the CA Secrets among `objects`.
pub(crate) fn ca_fingerprints(cluster: &str, objects: &[Value]) -> String {
    let entry = |secret: String| {
        let ca_secret = objects.iter().find(|object| kind(object) == SECRET && name(object) == secret)?;
        Some(format!("{secret}={}", fingerprint(signing_ca(ca_secret)?.as_bytes())))
    };
    Vec::from_iter(ca_secrets(cluster).into_iter().filter_map(entry)).join(",")
}

/// The body of the current certificate in a CA Secret.
pub(crate) fn signing_ca(secret: &Value) -> Option<String> {
    let pem = secret_text(secret, names::CA_FILE)?;
    certificate_bodies(&pem).next()
}

fn secrets<'a>(
    cluster: &str,
    resources: &[Value],
    objects: &'a [Value],
    warnings: &mut Vec<String>,
) -> Vec<&'a Value> {
    let referenced: BTreeSet<&str> = resources
        .iter()
        .filter_map(|resource| resource.get("spec"))
        .flat_map(|spec| secret_names(spec, false))
        .collect();
    let all = objects.iter().filter(|object| kind(object) == SECRET);
    let secrets: Vec<_> =
        all.filter(|secret| is_generated(cluster, secret) || referenced.contains(name(secret))).collect();

    let existing_names: BTreeSet<&str> = secrets.iter().copied().map(name).collect();
    for missing in referenced.difference(&existing_names) {
        warnings.push(format!("Secret {missing} does not exist, so the file lacks it"));
    }
    secrets
}

/// The Secrets that a spec references. Every such field has "secret" in its key, and is either a string or an
/// object with a `name`.
fn secret_names(value: &Value, is_reference: bool) -> Vec<&str> {
    let refers = |key: &str| key.to_lowercase().contains("secret") || (is_reference && key == "name");
    match value {
        Value::String(name) if is_reference => vec![name],
        Value::Array(items) => items.iter().flat_map(|item| secret_names(item, is_reference)).collect(),
        Value::Object(fields) => {
            // A property such as `aws.secret.key` has a value, not the name of a Secret.
            let fields = fields.iter().filter(|(key, _)| *key != "config");
            fields.flat_map(|(key, child)| secret_names(child, refers(key))).collect()
        }
        _ => Vec::new(),
    }
}

/// Whether this is an operator-generated Secret that clients depend on.
pub(crate) fn is_generated(cluster: &str, object: &Value) -> bool {
    kind(object) == SECRET
        && (is_ca_or_truststore(cluster, name(object)) || label(object, "ottla.dev/user-of") == Some(cluster))
}

/// Strips the status, the namespace, server-side metadata and other fields tied to the original cluster.
pub(crate) fn to_portable(object: &Value) -> Value {
    let mut object = object.clone();
    remove(&mut object, "", "status");
    if let Some(Value::Object(metadata)) = object.get_mut("metadata") {
        metadata.retain(|key, _| ["name", "labels", "annotations"].contains(&key.as_str()));
    }
    for key in DROPPED_ANNOTATIONS {
        remove(&mut object, "/metadata/annotations", key);
    }

    ottla_api::network::mask_ranges(&mut object);
    remove(&mut object, "/spec", "clusterNamespace");
    if kind(&object) == TOPIC {
        remove(&mut object, "/spec", "restore");
    }
    object
}

fn settings_digest(cluster: &Value) -> Option<String> {
    let spec = serde_json::from_value(cluster.get("spec")?.clone()).ok()?;
    Some(fingerprint(protective_settings(&spec).as_bytes()))
}

fn versions_digest(cluster: &Value, objects: &[Value]) -> String {
    let tenants = Vec::from_iter(
        objects
            .iter()
            .filter(|object| kind(object) == TENANT && members::belongs_to_cluster(object, cluster)),
    );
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
