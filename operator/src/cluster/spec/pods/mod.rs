//! Resolves the `pods` settings of the cluster and its pools into Kubernetes types, and lists the objects
//! that pods refer to by name.

use super::{Invalid, overrides::parse_strict};
use k8s_openapi::api::core::v1::{
    self as core, Affinity, ConfigMapKeySelector, EnvVar, EnvVarSource, PodTemplateSpec, SecretKeySelector,
    Volume, VolumeMount,
};
use ottla_api::{
    KafkaCluster,
    cluster::NodePool,
    names,
    pods::{
        ExtraVolume, KeySelector, PodSettings, ProbeSettings, Spread, Toleration, TolerationOperator,
        Variable,
    },
    properties::owned_hint,
};
use std::collections::{BTreeMap, BTreeSet};

/// The resolved `pods` settings of a node.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PodDetails {
    /// Added to the operator's labels.
    pub labels: BTreeMap<String, String>,
    /// Added to the operator's annotations.
    pub annotations: BTreeMap<String, String>,
    /// Labels that the Kubernetes node must have.
    pub node_selector: BTreeMap<String, String>,
    /// Empty by default.
    pub tolerations: Vec<core::Toleration>,
    /// Replaces the default affinity.
    pub affinity: Option<Affinity>,
    /// Replaces the default topology spread constraints.
    pub spread: Option<Vec<Spread>>,
    /// The name of the PriorityClass.
    pub priority_class: Option<String>,
    /// The names of the image pull Secrets.
    pub pull_secrets: Vec<String>,
    /// The name of the ServiceAccount.
    pub service_account: Option<String>,
    /// The termination grace period in seconds.
    pub grace_period_seconds: Option<i64>,
    /// Extra environment variables of the broker container.
    pub env: Vec<EnvVar>,
    /// Extra volumes, with their mounts.
    pub volumes: Vec<(Volume, VolumeMount)>,
    /// Overrides for the liveness probe.
    pub liveness: ProbeSettings,
    /// Overrides for the readiness probe.
    pub readiness: ProbeSettings,
}

/// The pool's pod settings, merged over the cluster's.
pub fn settings(cluster: &KafkaCluster, pool: &NodePool) -> PodSettings {
    pool.pods.merged_over(&cluster.spec.pods)
}

/// Resolves a pool's pod settings. Each level is first validated separately, so that an error names the field
/// where the value was set.
///
/// # Errors
/// The first invalid field.
pub fn resolve(cluster: &KafkaCluster, pool: &NodePool) -> Result<PodDetails, Invalid> {
    resolve_settings("spec.pods", &cluster.spec.pods)?;
    let field = format!("spec.nodePools[{}].pods", pool.name);
    resolve_settings(&field, &pool.pods)?;
    resolve_settings(&field, &settings(cluster, pool))
}

fn invalid_field(field: String, reason: impl Into<String>) -> Invalid {
    Invalid::Spec { field, reason: reason.into() }
}

fn resolve_settings(field: &str, spec: &PodSettings) -> Result<PodDetails, Invalid> {
    for (part, map) in [
        ("metadata.labels", &spec.metadata.labels),
        ("metadata.annotations", &spec.metadata.annotations),
        ("nodeSelector", &spec.node_selector),
    ] {
        check_keys(&format!("{field}.{part}"), map)?;
    }

    let affinity = spec.affinity.as_ref();
    let affinity =
        affinity.map(|a| parse_strict(&format!("{field}.affinity"), &serde_json::json!(a), "an affinity"));
    let env = spec.env.iter().map(|v| variable(&format!("{field}.env[{}]", v.name), v));
    let volumes = spec.volumes.iter().map(|v| volume(&format!("{field}.volumes[{}]", v.name), v));
    let volumes = volumes.collect::<Result<Vec<_>, _>>()?;

    let mut paths = BTreeSet::new();
    if let Some((duplicate, mount)) = volumes.iter().find(|(_, mount)| !paths.insert(&mount.mount_path)) {
        let reason = format!("another volume is mounted at {}", mount.mount_path);
        return Err(invalid_field(format!("{field}.volumes[{}].mountPath", duplicate.name), reason));
    }

    Ok(PodDetails {
        labels: spec.metadata.labels.clone(),
        annotations: spec.metadata.annotations.clone(),
        node_selector: spec.node_selector.clone(),
        tolerations: spec.tolerations.iter().flatten().map(toleration).collect(),
        affinity: affinity.transpose()?,
        spread: spec.topology_spread_constraints.clone(),
        priority_class: spec.priority_class_name.clone(),
        pull_secrets: spec.image_pull_secrets.iter().flatten().map(|s| s.name.clone()).collect(),
        service_account: spec.service_account_name.clone(),
        grace_period_seconds: spec.termination_grace_period_seconds,
        env: env.collect::<Result<_, _>>()?,
        volumes,
        liveness: spec.liveness_probe.unwrap_or_default(),
        readiness: spec.readiness_probe.unwrap_or_default(),
    })
}

