//! Validates the addresses that an admin port client requests the broker to advertise.
//! [`crate::broker::Lifecycle::advertise`] applies them.

use std::net::{IpAddr, Ipv6Addr};

use ottla_client::admin::{Address, Addresses};
use ottla_quorum::image::Endpoint;
use ottla_wire::Str;

use crate::config::{Config, Listener, ListenerName};

/// The maximum length of a DNS name.
const MAX_HOST_LEN: usize = 253;

/// The reason why addresses cannot be advertised.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum AddressError {
    #[error("unknown listener {listener}: this broker's listeners are {has}")]
    Unknown { listener: String, has: String },
    #[error("listener {0} is specified more than once")]
    Duplicate(ListenerName),
    #[error("listener {0}: port 0 cannot be advertised")]
    Port(ListenerName),
    #[error("listener {listener}: {host:?} is {what}")]
    Host { listener: ListenerName, host: String, what: &'static str },
    #[error("inter-broker listener {0} is missing from the advertised addresses")]
    InterBroker(ListenerName),
}

/// The registered address of each broker listener.
pub(super) fn registered(config: &Config, endpoints: &[Endpoint]) -> Addresses {
    let address = |listener: &Listener| {
        let endpoint = endpoints.iter().find(|endpoint| *endpoint.name == *listener.name.as_str());
        let address =
            endpoint.map(|endpoint| Address { host: endpoint.host.to_string(), port: endpoint.port });
        (listener.name.to_string(), address)
    };
    Addresses(broker_listeners(config).map(address).collect())
}

/// The endpoints to register, in the order of the broker's listeners.
///
/// # Errors
/// Reports the first invalid address.
pub(super) fn endpoints(config: &Config, requested: &Addresses) -> Result<Vec<Endpoint>, AddressError> {
    for name in requested.0.keys().map(|name| ListenerName::new(name)) {
        if !broker_listeners(config).any(|known| known.name == name) {
            let listener = name.as_str().chars().take(MAX_HOST_LEN).collect();
            let has: Vec<_> = broker_listeners(config).map(|known| known.name.as_str()).collect();
            return Err(AddressError::Unknown { listener, has: has.join(", ") });
        }
    }

    let mut endpoints = Vec::new();
    for listener in broker_listeners(config) {
        let mut matching = requested.0.iter().filter(|(name, _)| ListenerName::new(name) == listener.name);
        match (matching.next().and_then(|(_, address)| address.as_ref()), matching.next()) {
            (_, Some(_)) => return Err(AddressError::Duplicate(listener.name.clone())),
            (Some(address), None) => endpoints.push(endpoint(listener, address)?),
            (None, None) if listener.name == config.inter_broker_listener_name => {
                return Err(AddressError::InterBroker(listener.name.clone()));
            }
            (None, None) => {}
        }
    }
    Ok(endpoints)
}

/// All listeners except the controller listeners.
fn broker_listeners(config: &Config) -> impl Iterator<Item = &Listener> {
    config.listeners.iter().filter(|listener| !config.controller_listener_names.contains(&listener.name))
}

fn endpoint(listener: &Listener, address: &Address) -> Result<Endpoint, AddressError> {
    let name = &listener.name;
    let host = &address.host;
    if let Some(what) = host_problem(host) {
        // Truncate the host to bound the length of the error message.
        let host = host.chars().take(MAX_HOST_LEN).collect();
        return Err(AddressError::Host { listener: name.clone(), host, what });
    }
    if address.port == 0 {
        return Err(AddressError::Port(name.clone()));
    }

    Ok(Endpoint {
        name: Str::from(name.as_str()),
        host: Str::from(host.as_str()),
        port: address.port,
        security_protocol: listener.protocol.id(),
    })
}

