//! Names, labels and annotations of the objects that the operator creates, and its reserved ports.

use crate::ids::NodeId;
use std::collections::BTreeMap;

/// Field manager of every server-side apply.
pub const FIELD_MANAGER: &str = "ottla-operator";

/// Label: name of the `KafkaCluster`.
pub const CLUSTER: &str = "ottla.dev/cluster";
/// Label: name of the node pool.
pub const POOL: &str = "ottla.dev/pool";
/// Label: the node ID.
pub const NODE: &str = "ottla.dev/node-id";
/// Label on pods that may receive client connections.
pub const BROKER: &str = "ottla.dev/broker";
/// Label that Services select. Removing it takes the pod out of their endpoints.
pub const IN_SERVICE: &str = "ottla.dev/reached";
/// Label on pods that are, or will become, quorum voters.
pub const CONTROLLER: &str = "ottla.dev/controller";
/// Label of a pod whose data is in an `emptyDir`.
pub const EPHEMERAL: &str = "ottla.dev/ephemeral";
/// Scheduling gate of the pods of an ephemeral quorum, until the operator has decided how they are formatted.
pub const FORMAT_GATE: &str = "ottla.dev/format";
/// Annotation of such a pod: the quorum option of its format container.
pub const FORMAT_OPTION: &str = "ottla.dev/format-option";
/// Annotation of such a pod, if it is one of the initial voters: all of them, with their directory IDs.
pub const INITIAL_VOTERS: &str = "ottla.dev/initial-voters";
/// Annotation of a PVC, or of a pod of an ephemeral quorum: Kafka's cluster ID.
pub const CLUSTER_ID: &str = "ottla.dev/cluster-id";
/// Annotation of a PVC: the log directory ID.
pub const DIRECTORY_ID: &str = "ottla.dev/directory-id";
/// Annotation of a PVC: the StorageClass that it was created with, before any admission policy changed it.
pub const REQUESTED_STORAGE_CLASS: &str = "ottla.dev/storage-class";
/// Annotation of a PVC: the directory has been formatted, and must never be formatted again.
pub const FORMATTED: &str = "ottla.dev/formatted";
/// Annotation of a pod: comma-separated IDs of the directories that it was created to format.
pub const DIRECTORIES_TO_FORMAT: &str = "ottla.dev/formats";
/// Annotation of a PVC: progress of the volume's removal from the node.
pub const VOLUME_REMOVAL: &str = "ottla.dev/leaving";
/// Annotation of a PVC: file system size in bytes at the time of the last automatic expansion.
pub const SIZE_BEFORE_EXPANSION: &str = "ottla.dev/grown-from-bytes";
/// Annotation of a PVC, set by users: ID of the directory that may be rebuilt empty even though other
/// replicas of its data are missing.
pub const REBUILD: &str = "ottla.dev/rebuild";
/// Annotation of a `KafkaTopic`, `KafkaUser` or `KafkaTenant`: its own name, as [`qualify`] returns it. It
/// makes this resource the owner if several conflict and none is the owner yet.
pub const OWNER: &str = "ottla.dev/owner";
/// Annotation of a PVC: whether the node is one of the initial voters and still has its original directory.
pub const IS_INITIAL_VOTER: &str = "ottla.dev/first-voter";
/// Annotation of a PVC: the cluster's external listeners as `NAME=TYPE`, joined by commas, or else `none`.
pub const EXTERNAL_LISTENERS: &str = "ottla.dev/external-listeners";
/// Annotation of a PVC: the volume's ID in the pool.
pub const VOLUME: &str = "ottla.dev/volume-id";
/// Annotation of a StatefulSet and its pod: digest of the rendered pod template.
pub const TEMPLATE_DIGEST: &str = "ottla.dev/template";
/// Annotation of a StatefulSet: digest of the parts of its spec and of the node's configuration that affect a
/// running node.
pub const CONTENT_DIGEST: &str = "ottla.dev/content";
/// Annotation of a node's StatefulSet and ConfigMap: the value of [`TEMPLATE_DIGEST`] when the node was last
/// ready.
pub const LAST_READY_TEMPLATE: &str = "ottla.dev/served";
/// Annotation of a node's StatefulSet and ConfigMap: snapshot of the revision with which it was last ready.
pub const LAST_READY_REVISION: &str = "ottla.dev/former";
/// Annotation of a StatefulSet: digest of the spec from which it was rendered.
pub const SPEC_DIGEST: &str = "ottla.dev/request";
/// On a `KafkaCluster`, changing this annotation restarts all nodes with the templates of this operator
/// version. On a pod, it restarts only that node, with its current template.
pub const RESTART: &str = "ottla.dev/restart";
/// Annotation of a pod template, which `kubectl rollout restart` sets to the current time.
pub const RESTARTED_AT: &str = "kubectl.kubernetes.io/restartedAt";
/// Annotation of a StatefulSet: a value of [`RESTARTED_AT`] that requests no restart, or else empty.
pub const IGNORED_RESTART: &str = "ottla.dev/ignored-restart";
/// Annotation of a pod: the container that `kubectl exec` and `kubectl logs` use without `-c`.
pub const DEFAULT_CONTAINER: &str = "kubectl.kubernetes.io/default-container";
/// Annotation of a pod: digest of its desired certificates. A change makes the kubelet refresh the mounted
/// Secrets immediately instead of after a minute.
pub const CERTIFICATE: &str = "ottla.dev/certificate";
/// Annotation of a pod: digest of the revocation list in its Secret. A change makes the kubelet update the
/// mounted files.
pub const REVOCATIONS: &str = "ottla.dev/revocations";
/// Annotation of a StatefulSet: the IDs of an initial voter's PVC, while that PVC is replaced to get another
/// StorageClass.
pub const REPLACED_PVC: &str = "ottla.dev/replaced-pvc";
/// Annotation of a pod: the content of its rack file. A change makes the kubelet update the mounted file.
pub const RACK_FILE_CONTENT: &str = "ottla.dev/rack";
/// Annotation of a StatefulSet: the last time that the operator made Kubernetes retry creating its pod.
pub const LAST_POD_RETRY: &str = "ottla.dev/tried";

