//! The configured limits on connections, with host names resolved.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, ToSocketAddrs as _};

use crate::config::Network;

/// Limits on the connections of all client listeners of a node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// `max.connections`, if it is set.
    pub max_connections: Option<usize>,
    /// `max.connections.per.ip`.
    pub max_per_ip: usize,
    /// `max.connections.per.ip.overrides`.
    pub overrides: HashMap<IpAddr, usize>,
}

/// A host in `max.connections.per.ip.overrides` that has no address.
#[derive(Debug, thiserror::Error)]
#[error("max.connections.per.ip.overrides: {host}:{limit}: cannot resolve host {host}: {source}")]
pub struct UnknownHost {
    host: String,
    limit: i32,
    source: io::Error,
}

impl ConnectionLimits {
    /// Resolves the limits as [`Self::resolve`], and logs the hosts that cannot be resolved.
    pub fn of(network: &Network) -> Self {
        let (limits, unknown) = Self::resolve(network);
        for host in unknown {
            tracing::warn!("{host}");
        }
        limits
    }

    /// Resolves host names, which may block on DNS. Each address of a host gets the whole limit. Hosts that
    /// do not resolve are skipped and returned.
    pub fn resolve(network: &Network) -> (ConnectionLimits, Vec<UnknownHost>) {
        let count = |number: i32| usize::try_from(number).unwrap_or(0);
        let mut limits = ConnectionLimits {
            max_connections: network.max_connections.map(count),
            max_per_ip: count(network.max_connections_per_ip),
            overrides: HashMap::new(),
        };

        let mut unknown = Vec::new();
        for (host, limit) in &network.max_connections_overrides {
            match addresses(host) {
                Ok(resolved_ips) => {
                    limits.overrides.extend(resolved_ips.into_iter().map(|address| (address, count(*limit))));
                }
                Err(source) => unknown.push(UnknownHost { host: host.clone(), limit: *limit, source }),
            }
        }

        (limits, unknown)
    }
}

fn addresses(host: &str) -> io::Result<Vec<IpAddr>> {
    let bare = host.strip_prefix('[').and_then(|host| host.strip_suffix(']')).unwrap_or(host);
    let resolved_ips: Vec<_> =
        (bare, 0).to_socket_addrs()?.map(|address| address.ip().to_canonical()).collect();
    if resolved_ips.is_empty() { Err(io::ErrorKind::NotFound.into()) } else { Ok(resolved_ips) }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::Config;

    fn resolve(overrides: &str) -> (ConnectionLimits, Vec<UnknownHost>) {
        let config = Config::from_overrides(&[("max.connections.per.ip.overrides", overrides)]).unwrap();
        ConnectionLimits::resolve(&config.network)
    }

    #[test]
    fn a_maximum_counts_as_configured_even_if_it_is_kafkas_default() {
        let all = |overrides| {
            ConnectionLimits::of(&Config::from_overrides(overrides).unwrap().network).max_connections
        };
        assert_eq!(all(&[]), None);
        assert_eq!(all(&[("max.connections", "2147483647")]), Some(2_147_483_647));
    }

    #[test]
    fn hosts_are_names_or_addresses() {
        let (limits, unknown) = resolve("10.0.0.1:3, localhost:4, [::2]:5, ::3:6");
        assert!(unknown.is_empty());
        let limit_of = |address: &str| limits.overrides.get(&address.parse().unwrap()).copied();
        assert_eq!((limit_of("10.0.0.1"), limit_of("::2"), limit_of("::3")), (Some(3), Some(5), Some(6)));
        assert!(limit_of("127.0.0.1").or(limit_of("::1")) == Some(4), "{limits:?}");
    }

    #[test]
    fn reports_a_host_that_does_not_resolve() {
        let (limits, unknown) = resolve("nowhere.invalid:7,10.0.0.1:3");
        assert_eq!(limits.overrides.len(), 1);
        let message = unknown[0].to_string();
        assert!(message.starts_with("max.connections.per.ip.overrides: nowhere.invalid:7: "), "{message}");
    }
}