/// Checks that label or annotation keys are valid qualified names, and not reserved by the operator.
pub fn check_keys(field: &str, map: &BTreeMap<String, String>) -> Result<(), Invalid> {
    map.keys().try_for_each(|key| {
        let at = || format!("{field}[{key}]");
        if !is_qualified(key) {
            return Err(invalid_field(
                at(),
                "is not a valid label or annotation key: use an optional DNS prefix and '/', then at most \
                 63 letters, digits, '-', '_' or '.'",
            ));
        }
        if names::is_reserved_key(key) {
            return Err(invalid_field(at(), "is set by the operator"));
        }
        Ok(())
    })
}

fn is_qualified(key: &str) -> bool {
    let (prefix, name) = key.split_once('/').map_or((None, key), |(p, n)| (Some(p), n));
    let is_end = |c: char| c.is_ascii_alphanumeric();
    let is_name = |s: &str, max_len: usize, is_inner: fn(char) -> bool| {
        !s.is_empty()
            && s.len() <= max_len
            && s.starts_with(is_end)
            && s.ends_with(is_end)
            && s.chars().all(is_inner)
    };
    let dns = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-' || c == '.';

    is_name(name, 63, |c| c.is_ascii_alphanumeric() || "-_.".contains(c))
        && prefix.is_none_or(|p| is_name(p, 253, dns))
}

fn toleration(spec: &Toleration) -> core::Toleration {
    let operator = spec.operator.map(|operator| match operator {
        TolerationOperator::Equal => "Equal".to_owned(),
        TolerationOperator::Exists => "Exists".to_owned(),
    });
    core::Toleration {
        key: spec.key.clone(),
        operator,
        value: spec.value.clone(),
        effect: spec.effect.map(|effect| format!("{effect:?}")),
        toleration_seconds: spec.toleration_seconds,
    }
}

fn variable(field: &str, spec: &Variable) -> Result<EnvVar, Invalid> {
    check_not_reserved(field, &spec.name)?;

    let source = spec.value_from.as_ref().map(|from| -> Result<EnvVarSource, Invalid> {
        let at = |part: &str| format!("{field}.valueFrom.{part}");
        let field_ref =
            from.field_ref.as_ref().map(|v| parse_strict(&at("fieldRef"), v, "an ObjectFieldSelector"));
        let resource = from.resource_field_ref.as_ref();
        let resource = resource.map(|v| parse_strict(&at("resourceFieldRef"), v, "a ResourceFieldSelector"));
        Ok(EnvVarSource {
            config_map_key_ref: from
                .config_map_key_ref
                .clone()
                .map(|KeySelector { name, key, optional }| ConfigMapKeySelector { name, key, optional }),
            secret_key_ref: from
                .secret_key_ref
                .clone()
                .map(|KeySelector { name, key, optional }| SecretKeySelector { name, key, optional }),
            field_ref: field_ref.transpose()?,
            resource_field_ref: resource.transpose()?,
        })
    });

    Ok(EnvVar { name: spec.name.clone(), value: spec.value.clone(), value_from: source.transpose()? })
}

/// Rejects an environment variable that would override a variable or broker property that the operator sets.
pub fn check_not_reserved(field: &str, variable: &str) -> Result<(), Invalid> {
    let Some(rest) = variable.strip_prefix("KAFKA_") else {
        return match variable {
            names::HOST_IP | names::POD_IP => Err(invalid_field(field.to_owned(), "is set by the operator")),
            _ => Ok(()),
        };
    };

    let key = rest.strip_prefix("CFG_").unwrap_or(rest).to_ascii_lowercase().replace('_', ".");
    let reserved_hint = owned_hint(&key);
    let reserved_hint = reserved_hint.or((variable == names::RACK).then_some("set spec.rack"));
    match reserved_hint {
        Some(hint) => Err(invalid_field(field.to_owned(), format!("is set by the operator: {hint}"))),
        None => Ok(()),
    }
}

