//! Names, labels and paths of the objects that the operator creates for a `KafkaConnect`.

use crate::names::{FIELD_MANAGER, INSTANCE};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use std::collections::BTreeMap;

/// Label: name of the `KafkaConnect`. Its objects lack the label of the cluster, whose reconciler would prune
/// them, and whose NetworkPolicy would admit the workers to the internal ports.
pub const CONNECT: &str = "ottla.dev/connect";
/// Annotation of a restored `KafkaCluster`, or of one `KafkaConnect`: the `status.clusterId` of the cluster
/// on which held workers may start.
pub const RESUMED_ON: &str = "ottla.dev/resumed-on";
/// Finalizer of a `KafkaConnector` that owns its connector.
pub const FINALIZER: &str = "ottla.dev/connector";

/// The longest name of a `KafkaConnect`, which keeps the name of its StatefulSet within the limit.
pub const MAX_CONNECT_NAME: usize = 44;
/// The longest name of a plugin, which is part of the name of a volume.
pub const MAX_PLUGIN_NAME: usize = 48;

/// The port of the REST API.
pub const REST_PORT: u16 = 8443;
/// The port of the metrics exporter.
pub const METRICS_PORT: u16 = 9404;
/// The container that runs the worker.
pub const WORKER_CONTAINER: &str = "connect";

/// Each Secret of `spec.secrets` is mounted in a directory below this one.
pub const SECRETS_DIRECTORY: &str = "/mnt/secrets";
/// Mount path of the Secret of the workers' `KafkaUser`.
pub const USER_DIRECTORY: &str = "/mnt/user";
/// The operator's other mounts are below this directory.
pub const OPERATOR_DIRECTORY: &str = "/mnt/ottla";

/// Labels of everything that belongs to `connect`.
pub fn labels(connect: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("app.kubernetes.io/name".into(), "ottla-connect".into()),
        (INSTANCE.into(), connect.into()),
        ("app.kubernetes.io/managed-by".into(), FIELD_MANAGER.into()),
        (CONNECT.into(), connect.into()),
    ])
}

/// The workers' StatefulSet, Service, NetworkPolicy, PodDisruptionBudget and `KafkaUser`, and the Secret of
/// that user.
pub fn workers(connect: &str) -> String {
    format!("{connect}-connect")
}

/// The pod of a worker.
pub fn pod(connect: &str, ordinal: u16) -> String {
    format!("{connect}-connect-{ordinal}")
}

/// The pod that tries the downloads of the change with this digest.
pub fn download_check(connect: &str, digest: &str) -> String {
    format!("{connect}-download-{digest:.8}")
}

/// The `KafkaTopic` for a field of `spec.storageTopics`.
pub fn storage_topic(connect: &str, field: &str) -> String {
    format!("{connect}-connect-{field}")
}

/// The Secret with the CA of the REST API.
pub fn ca_secret(connect: &str) -> String {
    format!("{connect}-connect-ca")
}

/// The Secret with the workers' keystore and truststore.
pub fn worker_secret(connect: &str) -> String {
    format!("{connect}-connect-tls")
}

/// The Secret with the certificate of the REST API's clients.
pub fn client_secret(connect: &str) -> String {
    format!("{connect}-connect-client")
}

/// The DNS name of the workers' headless Service.
pub fn service_host(connect: &str, namespace: &str) -> String {
    crate::names::service_host(&workers(connect), namespace)
}

/// The DNS name of a worker's pod.
pub fn pod_host(pod: &str, connect: &str, namespace: &str) -> String {
    format!("{pod}.{}", service_host(connect, namespace))
}

/// The path of a connector in the REST API.
pub fn connector_path(connector_name: &str) -> String {
    const ENCODED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'.').remove(b'_');
    format!("/connectors/{}", utf8_percent_encode(connector_name, ENCODED))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_connector_name_is_one_path_segment() {
        assert_eq!(connector_path("a->b.Mirror"), "/connectors/a-%3Eb.Mirror");
        assert_eq!(connector_path("a/config?x"), "/connectors/a%2Fconfig%3Fx");
        assert_eq!(connector_path("a_~ %ä"), "/connectors/a_%7E%20%25%C3%A4");
    }

    #[test]
    fn the_longest_name_fits_a_stateful_set() {
        assert_eq!(workers(&"c".repeat(MAX_CONNECT_NAME)).len(), crate::names::MAX_NODE_NAME);
    }
}
