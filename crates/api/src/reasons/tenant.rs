//! The reasons of a `KafkaTenant`.

reasons! {
    ["tenant"]

    /// The `KafkaCluster` in `spec.cluster` does not exist in this namespace, or does not run yet.
    CLUSTER_NOT_FOUND = "ClusterNotFound",
    CLUSTER_NOT_READY = "ClusterNotReady"
        => "Create the cluster, or check its conditions.";

    /// Another tenant owns an overlapping prefix, or no owner is recorded. This tenant has no effect.
    PREFIX_OVERLAPS = "PrefixOverlaps"
        => "In a rename, follow the message. Otherwise, create the tenant again with another prefix, or \
            designate the owner. See [Resolve a conflict](topics.md#resolve-a-conflict).";

    /// The resource comes from an export, and the restored backup shows that some of its access was withdrawn
    /// later.
    ACCESS_WITHDRAWN = "AccessWithdrawn"
        => "Delete or correct the resource. To grant the access again, remove its annotation \
            `ottla.dev/exported-at`.";

    /// The cluster does not enforce ACLs for all resources, so a prefix would protect nothing.
    AUTHORIZATION_NOT_ENFORCED = "AuthorizationNotEnforced"
        => "[Enforce authorization](enable-security.md), or remove the property that the message names.";

    /// `spec.namespaces` has the cluster's own namespace, or one that the operator does not watch.
    INVALID_NAMESPACE = "InvalidNamespace"
        => "Remove the namespace, or add it to the Helm value `watchNamespaces`.";

    /// The tenant uses more than a limit allows. Nothing is deleted.
    LIMIT_EXCEEDED = "LimitExceeded"
        => "Raise the limit, or have the team delete what it does not need.";

    /// The brokers rejected the partition limit, so it does not apply to Kafka clients.
    LIMIT_NOT_ENFORCED = "LimitNotEnforced"
        => "Correct the cause that the message names.";

    /// The operator has not reconciled the resource. Only `kubectl ottla why` reports this.
    NOT_SEEN = "NotSeen"
        => "Wait a few seconds. Then check that the operator is running and watches this namespace.";
}
