//! Checks that every security property that is set either takes effect or prevents startup. Ignoring such a
//! property could admit clients that Kafka would reject.

use super::{oauth, sasl, ssl};
use crate::keys::{self, Status};
use crate::listener::{LISTENER_PREFIX, without_prefixes};
use crate::{ClientAuth, Config, ConfigError, Mechanism, Origin, Settings};

/// Prefixes of properties that are safe to ignore, because they do not affect client access.
const HARMLESS: [&str; 18] = [
    // Kafka also ignores this property unless it has a mechanism prefix.
    "sasl.jaas.config",
    // GSSAPI is not supported.
    "sasl.kerberos.",
    // Only used to obtain tokens as a client, and OAUTHBEARER is not supported between nodes.
    "sasl.login.connect.",
    "sasl.login.read.",
    "sasl.login.refresh.",
    "sasl.login.retry.",
    "sasl.oauthbearer.assertion.",
    "sasl.oauthbearer.client.",
    "sasl.oauthbearer.jwt.retriever.",
    "sasl.oauthbearer.token.",
    // Kafka's authorizer does not use scopes.
    "sasl.oauthbearer.scope",
    "sasl.oauthbearer.jwks.endpoint.retry.",
    // The store format is detected from the file content.
    "ssl.keystore.type",
    "ssl.truststore.type",
    // Listeners use `ssl.enabled.protocols` instead.
    "ssl.protocol",
    "ssl.keymanager.algorithm",
    "ssl.secure.random.implementation",
    // Kafka ignores these with a listener's prefix.
    "sasl.mechanism.",
];

/// The Java classes and algorithms that have a built-in equivalent. Class names are relative to the package
/// `org.apache.kafka.common.security`.
const BUILT_IN: [&str; 16] = [
    "PKIX",
    "SunJSSE",
    "SunX509",
    "X509",
    "authenticator.DefaultKafkaPrincipalBuilder",
    "authenticator.DefaultLogin",
    "authenticator.SaslClientCallbackHandler",
    "oauthbearer.BrokerJwtValidator",
    "oauthbearer.DefaultJwtValidator",
    "oauthbearer.OAuthBearerLoginCallbackHandler",
    "oauthbearer.OAuthBearerValidatorCallbackHandler",
    "oauthbearer.secured.OAuthBearerLoginCallbackHandler",
    "oauthbearer.secured.OAuthBearerValidatorCallbackHandler",
    "plain.internals.PlainServerCallbackHandler",
    "scram.internals.ScramServerCallbackHandler",
    "ssl.DefaultSslEngineFactory",
];

/// The security property that `name` refers to, ignoring any listener and mechanism prefix.
fn base_key(name: &str) -> Option<&'static keys::Key> {
    let suffixes = name.match_indices('.').map(|(index, _)| &name[index + 1..]);
    let key = [name]
        .into_iter()
        .chain(suffixes.filter(|_| name.starts_with(LISTENER_PREFIX)))
        .find_map(keys::broker)?;
    let families = ["ssl.", "sasl.", "security.providers", "principal.", "connections.max.reauth."];
    families.iter().any(|family| key.name.starts_with(family)).then_some(key)
}

fn is_harmless(key: &keys::Key) -> bool {
    HARMLESS.iter().any(|prefix| key.name.starts_with(prefix))
}

/// Whether an unknown key is probably meant to require client certificates.
pub(crate) fn misspells_client_auth(name: &str) -> bool {
    let unprefixed_name = without_prefixes(name);
    unprefixed_name.len() < 20 && (1..=2).contains(&keys::edit_distance(unprefixed_name, "ssl.client.auth"))
}

/// Returns an error if a security property cannot be applied. Does not consider other properties.
pub(crate) fn unsupported_setting_error(name: &str, value: &str, origin: &Origin) -> Option<ConfigError> {
    if misspells_client_auth(name) {
        let suggestion = Some("ssl.client.auth");
        return Some(ConfigError::Unknown { key: name.to_owned(), origin: origin.clone(), suggestion });
    }

    let key = base_key(name).filter(|key| !is_harmless(key) && !value.is_empty())?;
    let is_built_in = BUILT_IN.contains(&value.trim_start_matches("org.apache.kafka.common.security."));
    let reason = match key.status {
        Status::NoEffect if is_built_in => return None,
        Status::NoEffect if key.name == oauth::HANDLER => {
            format!(
                "handler {value} is not supported, because Ottla runs no Java plugins. Use SCRAM, or OAUTHBEARER with {}",
                oauth::VALIDATOR
            )
        }
        Status::NoEffect => format!(
            "Ottla runs no Java plugins such as {value}. Remove the property only if Kafka's default \
             admits the same clients with the same principals"
        ),
        Status::InUse if name == key.name || ssl::handles_key(name) || sasl::handles_key(name) => {
            return None;
        }
        Status::InUse if name.contains(".gssapi.") => return None,
        Status::InUse => {
            format!("it is not read with this prefix. Check the listener's name, or set {}", key.name)
        }
    };

    Some(ConfigError::Conflict(format!("{origin}{name} cannot be applied: {reason}")))
}

