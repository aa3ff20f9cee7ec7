//! The reasons of a `KafkaTopic`.

reasons! {
    ["topic"]

    /// The `KafkaCluster` in `spec.cluster` does not exist in `spec.clusterNamespace`, which defaults to the
    /// namespace of this resource.
    CLUSTER_NOT_FOUND = "ClusterNotFound"
        => "Create the `KafkaCluster`, or re-create the `KafkaTopic` with the correct `spec.cluster` and \
            `spec.clusterNamespace`.";

    /// The topic is waiting for the cluster, or is being created.
    CLUSTER_NOT_READY = "ClusterNotReady",
    CREATING = "Creating"
        => "Wait. If this lasts, check the conditions of the `KafkaCluster`.";

    /// The cluster does not respond to the operator's requests about topics.
    CLUSTER_UNREACHABLE = "ClusterUnreachable"
        => "Allow traffic from the operator to the nodes' ports 9090 and 9091. See [Network \
            policies](network.md).";

    /// The operator cannot write its list of managed topics, the ConfigMaps `CLUSTER-topics` and
    /// `CLUSTER-topics.N`.
    APPLY_REFUSED = "ApplyRefused"
        => "Fix the quota, policy or permission that the message names, so that the operator can write its \
            ConfigMaps.";

    /// Another `KafkaTopic` owns the topic, or several claim it and no owner is recorded.
    CONFLICT = "Conflict"
        => "Delete the wrong `KafkaTopic`, or designate the owner. See [Resolve a \
            conflict](topics.md#resolve-a-conflict).";

    /// The resource is in another namespace than its cluster, and no [`KafkaTenant`](tenants.md) allows it or
    /// one of its settings.
    NOT_PERMITTED = "NotPermitted"
        => "Change the field that the message names, or ask the cluster's owner for a grant.";

    /// The resource does not fit into the limits of its tenant.
    LIMIT_EXCEEDED = "LimitExceeded"
        => "Delete unused resources, or ask the cluster's owner to raise the limit.";

    /// The cluster does not enforce ACLs, so tenants cannot make changes.
    AUTHORIZATION_NOT_ENFORCED = "AuthorizationNotEnforced"
        => "Ask the cluster's owner to [enforce authorization](enable-security.md).";

    /// The operator has not read the cluster's tenants yet.
    TENANTS_UNKNOWN = "TenantsUnknown"
        => "Wait. If this lasts, check that the operator watches the cluster's namespace.";

    /// An entry of `spec.readers` names no `KafkaTenant` that is in effect. The rest of the spec applies.
    UNKNOWN_READER = "UnknownReader"
        => "Correct the name, or ask the cluster's owner to create the tenant.";

    /// A broker is restoring the topic from the backup.
    RESTORING = "Restoring"
        => "Wait.";

    /// The backup lacks the topic or the time, or cannot be read. For a tenant, the point may be older than
    /// its grant.
    RESTORE_FAILED = "RestoreFailed"
        => "Correct `spec.restore`. `kubectl ottla backup list` shows the times and the deleted topics.";

    /// `spec.restore` is set, but another topic has this name.
    TOPIC_EXISTS = "TopicExists"
        => "[Restore under another name](disaster-recovery.md#restore-a-topic), or remove `spec.restore` to \
            adopt that topic.";

    /// The resource comes from an export, and the restored backup has newer values for properties that
    /// protect data. The topic keeps those.
    CONFIG_WITHHELD = "ConfigWithheld"
        => "Set the values that the message names in `spec.config`. To apply the exported values instead, \
            remove the annotation `ottla.dev/exported-at`.";

    /// The topic comes from the cluster's restore, and the spec would delete its records sooner. The topic
    /// keeps its retention.
    RETENTION_WITHHELD = "RetentionWithheld"
        => "Set the values that the message names in `spec.config`, and shorten them after that if you want. \
            To apply the specs of all topics, set the cluster's `spec.restore.allowWeakerSettings`.";

    /// The spec has fewer partitions than the topic. A `KafkaTopic` that is deleted and applied again within
    /// three seconds keeps its topic, with its partitions and records.
    PARTITIONS_CANNOT_GO_DOWN = "PartitionsCannotGoDown"
        => "Set `spec.partitions` to at least the topic's current partition count. Kafka cannot remove \
            partitions.";

    /// The replication factor is changing. The message has the number of partitions that are left.
    REPLICAS_CHANGING = "ReplicasChanging"
        => "Wait for the replicas to be added or removed. No action is needed.";

    /// A field or topic property is invalid.
    INVALID_SPEC = "InvalidSpec",
    INVALID_TOPIC_NAME = "InvalidTopicName",
    INVALID_PARTITIONS = "InvalidPartitions",
    INVALID_REPLICATION_FACTOR = "InvalidReplicationFactor",
    INVALID_CONFIG = "InvalidConfig"
        => "Correct the field that the message names.";

    /// The brokers rejected the topic for another reason.
    POLICY_VIOLATION = "PolicyViolation",
    REFUSED = "Refused"
        => "Change the `KafkaTopic` to resolve the broker's error in the message.";

    /// The operator has not reconciled the resource. Only `kubectl ottla why` reports this.
    NOT_SEEN = "NotSeen"
        => "Wait a few seconds. Then check that the operator is running and watches this namespace.";
}
