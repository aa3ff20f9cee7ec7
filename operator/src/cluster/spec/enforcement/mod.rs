//! Checks broker properties against the spec's security settings, wherever the spec sets them: in a `config`,
//! an environment variable or a command line argument. A property that would admit anonymous or plaintext
//! clients is rejected. One that changes how clients are authenticated or authorized is reported.

use super::{Invalid, Node};
use ottla_api::{
    KafkaClusterSpec,
    cluster::{Listener, Target},
    names,
    properties::owned_hint,
};
use std::collections::{BTreeMap, BTreeSet};

const PERMISSIVE: &str = "to allow such clients temporarily, set spec.security.target: open";
const ANONYMOUS: &str = "ottla.anonymous.enable";
const PLAINTEXT: &str = "ottla.plaintext.enable";
const SUPER_USERS: &str = "super.users";
const ALLOWS_WITHOUT_ACL: &str = "brokers allow every client to use a resource that has no ACL; to deny that, \
    grant ACLs and remove the property";
const IGNORES_ACLS: &str =
    "brokers allow every request regardless of the ACLs; set spec.security.target instead";
const REPLACES_SUPER_USERS: &str = "replaces spec.authorization.superUsers on these nodes";
/// Set from `authentication.oauth`.
const OAUTH_KEYS: [&str; 5] = [
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.jwks.endpoint.url",
    "ottla.oauthbearer.introspection.endpoint.url",
];

/// A property, and the field that sets it.
pub(super) struct Setting<'a> {
    pub field: String,
    pub key: &'a str,
    /// `None` if it comes from a Secret or ConfigMap.
    pub value: Option<&'a str>,
    /// It is in a `config`, and so replaces the operator's line in the node's security file.
    is_config: bool,
}

/// Checks `spec.config`, rendered as `config`, and the settings of each node. Returns the overrides of
/// security settings, each with its field and its effect.
///
/// # Errors
/// The first property that would admit clients that the spec excludes.
pub fn check(
    spec: &KafkaClusterSpec,
    config: &BTreeMap<String, String>,
    nodes: &[Node],
) -> Result<Vec<String>, Invalid> {
    if spec.authorization.is_some() && config.contains_key(SUPER_USERS) {
        let reason = "is set by the operator: set spec.authorization.superUsers".to_owned();
        return Err(Invalid::Spec { field: format!("spec.config[{SUPER_USERS}]"), reason });
    }

    let common = config.iter().map(|(key, value)| Setting {
        field: format!("spec.config[{key}]"),
        key,
        value: Some(value),
        is_config: true,
    });
    let mut overrides = BTreeSet::new();
    for Setting { field, key, value, is_config } in
        common.chain(nodes.iter().flat_map(|node| node_settings(spec, node)))
    {
        let key = normalized(key);
        let value = value.map(str::trim);
        let key = key.strip_prefix("cfg.").unwrap_or(&key);
        if let Some(reason) = rejection_reason(spec, key, value) {
            return Err(Invalid::Spec { field, reason });
        }
        overrides.extend(effect(spec, key, value, is_config).map(|effect| format!("{field}: {effect}")));
    }

    Ok(overrides.into_iter().collect())
}

/// Whether an override from [`check`] gives access that neither an ACL nor the spec's super users have.
pub fn weakens_acls(reported: &str) -> bool {
    [ALLOWS_WITHOUT_ACL, IGNORES_ACLS, REPLACES_SUPER_USERS].iter().any(|effect| reported.ends_with(effect))
}

pub(super) fn node_settings<'a>(spec: &KafkaClusterSpec, node: &'a Node) -> Vec<Setting<'a>> {
    let pool = format!("spec.nodePools[{}]", node.pool);
    let config = node.config.iter().map(|(key, entry)| Setting {
        field: entry.field.clone(),
        key,
        value: Some(&entry.value),
        is_config: true,
    });

    let pool_variables = spec
        .node_pools
        .iter()
        .filter(|node_pool| node_pool.name == node.pool)
        .flat_map(|node_pool| &node_pool.pods.env);
    let pool_variables: Vec<_> = pool_variables.map(|var| &var.name).collect();
    let env = node.pods.env.iter().map(|var| {
        let owner = if pool_variables.contains(&&var.name) { pool.as_str() } else { "spec" };
        (format!("{owner}.pods.env[{}]", var.name), var)
    });
    let overridden = node.container().into_iter().flat_map(|container| container.env.iter().flatten());
    let overridden = overridden.map(|var| (format!("{pool}.podOverrides, variable {}", var.name), var));
    let variables = env.chain(overridden).filter_map(|(field, var)| {
        let key = var.name.strip_prefix("KAFKA_")?;
        Some(Setting { field, key, value: var.value.as_deref(), is_config: false })
    });

    let words = node
        .container()
        .into_iter()
        .flat_map(|container| container.command.iter().chain(&container.args).flatten());
    let arguments = words.filter_map(|word| {
        let (key, value) = word.trim_start_matches("--override=").split_once('=')?;
        Some(Setting {
            field: format!("{pool}.podOverrides, argument {key}"),
            key,
            value: Some(value),
            is_config: false,
        })
    });

    config.chain(variables).chain(arguments).collect()
}

