//! The reasons of a `KafkaTopic`.

use super::Reason;

pub(super) const REASONS: &[Reason] = &[
    Reason::new(
        "ClusterNotFound",
        "Create the `KafkaCluster`, or re-create the `KafkaTopic` with the correct `spec.cluster` and \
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
        "Fix the quota, policy or permission that the message names, so that the operator can write its \
         ConfigMaps.",
    ),
    Reason::new(
        "Conflict",
        "Delete the wrong `KafkaTopic`, or designate the owner. See [Resolve a \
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
    Reason::new("UnknownReader", "Correct the name, or ask the cluster's owner to create the tenant."),
    Reason::new("Restoring", "Wait."),
    Reason::new(
        "RestoreFailed",
        "Correct `spec.restore`. `kubectl ottla backup list` shows the times and the deleted topics.",
    ),
    Reason::new(
        "TopicExists",
        "[Restore under another name](continuous-backup.md#restore-a-topic), or remove `spec.restore` to \
         adopt that topic.",
    ),
    Reason::new(
        "PartitionsCannotGoDown",
        "Set `spec.partitions` to at least the topic's current partition count. Kafka cannot remove \
         partitions.",
    ),
    Reason::new("ReplicasChanging", "Wait for the replicas to be added or removed. No action is needed."),
    Reason::new("InvalidSpec", "Correct the field that the message names."),
    Reason::new("InvalidTopicName", "Correct the field that the message names."),
    Reason::new("InvalidPartitions", "Correct the field that the message names."),
    Reason::new("InvalidReplicationFactor", "Correct the field that the message names."),
    Reason::new("InvalidConfig", "Correct the field that the message names."),
    Reason::new("PolicyViolation", "Change the `KafkaTopic` to resolve the broker's error in the message."),
    Reason::new("Refused", "Change the `KafkaTopic` to resolve the broker's error in the message."),
    Reason::new(
        "NotSeen",
        "Wait a few seconds. Then check that the operator is running and watches this namespace.",
    ),
];
