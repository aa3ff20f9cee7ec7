//! Per-IP connection rate quotas (KIP-612, `connection_creation_rate`).

use std::collections::HashMap;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::time::{Duration, Instant};

use ottla_quorum::image::SecurityImage;
use tracing::warn;

use super::entities::QuotaEntities;
use super::rate::{Rate, Window};

/// The limits, in connections per second.
#[derive(Debug, Default)]
pub(super) struct IpLimits {
    default: Option<f64>,
    overrides: HashMap<IpAddr, f64>,
}

/// The limits, and the connection rate of each limited address.
#[derive(Debug, Default)]
pub(super) struct IpQuotas {
    limits: IpLimits,
    rates: QuotaEntities<IpAddr, Rate>,
}

/// Resolves a host name. Blocks on DNS, so it must not run on an async task.
pub fn resolve_host(host: &str) -> Vec<IpAddr> {
    if let Ok(address) = host.parse::<IpAddr>() {
        return vec![address.to_canonical()];
    }
    let socket_addresses = (host, 0).to_socket_addrs().into_iter().flatten();
    socket_addresses.map(|address| address.ip().to_canonical()).collect()
}

impl IpLimits {
    /// Reads the IP quotas from the image. Blocks on DNS, like [`resolve_host`].
    pub(super) fn from_image(image: &SecurityImage) -> Self {
        let mut limits = Self::default();
        for (entity, values) in &image.quotas {
            let ([(kind, name)], Some(limit)) = (entity.as_slice(), values.get("connection_creation_rate"))
            else {
                continue;
            };
            match name {
                _ if &**kind != "ip" => {}
                None => limits.default = Some(*limit),
                Some(host) => {
                    let addresses = resolve_host(host);
                    if addresses.is_empty() {
                        warn!(%host, "ignoring the quota of a host that cannot be resolved; correct the host \
                            name, or set the quota for its IP address");
                    }
                    limits.overrides.extend(addresses.into_iter().map(|address| (address, *limit)));
                }
            }
        }
        limits
    }
}

impl IpQuotas {
    pub(super) fn set_limits(&mut self, limits: IpLimits) {
        self.limits = limits;
    }

    /// Records a new connection. If it exceeds the quota, returns the delay after which to close it.
    pub(super) fn record_connection(
        &mut self,
        address: IpAddr,
        window: Window,
        now: Instant,
    ) -> Option<Duration> {
        let address = address.to_canonical();
        let limit = self.limits.overrides.get(&address).copied().or(self.limits.default)?;

        let rate = self.rates.get_or_create(address, |rate| rate.is_idle(window, now));
        rate.record(1.0, window, now);
        let delay = rate.throttle(limit, window, now);
        if delay.is_zero() {
            return None;
        }

        rate.unrecord(1.0);
        Some(delay.min(window.sample))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use ottla_wire::Str;

    use super::*;

    #[test]
    fn an_address_uses_its_own_limit_or_the_default() {
        let window = Window { sample: Duration::from_secs(1), samples: 11 };
        let now = Instant::now();
        let mut image = SecurityImage::default();
        let mut addresses = IpQuotas::default();
        let local: IpAddr = [127, 0, 0, 1].into();
        let remote: IpAddr = [10, 0, 0, 1].into();

        addresses.set_limits(IpLimits::from_image(&image));
        assert_eq!(addresses.record_connection(local, window, now), None, "no limit");

        for (name, rate) in [(Some("127.0.0.1"), 0.2), (None, 0.1)] {
            let entity = vec![(Str::from("ip"), name.map(Str::from))];
            image.quotas.insert(entity, BTreeMap::from([(Str::from("connection_creation_rate"), rate)]));
        }
        addresses.set_limits(IpLimits::from_image(&image));
        let mut accepted =
            |address| (0..9).filter(|_| addresses.record_connection(address, window, now).is_none()).count();
        assert_eq!((accepted(local), accepted(remote)), (2, 1));

        let mapped = IpAddr::V6(std::net::Ipv4Addr::LOCALHOST.to_ipv6_mapped());
        assert_eq!(
            addresses.record_connection(mapped, window, now),
            Some(Duration::from_secs(1)),
            "the same address"
        );

        let later = now + Duration::from_secs(11);
        assert_eq!(
            addresses.record_connection(local, window, later),
            None,
            "rejected connections do not count"
        );
    }
}
