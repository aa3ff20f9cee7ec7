//! Reloads security properties without a restart. They come from the file at `ottla.security.config.path`,
//! and dynamic per-broker configs override them.

use super::{build, validation};
use crate::listener::{LISTENER_PREFIX, without_prefixes};
use crate::security::{authorizer, oauth, sasl, ssl};
use crate::{Config, ConfigError, ConfigErrors, Lookup, Origin, Settings, is_dynamic, keys};

impl Config {
    /// Returns this configuration with the security file's `text` and the dynamic `broker` configs applied.
    /// The result's `settings` include the file's properties.
    ///
    /// # Errors
    /// The file has a property that cannot be reloaded, or the resulting configuration is invalid.
    pub fn with_security(&self, text: &[u8], broker: &dyn Lookup) -> Result<Config, ConfigErrors> {
        let static_settings = self.with_file(text)?;
        let mut settings = static_settings.clone();
        for key in broker.keys().into_iter().filter(|key| is_dynamic_security_key(key)) {
            settings.set(key, broker.lookup(key).unwrap_or_default(), Origin::Request);
        }
        let config = build::config(&settings, &self.host_name)?;

        let inter_node_security = |config: &Config| {
            [&config.inter_broker_security, &config.controller_security].map(|link| {
                (
                    link.tls.is_some(),
                    link.sasl.clone().filter(|_| !self.node_tls_skips_sasl || link.tls.is_some()),
                )
            })
        };
        if inter_node_security(&config) != inter_node_security(self) {
            let reason = "the protocol and credentials for connections between nodes cannot change without a restart: set them in server.properties";
            return Err(ConfigError::Conflict(reason.to_owned()).into());
        }

        Ok(Config { settings: static_settings, ..config })
    }

    /// Whether `key` is an override for a listener that this node does not have. Kafka stores such a dynamic
    /// config without applying it.
    pub fn is_for_unknown_listener(&self, key: &str) -> bool {
        let is_known = self.listeners.iter().any(|listener| key.starts_with(&listener.name.key("")));
        key.starts_with(LISTENER_PREFIX) && !is_known
    }

    fn with_file(&self, text: &[u8]) -> Result<Settings, ConfigErrors> {
        let mut file = Settings::default();
        file.add_text(self.security_file.as_deref().unwrap_or("security.properties".as_ref()), text)?;

        let mut settings = self.settings.clone();
        for (key, setting) in file.iter() {
            let is_inter_node_mechanism = self.node_tls_skips_sasl && key.starts_with("sasl.mechanism.");
            if !belongs_in_file(key) && !is_inter_node_mechanism {
                let origin = &setting.origin;
                let reason = format!(
                    "{origin}{key} is not a security property that can be reloaded without a restart: \
                     move it to the node's main configuration file"
                );
                return Err(ConfigError::Conflict(reason).into());
            }
            settings.set(key, &setting.value, setting.origin.clone());
        }

        let mut errors = validation::validate_settings(&mut settings, false, &mut Vec::new());
        // Check only the file's properties: `server.properties` may still have overrides for a listener that
        // the file has removed from the protocol map.
        let unknown = crate::security::key_checks::unknown_listener_errors(&settings, &file);
        errors.extend(unknown);
        if errors.is_empty() { Ok(settings) } else { Err(ConfigErrors(errors)) }
    }
}

fn is_listener_security_key(key: &str) -> bool {
    let is_common = key.starts_with("ssl.") || key == "sasl.enabled.mechanisms" || oauth::handles_key(key);
    ssl::handles_key(key) || sasl::handles_key(key) || (is_common && keys::broker(key).is_some())
}

fn belongs_in_file(key: &str) -> bool {
    const OTHERS: [&str; 7] = [
        authorizer::CLASS,
        authorizer::DENIED_USERS,
        authorizer::PERMISSIVE,
        "connections.max.reauth.ms",
        "listener.security.protocol.map",
        "ottla.nodes.plaintext.enable",
        "ottla.sasl.plain.scram.credentials",
    ];
    is_listener_security_key(key) || keys::is_authorizer_key(key) || OTHERS.contains(&key)
}

