//! The listeners' SASL settings: enabled mechanisms, users and session lifetimes.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use super::oauth::{self, OAuth};
use crate::listener::{ANONYMOUS_ENABLE, Mechanism, strip_listener_prefix, without_prefixes};
use crate::reader::{Reader, saturating_from};
use crate::syntax::jaas;
use crate::{ConfigError, JaasFile, JaasFileError, Listener, ListenerName, Secret};

const MECHANISMS: &str = "sasl.enabled.mechanisms";
const JAAS: &str = "sasl.jaas.config";
const MAX_REAUTH: &str = "connections.max.reauth.ms";
const PLAIN_MODULE: &str = "org.apache.kafka.common.security.plain.PlainLoginModule";
const SCRAM_MODULE: &str = "org.apache.kafka.common.security.scram.ScramLoginModule";
/// The prefix of the PLAIN login module's options that define users.
const USER_PREFIX: &str = "user_";

/// One listener's SASL settings.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct ListenerSasl {
    /// The enabled mechanisms, each with its maximum session lifetime (`connections.max.reauth.ms`).
    pub mechanisms: BTreeMap<Mechanism, Option<Duration>>,
    /// Passwords by user, for PLAIN.
    pub users: BTreeMap<String, String>,
    /// `ottla.sasl.plain.scram.credentials`: PLAIN checks passwords against SCRAM credentials instead.
    pub plain_uses_scram: bool,
    /// The token validation settings, for OAUTHBEARER.
    pub oauth: Option<OAuth>,
    /// `ottla.anonymous.enable`: clients that skip SASL are accepted as anonymous.
    pub allows_anonymous: bool,
}

/// Omits the passwords.
impl fmt::Debug for ListenerSasl {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { mechanisms, users, plain_uses_scram, oauth, allows_anonymous } = self;
        f.debug_struct("ListenerSasl")
            .field("mechanisms", mechanisms)
            .field("users", &users.keys())
            .field("plain_uses_scram", plain_uses_scram)
            .field("oauth", oauth)
            .field("allows_anonymous", allows_anonymous)
            .finish()
    }
}

/// The SASL settings of all listeners.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Sasl {
    /// Only the listeners that use SASL.
    pub listeners: BTreeMap<ListenerName, ListenerSasl>,
    /// `sasl.server.max.receive.size`: the maximum request size before authentication.
    pub max_receive_bytes: usize,
    /// `connection.failed.authentication.delay.ms`: the delay before a client is notified of a failure.
    pub failure_delay: Duration,
    /// `None` if delegation tokens are disabled.
    pub tokens: Option<DelegationTokens>,
}

/// `delegation.token.*` (KIP-48).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DelegationTokens {
    /// The secret from which the tokens' passwords are derived.
    pub key: Secret,
    /// How long a token lasts unless it is renewed.
    pub expiry_ms: i64,
    /// A token's maximum lifetime, including renewals.
    pub max_lifetime_ms: i64,
    /// The interval at which expired tokens are removed.
    pub check_interval: Duration,
}

/// Reads the settings of all SASL listeners.
///
/// # Errors
/// A listener has no mechanism or an unsupported one, or enables PLAIN without users.
pub(crate) fn sasl(read: &Reader<'_>, listeners: &[Listener]) -> Result<Sasl, ConfigError> {
    let with_sasl = listeners.iter().filter(|listener| listener.protocol.has_sasl());
    let entry = |listener: &Listener| Ok((listener.name.clone(), for_listener(read, &listener.name)?));
    Ok(Sasl {
        listeners: with_sasl.map(entry).collect::<Result<_, ConfigError>>()?,
        max_receive_bytes: read.number("sasl.server.max.receive.size"),
        failure_delay: read.millis("connection.failed.authentication.delay.ms"),
        tokens: tokens(read),
    })
}

fn tokens(read: &Reader<'_>) -> Option<DelegationTokens> {
    Some(DelegationTokens {
        key: Secret(read.optional_text("delegation.token.secret.key").filter(|key| !key.is_empty())?),
        expiry_ms: read.number("delegation.token.expiry.time.ms"),
        max_lifetime_ms: read.number("delegation.token.max.lifetime.ms"),
        check_interval: read.millis("delegation.token.expiry.check.interval.ms"),
    })
}

/// Whether `key` is a per-listener or per-mechanism override that this module reads.
pub(crate) fn handles_key(key: &str) -> bool {
    let Some(suffix) = strip_listener_prefix(key) else { return false };
    let unprefixed_key = without_prefixes(key);
    [MECHANISMS, MAX_REAUTH].contains(&suffix)
        || (unprefixed_key != suffix && [MAX_REAUTH, JAAS].contains(&unprefixed_key))
        || oauth::handles_key(unprefixed_key)
}

