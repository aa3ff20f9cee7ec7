//! Derives the rack of a consumer that sets no `client.rack` from its address.

use std::collections::{BTreeSet, HashMap};
use std::net::IpAddr;

use ipnet::IpNet;
use ottla_wire::Str;

use crate::reader::Reader;
use crate::value::subnet_and_rack;

/// The broker property with the `CIDR=RACK` pairs.
pub const CLIENT_RACK_SUBNETS: &str = "ottla.client.rack.subnets";
/// The broker property with the listeners on which the subnets apply.
pub const CLIENT_RACK_LISTENERS: &str = "ottla.client.rack.listeners";

/// Racks by subnet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ClientRacks {
    racks: HashMap<IpNet, Str>,
    prefix_lengths: BTreeSet<u8>,
    /// Empty means all listeners.
    listeners: Vec<String>,
}

impl ClientRacks {
    pub(crate) fn read(read: &Reader<'_>) -> Self {
        Self::new(&read.list(CLIENT_RACK_SUBNETS), read.list(CLIENT_RACK_LISTENERS))
    }

    fn new(pairs: &[String], listeners: Vec<String>) -> Self {
        let pairs = pairs.iter().filter_map(|pair| subnet_and_rack(pair));
        let racks: HashMap<_, _> = pairs.map(|(subnet, rack)| (subnet, Str::from(rack))).collect();
        Self { prefix_lengths: racks.keys().map(IpNet::prefix_len).collect(), racks, listeners }
    }

    /// The rack of the smallest subnet that contains `address`.
    pub fn rack_of(&self, listener: &str, address: IpAddr) -> Option<&Str> {
        let applies = self.listeners.is_empty()
            || self.listeners.iter().any(|name| name.eq_ignore_ascii_case(listener));
        // A dual-stack socket reports IPv4 clients as mapped IPv6 addresses.
        let address = applies.then(|| address.to_canonical())?;
        let mut subnets =
            self.prefix_lengths.iter().rev().filter_map(|length| IpNet::new(address, *length).ok());
        subnets.find_map(|subnet| self.racks.get(&subnet.trunc()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn uses_the_longest_prefix_match_on_the_configured_listeners() {
        let pairs = ["10.0.0.0/8=a", "10.1.2.3/16 = b", "fd00::/64=c"].map(str::to_owned);
        let racks = ClientRacks::new(&pairs, vec!["internal".to_owned()]);
        let rack =
            |listener, address: &str| racks.rack_of(listener, address.parse().unwrap()).map(|name| &**name);

        assert_eq!(rack("INTERNAL", "10.0.0.1"), Some("a"));
        assert_eq!(rack("INTERNAL", "10.1.255.1"), Some("b"));
        assert_eq!(rack("INTERNAL", "::ffff:10.1.0.1"), Some("b"));
        assert_eq!(rack("INTERNAL", "fd00::7"), Some("c"));
        assert_eq!(rack("INTERNAL", "11.0.0.1"), None);
        assert_eq!(rack("EXTERNAL", "10.0.0.1"), None);
    }

    #[test]
    fn a_pair_needs_a_cidr_and_a_rack() {
        for pair in ["10.0.0.0/8", "10.0.0.0/8=", "10.0.0.0=a", "10.0.0.0/33=a", "a=10.0.0.0/8", ""] {
            assert_eq!(subnet_and_rack(pair), None, "{pair}");
        }
    }
}