/// Annotation of a `KafkaCluster`: ID of the approved rollout plan, which starts even if it is otherwise
/// blocked.
pub const APPROVE: &str = "ottla.dev/approve";
/// Annotation of a `KafkaCluster`: the operator changes neither it nor its topics, users and tenants.
pub const PAUSE_RECONCILIATION: &str = "ottla.dev/pause-reconciliation";
/// Annotation of a `KafkaCluster`: ID of a change of the object store's location that the user confirms.
pub const STORE_CHANGE: &str = "ottla.dev/store-change";
/// Annotation of a `KafkaCluster`: number of another cluster's ownership record for the bucket prefix, which
/// the brokers may replace.
pub const STORE_TAKEOVER: &str = "ottla.dev/store-takeover";
/// Annotation of a PVC: location of the cluster's remote segments.
pub const STORE_LOCATION: &str = "ottla.dev/store-location";
/// Annotation of a PVC: digest of the cluster ID and the time in `spec.restore`.
pub const RESTORE_TARGET: &str = "ottla.dev/restore-target";
/// Annotation of a `KafkaCluster`: digest of the Secrets' versions that the kubectl plugin has exported.
pub const SECRETS_EXPORTED: &str = "ottla.dev/secrets-exported";
/// The start of an annotation of a `KafkaCluster` with which `kubectl ottla` asks for a certificate.
pub const CERTIFICATE_REQUEST_PREFIX: &str = "certificate.ottla.dev/";
/// Annotation of a PVC adopted from Strimzi or Bitnami: the name that the operator would have given it.
pub const ADOPTED_AS: &str = "ottla.dev/adopted-as";
/// Annotation of a Service or Secret of an old cluster: the `KafkaCluster` that may maintain it.
pub const ADOPTED_BY: &str = "ottla.dev/adopted-by";
/// Annotation of the nodes' NetworkPolicy: with `spec.authorization`, only named namespaces get the metrics.
pub const RESTRICTS_METRICS: &str = "ottla.dev/restricts-metrics";
/// Annotation of a Service: the `loadBalancerClass` that its listener asked for. A webhook can also set one.
pub const REQUESTED_CLASS: &str = "ottla.dev/load-balancer-class";
/// Annotation of a Service: the `ipFamilyPolicy` that its listener asks for.
pub const REQUESTED_IP_POLICY: &str = "ottla.dev/ip-family-policy";
/// Label of the Job and pod of a restore drill (a scheduled test restore): the name of the cluster.
pub const DRILL_OF: &str = "ottla.dev/drill-of";
/// Label of a drill's Job and pod: digest of the location that it reads.
pub const BACKUP_LOCATION: &str = "ottla.dev/backup-location";
/// The container of a drill.
pub const DRILL_CONTAINER: &str = "drill";

