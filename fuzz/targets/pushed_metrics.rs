//! Fuzzes client telemetry payloads. No name in them may break a scrape or impersonate a broker metric.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_broker::client_metrics::otlp::samples;

fuzz_target!(|data: &[u8]| {
    for sample in samples(data, |_| true).unwrap_or_default() {
        assert!(sample.name.starts_with("kafka_client_") && sample.value.is_finite());
        for name in sample.labels.iter().map(|(name, _)| name).chain([&sample.name]) {
            assert!(name.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'_'));
        }
    }
});
