//! Logs stored configs that this release cannot parse. They were valid when they were set, perhaps under
//! another release. Also warns about configs that act as safeguards in Apache Kafka but are ignored here.

use ottla_quorum::MetadataImage;
use ottla_quorum::image::resource_type;
use tracing::{error, warn};

use crate::config::keys::Scope;
use crate::config::{Config, Lookup, invalid_stored_values};

/// Checks the topic configs and this broker's configs that changed between `old` and `new`.
pub(crate) fn log_invalid_configs(old: &MetadataImage, new: &MetadataImage, config: &Config) {
    for resource in new.configs.changed_since(&old.configs) {
        let is_this_broker = || resource.name.is_empty() || resource.name.parse() == Ok(config.node_id);
        let scope = match resource.resource_type {
            resource_type::TOPIC => Scope::Topic,
            resource_type::BROKER if is_this_broker() => Scope::Broker,
            _ => continue,
        };

        if let Some(configs) = new.configs.get(resource) {
            for reason in invalid_stored_values(scope, &**configs) {
                error!(resource = %resource.name, %reason, "a stored config value is invalid; any data deletion that depends on it is suspended until you correct it");
            }
            for warning in ignored_config_warnings(&**configs, config.remote_storage.is_enabled) {
                warn!(resource = %resource.name, "{warning}");
            }
        }
    }
}

/// An Apache Kafka controller may have stored these configs, in which case no request to this broker
/// triggered a warning.
fn ignored_config_warnings(configs: &dyn Lookup, has_tiering: bool) -> Vec<&'static str> {
    let mut warnings = Vec::new();
    if !has_tiering
        && configs
            .lookup("remote.storage.enable")
            .is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
    {
        warnings.push(
            "remote.storage.enable is set, but this broker has no tiered storage. Its replicas of the topic \
             keep all their records, and cannot read remote ones. Configure the object store (see \
             docs/operations/tiered-storage.md)",
        );
    }

    if configs.lookup("max.connection.creation.rate").is_some() {
        warnings.push(
            "max.connection.creation.rate has no effect: set the quota connection_creation_rate per IP \
             address instead",
        );
    }
    warnings
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::ignored_config_warnings;

    #[test]
    fn warns_about_safeguard_configs_that_are_ignored() {
        let warnings =
            |key: &str, value: &str| ignored_config_warnings(&BTreeMap::from([(key, value)]), false);
        for (key, value) in [("remote.storage.enable", " TRUE"), ("max.connection.creation.rate", "10")] {
            assert!(matches!(warnings(key, value)[..], [only] if only.starts_with(key)), "{key}");
        }
        assert!(warnings("remote.storage.enable", "false").is_empty());
        assert!(
            ignored_config_warnings(&BTreeMap::from([("remote.storage.enable", "true")]), true).is_empty()
        );
        assert!(warnings("retention.ms", "1").is_empty());
    }
}
