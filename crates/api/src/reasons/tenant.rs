//! The reasons of a `KafkaTenant`.

use super::Reason;

pub(super) const REASONS: &[Reason] = &[
    Reason::new("ClusterNotFound", "Create the cluster, or check its conditions."),
    Reason::new("ClusterNotReady", "Create the cluster, or check its conditions."),
    Reason::new(
        "PrefixOverlaps",
        "In a rename, follow the message. Otherwise, create the tenant again with another prefix, or \
         designate the owner. See [Resolve a conflict](topics.md#resolve-a-conflict).",
    ),
    Reason::new(
        "AccessWithdrawn",
        "Delete or correct the resource. To grant the access again, remove its annotation \
         `ottla.dev/exported-at`.",
    ),
    Reason::new(
        "AuthorizationNotEnforced",
        "[Enforce authorization](enable-security.md), or remove the property that the message names.",
    ),
    Reason::new("InvalidNamespace", "Remove the namespace, or add it to the Helm value `watchNamespaces`."),
    Reason::new("LimitExceeded", "Raise the limit, or have the team delete what it does not need."),
    Reason::new("LimitNotEnforced", "Upgrade the brokers to the operator's release."),
    Reason::new(
        "NotSeen",
        "Wait a few seconds. Then check that the operator is running and watches this namespace.",
    ),
];
