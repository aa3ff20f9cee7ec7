//! The listeners' TLS settings: keystores, truststores and client authentication.

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;

use crate::listener::{ANONYMOUS_ENABLE, PLAINTEXT_ENABLE, strip_listener_prefix};
use crate::reader::Reader;
use crate::{ConfigError, Listener, ListenerName, SecurityProtocol, value};

/// The supported TLS versions.
const VERSIONS: [&str; 2] = ["TLSv1.2", "TLSv1.3"];
/// The supported cipher suites, by their Java names.
const SUITES: [&str; 9] = [
    "TLS_AES_256_GCM_SHA384",
    "TLS_AES_128_GCM_SHA256",
    "TLS_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_ECDSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_ECDSA_WITH_CHACHA20_POLY1305_SHA256",
    "TLS_ECDHE_RSA_WITH_AES_256_GCM_SHA384",
    "TLS_ECDHE_RSA_WITH_AES_128_GCM_SHA256",
    "TLS_ECDHE_RSA_WITH_CHACHA20_POLY1305_SHA256",
];

/// A string that is hidden in `Debug` output.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Secret(pub String);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("[hidden]")
    }
}

/// The source of a keystore or truststore.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum KeystoreSource {
    /// A PEM, PKCS12 or JKS file. The format is detected from the content.
    File {
        /// Its path.
        path: PathBuf,
        /// The store password.
        password: Option<Secret>,
    },
    /// PEM that is inline in the configuration.
    Text(Secret),
}

/// Whether clients must present a certificate.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum ClientAuth {
    /// No certificate is requested.
    #[default]
    None,
    /// A certificate is optional.
    Requested,
    /// A certificate is required, but `ottla.anonymous.enable` still admits clients without one.
    Expected,
    /// A certificate is required.
    Required,
}

/// One listener's TLS settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListenerTls {
    /// The node's key and certificates.
    pub keystore: KeystoreSource,
    /// `ssl.key.password`: the private key's password, if it differs from the store's.
    pub key_password: Option<Secret>,
    /// The trusted CAs.
    pub truststore: Option<KeystoreSource>,
    /// `ssl.client.auth`.
    pub client_auth: ClientAuth,
    /// The supported subset of `ssl.enabled.protocols`.
    pub versions: Vec<&'static str>,
    /// `ssl.cipher.suites`. An empty list enables all supported suites.
    pub cipher_suites: Vec<&'static str>,
    /// `ssl.principal.mapping.rules`.
    pub mapping_rules: String,
    /// Whether to verify other nodes' host names (`ssl.endpoint.identification.algorithm`).
    pub verifies_hostname: bool,
    /// `ottla.plaintext.enable`: the listener also accepts plaintext connections.
    pub allows_plaintext: bool,
    /// `ssl.allow.dn.changes`.
    pub allows_dn_changes: bool,
    /// `ssl.allow.san.changes`.
    pub allows_san_changes: bool,
}

/// Reads the settings of all TLS listeners.
///
/// # Errors
/// A listener has no certificate, or none of its protocols or cipher suites is supported.
pub(crate) fn tls(
    read: &Reader<'_>,
    listeners: &[Listener],
) -> Result<BTreeMap<ListenerName, ListenerTls>, ConfigError> {
    let with_tls = listeners.iter().filter(|listener| listener.protocol.has_tls());
    with_tls
        .map(|listener| Ok((listener.name.clone(), for_listener(read, &listener.name, listener.protocol)?)))
        .collect()
}

/// Looks up a listener's overrides, falling back to the global properties.
struct ListenerProperties<'a> {
    read: &'a Reader<'a>,
    listener: &'a ListenerName,
}