fn for_listener(read: &Reader<'_>, name: &ListenerName) -> Result<ListenerSasl, ConfigError> {
    let listener_key = name.key(MECHANISMS);
    let key = if read.is_set(&listener_key) { &listener_key } else { MECHANISMS };
    let configured = match read.0.text(key) {
        Some(text) => crate::value::list(text),
        None => read.list(MECHANISMS),
    };

    let allows_anonymous = read.unchecked_flag(&name.key(ANONYMOUS_ENABLE))?;
    let mut sasl = ListenerSasl { allows_anonymous, ..ListenerSasl::default() };
    for configured in configured {
        let Some(mechanism) = Mechanism::from_name(&configured) else {
            let known = Mechanism::ALL.map(Mechanism::name).join(", ");
            let reason = format!("{configured} is not supported: listener {name} can use {known}");
            return Err(read.invalid(key, reason));
        };

        let prefix = name.key(&format!("{}.", mechanism.name().to_lowercase()));
        sasl.mechanisms.insert(mechanism, max_session(read, name, &prefix)?);
        match mechanism {
            Mechanism::Plain if plain_uses_scram(read, name) => sasl.plain_uses_scram = true,
            Mechanism::Plain => sasl.users = users(read, name)?,
            Mechanism::OAuthBearer => sasl.oauth = Some(oauth::for_listener(read, name)?),
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {}
        }
    }

    if sasl.mechanisms.is_empty() {
        return Err(read.invalid(
            key,
            format!(
                "listener {name} uses SASL, but no mechanism is enabled: list at least one, such as \
                 SCRAM-SHA-512"
            ),
        ));
    }
    Ok(sasl)
}

/// The time until a client must reauthenticate, or `None` if there is no limit.
fn max_session(
    read: &Reader<'_>,
    listener: &ListenerName,
    prefix: &str,
) -> Result<Option<Duration>, ConfigError> {
    let key = format!("{prefix}{MAX_REAUTH}");
    let key = if read.is_set(&key) { key } else { listener.key(MAX_REAUTH) };
    let millis = match read.0.text(&key) {
        None => read.number(MAX_REAUTH),
        Some(text) => match text.parse() {
            Ok(millis) => saturating_from::<u64>(millis),
            Err(_) => return Err(read.invalid(&key, "must be a number of milliseconds".to_owned())),
        },
    };
    Ok((millis > 0).then(|| Duration::from_millis(millis)))
}

/// A listener with a JAAS configuration accepts only the users listed there.
fn plain_uses_scram(read: &Reader<'_>, listener: &ListenerName) -> bool {
    let has_jaas = read.0.jaas_file.is_some() || read.is_set(&jaas_key(listener, Mechanism::Plain));
    read.flag("ottla.sasl.plain.scram.credentials") && !has_jaas
}

/// The PLAIN users, from the options of the login module.
fn users(read: &Reader<'_>, listener: &ListenerName) -> Result<BTreeMap<String, String>, ConfigError> {
    let modules = match from_file(read, listener, Mechanism::Plain, JaasFile::section)? {
        Some(modules) if modules.iter().any(|module| module.class == PLAIN_MODULE) => modules.to_vec(),
        Some(_) => {
            let reason = format!(
                "listener {listener} enables PLAIN but has no users: add {PLAIN_MODULE} to the JAAS file"
            );
            return Err(ConfigError::Conflict(reason));
        }
        None => vec![login_module(read, listener, Mechanism::Plain)?.1],
    };

    let user =
        |(name, password): (String, String)| Some((name.strip_prefix(USER_PREFIX)?.to_owned(), password));
    // If several modules define a user, the first one wins.
    let plain = modules.into_iter().rev().filter(|module| module.class == PLAIN_MODULE);
    Ok(plain.flat_map(|module| module.options).filter_map(user).collect())
}

fn jaas_key(listener: &ListenerName, mechanism: Mechanism) -> String {
    listener.key(&format!("{}.{JAAS}", mechanism.name().to_lowercase()))
}

/// Calls `lookup` for the listener's section of the JAAS file. Returns `None` if there is no file, or if
/// `sasl.jaas.config` overrides it.
fn from_file<'a, T>(
    read: &Reader<'a>,
    listener: &ListenerName,
    mechanism: Mechanism,
    lookup: fn(&'a JaasFile, &[&str]) -> Result<T, JaasFileError>,
) -> Result<Option<T>, ConfigError> {
    let file = read.0.jaas_file.as_deref().filter(|_| !read.is_set(&jaas_key(listener, mechanism)));
    let listener_section = format!("{}.KafkaServer", listener.as_str().to_lowercase());
    let result = file.map(|file| lookup(file, &[&listener_section, "KafkaServer"])).transpose();
    result.map_err(|error| ConfigError::Conflict(error.to_string()))
}