/// The controllers' listener.
pub const CONTROLLER_PORT: i32 = 9090;
/// The inter-broker listener, which the operator also uses.
pub const REPLICATION_PORT: i32 = 9091;
/// Health and metrics.
pub const HTTP_PORT: i32 = 9404;
/// The admin API, which the operator calls over TLS.
pub const ADMIN_PORT: i32 = 9405;
/// Name of the admin port on pods and Services.
pub const ADMIN: &str = "admin";

/// The longest label value, DNS label or Service name.
pub const MAX_LABEL: usize = 63;
/// The longest name of a StatefulSet. Its label `controller-revision-hash` has up to 11 characters more.
pub const MAX_NODE_NAME: usize = MAX_LABEL - 11;
/// The longest name of a `KafkaCluster`.
pub const MAX_CLUSTER_NAME: usize = 28;
/// The longest name of a listener, without the optional port suffix.
pub const MAX_LISTENER_NAME: usize = 12;
/// The names of the operator's own listeners and ports.
pub const RESERVED_LISTENERS: [&str; 4] = ["controller", "replication", "http", ADMIN];

/// User and group of the processes, as in the images.
pub const USER: i64 = 65532;

/// Mount path of the node's configuration.
pub const CONFIG_DIRECTORY: &str = "/etc/ottla";
/// Name of the properties file in [`CONFIG_DIRECTORY`].
pub const CONFIG_FILE: &str = "server.properties";

/// Mount path of the admin port's certificates.
pub const ADMIN_DIRECTORY: &str = "/etc/ottla-admin";
/// In a Secret: the certificate.
pub const CERTIFICATE_FILE: &str = "tls.crt";
/// In a Secret: the private key.
pub const KEY_FILE: &str = "tls.key";
/// In a Secret: the trusted CA certificates.
pub const CA_FILE: &str = "ca.crt";

/// In the Secret of a node with TLS: its private key and certificate, as a Kafka PEM key store.
pub const KEY_STORE_FILE: &str = "tls.pem";
/// In the Secret of a node with mutual TLS: the trusted clients CA certificates.
pub const CLIENTS_CA_FILE: &str = "clients-ca.crt";
/// In a node's Secret: the security properties, which the node reloads without a restart.
pub const SECURITY_FILE: &str = "security.properties";
/// In a node's Secret: the `--command-config` of the tools in its pod.
pub const CLIENT_FILE: &str = "client.properties";
/// Environment variable with the path of `SECURITY_FILE`.
pub const SECURITY_PATH: &str = "KAFKA_OTTLA_SECURITY_CONFIG_PATH";
/// In a Secret for clients: the Java trust store and its password.
pub const TRUST_STORE_FILES: [&str; 2] = ["ca.p12", "ca.password"];

/// Broker property: whether nodes accept plaintext connections from each other.
pub const PLAINTEXT_BETWEEN_NODES: &str = "ottla.nodes.plaintext.enable";

/// The main container, which runs the Kafka node.
pub const BROKER_CONTAINER: &str = "broker";
/// The init container that formats a new node's storage.
pub const FORMAT_CONTAINER: &str = "format";

