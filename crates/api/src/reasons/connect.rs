//! The reasons of a `KafkaConnect`.

reasons! {
    ["connect"]

    /// The `KafkaCluster` in `spec.cluster` does not exist in `spec.clusterNamespace`. No workers run.
    CLUSTER_NOT_FOUND = "ClusterNotFound"
        => "Create the `KafkaCluster`, or re-create the `KafkaConnect` with the correct `spec.cluster` and \
            `spec.clusterNamespace`.";

    /// The cluster is starting or unreachable, or the operator has not read its tenants yet.
    CLUSTER_NOT_READY = "ClusterNotReady",
    TENANTS_UNKNOWN = "TenantsUnknown"
        => "Wait. If this lasts, check the conditions of the `KafkaCluster`.";

    /// The workers are stopped, because their cluster is hibernated or `spec.replicas` is 0.
    HIBERNATED = "Hibernated",
    SCALED_TO_ZERO = "ScaledToZero"
        => "Set the cluster's `spec.mode` to `running`, or raise `spec.replicas`.";

    /// The cluster or the workers' config topic is restored from a backup, so no worker starts by itself.
    HELD_AFTER_RESTORE = "HeldAfterRestore"
        => "Make sure that no other workers run these connectors. Then run `kubectl ottla restore \
            connectors`.";

    /// The resource is in another namespace than its cluster, and no [`KafkaTenant`](tenants.md) allows its
    /// group, its storage topics or one of its settings. Or it is in the cluster's namespace, and a tenant's
    /// prefix covers its group or a storage topic. Its workers are then stopped.
    NOT_PERMITTED = "NotPermitted"
        => "Change the field that the message names, or ask the cluster's owner for a grant.";

    /// Another `KafkaConnect` of the cluster has the same group or one of the same storage topics.
    CONFLICT = "Conflict"
        => "Create the resource again with another `spec.groupId` or `spec.storageTopics`.";

    /// A Kafka user, a super user or a Kubernetes object already has a name that the workers need. It is left
    /// unchanged.
    NAME_TAKEN = "NameTaken"
        => "To use an existing `KafkaUser`, set `spec.user`. Or create the resource again with another name \
            or `spec.groupId`, and set `spec.storageTopics` to the topics that have the connectors' offsets.";

    /// The cluster has no listener that the workers can use.
    NO_LISTENER = "NoListener"
        => "Add a listener with SCRAM or mutual TLS to the `KafkaCluster`.";

    /// The workers' `KafkaUser` or a storage topic is not ready. The message quotes its condition.
    USER_NOT_READY = "UserNotReady",
    TOPIC_NOT_READY = "TopicNotReady"
        => "Wait. If this lasts, follow the message.";

    /// An existing storage topic is not compacted, or the topic for configurations has several partitions. It
    /// is left unchanged.
    TOPIC_UNSUITABLE = "TopicUnsuitable"
        => "If the topic holds other data, create the resource again with other `spec.storageTopics`. \
            Otherwise, correct the topic.";

    /// A source without a `KafkaConnector` has `errors.tolerance: all`, and has dropped records that the
    /// workers may not write within the last hour. The operator leaves it running.
    RECORDS_DROPPED = "RecordsDropped"
        => "Create a `KafkaConnector` with its name and `spec.writes`, or stop it through the REST API.";

    /// A source with `errors.tolerance: all` has written a topic that no connector's spec lists any more. The
    /// operator keeps that ACL, because the source would drop records without it.
    UNDECLARED_TOPIC = "UndeclaredTopic"
        => "Add the topic to the source's `spec.writes`. If the source no longer writes it, remove it from \
            there again, which revokes the ACL.";

    /// A Secret or key that the workers mount does not exist. Running workers are not restarted.
    SECRET_NOT_FOUND = "SecretNotFound"
        => "Create the Secret, or remove it from the spec.";

    /// A field is invalid. The workers keep the last valid spec.
    INVALID_SPEC = "InvalidSpec"
        => "Correct the field that the message names.";

    /// The API server rejected one of the workers' objects.
    APPLY_REFUSED = "ApplyRefused"
        => "Fix the field, quota, policy or permission that the message names.";

    /// The operator failed to issue the certificates of the REST API.
    CERTIFICATE_FAILED = "CertificateFailed"
        => "Report this as a bug, with the message.";

    /// A pod tries the downloads of the plugins and the exporter before a change restarts the workers.
    CHECKING_DOWNLOADS = "CheckingDownloads"
        => "Wait.";

    /// A plugin or the exporter cannot be downloaded, or has another checksum. The pod retries, and running
    /// workers are not restarted.
    DOWNLOAD_FAILED = "DownloadFailed"
        => "Correct the URL, or set the proxy and the CA in `spec.downloads`. Change a checksum only if you \
            trust the new file. If the operator's image cannot be pulled, add a Secret to \
            `spec.pods.imagePullSecrets`.";

    /// Workers are starting, or are being restarted one at a time.
    WORKERS_STARTING = "WorkersStarting",
    ROLLING_RESTART = "RollingRestart"
        => "Wait.";

    /// A worker cannot start, or has not been healthy for five minutes. A rolling restart waits for it.
    WORKER_UNHEALTHY = "WorkerUnhealthy"
        => "Read the pod's log and events. Check that NetworkPolicies let the workers reach Kafka, and the \
            operator reach port 8443. If a change of the spec caused it, revert that change.";

    /// The operator has not reconciled the resource. Only `kubectl ottla why` reports this.
    NOT_SEEN = "NotSeen"
        => "Wait a few seconds. Then check that the operator watches this namespace, and that the Helm value \
            `kafkaConnect` is not `false`.";
}
