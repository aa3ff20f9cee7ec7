//! The host pattern of an ACL.

use std::net::{IpAddr, Ipv6Addr};

/// The length of the prefix `::ffff:0:0/96`, which maps IPv4 addresses into IPv6.
const MAPPED_PREFIX_BITS: u8 = 96;

/// The `host` of an access control entry, which is compared with a client's address as an address, not as
/// text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Hosts {
    /// `*`.
    All,
    /// A single address. An IPv4-mapped address is stored as IPv4.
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

        parse_address(text).map_or(Self::NoMatch, |address| Self::One(address.to_canonical()))
    }

    /// Whether the pattern matches a client's address.
    pub fn contains(self, client: IpAddr) -> bool {
        match (self, client.to_canonical()) {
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
    let network = parse_address(network)?;
    let max_bits = if network.is_ipv4() { 32 } else { 128 };
    let bits: u8 = bits.parse().ok().filter(|bits| *bits <= max_bits)?;

    let unmapped = network.to_canonical();
    match bits.checked_sub(MAPPED_PREFIX_BITS) {
        Some(ipv4_bits) if unmapped.is_ipv4() => Some((unmapped, ipv4_bits)),
        _ => Some((network, bits)),
    }
}

/// Parses an address as Java does: the zone of an IPv6 address is ignored, and a leading zero does not make a
/// number octal.
fn parse_address(text: &str) -> Option<IpAddr> {
    let address = match text.split_once('%') {
        Some((address, zone)) if address.contains(':') && is_zone(zone) => address,
        _ => text,
    };

    let mut without_zeros = String::new();
    for part in address.split_inclusive([':', '.']) {
        let rest = part.trim_start_matches('0');
        if rest.len() < part.len() && !rest.starts_with(|next: char| next.is_ascii_hexdigit()) {
            without_zeros.push('0');
        }
        without_zeros.push_str(rest);
    }
    without_zeros.parse().ok()
}

fn is_zone(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"_.-".contains(&byte))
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
    fn every_spelling_of_an_address_matches_it_and_no_other() {
        assert!(contains("*", "10.1.2.3") && contains("*", "fe80::1"));
        for (host, client, other) in [
            ("10.1.2.3", "10.1.2.3", "10.1.2.4"),
            ("10.1.2.3", "::ffff:10.1.2.3", "::10.1.2.3"),
            ("010.000.02.0030", "10.0.2.30", "8.0.2.24"),
            ("::ffff:10.1.2.3", "10.1.2.3", "10.1.2.4"),
            ("::FFFF:010.1.2.3", "10.1.2.3", "8.1.2.3"),
            ("0:0:0:0:0:ffff:a01:203", "10.1.2.3", "::a01:203"),
            ("::1", "::1", "127.0.0.1"),
            ("0:0:0:0:0:0:0:1", "::1", "0.0.0.1"),
            ("2001:0DB8:0:0::00a0", "2001:db8::a0", "2001:db8::a"),
            ("fe80::1%eth0", "fe80::1", "fe80::2"),
        ] {
            assert!(contains(host, client) && !contains(host, other), "{host}");
        }
    }

    #[test]
    fn text_that_is_no_address_matches_nothing() {
        let names = ["localhost", "", " ::1", "[::1]"];
        for host in
            names.into_iter().chain(["10.1", "10..0.1", "256.0.0.1", "0x1.0.0.1", "1.2.3.4%a", "::1%"])
        {
            assert_eq!(Hosts::parse(host), Hosts::NoMatch, "{host}");
        }
    }

    #[test]
    fn the_network_of_a_range_has_the_same_spellings() {
        for range in ["010.0.0.0/8", "::ffff:10.0.0.0/104", "0:0:0:0:0:ffff:a00:0/104"] {
            assert!(contains(range, "10.255.0.1") && !contains(range, "8.0.0.1"), "{range}");
        }
        assert!(contains("10.0.0.0/8", "::ffff:10.0.0.1") && !contains("::/0", "10.0.0.1"));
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