/// Label: the application instance. Argo CD treats an object with this label and no owner reference as part
/// of the application of that name, and prunes it.
pub const INSTANCE: &str = "app.kubernetes.io/instance";

/// Whether the label or annotation key is reserved for the operator.
pub fn is_reserved_key(key: &str) -> bool {
    const LABELS: [&str; 3] = ["app.kubernetes.io/name", INSTANCE, "app.kubernetes.io/managed-by"];
    key.starts_with("ottla.dev/") || LABELS.contains(&key)
}

/// Whether the pod volume name is reserved for the operator.
pub fn is_reserved_volume(name: &str) -> bool {
    name == "config" || name == ADMIN || name.starts_with("data-")
}

/// Labels of everything that belongs to `cluster`.
pub fn labels(cluster: &str) -> BTreeMap<String, String> {
    BTreeMap::from([
        ("app.kubernetes.io/name".into(), "ottla".into()),
        (INSTANCE.into(), cluster.into()),
        ("app.kubernetes.io/managed-by".into(), FIELD_MANAGER.into()),
        (CLUSTER.into(), cluster.into()),
    ])
}

/// Labels of a node's objects.
pub fn node_labels(cluster: &str, pool: &str, node: NodeId) -> BTreeMap<String, String> {
    let mut labels = labels(cluster);
    labels.insert(POOL.into(), pool.into());
    labels.insert(NODE.into(), node.to_string());
    labels
}

/// Labels of a node's PVCs. They omit `INSTANCE`, because a retained PVC has no owner reference.
pub fn pvc_labels(cluster: &str, pool: &str, node: NodeId) -> BTreeMap<String, String> {
    let mut labels = node_labels(cluster, pool, node);
    labels.remove(INSTANCE);
    labels
}

/// Selects the objects of one cluster.
pub fn cluster_selector(cluster: &str) -> String {
    format!("{CLUSTER}={cluster},app.kubernetes.io/managed-by={FIELD_MANAGER}")
}

/// Selects the objects of all clusters.
pub fn any_cluster_selector() -> String {
    format!("{CLUSTER},app.kubernetes.io/managed-by={FIELD_MANAGER}")
}

/// A node's StatefulSet, Service and ConfigMap.
pub fn node(cluster: &str, pool: &str, node: NodeId) -> String {
    format!("{cluster}-{pool}-{node}")
}

/// The CronJob of the restore drill.
pub fn drill(cluster: &str) -> String {
    format!("{cluster}-drill")
}

/// The pod of a node.
pub fn pod(node_name: &str) -> String {
    format!("{node_name}-0")
}

/// The PVC of one volume of a node.
pub fn pvc(node_name: &str, volume: i32) -> String {
    format!("data-{volume}-{node_name}")
}

/// Parses a PVC name into volume ID, pool and node ID. Returns `None` if it is not a PVC name of this
/// cluster.
pub fn parse_pvc_name(cluster: &str, pvc_name: &str) -> Option<(i32, String, NodeId)> {
    let (volume, node) = pvc_name.strip_prefix("data-")?.split_once('-')?;
    let (pool, id) = node.strip_prefix(cluster)?.strip_prefix('-')?.rsplit_once('-')?;
    Some((volume.parse().ok()?, pool.to_owned(), NodeId(id.parse().ok()?)))
}

/// The name to pass to `parse_pvc_name`. For an adopted PVC, it differs from the actual name.
pub fn canonical_pvc_name(pvc: &impl kube::ResourceExt) -> String {
    pvc.annotations().get(ADOPTED_AS).cloned().unwrap_or_else(|| pvc.name_any())
}

/// The name of a listener's container port, which can have at most 15 characters.
pub fn container_port(listener: &str) -> String {
    match listener.rsplit_once('-') {
        Some((name, port)) => format!("{name:.9}-{port}"),
        None => listener.to_owned(),
    }
}