/// Whether `key` is a listener security property that can be set as a dynamic broker config. As in Kafka, the
/// authorizer and the identity provider cannot be changed this way.
pub fn is_dynamic_security_key(key: &str) -> bool {
    is_listener_security_key(key) && keys::broker(without_prefixes(key)).is_some_and(is_dynamic)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use super::*;
    use crate::tests::{KAFKA_SAMPLE_PROPERTIES, from_file};
    use crate::{ListenerName, NoConfigs};

    const SECURED: &str = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUT:SASL_PLAINTEXT\n\
        sasl.enabled.mechanisms=SCRAM-SHA-512\n";

    fn unsecured_config() -> Config {
        let listeners = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,OUT://:9094\n\
            listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OUT:PLAINTEXT\n";
        from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{listeners}"), &[]).unwrap().config
    }

    #[test]
    fn overrides_for_a_missing_listener_are_recognized() {
        let is_unknown =
            |prefix: &str| unsecured_config().is_for_unknown_listener(&format!("{prefix}ssl.client.auth"));
        assert!(!is_unknown("") && !is_unknown("listener.name.out."));
        assert!(is_unknown("listener.name.outside.") && is_unknown("listener.name.OUT."));
    }

    #[test]
    fn accepts_a_bom_crlf_and_trailing_spaces() {
        for text in [SECURED.to_owned(), format!("\u{feff}{}", SECURED.replace('\n', " \r\n"))] {
            assert_eq!(
                unsecured_config().with_security(text.as_bytes(), &NoConfigs).unwrap().sasl.listeners.len(),
                1
            );
        }
    }

    #[test]
    fn dynamic_configs_change_mechanisms_but_cannot_allow_anonymous_access() {
        let dynamic = BTreeMap::from([
            ("listener.name.out.sasl.enabled.mechanisms", "SCRAM-SHA-256"),
            ("listener.name.out.ottla.anonymous.enable", "true"),
        ]);

        let config = unsecured_config().with_security(SECURED.as_bytes(), &dynamic).unwrap();
        let listener = &config.sasl.listeners[&ListenerName::new("out")];
        assert!(
            listener.mechanisms.keys().eq([&crate::Mechanism::ScramSha256]) && !listener.allows_anonymous
        );

        for key in ["super.users", "listener.name.out.oauthbearer.sasl.oauthbearer.jwks.endpoint.url"] {
            assert!(!is_dynamic_security_key(key), "{key}");
        }
    }

    #[test]
    fn rejects_ineffective_security_settings_with_a_specific_error() {
        let oauth = "sasl.enabled.mechanisms=OAUTHBEARER\nsasl.oauthbearer.jwks.endpoint.url=file:/keys\n";
        for (lines, expected) in [
            ("num.partitions=3", "num.partitions is not a security property"),
            ("ssl.client.aut=required", "ssl.client.aut is not a security property"),
            ("listener.name.OUT.ssl.client.auth=required", "there is no listener OUT"),
            ("authorizer.class.name=Mine", "authorizer is not supported"),
            ("listener.name.out.ottla.anonymous.enable=no", "must be true or false"),
            ("sasl.enabled.mechanisms=OAUTHBEARER", "unsigned tokens are not supported"),
            (oauth, "set sasl.oauthbearer.expected.issuer"),
            (&format!("{oauth}sasl.oauthbearer.expected.issuer=a"), "set sasl.oauthbearer.expected.audience"),
            (
                &format!("{oauth}listener.name.out.oauthbearer.sasl.server.callback.handler.class=a.B"),
                "handler a.B is not supported",
            ),
        ] {
            let error = unsecured_config()
                .with_security(format!("{SECURED}{lines}").as_bytes(), &NoConfigs)
                .unwrap_err();
            assert!(error.to_string().contains(expected), "{lines}: {error}");
        }
    }
}