/// The reason why clients cannot connect to `host`, judging by its syntax alone.
fn host_problem(host: &str) -> Option<&'static str> {
    if host.is_empty() || host.len() > MAX_HOST_LEN {
        return Some("not between 1 and 253 characters long");
    }

    if host.contains(':') {
        let address = host.split_once('%').map_or(host, |(address, _)| address);
        return match address.parse::<Ipv6Addr>() {
            Ok(address) if address.is_unspecified() => {
                Some("a wildcard address, which clients cannot connect to")
            }
            Ok(_) => None,
            Err(_) => Some("not a valid host name or IPv6 address (omit brackets and port)"),
        };
    }

    match host.parse::<IpAddr>() {
        Ok(address) if address.is_unspecified() => {
            Some("a wildcard address, which clients cannot connect to")
        }
        Ok(_) => None,
        Err(_) => {
            let allowed = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
            (!host.chars().all(allowed)).then_some("not a valid host name or IP address")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Validates addresses for a combined broker and controller with two client listeners.
    fn validate(requested: &[(&str, &str, u16)]) -> Result<Vec<(String, String, u16)>, String> {
        let config = Config::from_overrides(&[
            ("process.roles", "broker,controller"),
            ("node.id", "1"),
            ("controller.listener.names", "CONTROLLER"),
            ("controller.quorum.bootstrap.servers", "localhost:9090"),
            ("listeners", "INSIDE://:9092,OUTSIDE://:9094,CONTROLLER://:9090"),
            ("advertised.listeners", "INSIDE://one:9092"),
            ("listener.security.protocol.map", "INSIDE:PLAINTEXT,OUTSIDE:PLAINTEXT,CONTROLLER:PLAINTEXT"),
            ("inter.broker.listener.name", "INSIDE"),
        ])
        .expect("valid");

        let address = |&(name, host, port): &(&str, &str, u16)| {
            (name.to_owned(), Some(Address { host: host.to_owned(), port }))
        };
        let requested = Addresses(requested.iter().map(address).collect());
        let to_tuple =
            |endpoint: Endpoint| (endpoint.name.to_string(), endpoint.host.to_string(), endpoint.port);
        let validated = endpoints(&config, &requested).map_err(|error| error.to_string())?;

        let reported = registered(&config, &validated);
        assert_eq!(reported.0.len(), 2, "one entry per broker listener");
        assert_eq!(endpoints(&config, &reported), Ok(validated.clone()), "reported addresses round-trip");
        Ok(validated.into_iter().map(to_tuple).collect())
    }

    #[test]
    fn registers_only_the_requested_listeners() {
        let inside = ("INSIDE".to_owned(), "one".to_owned(), 9092);
        assert_eq!(validate(&[("inside", "one", 9092)]), Ok(vec![inside.clone()]));
        for host in ["kafka-1.example.org", "192.0.2.7", "2001:db8::1", "fe80::1%eth0", "with_underscore"] {
            let outside = ("OUTSIDE".to_owned(), host.to_owned(), 31_005);
            let requested = [("Outside", host, 31_005), ("INSIDE", "one", 9092)];
            assert_eq!(validate(&requested), Ok(vec![inside.clone(), outside]));
        }
    }

    #[test]
    fn rejects_unusable_addresses_and_names_the_listener() {
        let long = "a".repeat(254);
        for (address, expected) in [
            (
                ("CONTROLLER", "one", 9090),
                "unknown listener CONTROLLER: this broker's listeners are INSIDE, OUTSIDE",
            ),
            (("nothing", "one", 1), "unknown listener NOTHING: this broker's listeners are INSIDE, OUTSIDE"),
            (("inside", "one", 1), "listener INSIDE is specified more than once"),
            (("outside", "one", 0), "listener OUTSIDE: port 0 cannot be advertised"),
            (("outside", "", 1), "listener OUTSIDE: \"\" is not between 1 and 253"),
            (("outside", &long, 1), "is not between 1 and 253"),
            (("outside", "0.0.0.0", 1), "listener OUTSIDE: \"0.0.0.0\" is a wildcard address"),
            (("outside", "::", 1), "listener OUTSIDE: \"::\" is a wildcard address"),
            (("outside", "one:9092", 1), "not a valid host name or IPv6 address (omit brackets and port)"),
            (("outside", "[::1]", 1), "not a valid host name or IPv6 address (omit brackets and port)"),
            (("outside", "a b", 1), "listener OUTSIDE: \"a b\" is not a valid host name or IP address"),
        ] {
            let error = validate(&[("INSIDE", "one", 9092), address]).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }

        let error = validate(&[("outside", "one", 1)]).unwrap_err();
        assert_eq!(error, "inter-broker listener INSIDE is missing from the advertised addresses");
    }
}