/// Reads the pool and node ID from an object's labels.
pub fn pool_and_id<K: kube::Resource>(object: &K) -> Option<(String, NodeId)> {
    let id = object.meta().labels.as_ref()?.get(NODE)?.parse().ok().map(NodeId)?;
    Some((object.meta().labels.as_ref()?.get(POOL)?.clone(), id))
}

/// The per-broker Service of a listener.
pub fn node_listener(node_name: &str, listener: &str) -> String {
    format!("{node_name}-{listener}")
}

/// The bootstrap Service of a listener.
pub fn bootstrap(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}-bootstrap")
}

/// The NetworkPolicy that covers all nodes.
pub fn nodes_policy(cluster: &str) -> String {
    format!("{cluster}-nodes")
}

/// The NetworkPolicy for the clients of a listener.
pub fn clients_policy(cluster: &str, listener: &str) -> String {
    format!("{cluster}-{listener}-clients")
}

/// The ConfigMap that records the topics created for a cluster's `KafkaTopic` resources.
pub fn topic_record(cluster: &str) -> String {
    format!("{cluster}-topics")
}

/// The ConfigMap that tracks the topics of a tenant's namespace.
pub fn tenant_topic_record(cluster: &str, namespace: &str) -> String {
    format!("{}.ns.{namespace}", topic_record(cluster))
}

/// The ConfigMap that tracks the tenant users that have access.
pub fn tenant_user_record(cluster: &str) -> String {
    format!("{cluster}.tenant-users")
}

/// The ConfigMap with the last spec that passed all checks. The dot avoids collisions with node names.
pub fn last_valid_spec(cluster: &str) -> String {
    format!("{cluster}.last-valid-spec")
}

/// The Secret with the certificate and private key of the cluster CA, which signs node certificates.
pub fn cluster_ca_secret(cluster: &str) -> String {
    format!("{cluster}-admin-ca")
}

/// The Secret with the certificate and private key of the clients CA, which signs user certificates.
pub fn clients_ca_secret(cluster: &str) -> String {
    format!("{cluster}-clients-ca")
}

/// The Secret with the CA certificates that clients use to verify the brokers.
pub fn trust_secret(cluster: &str) -> String {
    format!("{cluster}-cluster-ca-cert")
}

/// The Secret with the operator's client certificate for the cluster's nodes.
pub fn operator_secret(cluster: &str) -> String {
    format!("{cluster}-admin-operator")
}

/// The Secret that a node's pod mounts.
pub fn node_secret(node_name: &str) -> String {
    format!("{node_name}-admin")
}

/// The address of a node's admin API.
pub fn admin_address(node_name: &str, namespace: &str) -> String {
    format!("{}:{ADMIN_PORT}", service_host(node_name, namespace))
}

/// A Service's name in cluster DNS, which every pod's search list completes.
pub fn service_host(service: &str, namespace: &str) -> String {
    format!("{service}.{namespace}.svc")
}

/// The address of a node's controller listener.
pub fn voter_address(node_name: &str, namespace: &str) -> String {
    format!("{}:{CONTROLLER_PORT}", service_host(node_name, namespace))
}

/// The address of a broker's inter-broker listener, which the operator also uses.
pub fn replication_address(service: &str, namespace: &str) -> String {
    format!("{}:{REPLICATION_PORT}", service_host(service, namespace))
}

/// Prefixes a name with a tenant's namespace. This is unambiguous, because resource and topic names cannot
/// contain a slash.
pub fn qualify(tenant_namespace: Option<&str>, name: &str) -> String {
    tenant_namespace.map_or_else(|| name.to_owned(), |namespace| format!("{namespace}/{name}"))
}

/// The inverse of [`qualify`].
pub fn unqualify(name: &str) -> (Option<&str>, &str) {
    name.split_once('/').map_or((None, name), |(namespace, name)| (Some(namespace), name))
}

/// Kafka's name of a listener.
pub fn kafka_listener(name: &str) -> String {
    name.to_ascii_uppercase()
}

