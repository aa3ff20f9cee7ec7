//! Rejects broker properties that would weaken what `status.security` reports as enforced, wherever the spec
//! sets them: in a `config`, an environment variable or a command line argument.

use super::{Invalid, Node};
use crate::{
    crd::{KafkaClusterSpec, OPERATOR_OWNED_KEYS, cluster::Listener},
    names,
};
use std::collections::BTreeMap;

const PERMISSIVE: &str = "to admit such clients for a while, set spec.security.target: open";
/// Set from `authentication.oauth`.
const OAUTH_KEYS: [&str; 5] = [
    "sasl.oauthbearer.expected.issuer",
    "sasl.oauthbearer.expected.audience",
    "sasl.oauthbearer.sub.claim.name",
    "sasl.oauthbearer.jwks.endpoint.url",
    "ottla.oauthbearer.introspection.endpoint.url",
];

/// A property, and the field that sets it.
struct Setting<'a> {
    field: String,
    key: &'a str,
    /// `None` if it comes from a Secret or ConfigMap.
    value: Option<&'a str>,
}

/// Checks `spec.config`, rendered as `config`, and the settings of each node.
///
/// # Errors
/// The first property that weakens a security setting of the spec.
pub fn check(
    spec: &KafkaClusterSpec,
    config: &BTreeMap<String, String>,
    nodes: &[Node],
) -> Result<(), Invalid> {
    let common = config.iter().map(|(key, value)| Setting {
        field: format!("spec.config[{key}]"),
        key,
        value: Some(value),
    });
    for Setting { field, key, value } in common.chain(nodes.iter().flat_map(|node| of_node(spec, node))) {
        if let Some(reason) = objection(spec, &normalized(key), value.map(str::trim)) {
            return Err(Invalid::Spec { field, reason });
        }
    }
    Ok(())
}

fn of_node<'a>(spec: &KafkaClusterSpec, node: &'a Node) -> Vec<Setting<'a>> {
    let pool = format!("spec.nodePools[{}]", node.pool);
    let config =
        node.config.iter().map(|(key, it)| Setting { field: it.field.clone(), key, value: Some(&it.value) });
    let own = spec.node_pools.iter().filter(|it| it.name == node.pool).flat_map(|it| &it.pods.env);
    let own: Vec<_> = own.map(|it| &it.name).collect();
    let env = node.pods.env.iter().map(|it| {
        let owner = if own.contains(&&it.name) { pool.as_str() } else { "spec" };
        (format!("{owner}.pods.env[{}]", it.name), it)
    });
    let overridden = node.container().into_iter().flat_map(|it| it.env.iter().flatten());
    let overridden = overridden.map(|it| (format!("{pool}.podOverrides, variable {}", it.name), it));
    let variables = env.chain(overridden).filter_map(|(field, it)| {
        let key = it.name.strip_prefix("KAFKA_")?;
        Some(Setting { field, key, value: it.value.as_deref() })
    });
    let words = node.container().into_iter().flat_map(|it| it.command.iter().chain(&it.args).flatten());
    let arguments = words.filter_map(|word| {
        let (key, value) = word.trim_start_matches("--override=").split_once('=')?;
        Some(Setting { field: format!("{pool}.podOverrides, argument {key}"), key, value: Some(value) })
    });
    config.chain(variables).chain(arguments).collect()
}

/// One spelling for keys and variables. In a variable, a run of underscores may stand for `.`, `-` or `_`.
fn normalized(key: &str) -> String {
    let key = key.trim().to_lowercase();
    key.split(['.', '-', '_']).filter(|part| !part.is_empty()).collect::<Vec<_>>().join(".")
}

fn is(value: Option<&str>, expected: &str) -> bool {
    value.is_some_and(|it| it.eq_ignore_ascii_case(expected))
}

fn objection(spec: &KafkaClusterSpec, key: &str, value: Option<&str>) -> Option<String> {
    let key = key.strip_prefix("cfg.").unwrap_or(key);
    let authorizes = spec.authorization.is_some();
    let is_secured = authorizes || spec.listeners.iter().any(|it| it.authentication.is_some());
    let is_internal =
        ["listener.name.controller.", "listener.name.replication."].iter().any(|it| key.starts_with(it));
    let reason = match key {
        "super.users" if authorizes => "is set by the operator: set spec.authorization.superUsers",
        "allow.everyone.if.no.acl.found" if authorizes && !is(value, "false") => {
            "would allow requests that no ACL allows, although spec.authorization is set: remove it and grant ACLs; to find out which are needed, set spec.security.target: open"
        }
        names::PLAINTEXT_BETWEEN_NODES if is_secured && !is(value, "false") => {
            "would let unauthenticated clients act as nodes of a secured cluster: remove it"
        }
        "ottla.security.config.path"
        | "ottla.authorizer.trial.enable"
        | "authorizer.class.name"
        | "listener.security.protocol.map"
            if is_secured =>
        {
            let hint =
                OPERATOR_OWNED_KEYS.iter().find(|(owned, _)| *owned == key).map_or("remove it", |it| it.1);
            return Some(format!("is set by the operator: {hint}"));
        }
        _ => {
            let is_client = |it: &Listener| key.starts_with(&prefix(it));
            if is_secured && is_internal && !spec.listeners.iter().any(is_client) {
                return Some("configures a listener that the operator manages: remove it".to_owned());
            }
            return spec
                .listeners
                .iter()
                .find_map(|it| of_listener(it, key.strip_prefix(&prefix(it))?, value));
        }
    };
    Some(reason.to_owned())
}

fn prefix(listener: &Listener) -> String {
    format!("listener.name.{}.", normalized(&listener.name))
}

/// `key` is without the listener's prefix.
fn of_listener(listener: &Listener, key: &str, value: Option<&str>) -> Option<String> {
    let field = format!("spec.listeners[{}]", listener.name);
    let has_oauth = listener.authentication.as_ref().is_some_and(|it| it.oauth.is_some());
    let anonymous = || {
        format!(
            "would admit anonymous clients although {field}.authentication is set: remove it; {PERMISSIVE}"
        )
    };
    match key {
        "ottla.plaintext.enable" if listener.tls && !is(value, "false") => Some(format!(
            "would admit plaintext clients although {field}.tls is set: remove it; {PERMISSIVE}"
        )),
        "ottla.anonymous.enable" if listener.authentication.is_some() && !is(value, "false") => {
            Some(anonymous())
        }
        "ssl.client.auth" if listener.asks_for_certificates() && !is(value, "required") => Some(anonymous()),
        "sasl.enabled.mechanisms" if listener.mechanism().is_some_and(|it| !is_equivalent(value, it)) => {
            Some(format!(
                "would admit clients by another mechanism than {field}.authentication.type: remove it, and add a listener for each type"
            ))
        }
        _ if has_oauth && OAUTH_KEYS.contains(&key.strip_prefix("oauthbearer.").unwrap_or(key)) => {
            Some(format!(
                "would override which tokens are accepted: remove it, and set {field}.authentication.oauth"
            ))
        }
        _ => None,
    }
}

/// Whether a list names only `mechanism`. The two SCRAM mechanisms count as one: both check the users that
/// the cluster manages.
fn is_equivalent(list: Option<&str>, mechanism: &str) -> bool {
    let is_scram = |name: &str| name.starts_with("SCRAM-SHA-");
    let is_same = |name: &str| name == mechanism || (is_scram(name) && is_scram(mechanism));
    list.is_some_and(|list| list.split(',').map(str::trim).all(is_same))
}

#[cfg(test)]
#[path = "enforcement_tests.rs"]
mod tests;
