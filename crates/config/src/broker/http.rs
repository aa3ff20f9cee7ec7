//! Decides who can reach the health and metrics port. It has no login, and its metrics name the topics and
//! groups that an authorizer protects.

use crate::Config;

const LOOPBACK: &str = "127.0.0.1";

impl Config {
    /// Whether other hosts may read names in the metrics despite an authorizer. They may if
    /// `ottla.http.listener` is set, and in the operator's pods, whose NetworkPolicy controls the access.
    pub fn publishes_names_in_metrics(&self) -> bool {
        !self.default_ports.http || self.is_run_by_operator()
    }

    /// The address to bind for health checks and metrics. `has_authorizer` is a parameter because the
    /// security file can enable one. A container binds all addresses, or no probe would reach it.
    pub fn http_address(&self, has_authorizer: bool) -> Option<(String, u16)> {
        let (host, port) = self.http.clone()?;
        let is_local = has_authorizer && !self.publishes_names_in_metrics() && !self.is_in_container;
        Some((if is_local { LOOPBACK.to_owned() } else { host }, port))
    }
}
