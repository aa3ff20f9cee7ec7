//! The reasons of a `KafkaUser`.

reasons! {
    ["user"]

    /// The `KafkaCluster` in `spec.cluster` does not exist in `spec.clusterNamespace`, which defaults to the
    /// namespace of this resource.
    CLUSTER_NOT_FOUND = "ClusterNotFound"
        => "Create the `KafkaCluster`, or re-create the `KafkaUser` with the correct `spec.cluster` and \
            `spec.clusterNamespace`.";

    /// The user is waiting for the cluster, or is being created.
    CLUSTER_NOT_READY = "ClusterNotReady",
    CREATING = "Creating"
        => "Wait. If this lasts, check the conditions of the `KafkaCluster`.";

    /// The cluster does not respond to the operator's requests about users.
    CLUSTER_UNREACHABLE = "ClusterUnreachable"
        => "Allow traffic from the operator to the nodes' ports 9090 and 9091. See [Network \
            policies](network.md).";

    /// The API server rejected the user's Secret or status.
    APPLY_REFUSED = "ApplyRefused"
        => "Fix the quota, policy or permission that the message names, so that the operator can write the \
            Secret and the status.";

    /// Another `KafkaUser` owns the user, or several claim it and no owner is recorded.
    CONFLICT = "Conflict"
        => "Delete the wrong `KafkaUser`, or designate the owner. See [Resolve a \
            conflict](topics.md#resolve-a-conflict).";

    /// The resource is in another namespace than its cluster, and no [`KafkaTenant`](tenants.md) allows it or
    /// one of its settings.
    NOT_PERMITTED = "NotPermitted"
        => "Change the field that the message names, or ask the cluster's owner for a grant.";

    /// The resource does not fit into the limits of its tenant, or the tenant has used its share of the
    /// revocation list.
    LIMIT_EXCEEDED = "LimitExceeded"
        => "Delete unused resources, or ask the cluster's owner to raise the limit.";

    /// The cluster does not enforce ACLs, so tenants cannot make changes.
    AUTHORIZATION_NOT_ENFORCED = "AuthorizationNotEnforced"
        => "Ask the cluster's owner to [enforce authorization](enable-security.md).";

    /// The operator has not read the cluster's tenants yet.
    TENANTS_UNKNOWN = "TenantsUnknown"
        => "Wait. If this lasts, check that the operator watches the cluster's namespace.";

    /// An unrelated Secret has the name of the `KafkaUser`, which the user's Secret needs.
    NAME_TAKEN = "NameTaken"
        => "Rename or delete the existing Secret, or give the `KafkaUser` another name.";

    /// The Secret or key in `spec.authentication.password` does not exist, is not one line of text, or
    /// belongs to the operator and is not a user's `password`.
    SECRET_NOT_FOUND = "SecretNotFound",
    INVALID_PASSWORD = "InvalidPassword"
        => "Store the password in a Secret of your own, without a trailing newline: `kubectl create secret \
            generic NAME --from-literal=KEY=PASSWORD`.";

    /// The user already has a password that this `KafkaUser` did not create. The operator leaves it
    /// unchanged.
    PASSWORD_EXISTS = "PasswordExists"
        => "Provide the password in `spec.authentication.password`, or delete it: `kafka-configs.sh --alter \
            --entity-type users --entity-name NAME --delete-config SCRAM-SHA-512`.";

    /// The resource comes from an export, and the restored backup shows that some of its access was withdrawn
    /// later.
    ACCESS_WITHDRAWN = "AccessWithdrawn"
        => "Delete or correct the resource. To grant the access again, remove its annotation \
            `ottla.dev/exported-at`.";

    /// The user exists, but its listener has no address yet, so its Secret lacks `bootstrap.servers`.
    ADDRESS_PENDING = "AddressPending"
        => "Wait. If this lasts, check the condition `ListenersReady` of the `KafkaCluster`.";

    /// The user exists, but no listener uses its authentication type.
    NO_LISTENER = "NoListener"
        => "Set this `authentication.type` on a listener of the `KafkaCluster`, or change the user's type to \
            match a listener.";

    /// The user has ACLs, but the cluster has no `spec.authorization` in effect. A new user gets no
    /// credentials. One that has credentials stays `Ready`, with full access.
    ACLS_NOT_ENFORCED = "AclsNotEnforced"
        => "Set `spec.authorization` on the `KafkaCluster`, in [permissive mode](enable-security.md) if it \
            has clients. If full access is intended, remove the user's ACLs.";

    /// The operator failed to issue the user's certificate.
    CERTIFICATE_FAILED = "CertificateFailed"
        => "Report this as a bug, with the message and the output of `kubectl ottla bundle`.";

    /// A field is invalid, or the brokers rejected a setting.
    INVALID_SPEC = "InvalidSpec",
    REFUSED = "Refused"
        => "Correct the field that the message names.";

    /// The operator has not reconciled the resource. Only `kubectl ottla why` reports this.
    NOT_SEEN = "NotSeen"
        => "Wait a few seconds. Then check that the operator is running and watches this namespace.";
}