/// Normalizes a property or environment variable name. In a variable, a run of underscores may stand for `.`,
/// `-` or `_`.
pub(super) fn normalized(key: &str) -> String {
    let key = key.trim().to_lowercase();
    key.split(['.', '-', '_']).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".")
}

fn has_value(value: Option<&str>, expected: &str) -> bool {
    value.is_some_and(|value| value.eq_ignore_ascii_case(expected))
}

fn rejection_reason(spec: &KafkaClusterSpec, key: &str, value: Option<&str>) -> Option<String> {
    let is_secured = spec.authorization.is_some()
        || spec.listeners.iter().any(|listener| listener.authentication().is_some());
    let is_permissive = spec.security.as_ref().is_some_and(|security| security.target == Some(Target::Open));
    let inherited = spec
        .adoption
        .iter()
        .flat_map(|adoption| [&*adoption.controller_listener, &adoption.replication_listener]);
    let mut internal = inherited
        .chain(["controller", "replication"])
        .map(|name| format!("listener.name.{}.", normalized(name)));
    let weakens_internal_listeners = key == names::PLAINTEXT_BETWEEN_NODES
        || internal.any(|prefix| matches!(key.strip_prefix(&prefix), Some(ANONYMOUS | PLAINTEXT)));

    if is_secured && weakens_internal_listeners && !has_value(value, "false") {
        return Some(
            "would let unauthenticated clients act as nodes of a secured cluster: remove it".to_owned(),
        );
    }
    if is_secured && key == "ottla.security.config.path" {
        let hint = owned_hint(key).unwrap_or("remove it");
        return Some(format!("is set by the operator: {hint}"));
    }

    let mut listeners = spec.listeners.iter().filter(|_| !is_permissive);
    listeners
        .find_map(|listener| listener_rejection_reason(listener, key.strip_prefix(&prefix(listener))?, value))
}

fn prefix(listener: &Listener) -> String {
    format!("listener.name.{}.", normalized(&listener.name))
}

/// `key` is without the listener's prefix.
fn listener_rejection_reason(listener: &Listener, key: &str, value: Option<&str>) -> Option<String> {
    let (clients, setting) = match key {
        PLAINTEXT if listener.tls() && !has_value(value, "false") => ("plaintext", "tls"),
        ANONYMOUS if listener.authentication().is_some() && !has_value(value, "false") => {
            ("anonymous", "authentication")
        }
        "ssl.client.auth" if listener.requires_client_certificates() && !has_value(value, "required") => {
            ("anonymous", "authentication")
        }
        _ => return None,
    };
    let name = &listener.name;
    Some(format!(
        "would allow {clients} clients although spec.listeners[{name}].{setting} is set: remove it; \
         {PERMISSIVE}"
    ))
}

/// What brokers do differently from the spec's security settings because of this property.
fn effect(spec: &KafkaClusterSpec, key: &str, value: Option<&str>, is_config: bool) -> Option<String> {
    let authorizes = spec.authorization.is_some();
    let effect = match key {
        "allow.everyone.if.no.acl.found" if authorizes && !has_value(value, "false") => ALLOWS_WITHOUT_ACL,
        "ottla.authorizer.trial.enable" if authorizes && !has_value(value, "false") => IGNORES_ACLS,
        SUPER_USERS if authorizes && is_config => REPLACES_SUPER_USERS,
        _ => {
            let mut listeners = spec.listeners.iter().filter(|_| is_config);
            return listeners.find_map(|listener| {
                effect_on_listener(listener, key.strip_prefix(&prefix(listener))?, value)
            });
        }
    };
    Some(effect.to_owned())
}

fn effect_on_listener(listener: &Listener, key: &str, value: Option<&str>) -> Option<String> {
    let field = format!("spec.listeners[{}].authentication", listener.name);
    let has_oauth = listener.authentication().is_some_and(|authentication| authentication.oauth.is_some());
    let mechanisms = listener.mechanisms();
    if key == "sasl.enabled.mechanisms" && !mechanisms.is_empty() && !is_equivalent(value, &mechanisms) {
        return Some(format!(
            "brokers accept other SASL mechanisms than {field}.type; remove the property if that is not \
             intended"
        ));
    }

    let is_oauth = has_oauth && OAUTH_KEYS.contains(&key.strip_prefix("oauthbearer.").unwrap_or(key));
    is_oauth.then(|| {
        format!(
            "brokers validate tokens with this value instead of {field}.oauth; remove the property if that \
             is not intended"
        )
    })
}

/// Whether a list names only `mechanisms`. The two SCRAM mechanisms count as one: both check the users that
/// the cluster manages.
fn is_equivalent(list: Option<&str>, mechanisms: &[&str]) -> bool {
    let is_scram = |name: &str| name.starts_with("SCRAM-SHA-");
    let is_same = |name: &str| {
        mechanisms.iter().any(|mechanism| name == *mechanism || (is_scram(name) && is_scram(mechanism)))
    };
    list.is_some_and(|list| list.split(',').map(str::trim).all(is_same))
}

#[cfg(test)]
mod tests;
