//! The reasons that only events have.

reasons! {
    ["events"]

    /// A broker now advertises a different address on a [listener](listeners.md).
    ADDRESS_CHANGED = "AddressChanged";

    /// A new node got the next ID, because a `KafkaUser`'s Secret has the name that the node's Secret would
    /// have had.
    NODE_ID_SKIPPED = "NodeIdSkipped";

    /// [Two operators](operator.md#run-multiple-operators) manage the cluster. Uninstall one, or give each
    /// its own `watchNamespaces`.
    OPERATOR_CONFLICT = "OperatorConflict";

    /// A security setting changed its [mode](enable-security.md), for example from permissive to enforced.
    PROTECTION_CHANGED = "ProtectionChanged";

    /// The operator changed a dynamic [property](configuration.md) or a log level on running brokers.
    CONFIGURATION_CHANGED = "ConfigurationChanged";

    /// The operator expanded a PVC, because of `size` or `autoGrow`.
    VOLUME_GROWN = "VolumeGrown";

    /// A volume is filling up and has reached `autoGrow.max`. Raise `max`, shorten the retention, or move
    /// partitions.
    VOLUME_AT_MAXIMUM = "VolumeAtMaximum";

    /// A node now runs without a removed volume. You can delete its retained PVC. The event also reports the
    /// deletion of a PVC that was never bound.
    VOLUME_REMOVED = "VolumeRemoved";

    /// The cluster, or some of its partitions, lost all [ephemeral volumes](ephemeral-storage.md) and started
    /// empty. Restart the affected clients.
    EPHEMERAL_DATA_LOST = "EphemeralDataLost";

    /// A node lost a volume and is being rebuilt from the other replicas. Find out what happened to the old
    /// volume.
    VOLUME_REBUILT = "VolumeRebuilt";

    /// The cluster CA was lost and generated again, or a CA Secret was overwritten. See
    /// [Certificates](certificates.md#recover-from-a-deleted-or-overwritten-secret).
    ADMIN_AUTHORITY_REPLACED = "AdminAuthorityReplaced";

    /// The operator finalized a feature version. You can no longer [roll back](upgrades.md) to a release that
    /// lacks it.
    METADATA_VERSION_RAISED = "MetadataVersionRaised",
    TRANSACTION_VERSION_RAISED = "TransactionVersionRaised",
    GROUP_VERSION_RAISED = "GroupVersionRaised",
    SHARE_VERSION_RAISED = "ShareVersionRaised",
    STREAMS_VERSION_RAISED = "StreamsVersionRaised",
    ELIGIBLE_LEADER_REPLICAS_VERSION_RAISED = "EligibleLeaderReplicasVersionRaised";

    /// The operator changed a topic's config, to apply its `KafkaTopic` or to revert a manual change. The
    /// event is on the `KafkaTopic`, and has the old and new values.
    TOPIC_CONFIG_CHANGED = "TopicConfigChanged";

    /// The cluster serves the restored point.
    CLUSTER_RESTORED = "ClusterRestored";

    /// The brokers refused to expire the delegation tokens of a revoked user.
    TOKEN_NOT_EXPIRED = "TokenNotExpired";

    /// A restore with `allowDamaged` has left out the offsets in the message.
    RECORDS_LOST = "RecordsLost";

    /// Topics have no `KafkaTopic` after the `KafkaCluster` or the CRD was re-created, as in a restore. They
    /// are kept, and are managed again once you apply their `KafkaTopic`s.
    TOPICS_RETAINED = "TopicsRetained";

    /// The operator deleted a topic, because its `KafkaTopic` was deleted. If there were many, the message
    /// names some of them.
    TOPIC_DELETED = "TopicDeleted";

    /// The brokers rejected the deletion of a topic. The message has their error, and the operator retries.
    TOPIC_NOT_DELETED = "TopicNotDeleted";

    /// The operator is low on memory and has suspended topic reconciliation. Raise [its memory
    /// limit](operator-resources.md#memory).
    TOPICS_NOT_LOOKED_AFTER = "TopicsNotLookedAfter";

    // The template has no placeholder for this table, and describes these events in its text.
    ["events of topics and users"]

    /// A topic is restored from the backup.
    TOPIC_RESTORED = "TopicRestored";

    /// Some groups did not get their offsets in a restored topic.
    OFFSETS_NOT_RESTORED = "OffsetsNotRestored";

    /// A topic was not restored exactly as requested.
    RESTORE_WARNING = "RestoreWarning";

    /// The operator deleted an ACL that the user's tenant may not have.
    ACL_REMOVED = "AclRemoved";

    /// The clients CA expires before the requested lifetime of a user's certificate ends.
    CERTIFICATE_SHORTENED = "CertificateShortened";

    /// The revocation list is full.
    CERTIFICATE_NOT_REVOKED = "CertificateNotRevoked";
}
