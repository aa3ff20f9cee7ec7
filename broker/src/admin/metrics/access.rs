//! What a node reports about its security.

use std::fmt::Error;
use std::sync::Arc;

use prometheus_client::collector::Collector;
use prometheus_client::encoding::{DescriptorEncoder, EncodeMetric};
use prometheus_client::metrics::MetricType::{Counter, Gauge};
use prometheus_client::metrics::counter::ConstCounter;
use prometheus_client::metrics::gauge::ConstGauge;

use super::broker::number;
use crate::broker::NodeContext;

/// Reads what is in force.
#[derive(Debug)]
pub struct AccessState(pub Arc<NodeContext>);

impl Collector for AccessState {
    fn encode(&self, mut encoder: DescriptorEncoder<'_>) -> Result<(), Error> {
        let access = &self.0.access;
        let help = "Decisions that the authorizer's trial has allowed and would have denied";
        let family = encoder.encode_descriptor("ottla_authorizer_trial_denied", help, None, Counter)?;
        ConstCounter::new(access.trial.denied()).encode(family)?;
        let help = "Keys, certificates and security files that cannot be used; the former ones are in force";
        let family = encoder.encode_descriptor("ottla_security_files_refused", help, None, Gauge)?;
        ConstGauge::new(number(access.report().problems.len())).encode(family)?;
        let help = "When the certificate that a listener shows ends, since 1970";
        let mut family = encoder.encode_descriptor("ottla_certificate_expiry_seconds", help, None, Gauge)?;
        for listener in &self.0.config.listeners {
            if let Some(end) =
                access.policy(&listener.name).load().as_ref().and_then(|it| it.certificate_end())
            {
                ConstGauge::new(end)
                    .encode(family.encode_family(&[("listener", listener.name.as_str())])?)?;
            }
        }
        Ok(())
    }
}