/// Environment variable: the listeners that a broker binds.
pub const LISTENERS: &str = "KAFKA_LISTENERS";
/// Environment variable: the advertised listeners at startup.
pub const ADVERTISED_LISTENERS: &str = "KAFKA_ADVERTISED_LISTENERS";
/// The key in the node's ConfigMap that backs `ADVERTISED_LISTENERS`, so that addresses can change without
/// changing the pod template.
pub const ADDRESSES: &str = "advertised.listeners";

/// Environment variable of the format container, and its key in the node's ConfigMap: the initial voters
/// option. Kubernetes may rerun that container, for example after a node reboot. An empty disk then means
/// data loss, and must not be formatted as an initial voter again.
pub const INITIAL_CONTROLLERS_ENV: &str = "FIRST_CONTROLLERS";

/// Environment variable: the IP of the pod's Kubernetes node.
pub const HOST_IP: &str = "HOST_IP";

/// Environment variable: the pod IP.
pub const POD_IP: &str = "OTTLA_POD_IP";

/// Environment variable: the rack, from the pod's own label.
pub const RACK: &str = "KAFKA_BROKER_RACK";

/// The pod's environment variable for the longest time by which a broker delays a shutdown that would harm
/// availability.
pub const SHUTDOWN_DELAY_TIMEOUT: &str = "KAFKA_OTTLA_STOP_PATIENCE_MS";

/// Environment variable: the cluster ID. A broker rejects disks from another cluster.
pub const CLUSTER_ID_ENV: &str = "OTTLA_CLUSTER_ID";

/// The mount path of a volume.
pub fn mount_path(volume: i32) -> String {
    format!("/var/lib/ottla/{volume}")
}

/// The log directory on a volume. It is a subdirectory, because the mount point may contain `lost+found`.
pub fn log_directory(volume: i32) -> String {
    format!("/var/lib/ottla/{volume}/log")
}

/// Parses the volume ID from a log directory path.
pub fn volume_of(log_directory: &str) -> Option<i32> {
    log_directory.strip_prefix("/var/lib/ottla/")?.strip_suffix("/log")?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pvc_names_round_trip() {
        let name = pvc(&node("demo", "quick-ssd", NodeId(12)), 3);
        assert_eq!(parse_pvc_name("demo", &name), Some((3, "quick-ssd".to_owned(), NodeId(12))));

        for other in
            ["data-0-demos-main-0", "data-0-demo-0", "data-x-demo-main-0", "data-0-demo-main-x", "old"]
        {
            assert_eq!(parse_pvc_name("demo", other), None, "{other}");
        }
    }

    #[test]
    fn the_crd_enforces_the_same_limits() {
        let crd = <crate::KafkaCluster as kube::CustomResourceExt>::crd();
        let crd = serde_json::to_string(&crd).unwrap();

        for rule in [
            format!("name.matches('^[a-z]([-a-z0-9]{{0,{}}}[a-z0-9])?$')", MAX_CLUSTER_NAME - 2),
            format!("size(p.name) <= {})", MAX_NODE_NAME - "--0".len()),
            format!("^[a-z][a-z0-9]{{0,{}}}(-", MAX_LISTENER_NAME - 1),
            format!("self.name in ['{}']", RESERVED_LISTENERS.join("', '")),
        ] {
            assert!(crd.contains(&rule), "{rule}");
        }
    }

    #[test]
    fn log_directory_paths_round_trip() {
        assert_eq!(volume_of(&log_directory(12)), Some(12));
        assert_eq!(volume_of("/var/lib/ottla/12"), None);
    }

    #[test]
    fn a_pool_name_of_12_characters_always_fits() {
        let node_name = node(&"c".repeat(28), &"p".repeat(12), NodeId(99_999));

        // The StatefulSet controller appends `-` and ten characters in the label `controller-revision-hash`.
        assert!(node_name.len() + 11 <= 63);
        assert!(node_listener(&node_name, &"l".repeat(12)).len() <= 63);
        assert!(bootstrap(&"c".repeat(28), &"l".repeat(12)).len() <= 63);
        assert!(topic_record(&"c".repeat(28)).len() <= 63);
    }
}
