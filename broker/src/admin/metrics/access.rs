//! A node's security metrics.

use std::fmt::Error;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::broker::gauge_value;
use crate::broker::NodeContext;

/// Collects metrics from the current security state.
#[derive(Debug)]
pub struct SecurityCollector(pub Arc<NodeContext>);

impl Collector for SecurityCollector {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let access = &self.0.access;
        let help = "Operations allowed in permissive mode that the ACLs would have denied";
        let family = encoder.encode_descriptor("ottla_authorizer_trial_denied", help, None, Counter)?;
        ConstCounter::new(access.violations.denied()).encode(family)?;

        let help = "Certificate, key and security files that failed to load; old versions stay in effect";
        let family = encoder.encode_descriptor("ottla_security_files_refused", help, None, Gauge)?;
        ConstGauge::new(gauge_value(access.report().problems.len())).encode(family)?;

        let help = "Expiry time of the listener's certificate, in seconds since the Unix epoch";
        let mut family = encoder.encode_descriptor("ottla_certificate_expiry_seconds", help, None, Gauge)?;
        for listener in &self.0.config.listeners {
            if let Some(expiry) =
                access.policy(&listener.name).load().as_ref().and_then(|policy| policy.certificate_expiry())
            {
                ConstGauge::new(expiry)
                    .encode(family.encode_family(&[("listener", listener.name.as_str())])?)?;
            }
        }
        Ok(())
    }
}