impl ListenerProperties<'_> {
    /// The full name and the value of the effective property, unless it is unset or empty.
    fn get(&self, key: &str) -> Option<(String, &str)> {
        let listener_key = self.listener.key(key);
        let listener_override = self.read.0.text(&listener_key).map(|text| (listener_key, text));
        listener_override
            .or_else(|| Some((key.to_owned(), self.read.0.text(key)?)))
            .filter(|(_, text)| !text.is_empty())
    }

    fn text(&self, key: &str) -> Option<&str> {
        self.get(key).map(|(_, text)| text)
    }

    fn secret(&self, key: &str) -> Option<Secret> {
        self.text(key).map(|text| Secret(text.to_owned()))
    }

    /// Reads a store from its file, or from the PEM in the `inline` properties. Per-listener overrides win.
    fn store(&self, prefix: &str, inline: &[&str]) -> Result<Option<KeystoreSource>, ConfigError> {
        let get = |name: &str| self.get(&format!("{prefix}.{name}"));
        let is_override = |(key, _): &(String, &str)| strip_listener_prefix(key).is_some();
        let parts: Vec<_> = inline.iter().filter_map(|name| get(name)).collect();

        match (get("location"), parts.iter().max_by_key(|part| is_override(part))) {
            (None, None) => Ok(None),
            (Some(file), Some(part)) if is_override(&file) == is_override(part) => {
                Err(ConfigError::Conflict(format!("{} and {} are both set: remove one", file.0, part.0)))
            }
            (Some((_, path)), part) if !part.is_some_and(is_override) => Ok(Some(KeystoreSource::File {
                path: path.into(),
                password: self.secret(&format!("{prefix}.password")),
            })),
            _ if parts.len() < inline.len() => Ok(None),
            _ => Ok(Some(KeystoreSource::Text(Secret(
                parts.iter().map(|entry| entry.1).collect::<Vec<_>>().join("\n"),
            )))),
        }
    }

    /// The supported elements of a list property. Fails if the list has none of them.
    fn supported(&self, key: &str, all: &[&'static str]) -> Result<Vec<&'static str>, ConfigError> {
        let Some((name, text)) = self.get(key) else { return Ok(Vec::new()) };

        let configured = value::list(text);
        let known: Vec<_> =
            all.iter().copied().filter(|known| configured.iter().any(|element| element == known)).collect();
        if known.is_empty() {
            let note =
                if key == "ssl.cipher.suites" { " (it has no CBC, DHE or static RSA suites)" } else { "" };
            let reason = format!("Ottla supports none of these{note}, only {}", all.join(", "));
            return Err(self.read.invalid(&name, reason));
        }
        Ok(known)
    }
}

/// Reads one listener's TLS settings.
///
/// # Errors
/// As [`tls`].
pub(crate) fn for_listener(
    read: &Reader<'_>,
    name: &ListenerName,
    protocol: SecurityProtocol,
) -> Result<ListenerTls, ConfigError> {
    let keys = ListenerProperties { read, listener: name };
    let keystore = keys.store("ssl.keystore", &["key", "certificate.chain"])?.ok_or_else(|| {
        ConfigError::Conflict(format!(
            "listener {name} uses TLS but has no certificate: set ssl.keystore.location to a file with the key and certificate"
        ))
    })?;

    let truststore = keys.store("ssl.truststore", &["certificates"])?;
    let client_auth = client_auth(&keys, protocol)?;
    if matches!(client_auth, ClientAuth::Expected | ClientAuth::Required) && truststore.is_none() {
        return Err(ConfigError::Conflict(format!(
            "listener {name} requires client certificates, but no CA is trusted: set ssl.truststore.location"
        )));
    }

    let versions = keys.supported("ssl.enabled.protocols", &VERSIONS)?;
    Ok(ListenerTls {
        keystore,
        key_password: keys.secret("ssl.key.password"),
        truststore,
        client_auth,
        versions: if versions.is_empty() { VERSIONS.to_vec() } else { versions },
        cipher_suites: keys.supported("ssl.cipher.suites", &SUITES)?,
        verifies_hostname: verifies_hostname(&keys)?,
        allows_plaintext: read.unchecked_flag(&name.key(PLAINTEXT_ENABLE))?,
        allows_dn_changes: read.flag("ssl.allow.dn.changes"),
        allows_san_changes: read.flag("ssl.allow.san.changes"),
        mapping_rules: keys.text("ssl.principal.mapping.rules").unwrap_or("DEFAULT").to_owned(),
    })
}

/// Parses `ssl.endpoint.identification.algorithm`, which is `https` or empty.
fn verifies_hostname(keys: &ListenerProperties<'_>) -> Result<bool, ConfigError> {
    const KEY: &str = "ssl.endpoint.identification.algorithm";
    let settings = keys.read.0;
    let listener_key = keys.listener.key(KEY);
    let name = if settings.text(&listener_key).is_some() { &listener_key } else { KEY };

    match settings.text(name).map(str::to_ascii_lowercase).as_deref() {
        None | Some("https") => Ok(true),
        Some("") => Ok(false),
        Some(_) => Err(keys.read.invalid(name, "must be https or empty".to_owned())),
    }
}

/// Parses `ssl.client.auth`. On a SASL listener, only a per-listener override applies (KIP-684).
fn client_auth(keys: &ListenerProperties<'_>, protocol: SecurityProtocol) -> Result<ClientAuth, ConfigError> {
    let setting =
        keys.get("ssl.client.auth").filter(|(name, _)| !protocol.has_sasl() || name.starts_with("listener."));
    let Some((name, text)) = setting else { return Ok(ClientAuth::None) };

    match text.to_ascii_lowercase().as_str() {
        "none" => Ok(ClientAuth::None),
        "requested" => Ok(ClientAuth::Requested),
        "required" if keys.read.unchecked_flag(&keys.listener.key(ANONYMOUS_ENABLE))? => {
            Ok(ClientAuth::Expected)
        }
        "required" => Ok(ClientAuth::Required),
        _ => Err(keys.read.invalid(&name, "must be none, requested or required".to_owned())),
    }
}

/// Whether `key` is a per-listener override that this module reads.
pub(crate) fn handles_key(key: &str) -> bool {
    const HANDLED_KEYS: [&str; 17] = [
        ANONYMOUS_ENABLE,
        PLAINTEXT_ENABLE,
        "ssl.cipher.suites",
        "ssl.client.auth",
        "ssl.enabled.protocols",
        "ssl.endpoint.identification.algorithm",
        "ssl.key.password",
        "ssl.keystore.certificate.chain",
        "ssl.keystore.key",
        "ssl.keystore.location",
        "ssl.keystore.password",
        "ssl.keystore.type",
        "ssl.principal.mapping.rules",
        "ssl.truststore.certificates",
        "ssl.truststore.location",
        "ssl.truststore.password",
        "ssl.truststore.type",
    ];
    strip_listener_prefix(key).is_some_and(|key| HANDLED_KEYS.contains(&key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KAFKA_SAMPLE_PROPERTIES, from_file};

    const LISTENER: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,SSL://:9094,SASL_SSL://:9095\n\
        advertised.listeners=PLAINTEXT://localhost:9092,SSL://localhost:9094,SASL_SSL://localhost:9095\n\
        sasl.enabled.mechanisms=SCRAM-SHA-512\n";
    const KEYS: &str = "ssl.keystore.location=/keys.jks\nssl.keystore.password=changeit\nssl.key.password=other\n\
        ssl.truststore.location=/trust.jks\nssl.truststore.password=changeit\n";

    fn load(lines: &str) -> Result<BTreeMap<ListenerName, ListenerTls>, String> {
        let loaded = from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{LISTENER}{lines}"), &[]);
        loaded.map(|node| node.config.tls).map_err(|errors| errors.to_string())
    }

    #[test]
    fn listener_overrides_take_precedence_over_global_properties() {
        let overrides = "listener.name.ssl.ssl.keystore.location=/own.pem\nssl.client.auth=required\n\
            ssl.enabled.protocols=TLSv1.3,TLSv1.1\nssl.cipher.suites=TLS_AES_128_GCM_SHA256,TLS_RSA_WITH_AES_128_CBC_SHA\n";
        let tls_by_listener = load(&format!("{KEYS}{overrides}")).unwrap();
        let ssl = &tls_by_listener[&ListenerName::new("SSL")];
        let sasl = &tls_by_listener[&ListenerName::new("SASL_SSL")];
        let file = |path: &str| KeystoreSource::File {
            path: path.into(),
            password: Some(Secret("changeit".into())),
        };

        assert_eq!((&ssl.keystore, &sasl.keystore), (&file("/own.pem"), &file("/keys.jks")));
        assert_eq!((ssl.client_auth, sasl.client_auth), (ClientAuth::Required, ClientAuth::None));
        assert_eq!(
            (&ssl.versions[..], &ssl.cipher_suites[..]),
            (&["TLSv1.3"][..], &["TLS_AES_128_GCM_SHA256"][..])
        );
        assert!(!format!("{tls_by_listener:?}").contains("changeit"));

        let text = "ssl.keystore.type=PEM\nssl.keystore.key=K\nssl.keystore.certificate.chain=C\n";
        assert_eq!(
            load(text).unwrap()[&ListenerName::new("SSL")].keystore,
            KeystoreSource::Text(Secret("K\nC".into()))
        );
    }

    #[test]
    fn rejects_settings_with_which_no_client_could_connect() {
        let location = "ssl.keystore.location=/keys.jks\n";
        for (lines, expected) in [
            ("", "listener SSL uses TLS but has no certificate"),
            (&*format!("{location}ssl.client.auth=required\n"), "listener SSL requires client certificates"),
            (&*format!("{location}ssl.enabled.protocols=TLSv1.1\n"), "only TLSv1.2, TLSv1.3"),
            (&*format!("{location}listener.name.ssl.ssl.client.auth=yes\n"), "none, requested or required"),
        ] {
            let error = load(lines).map(|_| ()).unwrap_err();
            assert!(error.contains(expected), "{lines}: {error}");
        }
    }
}
