//! Finds the settings with which a node would lack a safeguard that Apache Kafka has. They prevent startup,
//! except in the development image.

use crate::listener::protocol_map;
use crate::{Config, ConfigError, ListenerName, SecurityProtocol, Settings, keys};

pub(crate) const PROTOCOL_MAP: &str = "listener.security.protocol.map";

/// The properties that name Java classes which veto admin requests.
pub const POLICY_CLASSES: [&str; 2] = ["alter.config.policy.class.name", "create.topic.policy.class.name"];

/// Returns an error for each policy class.
pub(crate) fn policy_errors(settings: &Settings) -> Vec<ConfigError> {
    let error = |key: &str| {
        let setting = settings.get(key).filter(|setting| !setting.value.is_empty())?;
        Some(ConfigError::Invalid {
            key: key.to_owned(),
            value: setting.value.clone(),
            reason: "Ottla runs no Java plugins, so it would accept the requests that this policy forbids. \
                     Restrict them with ACLs, and remove the property"
                .to_owned(),
            origin: setting.origin.clone(),
        })
    };
    POLICY_CLASSES.into_iter().filter_map(error).collect()
}

/// Returns an error if a controller listener is plaintext only by default, although another listener is
/// secured. `configured_map` is `listener.security.protocol.map` before any default was added to it.
pub(crate) fn open_controller_error(configured_map: Option<&str>, config: &Config) -> Option<ConfigError> {
    let protocols = protocol_map(configured_map.or(keys::broker(PROTOCOL_MAP)?.default_text())?).ok()?;
    let controllers = &config.controller_listener_names;
    let unmapped = controllers.iter().find(|name| !protocols.contains_key(*name))?;

    // A node without the controller role has its controller listeners only in `controller.listener.names`.
    let others = config.listeners.iter().map(|listener| &listener.name);
    let names: Vec<_> = controllers.iter().chain(others.filter(|name| !controllers.contains(name))).collect();
    let protocol = |name: &ListenerName| protocols.get(name).copied().unwrap_or(SecurityProtocol::Plaintext);
    let secured = names.iter().find(|name| protocol(name) != SecurityProtocol::Plaintext)?;

    let entries: Vec<_> = names.iter().map(|name| format!("{name}:{}", protocol(name))).collect();
    Some(ConfigError::Conflict(format!(
        "{PROTOCOL_MAP} has no entry for the controller listener {unmapped}, although the listener {secured} \
         is secured. With PLAINTEXT, anyone who reaches a controller's port can change the cluster, so give \
         a new cluster an entry such as {unmapped}:SSL. If this node has already run without the entry, its \
         quorum uses PLAINTEXT: set {PROTOCOL_MAP}={entries} to keep it working. To secure that listener, \
         change all nodes together, because a rolling change splits the quorum",
        entries = entries.join(","),
    )))
}
