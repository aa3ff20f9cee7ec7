//! Checks that the workers can resolve the placeholders and the Secrets that a connector's config names.

use super::facts::{Config, WorkerFacts, invalid, missing};
use crate::{
    placeholders::{self, Placeholder},
    workers::properties::{POD_NAME, readable_directories},
};
use kube::ResourceExt;
use ottla_api::{
    conditions::Outcome,
    connect::names::{SECRETS_DIRECTORY, USER_DIRECTORY},
    reasons::connector::SECRET_NOT_FOUND,
};

/// The usual names of Strimzi's and Kafka's providers, which manifests from elsewhere have.
const FOREIGN_PROVIDERS: [&str; 6] =
    ["secrets", "strimzisecrets", "configmaps", "strimziconfigmaps", "file", "directory"];

/// What a config refers to.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum References {
    #[default]
    None,
    /// Only Secrets and variables whose values the operator knows.
    Known,
    /// Also other volumes or providers.
    Unknown,
}

pub fn check(config: &Config, facts: &WorkerFacts<'_>) -> Result<References, Outcome> {
    let mut references = References::None;
    for (key, value) in config {
        for placeholder in placeholders::find(value) {
            references = references.max(kind_of(&placeholder));
            check_provider(&placeholder, key, config, facts)?;
            check_placeholder(&placeholder, key, facts)?;
        }
        for secret in placeholders::mounted_secrets(value) {
            references = references.max(References::Known);
            check_secret(secret, None, key, facts)?;
        }
    }
    Ok(references)
}

fn kind_of(placeholder: &Placeholder<'_>) -> References {
    let is_secret =
        placeholder.secret().is_some() || placeholder.path.trim_end_matches('/') == USER_DIRECTORY;
    match placeholder.provider {
        "dir" if is_secret => References::Known,
        "env" => References::Known,
        _ => References::Unknown,
    }
}

/// Kafka Connect would pass such a placeholder to the plugin as text. One without a path is a plugin's own
/// syntax, as in Camel's `${file:name}`.
fn check_provider(
    placeholder: &Placeholder<'_>,
    property: &str,
    config: &Config,
    facts: &WorkerFacts<'_>,
) -> Result<(), Outcome> {
    let Placeholder { provider, path, key } = *placeholder;
    let class = format!("config.providers.{provider}.class");
    let is_configured =
        facts.applied.spec.config.0.contains_key(&class) || config.keys().any(|key| key.ends_with(&class));
    if is_configured || path.is_empty() || !FOREIGN_PROVIDERS.contains(&provider) {
        return Ok(());
    }

    let connect = facts.connect.name_any();
    let name = if provider.ends_with("secrets") { path.rsplit('/').next().unwrap_or(path) } else { "NAME" };
    let message = format!(
        "spec.config[{property}]: the workers have no config provider {provider}; write \
         ${{dir:{SECRETS_DIRECTORY}/{name}:{key}}}, and add Secret {name} to spec.secrets of KafkaConnect {connect}"
    );
    let is_expected = facts.connect.spec.config.0.contains_key(&class);
    Err(if is_expected { missing(SECRET_NOT_FOUND, message, true) } else { invalid(message) })
}

/// Other providers are the user's own, or no providers at all but the syntax of a plugin.
fn check_placeholder(
    placeholder: &Placeholder<'_>,
    property: &str,
    facts: &WorkerFacts<'_>,
) -> Result<(), Outcome> {
    let Placeholder { provider, path, key } = *placeholder;
    let spec = &facts.applied.spec;
    let connect = facts.connect.name_any();
    let is_below = |directory: &&str| format!("{path}/").starts_with(&format!("{directory}/"));

    let problem = match (provider, placeholder.secret()) {
        ("dir", Some(secret)) => return check_secret(secret, Some(key), property, facts),
        ("dir", None) if path.trim_end_matches('/') == USER_DIRECTORY => {
            let secret = facts.applied.user_secret.as_ref().and_then(|name| facts.secrets.get(name));
            if secret.is_some_and(|secret| secret.has_key(key)) {
                return Ok(());
            }
            format!("the Secret of the workers' user has no key {key}; refer to another one")
        }
        ("dir", None) if !readable_directories(spec).iter().any(is_below) => {
            format!(
                "the workers may not read {path}; add a volume to spec.pods.volumes of KafkaConnect {connect}"
            )
        }
        ("env", _) if key != POD_NAME && spec.pods.env.iter().all(|variable| variable.name != key) => {
            format!("the workers have no variable {key}; add it to spec.pods.env of KafkaConnect {connect}")
        }
        _ => return Ok(()),
    };
    Err(missing(SECRET_NOT_FOUND, format!("spec.config[{property}]: {problem}"), facts.is_changing))
}

fn check_secret(
    name: &str,
    key: Option<&str>,
    property: &str,
    facts: &WorkerFacts<'_>,
) -> Result<(), Outcome> {
    let is_mounted = facts.applied.spec.secrets.iter().any(|mounted| mounted == name);
    let is_listed = facts.connect.spec.secrets.iter().any(|listed| listed == name);
    let connect = facts.connect.name_any();

    let (problem, is_expected) = match (facts.secrets.get(name), key) {
        _ if !is_mounted && !is_listed => (
            format!(
                "the workers do not mount Secret {name}; add it to spec.secrets of KafkaConnect {connect}"
            ),
            false,
        ),
        (None, _) => (format!("Secret {name} does not exist; create it"), false),
        (Some(secret), Some(key)) if !secret.has_key(key) => {
            (format!("Secret {name} has no key {key}; add it"), false)
        }
        _ if !is_mounted => (
            format!(
                "the workers do not mount Secret {name} yet; check the conditions of KafkaConnect {connect}"
            ),
            true,
        ),
        _ => return Ok(()),
    };
    Err(missing(SECRET_NOT_FOUND, format!("spec.config[{property}]: {problem}"), is_expected))
}
