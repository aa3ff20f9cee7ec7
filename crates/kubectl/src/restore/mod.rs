//! Plans `kubectl ottla restore cluster`. The plan itself does no I/O.
//!
//! All checks run before the first write, and nothing is deleted. The `KafkaCluster` is written last, so an
//! interrupted restore can be rerun, and the operator never acts on a partially applied export.

pub(crate) mod command;
mod conflicts;
pub(crate) mod connectors;
mod file;
mod from_backup;
mod reader;
mod rehearsal;
mod secrets;
mod store;
mod tenant_record;

use std::collections::{BTreeMap, BTreeSet};

use ottla_api::cluster::state_listener_security;
use ottla_api::conditions;
use ottla_api::export::{RESTORE_CAS, ca_secrets};
use ottla_api::json::{
    annotate, annotation, has_field, is_terminating, items, kind, label, name, remove, set, text,
};
use ottla_api::names::{self, OWNER};
use ottla_api::reasons::cluster::RESTORE_REFUSED;
use ottla_api::user::EXPORTED_AT;
use ottla_definition::portable::{to_portable, with_explicit_group};
use ottla_definition::secrets::ca_fingerprints;
use serde_json::Value;

use self::file::ExportFile;
use self::secrets::SecretComparison;
use crate::object::{CLUSTER, CONFIG_MAP, CONNECT, TENANT, TOPIC, USER, has_reason, kind_and_name};

/// The maximum number of conflicting Secrets that an error lists.
const MAX_LISTED_SECRETS: usize = 20;
/// Exports from earlier releases have no timestamp, and are treated as older than the backup.
const UNKNOWN_EXPORT_TIME: &str = "1970-01-01T00:00:00Z";

/// The command line options of a restore.
#[derive(Debug, Clone, Default)]
pub struct RestoreOptions {
    /// How to handle existing Secrets that conflict with the export.
    pub secrets: SecretPolicy,
    /// Whether the objects are the backup's own definition, which is as new as its topics' configs.
    pub is_from_backup: bool,
}

/// How to handle an existing Secret whose CA or credential differs from the export.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum SecretPolicy {
    /// Fail the restore.
    #[default]
    Fail,
    /// Save a copy, and write the exported data.
    Replace,
    /// Restore with the existing data.
    Keep,
}

/// The writes that restore a cluster.
#[derive(Debug)]
pub struct RestorePlan {
    /// The name of the `KafkaCluster`.
    pub cluster: String,
    /// The writes, in order. Execution must stop at the first failure.
    pub steps: Vec<RestoreStep>,
    /// Warnings about replaced objects, and about differences between the result and the export.
    pub warnings: Vec<String>,
}

/// One write.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum RestoreStep {
    /// Creates this object.
    Create(Value),
    /// Updates labels, annotations, data and `spec.restore`. The object has the resource version that was
    /// checked.
    Replace(Value),
}

/// An error that prevents the restore.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestoreError {
    /// The file is corrupt, or is not an export.
    #[error("the export is not usable: {0}")]
    InvalidFile(String),
    /// The requested time cannot be parsed.
    #[error("invalid restore time: {0}")]
    InvalidTime(String),
    /// Existing objects in the namespace block the restore. Each line describes a problem or a fix.
    #[error("the restore is refused, and nothing was changed:\n  {}", .0.join("\n  "))]
    Refused(Vec<String>),
}

/// The objects of the namespace, by kind and name.
struct LiveObjects<'a>(BTreeMap<String, &'a Value>);

impl<'a> LiveObjects<'a> {
    fn find_matching(&self, object: &Value) -> Option<&'a Value> {
        self.0.get(&kind_and_name(object)).copied()
    }

    fn pvcs(&self, cluster: &str) -> Vec<&'a Value> {
        let pvcs = self.0.values().copied().filter(|object| kind(object) == "PersistentVolumeClaim");
        pvcs.filter(|pvc| label(pvc, names::CLUSTER) == Some(cluster)).collect()
    }

    fn has_only_terminating_pvcs(&self, cluster: &str) -> bool {
        let pvcs = self.pvcs(cluster);
        !pvcs.is_empty() && pvcs.into_iter().all(is_terminating)
    }
}

