//! Validates the spec of a `KafkaConnect`, and finds the Secrets that it needs.

use super::{containers, downloads, logging};
use crate::{json, secrets::SecretSummaries};
use ottla_api::{
    conditions::Outcome,
    connect::{
        KafkaConnectSpec,
        names::{OPERATOR_DIRECTORY, SECRETS_DIRECTORY, USER_DIRECTORY},
        properties::owned_worker_hint,
    },
    names,
    reasons::connect::{INVALID_SPEC, NOT_PERMITTED, SECRET_NOT_FOUND},
};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Annotation of the StatefulSet: the [`AppliedSpec`] that its template was built from.
pub const APPLIED_SPEC: &str = "ottla.dev/applied-spec";
/// The start of the names of the operator's volumes.
pub const VOLUME_PREFIX: &str = "ottla-";
const EXACTLY_ONCE: &str = "exactly.once.source.support";
const ENV_PROVIDER: &str = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";

/// The last valid spec. It stays in effect while the current one is rejected, so that certificates are still
/// renewed and changed Secrets still reach the workers.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedSpec {
    /// Its `secrets` include those that were removed while a connector still uses them.
    pub spec: KafkaConnectSpec,
    /// The Secret that is mounted at `/mnt/user`.
    pub user_secret: Option<String>,
    /// The UID of the `KafkaCluster`. A restored cluster has another.
    pub cluster_uid: String,
}

impl AppliedSpec {
    /// Reads the record, unless it comes from an earlier `KafkaConnect` with other immutable fields.
    pub fn read(stateful_set: &Value, current: &KafkaConnectSpec) -> Option<Self> {
        let applied: Self = serde_json::from_str(json::annotation(stateful_set, APPLIED_SPEC)?).ok()?;
        let identity = |spec: &KafkaConnectSpec| {
            json!([spec.cluster, spec.cluster_namespace, spec.group_id, spec.storage_topics])
        };
        (identity(&applied.spec) == identity(current)).then_some(applied)
    }

    /// The names of all Secrets that the workers can read, apart from their certificates.
    pub fn secret_names(&self) -> Vec<String> {
        let named = secret_references(&self.spec).into_iter().map(|reference| reference.name);
        named.chain(self.user_secret.clone()).collect()
    }

    /// Changes with everything that a connector's placeholders can resolve to, and with sidecars' Secrets.
    pub fn secrets_digest(&self, secrets: &SecretSummaries, salt: &str) -> String {
        let with_data = |name: String| json!([secrets.get(&name).map(|secret| &secret.digest), name]);
        let in_use =
            secret_references(&self.spec).into_iter().filter(|reference| !reference.is_for_downloads);
        let names = in_use.map(|reference| reference.name).chain(self.user_secret.clone());
        let data = Vec::from_iter(names.map(with_data));
        json::digest(&json!([salt, data, self.spec.pods.env, self.spec.pods.volumes]))
    }
}

/// A Secret that the pods mount or take a variable from.
pub struct SecretReference {
    field: String,
    pub name: String,
    key: Option<String>,
    is_optional: bool,
    /// Whether only the downloads need it, so that its change needs no restart.
    is_for_downloads: bool,
}

pub fn secret_references(spec: &KafkaConnectSpec) -> Vec<SecretReference> {
    let mut references = Vec::new();
    let mut add = |field: String, name: &str, key: Option<&String>, is_optional: Option<bool>| {
        let is_optional = is_optional.unwrap_or_default();
        let name = name.to_owned();
        references.push(SecretReference {
            field,
            name,
            key: key.cloned(),
            is_optional,
            is_for_downloads: false,
        });
    };

    for name in &spec.secrets {
        add("spec.secrets".to_owned(), name, None, None);
    }
    let sidecars = spec.pods.sidecars.iter().map(|it| (format!("spec.pods.sidecars[{}]", it.name), &it.env));
    for (container, variables) in [("spec.pods".to_owned(), &spec.pods.env)].into_iter().chain(sidecars) {
        for variable in variables {
            if let Some(source) = variable.value_from.as_ref().and_then(|from| from.secret_key_ref.as_ref()) {
                let field = format!("{container}.env[{}]", variable.name);
                add(field, &source.name, Some(&source.key), source.optional);
            }
        }
    }
    for volume in &spec.pods.volumes {
        let field = format!("spec.pods.volumes[{}]", volume.name);
        if let Some(source) = &volume.secret {
            add(field.clone(), json::text(source, "/secretName"), None, json::parse(source, "/optional"));
        }
        let projections = volume.projected.iter().flat_map(|projected| json::items(projected, "/sources"));
        for source in projections.filter_map(|projection| projection.get("secret")) {
            add(field.clone(), json::text(source, "/name"), None, json::parse(source, "/optional"));
        }
    }

    if let Some(source) = spec.downloads.ca.as_ref().and_then(|ca| ca.secret_key_ref.as_ref()) {
        references.push(SecretReference {
            field: "spec.downloads.ca".to_owned(),
            name: source.name.clone(),
            key: Some(source.key.clone()),
            is_optional: false,
            is_for_downloads: true,
        });
    }
    references
}

/// Whether the workers can read confidential values that are in none of their Secrets.
pub fn has_unknown_secrets(spec: &KafkaConnectSpec) -> bool {
    let is_known_source = |source: &Value| {
        ["secret", "configMap", "downwardAPI", "clusterTrustBundle"]
            .iter()
            .any(|key| source.get(key).is_some())
    };
    let has_volume = spec.pods.volumes.iter().any(|volume| {
        let mut sources = volume.projected.iter().flat_map(|projected| json::items(projected, "/sources"));
        // A sidecar can write passwords there, as a vault's agent does.
        let mut mounts = spec.pods.sidecars.iter().flat_map(|sidecar| &sidecar.volume_mounts);
        let is_written =
            volume.empty_dir.is_some() && mounts.any(|it| it.name == volume.name && !it.read_only);
        is_written
            || volume.csi.is_some()
            || volume.persistent_volume_claim.is_some()
            || !sources.all(is_known_source)
    });

    let has_provider = spec.config.0.iter().any(|(key, class)| {
        key.starts_with("config.providers.") && key.ends_with(".class") && *class != ENV_PROVIDER
    });
    has_volume || has_provider || lets_clients_declare_providers(spec)
}

