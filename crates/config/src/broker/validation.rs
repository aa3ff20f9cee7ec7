//! Validates each property on its own: it is accepted, ignored with a warning, or rejected.
//!
//! A node starts with every file that Kafka starts with. Unsupported properties are ignored with a warning
//! that names them. An unsupported property that controls client access is rejected instead, because its lack
//! of effect would go unnoticed.

use crate::error::ConfigError;
use crate::keys::{self, Key, Scope, Status, Visibility};
use crate::security::{authorizer, key_checks, sasl, ssl};
use crate::settings::{Setting, Settings};
use crate::storage::{backup, remote_storage};
use crate::value::{self, Type, ValueConstraint};

enum Validation {
    /// The normalized value, and any warnings.
    Accepted(String, Vec<String>),
    /// The property is dropped with this warning.
    Ignored(String),
    Rejected(ConfigError),
}

/// Validates and normalizes all settings. In `strict` mode, properties that a node would ignore are errors,
/// except for a few that were removed from Kafka.
pub(crate) fn validate_settings(
    settings: &mut Settings,
    strict: bool,
    warnings: &mut Vec<String>,
) -> Vec<ConfigError> {
    // A file without `process.roles` may have been written for a ZooKeeper cluster.
    let reject_removed = strict || !settings.is_set("process.roles");
    let has_authorizer = settings.text(authorizer::CLASS).is_some_and(|class| !class.is_empty());
    // The security file may enable an authorizer at any time.
    let has_authorizer = has_authorizer || settings.is_set("ottla.security.config.path");

    let mut errors = Vec::new();
    let original = settings.clone();
    settings.retain_map(|name, setting| {
        if let Some(error) = key_checks::unsupported_setting_error(name, &setting.value, &setting.origin) {
            errors.push(error);
            return None;
        }

        let validation = match keys::broker(name).filter(|key| key.visibility != Visibility::DynamicOnly) {
            Some(key) => validate_known(key, setting),
            None if keys::is_authorizer_key(name) && !has_authorizer => {
                validate_unknown(name, setting, strict)
            }
            None if keys::is_authorizer_key(name) || sasl::handles_key(name) || ssl::handles_key(name) => {
                Validation::Accepted(setting.value.clone(), Vec::new())
            }
            None if remote_storage::handles_key(&original, name) || backup::is_store_key(name) => {
                Validation::Accepted(setting.value.clone(), Vec::new())
            }
            None if keys::is_passthrough_key(name) || remote_storage::is_plugin_key(&original, name) => {
                let warning = format!("{}{name} has no effect", setting.origin);
                Validation::Accepted(setting.value.clone(), vec![warning])
            }
            None => match keys::removed(name) {
                Some(removed) if removed.ignored || !reject_removed => {
                    Validation::Ignored(format!("{}{name} is ignored: {}", setting.origin, removed.advice))
                }
                Some(removed) => Validation::Rejected(ConfigError::Removed {
                    key: name.to_owned(),
                    origin: setting.origin.clone(),
                    advice: removed.remedy,
                }),
                // Ignoring a misspelled `ottla.restore.*` property could restore to the wrong point in time.
                None => validate_unknown(name, setting, strict || name.starts_with("ottla.restore.")),
            },
        };

        match validation {
            Validation::Accepted(value, new_warnings) => {
                warnings.extend(new_warnings);
                Some(value)
            }
            Validation::Ignored(warning) => {
                warnings.push(warning);
                None
            }
            Validation::Rejected(error) => {
                errors.push(error);
                None
            }
        }
    });
    errors
}

fn validate_known(key: &Key, setting: &Setting) -> Validation {
    let reject = |reason: String| {
        Validation::Rejected(ConfigError::Invalid {
            key: key.name.to_owned(),
            value: if key.is_sensitive() { "[hidden]".into() } else { setting.value.clone() },
            reason,
            origin: setting.origin.clone(),
        })
    };

    let value = match key.normalize(&setting.value) {
        Ok(value) => value,
        Err(reason) => return reject(reason),
    };
    if let Some(reason) = authorizer::unsupported_reason(&value).filter(|_| key.name == authorizer::CLASS) {
        return reject(reason);
    }

    let mut warnings = Vec::new();
    if has_duplicates(key, &setting.value) {
        warnings.push(format!("{}{}: ignoring duplicate entries in {value}", setting.origin, key.name));
    }
    if key.status == Status::NoEffect {
        let risk = risk_of_ignoring(key.name).map(|risk| format!(": {risk}")).unwrap_or_default();
        warnings.push(format!("{}{} has no effect{risk}", setting.origin, key.name));
    }
    Validation::Accepted(value, warnings)
}

/// The extra warning for an ignored property that limits the load in Kafka.
fn risk_of_ignoring(key: &str) -> Option<&'static str> {
    Some(match key {
        "client.quota.callback.class" => "its quotas are not enforced. Set quotas with kafka-configs",
        "max.connection.creation.rate" => "set the quota connection_creation_rate per IP address instead",
        _ => return None,
    })
}

/// Whether `value` is a list with duplicates that normalization removes.
pub fn has_duplicates(key: &Key, value: &str) -> bool {
    let elements = || value::list(value);
    key.value_type == Type::List
        && matches!(key.constraint, ValueConstraint::List { .. })
        && value::distinct(elements()).len() < elements().len()
}

fn validate_unknown(name: &str, setting: &Setting, strict: bool) -> Validation {
    let suggestion = keys::most_similar(Scope::Broker, name);
    if strict || suggestion == Some(authorizer::CLASS) {
        let key = name.to_owned();
        let origin = setting.origin.clone();
        return Validation::Rejected(ConfigError::Unknown { key, origin, suggestion });
    }

    if keys::is_authorizer_key(name) {
        let reason = format!("{} is not set, so every client has full access", authorizer::CLASS);
        return Validation::Ignored(format!("{}{name} is ignored: {reason}", setting.origin));
    }

    let hint = suggestion.map_or_else(String::new, |name| format!("; did you mean {name}?"));
    Validation::Ignored(format!("{}{name} is ignored: unknown property{hint}", setting.origin))
}
