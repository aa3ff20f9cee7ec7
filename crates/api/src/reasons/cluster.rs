//! The reasons of a `KafkaCluster`.

use super::{NextStep, Reason};

pub(super) const REASONS: &[Reason] = &[
    // The spec is not applied
    Reason::new("InvalidSpec", "Correct the field that the message names.").then(NextStep::EditCluster),
    Reason::new(
        "ReferenceNotFound",
        "Create the object that the message names, or remove the reference from `pods`.",
    )
    .then(NextStep::EditCluster),
    Reason::new(
        "ClaimConflict",
        "If the PVC holds another cluster's data, give this `KafkaCluster` another name. If not, correct \
         the annotation that the message names, or remove the label `ottla.dev/cluster` from an unrelated \
         PVC. See [Nodes](nodes.md).",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "ClaimTerminating",
        "Wait. If the PVC stays, `kubectl describe pvc` shows which pod still uses it.",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "NameTaken",
        "Rename or delete the conflicting object. Never delete this cluster's CA Secret: run the `kubectl \
         label` command in the message instead.",
    ),
    Reason::new(
        "ApplyRefused",
        "Fix the quota, policy or webhook that the message names. The operator retries automatically.",
    ),
    Reason::new(
        "SecurityNotInForce",
        "Correct the property that the message names. If the node runs an older release, upgrade it. See \
         [Upgrades](upgrades.md).",
    )
    .then(NextStep::ReadLogs),
    Reason::new(
        "SecretUnusable",
        "Create, renew or correct the Secret that the message names. See \
         [Certificates](certificates.md#if-a-secret-that-you-provide-is-unusable).",
    ),
    Reason::new(
        "ConfigurationUnchecked",
        "Wait if the brokers are starting. Otherwise, check that no NetworkPolicy blocks the operator from \
         port 9091.",
    ),
    Reason::new(
        "Forbidden",
        "Run `helm upgrade` to restore the operator's RBAC roles, or grant the permission that the message \
         names.",
    ),
    // Nodes are not ready
    Reason::new("PodMissing", "Wait for the pod. No action is needed."),
    Reason::new("PodStarting", "Wait for the pod. No action is needed."),
    Reason::new("PodTerminating", "Wait for the pod. No action is needed."),
    Reason::new(
        "PodRefused",
        "Fix the quota, policy or webhook that the message names. The pod is then created within ten \
         seconds.",
    )
    .then(NextStep::DescribeStatefulSets),
    Reason::new(
        "PodHeldUp",
        "Fix the volume or network error in the message, which comes from the pod's events.",
    )
    .then(NextStep::DescribePod),
    Reason::new(
        "PodUnschedulable",
        "Add capacity, lower `resources`, or correct the tolerations and node selectors. After a drain, run \
         `kubectl uncordon` on the Kubernetes node.",
    )
    .then(NextStep::DescribePod),
    Reason::new(
        "ClaimPending",
        "Wait a few seconds. If the PVC stays `Pending`, its events show the provisioner's error.",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "PodFailing",
        "Fix the error in the message, or revert the last change. The failing node then restarts at once, \
         and the rollout has not touched the others. After `helm rollback`, approve the restart plan. See \
         [Upgrades](upgrades.md).",
    )
    .then(NextStep::DescribePod),
    Reason::new(
        "MachineAway",
        "Bring the Kubernetes node back. If it is lost for good, make sure that it is powered off, then run \
         `kubectl delete node`. See [Failures](failures.md).",
    )
    .then(NextStep::DescribePod),
    Reason::new(
        "StorageClassNotFound",
        "Create the StorageClass, or mark one as the default. A volume's `class` cannot be changed: to use \
         another class, [add a new volume or pool](volumes.md#change-the-storageclass).",
    )
    .then(NextStep::ListStorageClasses),
    Reason::new(
        "NoDefaultStorageClass",
        "Create the StorageClass, or mark one as the default. A volume's `class` cannot be changed: to use \
         another class, [add a new volume or pool](volumes.md#change-the-storageclass).",
    )
    .then(NextStep::ListStorageClasses),
    Reason::new(
        "VolumeLost",
        "Restore the volume, or rebuild the node from the other replicas. See [Volumes](volumes.md).",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "QuorumLost",
        "Bring back a majority of the controllers. Do not delete or reformat their volumes. See \
         [Failures](failures.md), or [Ephemeral storage](ephemeral-storage.md#recover-from-a-lost-quorum).",
    )
    .then(NextStep::DescribePod),
    Reason::new(
        "ControllersUnreachable",
        "Check that the nodes can reach each other, and that the operator can reach them, on port 9090. See \
         [Network policies](network.md).",
    ),
    Reason::new(
        "BrokerFenced",
        "Check the broker's Kubernetes node and its network path to the controllers. Kubernetes takes 40 \
         seconds to notice a failed node.",
    )
    .then(NextStep::ReadLogs),
    Reason::new(
        "PartitionsOffline",
        "Bring back the brokers that the message names. If a volume has failed, repair or restore it, then \
         delete its pod. An unclean leader election is the last resort, because it loses records. See \
         [Disks](disks.md) and [Failures](failures.md).",
    )
    .then(NextStep::ReadLogs),
    Reason::new(
        "NotLookedAfter",
        "Add the namespace to the Helm value `watchNamespaces`, or install another operator for it.",
    ),
    Reason::new(
        "ConfigurationPending",
        "Wait for the nodes to apply the configuration. No action is needed.",
    ),
    // A change is in progress
    Reason::new(
        "Restarting",
        "Wait for the rolling restart. If it does not advance, `status.rollout` names the pod or partition \
         that blocks it. See [Restarts](restarts.md).",
    ),
    Reason::new(
        "RolloutHeld",
        "Approve the restart plan, or change the `spec.rollout` field that the message names. See \
         [Restarts](restarts.md).",
    ),
    Reason::new("QuorumChanging", "Wait for the quorum change. No action is needed."),
    Reason::new(
        "Rebalancing",
        "Wait for the partitions to move. `status.reassignment` lists the moves in progress.",
    ),
    Reason::new(
        "ScalingDown",
        "Wait for the partitions to move. `status.reassignment` lists the moves in progress.",
    ),
    Reason::new(
        "ScaleDownBlocked",
        "Lower the replication factor of the topic that the message names, or restore the pool's previous \
         `replicas`.",
    )
    .then(NextStep::EditCluster),
    Reason::new("Adopting", "Run `kubectl ottla adopt` to continue, or with `--commit` or `--rollback`."),
    Reason::new(
        "AwaitingCommit",
        "Run `kubectl ottla adopt` to continue, or with `--commit` or `--rollback`.",
    ),
    Reason::new("Pausing", "Set `spec.mode: running` to start the nodes again."),
    Reason::new("Paused", "Set `spec.mode: running` to start the nodes again.").then(NextStep::EditCluster),
    Reason::new(
        "Ready",
        "No action is needed. To start a pending restart, approve its plan. See [Upgrades](upgrades.md).",
    ),
    // Listeners, configuration, topics and transactions
    Reason::new(
        "AddressPending",
        "Check the Service's events and the load balancer controller, or set a `host` in the listener's \
         `advertised`. See [Listeners](listeners.md).",
    )
    .then(NextStep::DescribeServices),
    Reason::new(
        "RoutePending",
        "Check that the Gateway in `parentRefs` exists and that its controller runs. See \
         [Gateway](gateway.md).",
    ),
    Reason::new(
        "RouteRejected",
        "Correct `hosts` or `parentRefs`, or the Gateway's `allowedRoutes` and `hostname`.",
    ),
    Reason::new("GatewayApiMissing", "Install the Gateway API 1.5 or later."),
    Reason::new("RouteForbidden", "Set the Helm value `gatewayRoutes: true`."),
    Reason::new(
        "ServiceMissing",
        "Delete the Service that replaced it, or fix the quota, policy or node port that `status.warnings` \
         names.",
    ),
    Reason::new(
        "BrokerUnreached",
        "Allow traffic from the operator to the broker's ports 9091 and 9405. See [Network \
         policies](network.md).",
    ),
    Reason::new("CertificatePending", "Wait. The broker loads the new certificate within two minutes."),
    Reason::new(
        "CertificateEnding",
        "Look for the certificate error in the node's log. Restarting the pod reloads the certificate \
         files.",
    ),
    Reason::new(
        "ConfigurationRefused",
        "Correct or remove the property or logger that the message names. See \
         [Configuration](configuration.md).",
    )
    .then(NextStep::EditCluster),
    Reason::new(
        "SingleReplica",
        "Raise `spec.replicas` in the `KafkaTopic` of each topic that the message names. See \
         [Scaling](scaling.md).",
    ),
    Reason::new(
        "TransactionHangs",
        "Abort the transaction with `kubectl ottla abort-hanging`. See [Transactions](transactions.md).",
    )
    .then(NextStep::AbortHanging),
    // Tiered storage
    Reason::new(
        "StoreUnusable",
        "Create or correct the object that the message names. See [Object stores](object-stores.md).",
    ),
    Reason::new(
        "StoreChangeRefused",
        "Undo the change, or follow [Change or remove the \
         store](tiered-storage.md#change-or-remove-the-store).",
    ),
    Reason::new(
        "StorePending",
        "Wait for the rolling restart, or approve it. If the reason persists, check the broker's version \
         and log.",
    ),
    Reason::new(
        "StoreUnreachable",
        "Fix the credentials, permissions, bucket or network, as the message says. Corrected credentials \
         need no restart. A corrected CA starts one.",
    ),
    Reason::new(
        "PrefixNotOwned",
        "Correct the location. Take over the prefix only if the other cluster is gone. See [Tiered \
         storage](tiered-storage.md#another-cluster-uses-the-prefix).",
    ),
    // Backup and restore
    Reason::new(
        "BackupPending",
        "Wait for the rolling restart and the first upload. If the reason persists, check the brokers' \
         version and logs.",
    ),
    Reason::new(
        "BackupBehind",
        "Check the store's throughput, and the log of the broker with the lowest ID.",
    ),
    Reason::new(
        "BackupFailing",
        "Fix the cause in the message. See [Disaster recovery](disaster-recovery.md#problems).",
    ),
    Reason::new("BackupFenced", "Use a `KafkaObjectStore` with another prefix for this cluster."),
    Reason::new(
        "PointInFuture",
        "Synchronize the clocks of the Kubernetes nodes. See [Wrong \
         clocks](disaster-recovery.md#wrong-clocks).",
    ),
    Reason::new("PacksMissing", "Remove the rule or job that deletes objects."),
    Reason::new("LastPointFailed", "Resume the cluster, fix the cause, and hibernate again."),
    Reason::new(
        "CollectionFailing",
        "Allow deletes in the bucket, or repair the object that the message names.",
    ),
    Reason::new("AuditFailing", "Check the store, and allow listing and reading in the bucket."),
    Reason::new("ClockSkew", "Synchronize the clocks of the Kubernetes nodes."),
    Reason::new(
        "BackupMemoryLow",
        "Add [memory](disaster-recovery.md#memory), shorten the retention of large topics, or list them in \
         `spec.backup.excludeTopics`.",
    ),
    Reason::new(
        "DrillNotStarted",
        "Fix the quota, policy, image or placement that the message names. Then run `kubectl ottla backup \
         verify`.",
    ),
    Reason::new(
        "DrillFailed",
        "Read the Job's log. If the backup is damaged, point `spec.backup.store` to a new \
         `KafkaObjectStore` with another prefix. Then run `kubectl ottla backup verify`.",
    ),
    Reason::new(
        "DrillNotScheduled",
        "Correct `spec.backup.drill.schedule`, or run `helm upgrade` to restore the operator's roles.",
    ),
    Reason::new("DrillPending", "Wait, or run `kubectl ottla backup verify`."),
    Reason::new(
        "RestoreRefused",
        "If the CAs differ, run `kubectl ottla restore cluster` as the message says. If the PVCs have data, \
         remove the field to keep it. To replace it, verify the backup, and [delete the cluster and its \
         PVCs](continuous-backup.md#restore-a-cluster).",
    ),
    Reason::new(
        "RestorePending",
        "Wait until all brokers run. If they exit, fix the cause that their message names.",
    ),
    Reason::new(
        "DownloadFailed",
        "Fix the store or the disk, as the message says. If objects are lost, set \
         [`allowDamaged`](continuous-backup.md#restore-a-damaged-backup). See [Disaster \
         recovery](disaster-recovery.md#problems).",
    ),
    // Volumes
    Reason::new(
        "VolumeFull",
        "Raise the volume's `size`, shorten the retention, or delete topics. See [Disks](disks.md).",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "DirectoryFailed",
        "Repair the volume, then delete the pod to restart the broker. See [Disks](disks.md).",
    )
    .then(NextStep::ReadLogs),
    Reason::new(
        "ExpansionPending",
        "Wait for the expansion. The PVC's events show the driver's progress and errors.",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "FileSystemResizePending",
        "Wait for the resize. If the storage driver cannot resize a mounted file system, delete the pod.",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "ExpansionRefused",
        "Set `allowVolumeExpansion: true` on the StorageClass, raise the quota, or lower `size` again \
         (Kubernetes 1.32 or newer). See [Volumes](volumes.md).",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "ClassKept",
        "Move the data to a new volume or node pool with the right class. Delete the PVC only if you do not \
         need its data. See [Volumes](volumes.md).",
    ),
    Reason::new("VolumeLeaving", "Wait for the volume's partitions to move. No action is needed.")
        .then(NextStep::DescribePvcs),
    Reason::new(
        "VolumeStuck",
        "Expand the node's other volumes, repair the failed volume, or add the volume back to the spec. See \
         [Volumes](volumes.md).",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "ClaimDeleted",
        "Wait until the other replicas are in sync, then delete the pod. The node is rebuilt on a new \
         volume.",
    )
    .then(NextStep::DescribePvcs),
    Reason::new(
        "VolumeEmpty",
        "Restore the volume. To accept the loss of records that only this node had, run the `kubectl \
         annotate` command in the message. See [Volumes](volumes.md).",
    )
    .then(NextStep::DescribePvcs),
    // Reported by `kubectl ottla why`
    Reason::new(
        "NotSeen",
        "Wait a few seconds. Then check that the operator is running and watches this namespace.",
    ),
    Reason::new(
        "NodeWaits",
        "Bring back the nodes that are down, and wait until their replicas are in sync. See \
         [Restarts](restarts.md).",
    ),
    Reason::new(
        "Closing",
        "Migrate the clients and add the ACLs that `status.security` lists, then wait for `quietSeconds` \
         with `security.target: closed`. See [Enable security](enable-security.md).",
    ),
    Reason::new(
        "NotExported",
        "Run `kubectl ottla backup export FILE`, and keep the file outside this Kubernetes cluster.",
    ),
    Reason::new(
        "ExportOutdated",
        "Run `kubectl ottla backup export FILE`, and keep the file outside this Kubernetes cluster.",
    ),
    Reason::new(
        "TopicDeletionHeld",
        "To keep the topics, apply their `KafkaTopic`s again. To delete the topics, run the command in the \
         message.",
    ),
];