/// The names of all listeners that the settings mention, in lower case.
fn listener_names(settings: &Settings) -> Vec<String> {
    let lists = ["listeners", "listener.security.protocol.map", "controller.listener.names"];
    let items = lists.iter().filter_map(|key| settings.text(key)).flat_map(|list| list.split(','));
    let names = items.filter_map(|item| item.split(':').next());
    names
        .chain(["plaintext", "ssl", "sasl_plaintext", "sasl_ssl"])
        .map(|listener| listener.trim().to_lowercase())
        .collect()
}

/// Corrects the keys derived from environment variables that use a single underscore for the `_` or `-` in a
/// listener or mechanism name, as Bitnami's image allows. A correctly escaped variable takes precedence.
pub(crate) fn resolve_listener_names(settings: &mut Settings) {
    let listeners = listener_names(settings);
    let dotted = |name: &str| name.replace(['_', '-'], ".");
    let mechanisms = Mechanism::ALL.map(|mechanism| format!("{}.", mechanism.name().to_lowercase()));
    let mut prefixes = Vec::new();
    for listener in &listeners {
        let mechanism_prefixes = mechanisms.iter().map(String::as_str).chain([""]);
        prefixes
            .extend(mechanism_prefixes.map(|mechanism| format!("{LISTENER_PREFIX}{listener}.{mechanism}")));
    }

    let spellings = |name: &str| {
        let name = dotted(name);
        let key = |prefix: &String| Some(format!("{prefix}{}", name.strip_prefix(&dotted(prefix))?));
        let is_known = |key: &String| ssl::handles_key(key) || keys::broker(without_prefixes(key)).is_some();
        prefixes.iter().filter_map(key).filter(is_known).collect::<Vec<_>>()
    };

    let variables = settings.iter().filter(|(_, setting)| matches!(setting.origin, Origin::Environment(_)));
    for name in variables.map(|(name, _)| name.to_owned()).collect::<Vec<_>>() {
        let spellings = spellings(&name);
        if let Some(key) = spellings.first().filter(|_| !spellings.contains(&name))
            && let Some(setting) = settings.remove(&name)
            && settings.get(key).is_none_or(|other| matches!(other.origin, Origin::File(..)))
        {
            settings.set(key, &setting.value, setting.origin);
        }
    }
}

/// Returns an error for each security property in `settings_to_check` whose listener does not exist, which is
/// usually a typo. Controller-only nodes are often given the broker listeners' properties too, so they reject
/// only names that are similar to a known listener.
pub(crate) fn unknown_listener_errors(settings: &Settings, settings_to_check: &Settings) -> Vec<ConfigError> {
    let listeners = listener_names(settings);
    let is_broker = settings.text("process.roles") != Some("controller");
    let is_likely_typo = |name: &str| {
        listeners.iter().any(|known| keys::edit_distance(known, &name.to_lowercase()) <= known.len() / 5)
    };

    let errors = settings_to_check.iter().filter_map(|(name, setting)| {
        base_key(name).filter(|key| !is_harmless(key))?;
        let (listener, _) = name.strip_prefix(LISTENER_PREFIX)?.split_once('.')?;
        let advice = "Use a name from listener.security.protocol.map in lower case, or remove the property";
        let reason =
            format!("{}{name} cannot be applied: there is no listener {listener}. {advice}", setting.origin);
        (listeners.iter().all(|known| known != listener) && (is_broker || is_likely_typo(listener)))
            .then_some(ConfigError::Conflict(reason))
    });
    errors.collect()
}

/// Returns an error for each listener on which a Bitnami-specific variable requires client certificates but
/// `ssl.client.auth` does not. Ottla ignores these variables.
pub(crate) fn ignored_variable_errors(config: &Config, environment: &[(String, String)]) -> Vec<ConfigError> {
    let without_mtls = config.tls.iter().filter(|(_, tls)| tls.client_auth != ClientAuth::Required);
    let errors = without_mtls.filter_map(|(listener, _)| {
        let names = [format!("KAFKA_TLS_{listener}_CLIENT_AUTH"), "KAFKA_TLS_CLIENT_AUTH".to_owned()];
        let (name, value) =
            names.iter().find_map(|name| environment.iter().find(|entry| entry.0 == *name))?;
        let key = listener.key("ssl.client.auth");
        let reason = format!(
            "environment variable {name} is not read: set {key}=required to require client certificates"
        );
        (value.trim() == "required" && !config.settings.is_set(&key)).then_some(ConfigError::Conflict(reason))
    });

    errors.collect()
}

#[cfg(test)]
mod tests;
