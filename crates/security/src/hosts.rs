//! The host pattern of an ACL.

use std::net::{IpAddr, Ipv6Addr};

/// The `host` of an access control entry, as Kafka compares it with a client's address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    /// `*`.
    All,
    /// A single address, in Java's text format.
    One(IpAddr),
    /// A CIDR range such as `10.0.0.0/8` (KIP-1274): the network address and the prefix length.
    Range(IpAddr, u8),
    /// Any other text, which matches no client. This includes host names, because Kafka does not resolve
    /// them.
    NoMatch,
}

impl Hosts {
    /// Parses an ACL's host field.
    pub fn parse(text: &str) -> Self {
        if text == "*" {
            return Self::All;
        }
        if let Some((network, bits)) = text.split_once('/') {
            return parse_range(network, bits)
                .map_or(Self::NoMatch, |(network, bits)| Self::Range(network, bits));
        }

        let address = text.parse().ok().filter(|address| java_text(*address) == text);
        address.map_or(Self::NoMatch, Self::One)
    }

    /// Whether the pattern matches a client's address.
    pub fn contains(self, client: IpAddr) -> bool {
        match (self, client) {
            (Self::All, _) => true,
            (Self::One(address), client) => address == client,
            (Self::Range(IpAddr::V4(network), bits), IpAddr::V4(client)) => {
                (network.to_bits() ^ client.to_bits()).leading_zeros() >= bits.into()
            }
            (Self::Range(IpAddr::V6(network), bits), IpAddr::V6(client)) => {
                (network.to_bits() ^ client.to_bits()).leading_zeros() >= bits.into()
            }
            _ => false,
        }
    }
}

fn parse_range(network: &str, bits: &str) -> Option<(IpAddr, u8)> {
    let network: IpAddr = network.parse().ok()?;
    let max_bits = if network.is_ipv4() { 32 } else { 128 };
    let bits = bits.parse().ok().filter(|bits| *bits <= max_bits)?;
    Some((network, bits))
}

/// Formats an address like Java: `0:0:0:0:0:0:0:1` instead of `::1`.
pub fn java_text(address: IpAddr) -> String {
    match address {
        IpAddr::V4(address) => address.to_string(),
        IpAddr::V6(address) => long_text(address),
    }
}

fn long_text(address: Ipv6Addr) -> String {
    address.segments().map(|segment| format!("{segment:x}")).join(":")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn contains(hosts: &str, client: &str) -> bool {
        Hosts::parse(hosts).contains(client.parse().unwrap())
    }

    #[test]
    fn addresses_are_compared_in_javas_text_format() {
        assert!(contains("*", "10.1.2.3") && contains("*", "fe80::1"));
        assert!(contains("10.1.2.3", "10.1.2.3") && !contains("10.1.2.3", "10.1.2.4"));
        assert!(contains("0:0:0:0:0:0:0:1", "::1"));
        assert!(!contains("::1", "::1"), "Kafka compares strings");
        assert!(!contains("localhost", "127.0.0.1"), "names are never resolved");
        assert!(!contains("010.1.2.3", "10.1.2.3"));
    }

    #[test]
    fn ranges_include_their_first_and_last_address() {
        assert!(contains("10.0.0.0/8", "10.0.0.0") && contains("10.0.0.0/8", "10.255.255.255"));
        assert!(!contains("10.0.0.0/8", "11.0.0.0") && !contains("10.0.0.0/8", "::ffff:1"));
        assert!(contains("0.0.0.0/0", "200.1.2.3") && !contains("0.0.0.0/0", "::1"));
        assert!(contains("10.1.2.3/32", "10.1.2.3") && !contains("10.1.2.3/32", "10.1.2.2"));
        assert!(contains("2001:db8::/32", "2001:db8:ffff::1") && !contains("2001:db8::/32", "2001:db9::1"));

        for invalid in ["10.0.0.0/33", "10.0.0/8", "10.0.0.0/", "/8", "::/129", "10.0.0.0/-1", "a/8"] {
            assert_eq!(Hosts::parse(invalid), Hosts::NoMatch, "{invalid}");
        }
    }
}