impl RestorePlan {
    fn update(&mut self, existing: &Value, desired: Value) {
        if desired != *existing {
            self.steps.push(RestoreStep::Replace(desired));
        }
    }
}

/// Whether the cluster's name is already in use in the namespace.
#[derive(Clone, Copy, PartialEq, Eq)]
enum TargetState {
    /// No cluster exists, or only a `KafkaCluster` whose restore the operator has not started.
    Free,
    /// A cluster that has never served, because its brokers wait for a decision about a restore.
    Held,
    /// This restore has started.
    Restoring,
    /// Another cluster, or its PVCs.
    Occupied,
}

/// Plans the restore of the exported `items` into a namespace that contains `live_objects`.
///
/// # Errors
///
/// The export is invalid, or conflicts with existing data or CAs.
pub fn plan(
    items: &[Value],
    live_objects: &[Value],
    options: &RestoreOptions,
) -> Result<RestorePlan, RestoreError> {
    let mut file = prepare(items, options)?;
    let conflict_warnings = conflicts::clear_conflicting_owners(&mut file.resources, live_objects);

    let live_objects =
        LiveObjects(live_objects.iter().map(|object| (kind_and_name(object), object)).collect());
    let secrets = SecretComparison::new(&file, &live_objects);
    let state = target_state(&file.cluster, &live_objects);

    // No client can depend on the Secrets that a held cluster has generated.
    let is_unused = state == TargetState::Held && options.secrets == SecretPolicy::Fail;
    let policy = if is_unused { SecretPolicy::Replace } else { options.secrets };
    let blockers = find_blockers(&file, &live_objects, state, policy);
    if !blockers.is_empty() {
        return Err(RestoreError::Refused(blockers));
    }

    let mut plan = RestorePlan {
        cluster: name(&file.cluster).to_owned(),
        steps: Vec::new(),
        warnings: [missing_cas(&file), conflict_warnings].concat(),
    };
    if state == TargetState::Restoring {
        // A missing resource may have been deleted on purpose since the restore started.
        let missing = file.resources.iter().filter(|resource| live_objects.find_matching(resource).is_none());
        plan.warnings.extend(
            missing.map(|resource| format!("{} does not exist, and is not created", kind_and_name(resource))),
        );
        return Ok(plan);
    }

    let (cas, others): (Vec<&Value>, Vec<&Value>) =
        file.secrets.iter().partition(|secret| secrets.is_ca(secret));
    let restored_passwords: BTreeSet<&str> =
        others.iter().copied().filter(|secret| secrets.writes_password(secret, policy)).map(name).collect();
    let (existing, missing): (Vec<&Value>, Vec<&Value>) =
        file.resources.iter().partition(|resource| live_objects.find_matching(resource).is_some());

    // Annotate KafkaUsers before changing their Secrets. After an interruption, a rerun could not detect that
    // the Secrets were changed.
    for resource in existing {
        if is_tenant_users_config_map(resource, &plan.cluster)
            && let Some(config_map) = live_objects.find_matching(resource)
        {
            let source_cluster_id = text(&file.cluster, "/spec/restore/clusterId");
            plan.update(config_map, tenant_record::merged(config_map, resource, source_cluster_id));
        } else {
            restore_resource(resource, &live_objects, &restored_passwords, &mut plan);
        }
    }
    for secret in others {
        secrets.restore(secret, policy, &mut plan);
    }
    plan.steps.extend(missing.into_iter().cloned().map(RestoreStep::Create));

    // The CA Secrets come after the other objects, because a cluster that is waiting for them starts as soon
    // as they exist.
    let cas = Vec::from_iter(cas.into_iter().map(|ca| secrets.restore(ca, policy, &mut plan)));
    let mut cluster = file.cluster.clone();
    annotate(&mut cluster, RESTORE_CAS, &ca_fingerprints(&plan.cluster, &cas));
    if live_objects.find_matching(&cluster).is_none() {
        plan.warnings.extend(secrets::keep_rotated_cas(&mut cluster, &cas));
    }
    restore_resource(&cluster, &live_objects, &restored_passwords, &mut plan);
    Ok(plan)
}

