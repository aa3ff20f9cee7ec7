//! Parses and validates listeners (`NAME://host:port`) and their security protocols.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::value::list;

/// The prefix of per-listener overrides.
pub(super) const LISTENER_PREFIX: &str = "listener.name.";

/// Per-listener flag: whether a TLS listener also accepts plaintext connections.
pub(super) const PLAINTEXT_ENABLE: &str = "ottla.plaintext.enable";
/// Per-listener flag: whether an authenticating listener also accepts anonymous clients.
pub(super) const ANONYMOUS_ENABLE: &str = "ottla.anonymous.enable";

/// Strips `listener.name.<listener>.` from a key. Returns `None` if it is not a per-listener override.
pub(super) fn strip_listener_prefix(key: &str) -> Option<&str> {
    Some(key.strip_prefix(LISTENER_PREFIX)?.split_once('.')?.1)
}

/// A listener name, normalized to uppercase.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct ListenerName(Arc<str>);

impl ListenerName {
    /// Normalizes `name`, because listener names are case-insensitive.
    pub fn new(name: &str) -> ListenerName {
        ListenerName(name.trim().to_uppercase().into())
    }

    /// The name.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The name of this listener's override of `key`.
    pub(super) fn key(&self, key: &str) -> String {
        format!("{LISTENER_PREFIX}{}.{key}", self.0.to_lowercase())
    }
}

impl fmt::Display for ListenerName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// A listener's security protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum SecurityProtocol {
    /// Neither encrypted nor authenticated.
    Plaintext,
    /// TLS.
    Ssl,
    /// SASL without TLS.
    SaslPlaintext,
    /// SASL over TLS.
    SaslSsl,
}

impl SecurityProtocol {
    /// Kafka's name for it.
    pub fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    /// Whether clients authenticate with SASL.
    pub fn has_sasl(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }

    /// Whether connections are encrypted.
    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    /// The protocol's ID in metadata records.
    pub fn id(self) -> i16 {
        match self {
            SecurityProtocol::Plaintext => 0,
            SecurityProtocol::Ssl => 1,
            SecurityProtocol::SaslPlaintext => 2,
            SecurityProtocol::SaslSsl => 3,
        }
    }

    /// Parses Kafka's name for the protocol, ignoring case.
    pub fn from_name(name: &str) -> Option<SecurityProtocol> {
        use SecurityProtocol::{Plaintext, SaslPlaintext, SaslSsl, Ssl};
        [Plaintext, Ssl, SaslPlaintext, SaslSsl]
            .into_iter()
            .find(|protocol| protocol.name().eq_ignore_ascii_case(name.trim()))
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// An address to bind or advertise, with its listener name and security protocol.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listener {
    /// The listener name.
    pub name: ListenerName,
    /// The security protocol.
    pub protocol: SecurityProtocol,
    /// Host name or address; empty means all addresses, and is never advertised.
    pub host: String,
    /// The port. With 0, the OS picks a free port, which is then advertised.
    pub port: u16,
}

impl Listener {
    /// Whether it is bound to all addresses.
    pub fn is_wildcard(&self) -> bool {
        is_wildcard(&self.host)
    }
}

impl fmt::Display for Listener {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Listener { name, host, port, .. } = self;
        if host.contains(':') {
            write!(f, "{name}://[{host}]:{port}")
        } else {
            write!(f, "{name}://{host}:{port}")
        }
    }
}

/// Empty, `0.0.0.0` or `::`.
pub(super) fn is_wildcard(host: &str) -> bool {
    host.is_empty() || host.parse::<std::net::IpAddr>().is_ok_and(|address| address.is_unspecified())
}

/// Security protocols by listener name.
pub type ProtocolMap = BTreeMap<ListenerName, SecurityProtocol>;

/// Parses `NAME:PROTOCOL,…`.
///
/// # Errors
/// A pair is malformed, has an unknown protocol, or conflicts with an earlier pair.
pub(super) fn protocol_map(text: &str) -> Result<ProtocolMap, String> {
    let mut map = ProtocolMap::new();
    // Allow a trailing comma, as Kafka does.
    for pair in list(text).into_iter().filter(|pair| !pair.is_empty()) {
        let (name, protocol) =
            pair.rsplit_once(':').ok_or_else(|| format!("{pair:?} is not of the form LISTENER:PROTOCOL"))?;
        let security_protocol = SecurityProtocol::from_name(protocol).ok_or_else(|| {
            format!("{protocol:?} is not a security protocol: use PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")
        })?;
        if map
            .insert(ListenerName::new(name), security_protocol)
            .is_some_and(|before| before != security_protocol)
        {
            return Err(format!("listener {name} is listed twice, with different protocols"));
        }
    }
    Ok(map)
}

/// Parses `NAME://host:port,…` and looks up each listener's protocol.
///
/// # Errors
/// A listener is malformed, is duplicated, or has no security protocol.
pub(super) fn listeners(text: &str, protocols: &ProtocolMap) -> Result<Vec<Listener>, String> {
    let mut parsed_listeners: Vec<Listener> = Vec::new();
    for entry in list(text) {
        let listener = listener(&entry, protocols)?;
        if parsed_listeners.iter().any(|other| other.name == listener.name) {
            return Err(format!("listener {} is listed twice", listener.name));
        }
        parsed_listeners.push(listener);
    }
    Ok(parsed_listeners)
}

