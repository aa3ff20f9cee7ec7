//! Validates and applies changes to the configuration of a running broker (KIP-226).

use super::security_reload::is_dynamic_security_key;
use super::{build, conflicts};
use crate::dynamic::{
    BrokerScope, Lookup, changed_entries, check, is_dynamic, reject_new_errors, unknown_key_error,
};
use crate::error::{ConfigError, ConfigErrors, Origin};
use crate::keys::{self, Scope, UpdateMode, is_passthrough_key};
use crate::security::key_checks;
use crate::value::list;
use crate::{Config, Settings, topic};

impl Config {
    /// Returns this configuration with the dynamic configs applied: the cluster-wide defaults first, then
    /// this broker's overrides. Invalid values, which another version may have written, are skipped.
    /// [`crate::invalid_stored_values`] lists them.
    ///
    /// # Errors
    /// The values conflict. That is possible because each resource is validated separately when it changes.
    pub fn with_dynamic(&self, cluster: &dyn Lookup, broker: &dyn Lookup) -> Result<Config, ConfigErrors> {
        let mut settings = self.settings.clone();
        for layer in [cluster, broker] {
            overlay(&mut settings, layer, |key, value| {
                key != build::CORDONED_LOG_DIRS || self.may_cordon(value)
            });
        }

        Ok(Config {
            cluster_id: self.cluster_id.clone(),
            format_if_empty: self.format_if_empty,
            default_ports: self.default_ports,
            is_in_container: self.is_in_container,
            closes_controller_listener: self.closes_controller_listener,
            settings: self.settings.clone(),
            ..build::config(&settings, &self.host_name)?
        })
    }

    /// Whether `value` is a valid `cordoned.log.dirs` for this node. Other nodes' directories are not known
    /// here.
    pub fn may_cordon(&self, value: &str) -> bool {
        build::is_valid_cordon_list(&list(value), &self.log_dirs)
    }
}

/// Applies the valid, dynamically updatable values in `configs` that pass `should_apply`.
fn overlay(settings: &mut Settings, configs: &dyn Lookup, should_apply: impl Fn(&str, &str) -> bool) {
    for name in configs.keys() {
        let Some(key) = keys::broker(name).filter(|key| is_dynamic(key)) else { continue };
        let value = configs.lookup(name).and_then(|value| key.normalize(value).ok());
        if let Some(value) = value.filter(|value| should_apply(name, value)) {
            settings.set(name, &value, Origin::Request);
        }
    }
}

/// Validates one dynamic broker config before it is written.
///
/// # Errors
/// The property is unknown or not dynamic in this scope, or the value is invalid.
pub fn validate_broker_config(key: &str, value: &str, scope: BrokerScope) -> Result<(), ConfigError> {
    key_checks::unsupported_setting_error(key, value, &Origin::Request).map_or(Ok(()), Err)?;
    let Some(definition) = keys::broker(key) else {
        if scope == BrokerScope::Cluster && is_dynamic_security_key(key) {
            return Err(ConfigError::NotDynamic {
                key: key.into(),
                how: "as a cluster-wide default: set it per broker",
            });
        }
        return if is_passthrough_key(key) { Ok(()) } else { Err(unknown_key_error(Scope::Broker, key)) };
    };

    if !is_dynamic(definition) {
        return Err(ConfigError::NotDynamic {
            key: key.into(),
            how: "dynamically: set it in the broker's configuration and restart the broker",
        });
    }
    if scope == BrokerScope::Cluster && definition.mode == UpdateMode::PerBroker {
        return Err(ConfigError::NotDynamic {
            key: key.into(),
            how: "as a cluster-wide default: set it per broker",
        });
    }

    check(definition, value)
}

/// Validates a change to a broker resource's configs. Unchanged values are skipped, because another release
/// may have written them. `cluster` has the cluster-wide defaults, which per-broker values may depend on.
///
/// # Errors
/// All invalid new values, or else all conflicts that the change introduces.
pub fn validate_broker_configs(
    config: &Config,
    cluster: &dyn Lookup,
    before: &dyn Lookup,
    after: &dyn Lookup,
    scope: BrokerScope,
) -> Result<(), ConfigErrors> {
    let validate = |(key, value)| validate_broker_config(key, value, scope).err();
    let errors: Vec<_> = changed_entries(before, after).filter_map(validate).collect();
    if !errors.is_empty() {
        return Err(ConfigErrors(errors));
    }

    let errors_with = |configs: &dyn Lookup| {
        let mut settings = config.settings.clone();
        // Skip `cordoned.log.dirs`, which may refer to another broker's directories.
        overlay(&mut settings, configs, |key, _| key != build::CORDONED_LOG_DIRS);

        let build_errors = build::config(&settings, &config.host_name).err();
        let mut errors = build_errors.map(|errors| errors.0).unwrap_or_default();
        errors.extend(conflicts::non_fatal_conflicts(&settings));
        if scope == BrokerScope::PerBroker {
            overlay(&mut settings, cluster, |key, _| configs.lookup(key).is_none());
        }
        errors.extend(topic::tiering::conflicting_defaults(&settings));
        errors
    };

    reject_new_errors(errors_with(before), errors_with(after))
}