/// Whether the user has overridden the JVM flag that forbids config providers in Kafka clients.
pub fn lets_clients_declare_providers(spec: &KafkaConnectSpec) -> bool {
    spec.pods.env.iter().any(|variable| json!(variable).to_string().contains("automatic.config.providers"))
}

/// Whether this is the name of an object, and not a path to one in another namespace.
pub fn is_object_name(name: &str) -> bool {
    name.len() <= 253
        && name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && name.chars().all(|character| matches!(character, 'a'..='z' | '0'..='9' | '-' | '.'))
}

/// The value of `exactly.once.source.support`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExactlyOnce {
    Disabled,
    Preparing,
    Enabled,
}

impl ExactlyOnce {
    pub fn of(spec: &KafkaConnectSpec) -> Self {
        let value = spec.config.0.get(EXACTLY_ONCE).and_then(Value::as_str).unwrap_or_default();
        match value.trim().to_ascii_lowercase().as_str() {
            "preparing" => Self::Preparing,
            "enabled" => Self::Enabled,
            _ => Self::Disabled,
        }
    }
}

/// Checks what the CRD cannot check.
pub fn validate(spec: &KafkaConnectSpec, is_tenant: bool, secrets: &SecretSummaries) -> Result<(), Outcome> {
    let invalid = |message| Outcome::degraded(INVALID_SPEC, message, false);
    for check in [check_config, check_pods, containers::check_sidecars, downloads::check, logging::check] {
        check(spec).map_err(invalid)?;
    }

    if is_tenant && ExactlyOnce::of(spec) != ExactlyOnce::Disabled {
        let message = format!(
            "spec.config[{EXACTLY_ONCE}]: a tenant cannot use it, because Kafka Connect needs a transactional ID \
             outside the tenant's prefix; remove it"
        );
        return Err(Outcome::degraded(NOT_PERMITTED, message, false));
    }

    check_secrets(spec, secrets).map_err(|message| Outcome::degraded(SECRET_NOT_FOUND, message, false))
}

/// Checks that running workers can go from one spec to the next in a rolling restart. `is_rolled_out` tells
/// whether all of them run with `applied`.
pub fn check_transition(
    applied: &KafkaConnectSpec,
    next: &KafkaConnectSpec,
    is_rolled_out: bool,
) -> Result<(), Outcome> {
    let is_safe = match (ExactlyOnce::of(applied), ExactlyOnce::of(next)) {
        (_, ExactlyOnce::Preparing) => true,
        (ExactlyOnce::Preparing, _) => is_rolled_out,
        (applied, next) => applied == next,
    };
    if is_safe {
        return Ok(());
    }

    let message = format!(
        "spec.config[{EXACTLY_ONCE}]: all running workers must have the value preparing between disabled and \
         enabled; set preparing, and wait for the rolling restart"
    );
    Err(Outcome::degraded(INVALID_SPEC, message, false))
}

fn check_config(spec: &KafkaConnectSpec) -> Result<(), String> {
    for key in spec.config.rendered().map_err(|error| format!("spec.{error}"))?.keys() {
        if let Some(hint) = owned_worker_hint(key) {
            return Err(format!("spec.config[{key}] is set by the operator: {hint}"));
        }
    }
    Ok(())
}

fn check_pods(spec: &KafkaConnectSpec) -> Result<(), String> {
    let metadata = &spec.pods.metadata;
    if let Some(key) =
        metadata.labels.keys().chain(metadata.annotations.keys()).find(|key| names::is_reserved_key(key))
    {
        return Err(format!("spec.pods.metadata: {key} is set by the operator; remove it"));
    }

    let contains = |outer: &str, inner: &str| format!("{inner}/").starts_with(&format!("{outer}/"));
    for volume in &spec.pods.volumes {
        let field = format!("spec.pods.volumes[{}]", volume.name);
        if volume.name.starts_with(VOLUME_PREFIX) {
            return Err(format!(
                "{field}.name: {VOLUME_PREFIX}* is reserved for the operator; rename the volume"
            ));
        }

        let path = &volume.mount_path;
        let reserved = [SECRETS_DIRECTORY, USER_DIRECTORY, OPERATOR_DIRECTORY];
        if let Some(own) = reserved.iter().find(|own| contains(own, path) || contains(path, own)) {
            return Err(format!("{field}.mountPath overlaps with the operator's {own}; choose another path"));
        }
    }

    match secret_references(spec).into_iter().find(|reference| !is_object_name(&reference.name)) {
        Some(reference) => Err(format!("{}: set the name of a Secret in this namespace", reference.field)),
        None => Ok(()),
    }
}

fn check_secrets(spec: &KafkaConnectSpec, secrets: &SecretSummaries) -> Result<(), String> {
    for SecretReference { field, name, key, is_optional, .. } in secret_references(spec) {
        match (secrets.get(&name), key) {
            _ if is_optional => {}
            (None, _) => return Err(format!("{field}: Secret {name} does not exist; create it")),
            (Some(secret), Some(key)) if !secret.has_key(&key) => {
                return Err(format!("{field}: Secret {name} has no key {key}; add it"));
            }
            _ => {}
        }
    }
    Ok(())
}
