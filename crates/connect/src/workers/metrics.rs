//! The Prometheus JMX exporter, which runs as a Java agent in each worker.

use ottla_api::connect::{FileType, KafkaConnectSpec, Plugin, PluginFile};

/// The name under which the exporter is downloaded like a plugin.
pub const EXPORTER: &str = "ottla-metrics";
pub const CONFIG_FILE: &str = "metrics.yaml";
pub const CONFIG: &str = include_str!("metrics.yaml");

/// The newest agent on Maven Central, which more networks mirror than the project's releases on GitHub.
const URL: &str = "https://repo.maven.apache.org/maven2/io/prometheus/jmx/jmx_prometheus_javaagent/1.0.1/jmx_prometheus_javaagent-1.0.1.jar";
const CHECKSUM: &str = "sha256:7d61f737fd661610ccc14aea79764faa1ea94a340cbc8f0029b3d2edea3d80c1";

/// The agent's jar, if metrics are enabled.
pub fn exporter(spec: &KafkaConnectSpec) -> Option<Plugin> {
    let default = PluginFile { url: URL.to_owned(), checksum: Some(CHECKSUM.to_owned()), type_: None };
    let file = PluginFile { type_: Some(FileType::Jar), ..spec.metrics.exporter.clone().unwrap_or(default) };
    spec.metrics.enabled.then(|| Plugin { name: EXPORTER.to_owned(), files: vec![file], ..Plugin::default() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use ottla_api::connect::DEFAULT_IMAGE;
    use serde_json::{Value, json};

    const DEFAULTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../tests/connect-defaults.json");

    #[test]
    fn the_python_tests_use_the_default_image_and_exporter() {
        let defaults: Value = serde_json::from_str(&std::fs::read_to_string(DEFAULTS).unwrap()).unwrap();
        assert_eq!(defaults, json!({"image": DEFAULT_IMAGE, "exporter": {"url": URL, "checksum": CHECKSUM}}));
    }
}
