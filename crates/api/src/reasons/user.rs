//! The reasons of a `KafkaUser`.

use super::Reason;

pub(super) const REASONS: &[Reason] = &[
    Reason::new(
        "ClusterNotFound",
        "Create the `KafkaCluster`, or re-create the `KafkaUser` with the correct `spec.cluster` and \
         `spec.clusterNamespace`.",
    ),
    Reason::new("ClusterNotReady", "Wait. If this lasts, check the conditions of the `KafkaCluster`."),
    Reason::new("Creating", "Wait. If this lasts, check the conditions of the `KafkaCluster`."),
    Reason::new(
        "ClusterUnreachable",
        "Allow traffic from the operator to the nodes' ports 9090 and 9091. See [Network \
         policies](network.md).",
    ),
    Reason::new(
        "ApplyRefused",
        "Fix the quota, policy or permission that the message names, so that the operator can write the \
         Secret and the status.",
    ),
    Reason::new(
        "Conflict",
        "Delete the wrong `KafkaUser`, or designate the owner. See [Resolve a \
         conflict](topics.md#resolve-a-conflict).",
    ),
    Reason::new(
        "NotPermitted",
        "Change the field that the message names, or ask the cluster's owner for a grant.",
    ),
    Reason::new("LimitExceeded", "Delete unused resources, or ask the cluster's owner to raise the limit."),
    Reason::new(
        "AuthorizationNotEnforced",
        "Ask the cluster's owner to [enforce authorization](enable-security.md).",
    ),
    Reason::new(
        "TenantsUnknown",
        "Wait. If this lasts, check that the operator watches the cluster's namespace.",
    ),
    Reason::new("NameTaken", "Rename or delete the existing Secret, or give the `KafkaUser` another name."),
    Reason::new(
        "SecretNotFound",
        "Store the password in a Secret of your own, without a trailing newline: `kubectl create secret \
         generic NAME --from-literal=KEY=PASSWORD`.",
    ),
    Reason::new(
        "InvalidPassword",
        "Store the password in a Secret of your own, without a trailing newline: `kubectl create secret \
         generic NAME --from-literal=KEY=PASSWORD`.",
    ),
    Reason::new(
        "PasswordExists",
        "Provide the password in `spec.authentication.password`, or delete it: `kafka-configs.sh --alter \
         --entity-type users --entity-name NAME --delete-config SCRAM-SHA-512`.",
    ),
    Reason::new(
        "AccessWithdrawn",
        "Delete or correct the resource. To grant the access again, remove its annotation \
         `ottla.dev/exported-at`.",
    ),
    Reason::new(
        "AddressPending",
        "Wait. If this lasts, check the condition `ListenersReady` of the `KafkaCluster`.",
    ),
    Reason::new(
        "NoListener",
        "Set this `authentication.type` on a listener of the `KafkaCluster`, or change the user's type to \
         match a listener.",
    ),
    Reason::new(
        "AuthorizationDisabled",
        "Upgrade the brokers to the operator's release. See [Upgrades](upgrades.md).",
    ),
    Reason::new(
        "CertificateFailed",
        "Report this as a bug, with the message and the output of `kubectl ottla bundle`.",
    ),
    Reason::new("InvalidSpec", "Correct the field that the message names."),
    Reason::new("Refused", "Correct the field that the message names."),
    Reason::new(
        "NotSeen",
        "Wait a few seconds. Then check that the operator is running and watches this namespace.",
    ),
];