fn listener(entry: &str, protocols: &ProtocolMap) -> Result<Listener, String> {
    let malformed = || format!("{entry:?} is not of the form NAME://HOST:PORT");
    let (name, address) =
        entry.split_once("://").filter(|(name, _)| !name.is_empty()).ok_or_else(malformed)?;
    let (host, port) = host_and_port(address).ok_or_else(malformed)?;

    let name = ListenerName::new(name);
    let protocol = *protocols.get(&name).ok_or_else(|| {
        format!(
            "no security protocol for listener {name}: add {name}:PLAINTEXT to listener.security.protocol.map"
        )
    })?;
    Ok(Listener { name, protocol, host, port })
}

/// Parses `host:port`. An IPv6 address must be in brackets. As in Kafka, brackets around any other host are
/// stripped too.
pub(super) fn host_and_port(address: &str) -> Option<(String, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    let host = match host.strip_prefix('[') {
        Some(inner) => inner.strip_suffix(']')?,
        None if host.contains(':') => return None,
        None => host,
    };

    let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_' | ':' | '%');
    let port = port.parse().ok()?;
    host.chars().all(allowed).then(|| (host.to_owned(), port))
}

/// Two listeners cannot share a port, unless one is bound to an IPv4 and the other to an IPv6 address.
///
/// # Errors
/// A message that names the two conflicting listeners.
pub(super) fn check_ports(listeners: &[Listener]) -> Result<(), String> {
    for (index, one) in listeners.iter().enumerate() {
        let family = |l: &Listener| l.host.parse::<std::net::IpAddr>().ok().map(|address| address.is_ipv4());
        let clash = listeners.iter().skip(index + 1).find(|other| {
            one.port != 0
                && one.port == other.port
                && !matches!((family(one), family(other)), (Some(a), Some(b)) if a != b)
        });
        if let Some(other) = clash {
            return Err(format!("{one} and {other} have the same port: give each listener its own"));
        }
    }
    Ok(())
}

/// A SASL mechanism.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Mechanism {
    /// A user name and password, sent in cleartext.
    Plain,
    /// SCRAM with SHA-256 (RFC 7677).
    ScramSha256,
    /// SCRAM with SHA-512.
    ScramSha512,
    /// An OAuth bearer token (RFC 7628).
    OAuthBearer,
}

impl Mechanism {
    /// All supported mechanisms.
    pub const ALL: [Self; 4] = [Self::Plain, Self::ScramSha256, Self::ScramSha512, Self::OAuthBearer];

    /// Its registered name.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
            Self::OAuthBearer => "OAUTHBEARER",
        }
    }

    /// Looks up a mechanism by its registered name.
    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|mechanism| mechanism.name() == name)
    }
}

impl fmt::Display for Mechanism {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// Strips the listener and SASL mechanism prefixes from a key.
pub(super) fn without_prefixes(key: &str) -> &str {
    let Some(key) = strip_listener_prefix(key) else { return key };
    let is_mechanism =
        |name: &str| Mechanism::ALL.iter().any(|mechanism| mechanism.name().to_lowercase() == name);
    key.split_once('.').filter(|(first, _)| is_mechanism(first)).map_or(key, |(_, rest)| rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn map() -> ProtocolMap {
        protocol_map("PLAINTEXT:PLAINTEXT,internal:PLAINTEXT,SSL:SSL").unwrap()
    }

    #[test]
    fn parses_listeners() {
        let parsed_listeners =
            listeners("PLAINTEXT://:9092, Internal://[::1]:0,SSL://host-1.example_x:1", &map()).unwrap();
        let text: Vec<_> = parsed_listeners.iter().map(ToString::to_string).collect();
        assert_eq!(text, ["PLAINTEXT://:9092", "INTERNAL://[::1]:0", "SSL://host-1.example_x:1"]);
        assert_eq!(parsed_listeners[2].protocol, SecurityProtocol::Ssl);
    }

    /// The operator writes `[$(HOST_IP)]`, because it does not know whether the address will be IPv4 or IPv6.
    #[test]
    fn strips_brackets_from_ipv4_and_ipv6_addresses() {
        for (text, host) in [("[10.0.0.7]:31001", "10.0.0.7"), ("[fd00::7]:31001", "fd00::7")] {
            assert_eq!(host_and_port(text), Some((host.to_owned(), 31001)));
        }
    }

    #[test]
    fn rejects_malformed_listeners() {
        for (text, part) in [
            ("9092", "form NAME://HOST:PORT"),
            ("://a:1", "form"),
            ("PLAINTEXT://a", "form"),
            ("PLAINTEXT://a:99999", "form"),
            ("PLAINTEXT://::1:9092", "form"),
            ("PLAINTEXT://a b:9092", "form"),
            ("PLAINTEXT://:1,plaintext://:2", "twice"),
            ("OTHER://:1", "listener.security.protocol.map"),
        ] {
            let error = listeners(text, &map()).unwrap_err();
            assert!(error.contains(part), "{text}: {error}");
        }

        assert!(protocol_map("A:PLAIN").unwrap_err().contains("PLAINTEXT, SSL"));
        assert!(protocol_map("A").is_err());
        assert!(protocol_map("A:SSL,a:PLAINTEXT").is_err());
        assert_eq!(protocol_map("A:SSL,a:SSL,"), protocol_map("A:SSL"));
    }

    #[test]
    fn ports_are_shared_only_between_address_families() {
        let check = |text: &str| check_ports(&listeners(text, &map()).unwrap());
        assert!(check("PLAINTEXT://:1,INTERNAL://:2").is_ok());
        assert!(check("PLAINTEXT://:0,INTERNAL://:0").is_ok());
        assert!(check("PLAINTEXT://127.0.0.1:1,INTERNAL://[::1]:1").is_ok());
        assert!(check("PLAINTEXT://:1,INTERNAL://[::1]:1").is_err());
        assert!(check("PLAINTEXT://a:1,INTERNAL://b:1").is_err());
    }
}