/// Applies the options, and fills in the fields and export times that earlier releases did not write.
fn prepare(items: &[Value], options: &RestoreOptions) -> Result<ExportFile, RestoreError> {
    let mut file = ExportFile::new(items)?;
    remove(&mut file.cluster, "/spec", "mode");
    if let Some(spec) = file.cluster.get_mut("spec") {
        state_listener_security(spec);
    }

    let has_time = has_field(&file.cluster, "/spec/restore/time");
    if has_time && let Err(error) = ottla_backup::time::parse(text(&file.cluster, "/spec/restore/time")) {
        return Err(RestoreError::InvalidTime(error.to_string()));
    }

    for resource in &mut file.resources {
        // In a point-in-time restore, a user may be newer than the restore point. Its access is then missing
        // from the backup without having been revoked. The same goes for a topic's config.
        let needs_time = kind(resource) == TENANT || ([USER, TOPIC].contains(&kind(resource)) && !has_time);
        if needs_time && !options.is_from_backup && annotation(resource, EXPORTED_AT).is_none() {
            annotate(resource, EXPORTED_AT, UNKNOWN_EXPORT_TIME);
        }
    }
    Ok(file)
}

fn is_tenant_users_config_map(object: &Value, cluster: &str) -> bool {
    kind(object) == CONFIG_MAP && name(object) == names::tenant_user_record(cluster)
}

fn target_state(cluster: &Value, live_objects: &LiveObjects<'_>) -> TargetState {
    let has_pvcs = !live_objects.pvcs(name(cluster)).is_empty();
    let Some(existing) = live_objects.find_matching(cluster) else {
        return if has_pvcs { TargetState::Occupied } else { TargetState::Free };
    };

    // After a change of the spec, the cluster may have begun to serve.
    let is_observed =
        existing.pointer("/status/observedGeneration") == existing.pointer("/metadata/generation");
    let reports_hold = |it: &Value| conditions::reports_hold(text(it, "/type"), text(it, "/reason"));
    if is_observed && items(existing, "/status/conditions").iter().any(reports_hold) {
        return TargetState::Held;
    }

    let has_started = has_pvcs || has_field(existing, "/status/appliedBackup");
    match (has_started, has_same_restore(existing, cluster)) {
        (true, true) => TargetState::Restoring,
        (false, true) => TargetState::Free,
        (false, false) if has_reason(existing, RESTORE_REFUSED) => TargetState::Free,
        (_, false) => TargetState::Occupied,
    }
}

fn has_same_restore(first: &Value, second: &Value) -> bool {
    let fields = ["/spec/restore/store", "/spec/restore/clusterId", "/spec/restore/time"];
    fields.iter().all(|field| text(first, field) == text(second, field))
}

/// Collects everything that blocks the restore, so that the user can fix it all before retrying.
fn find_blockers(
    file: &ExportFile,
    live_objects: &LiveObjects<'_>,
    state: TargetState,
    policy: SecretPolicy,
) -> Vec<String> {
    let secrets = SecretComparison::new(file, live_objects);
    let conflicts = Vec::from_iter(file.secrets.iter().filter_map(|secret| secrets.conflict(secret)));
    let needs_other_secrets = !conflicts.is_empty() && policy != SecretPolicy::Keep;

    let mut blockers = Vec::new();
    let cluster = name(&file.cluster);
    if live_objects.find_matching(&file.cluster).is_none() && live_objects.has_only_terminating_pvcs(cluster)
    {
        blockers
            .push(format!("the PVCs of KafkaCluster {cluster} are being deleted. Wait until they are gone"));
    } else if state == TargetState::Occupied || (state == TargetState::Restoring && needs_other_secrets) {
        blockers.push(format!(
            "KafkaCluster {cluster} or its PVCs already exist. To keep their records, restore into another \
             namespace. To discard them, suspend your GitOps tool, and delete the KafkaCluster and the PVCs \
             with the label {}={cluster}",
            names::CLUSTER
        ));
    }

    let objects = file.secrets.iter().chain(&file.resources).chain([&file.cluster]);
    if let Some(object) =
        objects.filter_map(|object| live_objects.find_matching(object)).find(|object| is_terminating(object))
    {
        blockers.push(format!("{} is being deleted. Wait until it is gone", kind_and_name(object)));
    }

    // The restored connectors would start on those workers.
    for connect in file.resources.iter().filter(|resource| kind(resource) == CONNECT) {
        if live_objects
            .find_matching(connect)
            .is_some_and(|it| !conflicts::have_same_kafka_identity(it, connect))
        {
            blockers.push(format!(
                "{} belongs to another cluster. Restore into another namespace",
                kind_and_name(connect)
            ));
        }
    }

    if !conflicts.is_empty() && policy == SecretPolicy::Fail {
        blockers.extend(describe_conflicts(conflicts));
    }
    blockers
}

