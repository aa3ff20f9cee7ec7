//! The reasons of a `KafkaCluster`.

reasons! {
    ["cluster: The spec is not applied"]

    /// A field, property or value is invalid.
    INVALID_SPEC = "InvalidSpec" then EditCluster
        => "Correct the field that the message names.";

    /// A node has the image of a release before 0.3.0. The operator changes no pod of the cluster, but still
    /// renews and revokes certificates.
    UNSUPPORTED_RELEASE = "UnsupportedRelease"
        => "Reinstall operator 0.3.0, and bring every broker to 0.3.0. Then [upgrade](upgrades.md) the \
            operator again.";

    /// The pods refer to a Secret, ConfigMap or other object that does not exist, and would not start.
    REFERENCE_NOT_FOUND = "ReferenceNotFound" then EditCluster
        => "Create the object that the message names, or remove the reference from `pods`.";

    /// A PersistentVolumeClaim (PVC) that the cluster needs belongs to another cluster. Or a PVC has this
    /// cluster's label and belongs to none of its nodes.
    CLAIM_CONFLICT = "ClaimConflict" then DescribePvcs
        => "If the PVC holds another cluster's data, give this `KafkaCluster` another name. If not, correct \
            the annotation that the message names, or remove the label `ottla.dev/cluster` from an unrelated \
            PVC. See [Nodes](nodes.md).";

    /// A PVC with the required name is being deleted.
    CLAIM_TERMINATING = "ClaimTerminating" then DescribePvcs
        => "Wait. If the PVC stays, `kubectl describe pvc` shows which pod still uses it.";

    /// An object that the cluster does not own has a name that the cluster needs. Or a certificate authority
    /// (CA) Secret has lost the cluster's labels, for example in a restore.
    NAME_TAKEN = "NameTaken"
        => "Rename or delete the conflicting object. Never delete this cluster's CA Secret: run the `kubectl \
            label` command in the message instead.";

    /// A listener asks for another `loadBalancerClass` or first IP family than its Services have, which
    /// Kubernetes cannot change. All other changes are applied.
    SERVICE_FIELD_IMMUTABLE = "ServiceFieldImmutable" then DescribeServices
        => "Revert the setting, or [replace the Services](listeners.md#change-the-class-or-the-ip-family).";

    /// The API server, a ResourceQuota or an admission policy rejected an object, or an admission webhook did
    /// not respond.
    APPLY_REFUSED = "ApplyRefused"
        => "Fix the quota, policy or webhook that the message names, or revert the last change. The operator \
            retries, and [stops only what depends on the \
            object](platforms.md#when-kubernetes-refuses-an-object).";

    /// A node rejected its new security settings. It keeps its previous settings.
    SECURITY_NOT_IN_FORCE = "SecurityNotInForce" then ReadLogs
        => "Correct the property that the message names.";

    /// A Secret that the cluster needs is missing or invalid. On `ConfigurationApplied`, nodes keep their
    /// previous certificates. On `Degraded`, a CA Secret is damaged, or the operator has no valid copy of a
    /// user-provided CA. That CA issues no certificates.
    SECRET_UNUSABLE = "SecretUnusable"
        => "Create, renew or correct the Secret that the message names. See \
            [Certificates](certificates.md#if-a-secret-that-you-provide-is-unusable).";

    /// A property in `spec.config` changed, and the broker that should validate it does not respond.
    CONFIGURATION_UNCHECKED = "ConfigurationUnchecked"
        => "Wait if the brokers are starting. Otherwise, check that no NetworkPolicy blocks the operator \
            from port 9091.";

    /// The operator lacks an RBAC permission. The message has the verb and the resource.
    FORBIDDEN = "Forbidden"
        => "Run `helm upgrade` to restore the operator's RBAC roles (in Helm 4, with `--server-side=true \
            --force-conflicts`), or grant the permission that the message names.";

    ["cluster: Nodes are not ready"]

    /// A pod is being created, is starting or is stopping. For a broker that is recovering its logs, the
    /// message shows the progress.
    POD_MISSING = "PodMissing",
    POD_STARTING = "PodStarting",
    POD_TERMINATING = "PodTerminating"
        => "Wait for the pod. No action is needed.";

    /// Kubernetes cannot create the pod because of a ResourceQuota, an admission policy or a webhook.
    POD_REFUSED = "PodRefused" then DescribeStatefulSets
        => "Fix the quota, policy or webhook that the message names, or revert the last change. The pod is \
            then created within ten seconds.";

    /// The pod is stuck in `ContainerCreating`: a volume cannot be attached or mounted, or the network
    /// assigns no address.
    POD_HELD_UP = "PodHeldUp" then DescribePod
        => "Fix the volume or network error in the message, which comes from the pod's events.";

    /// The pod is `Pending`, because no Kubernetes node fits. The message is the scheduler's.
    POD_UNSCHEDULABLE = "PodUnschedulable" then DescribePod
        => "Add capacity, lower `resources`, or correct the tolerations and node selectors. After a drain, \
            run `kubectl uncordon` on the Kubernetes node.";

    /// The pod is waiting for its PVC to be bound.
    CLAIM_PENDING = "ClaimPending" then DescribePvcs
        => "Wait a few seconds. If the PVC stays `Pending`, its events show the provisioner's error.";

    /// The image cannot be pulled (`ImagePullBackOff`), or the broker keeps exiting (`CrashLoopBackOff`,
    /// `OOMKilled`). The message has the end of its log.
    POD_FAILING = "PodFailing" then DescribePod
        => "Fix the error in the message, or revert the last change. The failing node then restarts at once, \
            and the rollout has not touched the others. After `helm rollback`, approve the restart plan. See \
            [Upgrades](upgrades.md).";

    /// The pod's Kubernetes node is `NotReady`.
    MACHINE_AWAY = "MachineAway" then DescribePod
        => "Bring the Kubernetes node back. If it is lost for good, make sure that it is powered off, then \
            run `kubectl delete node`. See [Failures](failures.md).";

    /// A PVC needs a StorageClass that does not exist, or there is no default class.
    STORAGE_CLASS_NOT_FOUND = "StorageClassNotFound" then ListStorageClasses,
    NO_DEFAULT_STORAGE_CLASS = "NoDefaultStorageClass" then ListStorageClasses
        => "Create the StorageClass, mark one as the default, or correct the volume's `class`.";

    /// The PersistentVolume behind a PVC no longer exists.
    VOLUME_LOST = "VolumeLost" then DescribePvcs
        => "Restore the volume, or rebuild the node from the other replicas. See [Volumes](volumes.md).";

    /// So many controllers are down that the others have no majority. The message names the first one and its
    /// problem. Current partition leaders keep serving.
    QUORUM_LOST = "QuorumLost" then DescribePod
        => "Bring back a majority of the controllers. Do not delete or reformat their volumes. See \
            [Failures](failures.md), or [Ephemeral \
            storage](ephemeral-storage.md#recover-from-a-lost-quorum).";

    /// All pods are ready, but no controller has responded to the operator for 30 seconds. The operator
    /// restarts no node and changes no topic.
    CONTROLLERS_UNREACHABLE = "ControllersUnreachable"
        => "Check that the nodes can reach each other, and that the operator can reach them, on port 9090. \
            See [Network policies](network.md).";

    /// A pod is ready, but the controllers get no heartbeats from its broker. Other brokers lead its
    /// partitions.
    BROKER_FENCED = "BrokerFenced" then ReadLogs
        => "Check the broker's Kubernetes node and its network path to the controllers. Kubernetes takes 40 \
            seconds to notice a failed node.";

    /// Partitions have no leader, because the brokers with their in-sync replicas are down, or their log
    /// directories have failed or were lost.
    PARTITIONS_OFFLINE = "PartitionsOffline" then ReadLogs
        => "Bring back the brokers that the message names. If a volume has failed, repair or restore it, \
            then delete its pod. An unclean leader election is the last resort, because it loses records. \
            See [Disks](disks.md) and [Failures](failures.md).";

    /// The cluster is unmanaged, because its namespace was removed from the Helm value `watchNamespaces`.
    /// `Ready` is `Unknown`. Running nodes keep running, but nothing repairs them.
    NOT_LOOKED_AFTER = "NotLookedAfter"
        => "Add the namespace to the Helm value `watchNamespaces`, or install another operator for it.";

    /// [Reconciliation is paused](operator.md#pause-reconciliation), including certificate renewal and the
    /// revocation of deleted users. `Ready` is `Unknown`.
    RECONCILIATION_PAUSED = "ReconciliationPaused"
        => "Remove the annotation `ottla.dev/pause-reconciliation` to resume.";

    /// A new cluster has not applied its dynamic properties yet, or nodes have not loaded their latest
    /// certificates and security settings.
    CONFIGURATION_PENDING = "ConfigurationPending"
        => "Wait for the nodes to apply the configuration. No action is needed.";

    ["cluster: A change is in progress"]

    /// A rolling restart is applying the spec, to at most `spec.rollout.maxUnavailable` nodes at a time.
    RESTARTING = "Restarting"
        => "Wait for the rolling restart. If it does not advance, `status.rollout` names the pod or \
            partition that blocks it. See [Restarts](restarts.md).";

    /// A rolling restart is paused, awaits approval or is outside `spec.rollout.windows`. Restarts that only
    /// an operator upgrade causes also await approval, as do [likely mistakes](restarts.md#likely-mistakes).
    ROLLOUT_HELD = "RolloutHeld"
        => "Approve the restart plan, or change the field that the message names. See \
            [Restarts](restarts.md).";

    /// A controller is being added to or removed from the KRaft voters.
    QUORUM_CHANGING = "QuorumChanging"
        => "Wait for the quorum change. No action is needed.";

    /// Partitions are moving to new brokers, off brokers that are being removed, or to [balance the
    /// load](balance.md).
    REBALANCING = "Rebalancing",
    SCALING_DOWN = "ScalingDown"
        => "Wait for the partitions to move. `status.reassignment` lists the moves in progress.";

    /// A broker cannot be removed, because a topic has more replicas than there would be brokers.
    SCALE_DOWN_BLOCKED = "ScaleDownBlocked" then EditCluster
        => "Lower the replication factor of the topic that the message names, or restore the pool's previous \
            `replicas`.";

    /// Some or all nodes of a Strimzi or Bitnami cluster are [adopted](adopt.md), and can still be given
    /// back.
    ADOPTING = "Adopting",
    AWAITING_COMMIT = "AwaitingCommit"
        => "Run `kubectl ottla adopt` to continue, or with `--commit` or `--rollback`.";

    /// The cluster is stopping or stopped, because `spec.mode` is `hibernated` or its older name `paused`.
    PAUSING = "Pausing",
    PAUSED = "Paused" then EditCluster
        => "Set `spec.mode: running` to start the nodes again.";

    /// The cluster matches its spec. The message mentions any restart that is pending after an operator
    /// upgrade.
    READY = "Ready"
        => "No action is needed. To start a pending restart, approve its plan. See [Upgrades](upgrades.md).";

    ["cluster: Listeners, configuration, topics and transactions"]

    /// `ListenersReady` is `False`: a listener's Service has no address yet.
    ADDRESS_PENDING = "AddressPending" then DescribeServices
        => "Check the Service's events and the load balancer controller, or set a `host` in the listener's \
            `advertised`. See [Listeners](listeners.md).";

    /// `ListenersReady` is `False`: a broker gets a new listener only with its restart.
    LISTENER_AWAITS_RESTART = "ListenerAwaitsRestart"
        => "Wait for the rolling restart. If `status.rollout` shows that it is held, [let it \
            proceed](restarts.md).";

    /// `ListenersReady` is `False`: a listener keeps its previous type, `allowFrom` and source ranges until
    /// all nodes enforce its TLS and authentication.
    LISTENER_AWAITS_SECURITY = "ListenerAwaitsSecurity"
        => "If this lasts, the condition `ConfigurationApplied` names the node and the cause.";

    /// `ListenersReady` is `False`: the Gateway has not reported on a route yet. A new broker waits for its
    /// route.
    ROUTE_PENDING = "RoutePending"
        => "Check that the Gateway in `parentRefs` exists and that its controller runs. See \
            [Gateway](gateway.md).";

    /// `ListenersReady` is `False`: the Gateway or the API server rejected a route. The message has its
    /// reason.
    ROUTE_REJECTED = "RouteRejected"
        => "Correct `hosts` or `parentRefs`, or the Gateway's `allowedRoutes` and `hostname`.";

    /// `ListenersReady` is `False`: there is no `TLSRoute` CRD with the version `v1`.
    GATEWAY_API_MISSING = "GatewayApiMissing"
        => "Install the Gateway API 1.5 or later.";

    /// `ListenersReady` is `False`: the operator may not manage routes.
    ROUTE_FORBIDDEN = "RouteForbidden"
        => "Set the Helm value `gatewayRoutes: true`.";

    /// The cluster is `Degraded`: a Service from an [adoption](adopt.md) was deleted or replaced, and the
    /// operator cannot restore it.
    SERVICE_MISSING = "ServiceMissing"
        => "Delete the Service that replaced it, or fix the quota, policy or node port that \
            `status.warnings` names.";

    /// `ListenersReady` or `ConfigurationApplied` is `False`: a broker is ready but does not respond to the
    /// operator.
    BROKER_UNREACHED = "BrokerUnreached"
        => "Allow traffic from the operator to the broker's ports 9091 and 9405. See [Network \
            policies](network.md).";

    /// `ListenersReady` is `False`: a broker has no certificate for its new address yet.
    CERTIFICATE_PENDING = "CertificatePending"
        => "Wait. The broker loads the new certificate within two minutes.";

    /// `ListenersReady` is `False`: a node's certificate expires soon, and the node has not loaded the
    /// renewed one.
    CERTIFICATE_ENDING = "CertificateEnding"
        => "Look for the certificate error in the node's log. Restarting the pod reloads the certificate \
            files.";

    /// `ConfigurationApplied` is `False`: a broker rejected a property or a logger.
    CONFIGURATION_REFUSED = "ConfigurationRefused" then EditCluster
        => "Correct or remove the property or logger that the message names. See \
            [Configuration](configuration.md).";

    /// `TopicsReplicated` is `False`: the topics in the message have one replica, although the cluster has
    /// several brokers.
    SINGLE_REPLICA = "SingleReplica"
        => "Raise `spec.replicas` in the `KafkaTopic` of each topic that the message names. See \
            [Scaling](scaling.md).";

    /// `TransactionsEnding` is `False`: a partition has an open transaction that no coordinator will
    /// complete.
    TRANSACTION_HANGS = "TransactionHangs" then AbortHanging
        => "Abort the transaction with `kubectl ottla abort-hanging`. See [Transactions](transactions.md).";

    ["cluster: Tiered storage"]

    /// The `KafkaObjectStore` or one of its Secrets is missing or invalid.
    STORE_UNUSABLE = "StoreUnusable"
        => "Create or correct the object that the message names. See [Object stores](object-stores.md).";

    /// The store would be removed or its location changed, although the cluster may have remote segments.
    STORE_CHANGE_REFUSED = "StoreChangeRefused"
        => "Undo the change, or follow [Change or remove the \
            store](tiered-storage.md#change-or-remove-the-store).";

    /// `StoreReachable` is `False`: a broker has not restarted with the store yet, or no broker has finished
    /// its check.
    STORE_PENDING = "StorePending"
        => "Wait for the rolling restart, or approve it. If the reason persists, check the broker's version \
            and log.";

    /// `StoreReachable` is `False`: the store does not respond or rejects a broker's requests.
    STORE_UNREACHABLE = "StoreUnreachable"
        => "Fix the credentials, permissions, bucket or network, as the message says. Corrected credentials \
            need no restart. A corrected CA starts one.";

    /// `StoreFenced` is `True`: another cluster has claimed the prefix, this cluster's segments are not
    /// there, or a broker sees another store than the others.
    PREFIX_NOT_OWNED = "PrefixNotOwned"
        => "Correct the location. Take over the prefix only if the other cluster is gone. See [Tiered \
            storage](tiered-storage.md#another-cluster-uses-the-prefix).";

    ["cluster: Backup and restore"]

    /// `BackupCurrent` is `False`: there is no complete restore point yet.
    BACKUP_PENDING = "BackupPending"
        => "Wait for the rolling restart and the first upload. If the reason persists, check the brokers' \
            version and logs.";

    /// `BackupCurrent` is `False`: the newest point is older than two minutes plus two intervals.
    BACKUP_BEHIND = "BackupBehind"
        => "Check the store's throughput, and the log of the broker with the lowest ID.";

    /// `BackupCurrent` is `False`: the store, a broker or a partition prevents a complete point.
    BACKUP_FAILING = "BackupFailing"
        => "Fix the cause in the message. See [Disaster recovery](disaster-recovery.md#problems).";

    /// `BackupCurrent` is `False`: a copy of this cluster writes to the same backup.
    BACKUP_FENCED = "BackupFenced"
        => "Use a `KafkaObjectStore` with another prefix for this cluster.";

    /// `BackupCurrent` is `False`: the newest point is over a minute ahead of the operator's clock.
    POINT_IN_FUTURE = "PointInFuture"
        => "Synchronize the clocks of the Kubernetes nodes. See [Wrong \
            clocks](continuous-backup.md#wrong-clocks).";

    /// `BackupCurrent` is `False`: a broker cannot read from the store, or sees another one.
    STORE_CHECK_FAILING = "StoreCheckFailing"
        => "Give all brokers the same store and the permission to read from it, as the message says.";

    /// `BackupCurrent` is `False`: the store has lost objects with records, and the brokers are uploading
    /// them again.
    PACKS_MISSING = "PacksMissing"
        => "Remove the rule or job that deletes objects.";

    /// `BackupCurrent` is `False`: the cluster hibernated without a last restore point. The message has the
    /// cause.
    LAST_POINT_FAILED = "LastPointFailed"
        => "Resume the cluster, fix the cause, and hibernate again.";

    /// `BackupHealthy` is `False`: the store has lost objects that earlier restore points need.
    POINTS_DAMAGED = "PointsDamaged"
        => "Remove the rule or job that deletes objects, and restore only from the time in the message on. \
            The reason clears when the earlier points have expired.";

    /// `BackupHealthy` is `False`: expired objects are not deleted.
    COLLECTION_FAILING = "CollectionFailing"
        => "Allow deletes in the bucket, or repair the object that the message names.";

    /// `BackupHealthy` is `False`: the search for missing packs keeps failing.
    AUDIT_FAILING = "AuditFailing"
        => "Check the store, and allow listing and reading in the bucket.";

    /// `BackupHealthy` is `False`: a broker's clock is wrong by over a minute.
    CLOCK_SKEW = "ClockSkew"
        => "Synchronize the clocks of the Kubernetes nodes.";

    /// `BackupHealthy` is `False`: the backup's index is about to outgrow a broker.
    BACKUP_MEMORY_LOW = "BackupMemoryLow"
        => "Add [memory](continuous-backup.md#memory), shorten the retention of large topics, or list them \
            in `spec.backup.excludeTopics`.";

    /// `DrillSucceeded` is `False`: Kubernetes rejects the drill's Job, or its pod has not started for 10
    /// minutes. The reason stays until a drill has ended.
    DRILL_NOT_STARTED = "DrillNotStarted"
        => "Fix the quota, policy, image or placement that the message names. Then run `kubectl ottla backup \
            verify`.";

    /// `DrillSucceeded` is `False`: the last drill found damage or could not run.
    DRILL_FAILED = "DrillFailed"
        => "Read the Job's log. If the backup is damaged, point `spec.backup.store` to a new \
            `KafkaObjectStore` with another prefix. Then run `kubectl ottla backup verify`.";

    /// `DrillSucceeded` is `False`: Kubernetes rejects the CronJob.
    DRILL_NOT_SCHEDULED = "DrillNotScheduled"
        => "Correct `spec.backup.drill.schedule`, or run `helm upgrade` to restore the operator's roles (in \
            Helm 4, with `--server-side=true --force-conflicts`).";

    /// `DrillSucceeded` is `False`: no drill has run since the CronJob was corrected or the store changed.
    DRILL_PENDING = "DrillPending"
        => "Wait, or run `kubectl ottla backup verify`.";

    /// A restore waits for the Kafka Connect workers of the deleted cluster, which could overwrite the
    /// restored offsets.
    CONNECT_WORKERS_STOPPING = "ConnectWorkersStopping"
        => "Wait. If the pod is stuck on a lost Kubernetes node, shut that node down, and then delete the \
            pod with `--force`.";

    /// The cluster is `Degraded`: `spec.restore` is set, but the brokers refuse that backup, the spec is more
    /// open or has a shorter retention than the backup's cluster, the Secrets are not those of the backup, or
    /// the PVCs have data.
    RESTORE_REFUSED = "RestoreRefused"
        => "Do what the [message](disaster-recovery.md#problems) says. If the PVCs have data, remove the \
            field to keep it. To replace it, verify the backup, and [delete the cluster and its \
            PVCs](disaster-recovery.md#restore-a-cluster).";

    /// A new cluster serves no client, because its store has the backup of an earlier cluster with its name.
    BACKUP_EXISTS = "BackupExists"
        => "Run `kubectl ottla restore cluster`. To start without those records, set \
            `spec.backup.startEmpty`.";

    /// A new cluster serves no client until its store has answered whether it has such a backup.
    BACKUP_UNCHECKED = "BackupUnchecked"
        => "Correct the `KafkaObjectStore` or its Secret. To skip the check, set `spec.backup.startEmpty`.";

    /// `Restored` is `False`: the topics do not exist yet.
    RESTORE_PENDING = "RestorePending"
        => "Wait until all brokers run. If they exit, fix the cause that their message names.";

    /// `Restored` is `False`: a replica cannot download its records, or copy them to tiered storage.
    DOWNLOAD_FAILED = "DownloadFailed"
        => "Fix the store or the disk, as the message says. If objects are lost, set \
            [`allowDamaged`](disaster-recovery.md#restore-a-damaged-backup). See [Disaster \
            recovery](disaster-recovery.md#problems).";

    ["cluster: Volumes"]

    /// A disk is full, so its broker rejects produce requests.
    VOLUME_FULL = "VolumeFull" then DescribePvcs
        => "Raise the volume's `size`, shorten the retention, or delete topics. See [Disks](disks.md).";

    /// A broker cannot read or write a volume, and has taken its log directory offline.
    DIRECTORY_FAILED = "DirectoryFailed" then ReadLogs
        => "Repair the volume, then delete the pod to restart the broker. See [Disks](disks.md).";

    /// The storage driver has not expanded the volume yet.
    EXPANSION_PENDING = "ExpansionPending" then DescribePvcs
        => "Wait for the expansion. The PVC's events show the driver's progress and errors.";

    /// The volume was expanded, but its file system was not.
    FILE_SYSTEM_RESIZE_PENDING = "FileSystemResizePending" then DescribePvcs
        => "Wait for the resize. If the storage driver cannot resize a mounted file system, delete the pod.";

    /// The StorageClass or its driver does not allow the expansion, or a quota is exhausted.
    EXPANSION_REFUSED = "ExpansionRefused" then DescribePvcs
        => "Set `allowVolumeExpansion: true` on the StorageClass, raise the quota, or lower `size` again \
            (Kubernetes 1.32 or newer). See [Volumes](volumes.md).";

    /// A PVC has a different StorageClass than the spec.
    CLASS_KEPT = "ClassKept"
        => "Set the previous `class` again, or move the data to a new volume or node pool with the right \
            class. Delete the PVC only if you do not need its data. See [Volumes](volumes.md).";

    /// A volume that was removed from the spec is being emptied, or waits for its node to restart.
    VOLUME_LEAVING = "VolumeLeaving" then DescribePvcs
        => "Wait for the volume's partitions to move. No action is needed.";

    /// A volume cannot be removed, because the node's other volumes lack the space or its log directory has
    /// failed.
    VOLUME_STUCK = "VolumeStuck" then DescribePvcs
        => "Expand the node's other volumes, repair the failed volume, or add the volume back to the spec. \
            See [Volumes](volumes.md).";

    /// A PVC was deleted while its pod still uses it. The operator applies no other change meanwhile.
    CLAIM_DELETED = "ClaimDeleted" then DescribePvcs
        => "Wait until the other replicas are in sync, then delete the pod. The node is rebuilt on a new \
            volume.";

    /// A formatted volume is now empty, and rebuilding the node automatically could lose data.
    VOLUME_EMPTY = "VolumeEmpty" then DescribePvcs
        => "Restore the volume. To accept the loss of records that only this node had, run the `kubectl \
            annotate` command in the message. See [Volumes](volumes.md).";

    ["cluster: Reported by `kubectl ottla why`"]

    /// The operator has not reconciled the current spec.
    NOT_SEEN = "NotSeen"
        => "Wait a few seconds. Then check that the operator is running and watches this namespace.";

    /// A node is being drained or removed, and the cluster cannot stay available without it yet.
    NODE_WAITS = "NodeWaits"
        => "Bring back the nodes that are down, and wait until their replicas are in sync. See \
            [Restarts](restarts.md).";

    /// A security setting is still in permissive mode. The message has the cause.
    CLOSING = "Closing"
        => "Migrate the clients and add the ACLs that `status.security` lists, then wait for `quietSeconds` \
            with `security.target: closed`. See [Enable security](enable-security.md).";

    /// The cluster has a [backup](continuous-backup.md), but the Secrets and resources that a restore needs
    /// were never exported.
    NOT_EXPORTED = "NotExported"
        => "Run `kubectl ottla backup export FILE`, and keep the file outside this Kubernetes cluster.";

    /// Secrets or resources that a restore needs have changed since the last export.
    EXPORT_OUTDATED = "ExportOutdated"
        => "Run `kubectl ottla backup export FILE`, and keep the file outside this Kubernetes cluster.";

    /// `KafkaTopic`s were deleted, and deleting their topics [needs
    /// confirmation](topics.md#deletions-that-need-confirmation). This is also an event.
    TOPIC_DELETION_HELD = "TopicDeletionHeld"
        => "To keep the topics, apply their `KafkaTopic`s again. To delete the topics, run the command in \
            the message.";
}