fn volume(field: &str, spec: &ExtraVolume) -> Result<(Volume, VolumeMount), Invalid> {
    let source = serde_json::json!({
        "name": spec.name,
        "configMap": spec.config_map,
        "secret": spec.secret,
        "projected": spec.projected,
        "emptyDir": spec.empty_dir,
        "persistentVolumeClaim": spec.persistent_volume_claim,
        "csi": spec.csi,
    });
    let volume: Volume = parse_strict(field, &source, "a volume")?;

    let config_map = volume.config_map.as_ref().is_some_and(|c| c.name.is_empty());
    let secret =
        volume.secret.as_ref().is_some_and(|s| s.secret_name.as_deref().unwrap_or_default().is_empty());
    for (is_nameless, part) in [(config_map, "configMap.name"), (secret, "secret.secretName")] {
        if is_nameless {
            return Err(invalid_field(format!("{field}.{part}"), "is missing"));
        }
    }

    let mount = VolumeMount {
        name: spec.name.clone(),
        mount_path: spec.mount_path.clone(),
        sub_path: spec.sub_path.clone(),
        read_only: spec.read_only,
        ..VolumeMount::default()
    };
    Ok((volume, mount))
}

/// An object that a pod needs in order to start.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    /// Kind of the object.
    pub kind: Kind,
    /// Its name.
    pub name: String,
}

/// Kinds that pods refer to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// Cluster-scoped.
    PriorityClass,
    /// In the cluster's namespace, like all kinds below.
    ServiceAccount,
    /// Used by a volume, a variable or an image pull.
    Secret,
    /// Used by a volume or a variable.
    ConfigMap,
    /// Used by a volume.
    PersistentVolumeClaim,
}

/// The objects that a template refers to, except for optional and operator-created ones.
pub fn references(template: &PodTemplateSpec) -> BTreeSet<Reference> {
    let Some(spec) = &template.spec else { return BTreeSet::new() };

    let mut required_objects = BTreeSet::new();
    let mut add = |kind, name: Option<&String>, optional: Option<bool>| {
        if let Some(name) = name.filter(|name| !name.is_empty() && optional != Some(true)) {
            required_objects.insert(Reference { kind, name: name.clone() });
        }
    };

    add(Kind::PriorityClass, spec.priority_class_name.as_ref(), None);
    add(Kind::ServiceAccount, spec.service_account_name.as_ref(), None);
    spec.image_pull_secrets.iter().flatten().for_each(|s| add(Kind::Secret, Some(&s.name), None));

    let is_user_volume = |volume: &&Volume| !names::is_reserved_volume(&volume.name);
    for volume in spec.volumes.iter().flatten().filter(is_user_volume) {
        let config_map = volume.config_map.as_ref();
        let secret = volume.secret.as_ref();
        add(Kind::ConfigMap, config_map.map(|c| &c.name), config_map.and_then(|c| c.optional));
        add(Kind::Secret, secret.and_then(|s| s.secret_name.as_ref()), secret.and_then(|s| s.optional));
        let claim = volume.persistent_volume_claim.as_ref();
        add(Kind::PersistentVolumeClaim, claim.map(|c| &c.claim_name), None);
    }

    let containers = spec.containers.iter().chain(spec.init_containers.iter().flatten());
    // These come from the node's ConfigMap, which the operator creates.
    let operator_variables = [names::ADVERTISED_LISTENERS, names::INITIAL_CONTROLLERS_ENV];
    let variables = containers
        .flat_map(|c| c.env.iter().flatten())
        .filter(|v| !operator_variables.contains(&v.name.as_str()));
    for source in variables.filter_map(|v| v.value_from.as_ref()) {
        let config_map = source.config_map_key_ref.as_ref();
        let secret = source.secret_key_ref.as_ref();
        add(Kind::ConfigMap, config_map.map(|c| &c.name), config_map.and_then(|c| c.optional));
        add(Kind::Secret, secret.map(|s| &s.name), secret.and_then(|s| s.optional));
    }

    required_objects
}

impl std::fmt::Display for Reference {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{:?} {}", self.kind, self.name)
    }
}

#[cfg(test)]
mod tests;