fn describe_conflicts(mut lines: Vec<String>) -> Vec<String> {
    let count = lines.len();
    if count > MAX_LISTED_SECRETS {
        lines.truncate(MAX_LISTED_SECRETS);
        lines.push(format!("{} more Secrets differ", count - MAX_LISTED_SECRETS));
    }

    lines.push(
        "If an empty cluster has generated these Secrets, pass --replace-secrets, which keeps a copy of \
         each. If your clients already use them, pass --keep-secrets"
            .to_owned(),
    );
    lines
}

fn missing_cas(file: &ExportFile) -> Vec<String> {
    ca_secrets(name(&file.cluster))
        .into_iter()
        .filter(|ca| file.secrets.iter().all(|secret| name(secret) != ca.as_str()))
        .map(|ca| format!("the restore lacks Secret {ca}, so clients may need new certificates"))
        .collect()
}

/// An existing resource keeps its spec, which may be newer than the export. `restored_passwords` names the
/// Secrets that get their password from the export.
fn restore_resource(
    exported: &Value,
    live_objects: &LiveObjects<'_>,
    restored_passwords: &BTreeSet<&str>,
    plan: &mut RestorePlan,
) {
    let Some(existing) = live_objects.find_matching(exported) else {
        plan.steps.push(RestoreStep::Create(exported.clone()));
        return;
    };

    if comparable_spec(existing) != comparable_spec(exported) {
        plan.warnings
            .push(format!("{} differs from the saved one, and keeps its spec", kind_and_name(existing)));
    }
    if existing.get("data") != exported.get("data") {
        plan.warnings.push(format!("{} differs from the saved one, and is kept", kind_and_name(existing)));
    }

    // The exported owner annotation is valid only for the same cluster and the same name in Kafka.
    if !conflicts::have_same_kafka_identity(existing, exported) {
        return;
    }

    let mut desired = existing.clone();
    for key in [OWNER, RESTORE_CAS] {
        if let Some(value) = annotation(exported, key) {
            annotate(&mut desired, key, value);
        }
    }

    if kind(exported) == CLUSTER {
        // What the user has allowed for another restore does not apply to this one.
        if !has_same_restore(existing, exported) {
            remove(&mut desired, "/spec", "restore");
        }
        for (field, value) in
            exported.pointer("/spec/restore").and_then(Value::as_object).into_iter().flatten()
        {
            set(&mut desired, &["spec", "restore", field], value.clone());
        }
    }

    // Without the export time annotation, the operator would apply the exported password even if the backup
    // has a newer password.
    let gets_password = kind(exported) == USER && restored_passwords.contains(name(exported));
    let earliest =
        [existing, exported].into_iter().filter_map(|object| annotation(object, EXPORTED_AT)).min();
    if gets_password && let Some(time) = earliest {
        annotate(&mut desired, EXPORTED_AT, time);
    }
    plan.update(existing, desired);
}

fn comparable_spec(resource: &Value) -> Option<Value> {
    let mut spec = remove(&mut to_portable(&with_explicit_group(resource)), "", "spec")?;
    // The API server adds defaults to these.
    remove(&mut spec, "", "restore");
    remove(&mut spec, "", "mode");
    state_listener_security(&mut spec);
    Some(spec)
}

#[cfg(test)]
mod tests;