/// The login module for a mechanism on a listener, and the name of its `sasl.jaas.config` property.
///
/// # Errors
/// The login module is missing, or is for another mechanism.
pub(crate) fn login_module(
    read: &Reader<'_>,
    listener: &ListenerName,
    mechanism: Mechanism,
) -> Result<(String, jaas::LoginModule), ConfigError> {
    let key = jaas_key(listener, mechanism);
    if let Some(module) = from_file(read, listener, mechanism, JaasFile::login)? {
        return Ok((key, module.clone()));
    }

    let (class, example) = match mechanism {
        Mechanism::Plain => (PLAIN_MODULE, "user_ada"),
        _ => (SCRAM_MODULE, "username=\"admin\" password"),
    };
    let text = read.0.text(&key).ok_or_else(|| {
        let example = format!("{key}={class} required {example}=\"PASSWORD\";");
        ConfigError::Conflict(format!("{mechanism} is enabled but has no users: set {example}"))
    })?;

    let module = jaas::parse(text).map_err(|reason| read.invalid_secret(&key, reason))?;
    if module.class != class {
        return Err(read.invalid_secret(&key, format!("the login module for {mechanism} must be {class}")));
    }
    Ok((key, module))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::{KAFKA_SAMPLE_PROPERTIES, from_file};

    const LISTENER: &str = "listeners=PLAINTEXT://:9092,CONTROLLER://:9093,OPEN://:9094\n\
        advertised.listeners=PLAINTEXT://localhost:9092,OPEN://localhost:9094\n\
        listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,OPEN:SASL_PLAINTEXT\n";
    const USERS: &str = "listener.name.open.plain.sasl.jaas.config=\
        org.apache.kafka.common.security.plain.PlainLoginModule required username=\"admin\" password=\"x\" \
        user_ada=\"lovelace\";\n";

    fn load(lines: &str) -> Result<(Sasl, Vec<String>), String> {
        let loaded = from_file(&format!("{KAFKA_SAMPLE_PROPERTIES}{LISTENER}{lines}"), &[]);
        loaded.map(|node| (node.config.sasl, node.warnings)).map_err(|errors| errors.to_string())
    }

    #[test]
    fn a_listener_has_its_own_mechanisms_and_users() {
        let mechanisms = "sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-512\nconnections.max.reauth.ms=5000\n";
        let overrides = "listener.name.open.scram-sha-512.connections.max.reauth.ms=0\n";
        let (sasl, warnings) = load(&format!("{mechanisms}{overrides}{USERS}")).unwrap();

        let [(name, listener)] = sasl.listeners.iter().collect::<Vec<_>>()[..] else { panic!("{sasl:?}") };
        assert_eq!(name.as_str(), "OPEN");
        assert_eq!(listener.users, [("ada".to_owned(), "lovelace".to_owned())].into());
        let plain = Mechanism::Plain;
        let scram = Mechanism::ScramSha512;
        assert_eq!(listener.mechanisms, [(plain, Some(Duration::from_secs(5))), (scram, None)].into());
        assert!(!format!("{sasl:?}").contains("lovelace"));
        assert!(
            !warnings.iter().any(|warning| warning.contains("sasl") || warning.contains("reauth")),
            "{warnings:?}"
        );

        let overrides =
            "sasl.enabled.mechanisms=GSSAPI\nlistener.name.open.sasl.enabled.mechanisms=SCRAM-SHA-256\n";
        let (sasl, _) = load(overrides).unwrap();
        assert!(
            sasl.listeners.values().all(|settings| settings.mechanisms.keys().eq([&Mechanism::ScramSha256]))
        );
    }

    #[test]
    fn rejects_settings_with_which_no_client_could_authenticate() {
        for (lines, expected) in [
            ("", "GSSAPI is not supported: listener OPEN can use PLAIN, SCRAM-SHA-256, SCRAM-SHA-512"),
            ("sasl.enabled.mechanisms=PLAIN\n", "PLAIN is enabled but has no users"),
            (
                "sasl.enabled.mechanisms=PLAIN\nlistener.name.open.plain.sasl.jaas.config=a.B required x=\"secret\";\n",
                "the login module for PLAIN must be",
            ),
            (
                "sasl.enabled.mechanisms=SCRAM-SHA-256\ninter.broker.listener.name=OPEN\n",
                "GSSAPI is not supported between nodes: use one of",
            ),
        ] {
            let error = load(lines).unwrap_err();
            assert!(error.contains(expected) && !error.contains("secret"), "{lines}: {error}");
        }
    }
}
