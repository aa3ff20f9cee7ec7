# Prometheus rules. Each alert has a runbook in docs/operations/alerts.md, and the Helm value monitoring.runbookUrl replaces that path in runbook_url.
# The label `ottla_cluster` names the Kafka cluster. In a central Prometheus, `cluster` often names the Kubernetes cluster.
groups:
  # Metrics that every operator instance exports. A Prometheus that overrides `namespace` keeps the cluster's namespace in `exported_namespace`.
  - name: ottla-operator
    rules:
      - alert: OttlaClusterNotReady # a hibernated cluster is neither Progressing nor Degraded
        expr: |
          max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="Ready"}) == 0
          and max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition=~"Progressing|Degraded"}) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} is not ready
          description: >-
            Some or all Kafka nodes are unavailable. Run kubectl describe on the KafkaCluster and fix the problem that its Ready condition names.
          runbook_url: docs/operations/alerts.md#ottlaclusternotready
      - alert: OttlaClusterDegraded
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="Degraded"}) == 1
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} is degraded and needs manual intervention
          description: >-
            Running nodes keep running. Run kubectl describe on the KafkaCluster and fix the field or object that its Degraded condition names.
          runbook_url: docs/operations/alerts.md#ottlaclusterdegraded
      - alert: OttlaClusterIncomplete
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster, condition) (ottla_operator_condition{condition=~"(Listeners|Volumes)Ready|ConfigurationApplied"}) == 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} has had {{ $labels.condition }}=False for
            15 minutes
          description: >-
            {{ if eq $labels.condition "VolumesReady" }}A volume has a problem.{{ else if eq $labels.condition "ListenersReady" }}A listener has a
            problem.{{ else }}A property, security setting or certificate is not in effect.{{ end }}
            Run kubectl describe kafkacluster {{ $labels.ottla_cluster }} -n {{ or $labels.exported_namespace $labels.namespace }} and read the
            condition {{ $labels.condition }}.
          runbook_url: docs/operations/alerts.md#ottlaclusterincomplete
      - alert: OttlaReconciliationPaused
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="ReconciliationPaused"}) == 1
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Reconciliation of KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} is paused
          description: >-
            Certificate renewal and revocation are stopped too, so certificates can expire and deleted users keep their access. Remove the annotation
            ottla.dev/pause-reconciliation to resume.
          runbook_url: docs/operations/alerts.md#ottlareconciliationpaused
      - alert: OttlaTopicsNotReplicated
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="TopicsReplicated"}) == 0
        for: 1h
        labels: {severity: info}
        annotations:
          summary: >-
            KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} has topics with only one replica
          description: >-
            These topics are unavailable whenever their broker is down. The condition TopicsReplicated names them. Raise their replication factor.
          runbook_url: docs/operations/alerts.md#ottlatopicsnotreplicated
      - alert: OttlaBackupNotCurrent
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="BackupCurrent"}) == 0
        for: 15m
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} has no recent restore point
          description: >-
            A disaster would lose all records since the last point. Fix the cause that the condition BackupCurrent names.
          runbook_url: docs/operations/alerts.md#ottlabackupnotcurrent
      - alert: OttlaBackupUnhealthy
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="BackupHealthy"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            The backup of KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} needs attention
          description: >-
            Restore points are damaged, expired objects are not deleted, a clock is wrong, or the brokers need more memory. Fix the cause that the condition BackupHealthy names.
          runbook_url: docs/operations/alerts.md#ottlabackupunhealthy
      - alert: OttlaRestoreDrillFailed
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="DrillSucceeded"}) == 0
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The restore drill of KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} has not succeeded
          description: >-
            The backup may be unusable. Fix the cause that the condition DrillSucceeded names.
          runbook_url: docs/operations/alerts.md#ottlarestoredrillfailed
      - alert: OttlaRestoreIncomplete
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_condition{condition="Restored"}) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            A restore in KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} does not finish
          description: >-
            Restored records may be unreadable. Fix the cause that the condition Restored names.
          runbook_url: docs/operations/alerts.md#ottlarestoreincomplete
      - alert: OttlaRolloutStuck
        expr: |
          max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_rollout_nodes) > 0
          and max by (cluster, namespace, exported_namespace, ottla_cluster) (changes(ottla_operator_rollout_nodes[10m])) == 0
          and max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_rollout{state="Held"}) == 0
        for: 20m
        labels: {severity: warning}
        annotations:
          summary: >-
            The rolling restart of KafkaCluster {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} has made no
            progress for 30 minutes
          description: >-
            Nodes left to restart: {{ $value }}. Fix the pod or partition that status.rollout of the KafkaCluster names.
          runbook_url: docs/operations/alerts.md#ottlarolloutstuck
      - alert: OttlaOperatorAway
        expr: max by (cluster, namespace) (ottla_operator_leader) == 0 or absent(ottla_operator_leader)
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            The Ottla operator is down or is not being scraped
          description: >-
            No operator instance reports holding the leader Lease. Brokers keep running, but changes are not applied and node drains block. Check
            the operator's pods and logs.
          runbook_url: docs/operations/alerts.md#ottlaoperatoraway
      - alert: OttlaControllersUnreachable
        expr: time() - max by (cluster, namespace, exported_namespace, ottla_cluster) (ottla_operator_metadata_confirmed_timestamp_seconds) > 60
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            The operator cannot reach the controllers of KafkaCluster
            {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }}
          description: >-
            Rolling restarts and scaling are blocked. Check that a majority of the controllers is running, and that the operator can reach their
            port 9090.
          runbook_url: docs/operations/alerts.md#ottlacontrollersunreachable
      - alert: OttlaListenerOpen
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster, listener) (ottla_operator_listener_open) == 1
        for: 1h
        labels: {severity: info}
        annotations:
          summary: >-
            Listener {{ $labels.listener }} of KafkaCluster
            {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} accepts unauthenticated clients
          description: >-
            The listener has no authentication, or it is in permissive mode. Enforce authentication, or silence this alert if that is intended.
          runbook_url: docs/operations/alerts.md#ottlalisteneropen
      - alert: OttlaCertificateNotRenewed
        expr: max by (cluster, namespace, exported_namespace, ottla_cluster, kind, name) (ottla_operator_certificate_expiry_timestamp_seconds) - time() < 14 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The {{ $labels.kind }} certificate {{ $labels.name }} of KafkaCluster
            {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.ottla_cluster }} expires within 14 days
          description: >-
            If you provided this certificate, renew its Secret. Otherwise, the operator cannot renew it: check the conditions of the KafkaCluster.
          runbook_url: docs/operations/alerts.md#ottlacertificatenotrenewed
      - alert: OttlaConnectUnhealthy # stopped workers are neither Progressing nor Degraded
        expr: |
          max by (cluster, namespace, exported_namespace, connect) (ottla_operator_connect_condition{condition="Degraded"}) == 1
          or (
            max by (cluster, namespace, exported_namespace, connect) (ottla_operator_connect_condition{condition="Progressing"}) == 1
            and max by (cluster, namespace, exported_namespace, connect) (ottla_operator_connect_condition{condition="Ready"}) == 0
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            KafkaConnect {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.connect }} is degraded or not ready
          description: >-
            Workers are unavailable, or a change cannot be applied. Run kubectl describe on the KafkaConnect and fix the problem that its
            conditions name.
          runbook_url: docs/operations/alerts.md#ottlaconnectunhealthy
      - alert: OttlaConnectorUnhealthy # max_over_time bridges the moments in which a restarted task runs
        expr: |
          max by (cluster, namespace, exported_namespace, connector) (max_over_time(ottla_operator_connector_condition{condition="Degraded"}[2m])) == 1
          or (
            max by (cluster, namespace, exported_namespace, connector) (ottla_operator_connector_condition{condition="Progressing"}) == 1
            and max by (cluster, namespace, exported_namespace, connector) (ottla_operator_connector_condition{condition="Ready"}) == 0
          )
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            KafkaConnector {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.connector }} is degraded or not ready
          description: >-
            A task has failed or does not start, or a change cannot be applied. Run kubectl describe on the KafkaConnector and fix the problem
            that its conditions name.
          runbook_url: docs/operations/alerts.md#ottlaconnectorunhealthy
      - alert: OttlaConnectorKeepsFailing
        expr: max by (cluster, namespace, exported_namespace, connector) (increase(ottla_operator_connector_restarts_total[1h])) > 5
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            KafkaConnector {{ or $labels.exported_namespace $labels.namespace }}/{{ $labels.connector }} was restarted more than 5 times in an hour
          description: >-
            The connector or one of its tasks fails repeatedly. The events of the KafkaConnector have the causes.
          runbook_url: docs/operations/alerts.md#ottlaconnectorkeepsfailing

  # Metrics of the Kafka nodes.
  - name: ottla-nodes
    rules:
      - alert: OttlaNoActiveController
        expr: sum by (cluster, namespace, ottla_cluster) (kafka_controller_kafkacontroller_activecontrollercount) == 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} has no active controller
          description: >-
            The KRaft quorum has no leader, so topics cannot change and failed partition leaders are not replaced. Bring back a majority of the
            controllers.
          runbook_url: docs/operations/alerts.md#ottlanoactivecontroller
      - alert: OttlaPartitionsOffline
        expr: max by (cluster, namespace, ottla_cluster) (kafka_controller_kafkacontroller_offlinepartitionscount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} has {{ $value }} offline partitions
          description: >-
            These partitions have no leader, so clients cannot produce to or consume from them. Bring back the brokers that were last in sync.
          runbook_url: docs/operations/alerts.md#ottlapartitionsoffline
      - alert: OttlaUncleanLeaderElection # after an outage, the election can precede the first scrape, which increase() misses
        expr: |
          max by (cluster, namespace, ottla_cluster) (
            increase(kafka_controller_controllerstats_uncleanleaderelections_total[30m]) > 0
            or (kafka_controller_controllerstats_uncleanleaderelections_total > 0 and time() - ottla_node_start_timestamp_seconds < 1800))
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} had an unclean leader election
          description: >-
            Acknowledged records may be lost. Find out which brokers failed, and check the topics that they led.
          runbook_url: docs/operations/alerts.md#ottlauncleanleaderelection
      - alert: OttlaPartitionsUnderMinIsr
        expr: sum by (cluster, namespace, ottla_cluster) (kafka_server_replicamanager_underminisrpartitioncount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} has {{ $value }} partitions below min.insync.replicas
          description: >-
            These partitions reject writes with acks=all. Bring back the brokers that are down, or look for a full or slow disk on a follower.
          runbook_url: docs/operations/alerts.md#ottlapartitionsunderminisr
      - alert: OttlaTransactionHangs # the gauge already waits for transaction.max.timeout.ms plus 5 minutes
        expr: sum by (cluster, namespace, ottla_cluster) (kafka_server_replicamanager_partitionswithlatetransactionscount) > 0
        for: 2m
        labels: {severity: critical}
        annotations:
          summary: >-
            A hanging transaction blocks read_committed consumers in KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }}
          description: >-
            Run kubectl ottla abort-hanging to find and abort it. Without the plugin, use kafka-transactions find-hanging and kafka-transactions
            abort.
          runbook_url: docs/operations/alerts.md#ottlatransactionhangs
      - alert: OttlaPartitionsOutOfSync
        expr: sum by (cluster, namespace, ottla_cluster) (kafka_server_replicamanager_underreplicatedpartitions) > 0
        for: 15m
        labels: {severity: warning}
        annotations:
          summary: >-
            KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} has {{ $value }} under-replicated partitions
          description: >-
            Replicas have been out of sync for 15 minutes, so another failure could cause an outage. Look for a broker that is down, or a slow disk
            or network.
          runbook_url: docs/operations/alerts.md#ottlapartitionsoutofsync
      - alert: OttlaLogDirectoryOffline
        expr: max by (cluster, namespace, ottla_cluster, pod) (kafka_log_logmanager_offlinelogdirectorycount) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            A log directory of Kafka pod {{ $labels.namespace }}/{{ $labels.pod }} is offline after an I/O error
          description: >-
            The replicas on that volume are unavailable. Read the error in the pod's log, repair the volume, then delete the pod.
          runbook_url: docs/operations/alerts.md#ottlalogdirectoryoffline
      - alert: OttlaLogUnreadable
        expr: max by (cluster, namespace, ottla_cluster, pod, topic, partition) (ottla_log_failed_reads_total) > 0
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Kafka pod {{ $labels.namespace }}/{{ $labels.pod }} found corrupt or missing records in partition
            {{ $labels.topic }}-{{ $labels.partition }}
          description: >-
            Consumers stop at corrupt records and skip missing ones. Restore this replica from an intact one before you restart or move the other
            replicas.
          runbook_url: docs/operations/alerts.md#ottlalogunreadable
      - alert: OttlaDiskStalled
        expr: max by (cluster, namespace, ottla_cluster, pod, logDirectory) (ottla_disk_stalled) == 1
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: >-
            The volume {{ $labels.logDirectory }} of Kafka pod {{ $labels.namespace }}/{{ $labels.pod }} completes no writes
          description: >-
            Its partitions move to other in-sync replicas, and those without one cannot be written. Check the volume and its storage system.
          runbook_url: docs/operations/alerts.md#ottladiskstalled
      - alert: OttlaDiskFull
        expr: max by (cluster, namespace, ottla_cluster, pod, logDirectory) (ottla_disk_full) == 1
        for: 1m
        labels: {severity: critical}
        annotations:
          summary: >-
            Disk {{ $labels.logDirectory }} of Kafka pod {{ $labels.namespace }}/{{ $labels.pod }} is full
          description: >-
            The broker rejects produce requests until there is free space. Expand the volume, shorten the retention, or delete topics.
          runbook_url: docs/operations/alerts.md#ottladiskfull
      - alert: OttlaDiskFilling
        expr: |
          predict_linear(ottla_disk_available_bytes[6h], 24 * 3600) < ottla_disk_reserve_bytes
          and ottla_disk_full == 0
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Disk {{ $labels.logDirectory }} of Kafka pod {{ $labels.namespace }}/{{ $labels.pod }} will be full within 24 hours
          description: >-
            The forecast is based on the last 6 hours. Expand the volume, shorten the retention, or delete topics before the broker rejects produce
            requests.
          runbook_url: docs/operations/alerts.md#ottladiskfilling

  - name: ottla-tiered-storage
    rules:
      - alert: OttlaStoreUnreachable
        expr: |
          min by (cluster, namespace, ottla_cluster) (ottla_remote_store_reachable) == 0
        for: 10m
        labels: {severity: critical}
        annotations:
          summary: >-
            Brokers of KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} cannot use the object store
          description: >-
            Reads, uploads or deletions fail, so the disks or the bucket can fill up. Fix the cause that the condition StoreReachable names.
          runbook_url: docs/operations/alerts.md#ottlastoreunreachable
      - alert: OttlaStoreFenced
        expr: |
          max by (cluster, namespace, ottla_cluster) (ottla_remote_store_fenced) == 1
        for: 5m
        labels: {severity: critical}
        annotations:
          summary: >-
            KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} does not own its prefix in the object store
          description: >-
            Uploads and deletions are stopped, so the disks fill up. The condition StoreFenced has the cause and the fix.
          runbook_url: docs/operations/alerts.md#ottlastorefenced
      - alert: OttlaStoreNotProven
        expr: |
          min by (cluster, namespace, ottla_cluster) (ottla_remote_store_proven) == 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Brokers of KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} may not see the same object store
          description: >-
            Uploaded segments stay on the disks, which fill up. The KafkaCluster's status.warnings names the broker to start or fix.
          runbook_url: docs/operations/alerts.md#ottlastorenotproven
      - alert: OttlaUploadsLag # a steady lag is normal with remote.copy.lag.ms
        expr: |
          sum by (cluster, namespace, ottla_cluster, topic) (kafka_server_brokertopicmetrics_remotecopylagsegments)
          > sum by (cluster, namespace, ottla_cluster, topic) (kafka_server_brokertopicmetrics_remotecopylagsegments offset 30m) + 2
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            Uploads of topic {{ $labels.topic }} in KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} are falling behind
          description: >-
            Segments stay on disk until they are uploaded. Check the leaders' logs, the upload quota and the store's throughput.
          runbook_url: docs/operations/alerts.md#ottlauploadslag
      - alert: OttlaFollowerFreesNoDisk
        expr: |
          max by (cluster, namespace, ottla_cluster, pod, topic) (ottla_remote_follower_blocked_bytes) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Broker {{ $labels.namespace }}/{{ $labels.pod }} cannot delete uploaded segments of topic {{ $labels.topic }}
          description: >-
            A follower cannot confirm the uploads, so its disk fills up. The KafkaCluster's status.warnings names the partition.
          runbook_url: docs/operations/alerts.md#ottlafollowerfreesnodisk
      - alert: OttlaStoreOperationsFail
        expr: |
          sum by (cluster, namespace, ottla_cluster, topic) (rate(kafka_server_brokertopicmetrics_remotecopyerrors_total[5m])) > 0
          or sum by (cluster, namespace, ottla_cluster, topic) (rate(kafka_server_brokertopicmetrics_remotefetcherrors_total[5m])) > 0
          or sum by (cluster, namespace, ottla_cluster, topic) (rate(kafka_server_brokertopicmetrics_remotedeleteerrors_total[5m])) > 0
          or sum by (cluster, namespace, ottla_cluster, topic) (rate(kafka_server_brokertopicmetrics_buildremotelogauxstateerrors_total[5m])) > 0
        for: 30m
        labels: {severity: warning}
        annotations:
          summary: >-
            Tiered storage operations keep failing for topic {{ $labels.topic }} in KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }}
          description: >-
            Uploads, reads, deletions or replica bootstraps fail. The brokers' logs name the object and the cause.
          runbook_url: docs/operations/alerts.md#ottlastoreoperationsfail

  # The operator can share a wrong clock with the brokers, so this compares with that of Prometheus.
  - name: ottla-backup
    rules:
      - alert: OttlaRestorePointInFuture
        expr: |
          max by (cluster, namespace, ottla_cluster) (ottla_backup_newest_point_timestamp_seconds) > time() + 60
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: >-
            The newest restore point of KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} is in the future
          description: >-
            A restore by time can miss its point. Synchronize the clocks of the brokers and of Prometheus.
          runbook_url: docs/operations/alerts.md#ottlarestorepointinfuture
  - name: ottla-security
    rules:
      - alert: OttlaCertificateEnding
        expr: ottla_certificate_expiry_seconds - time() < 7 * 24 * 3600
        for: 1h
        labels: {severity: warning}
        annotations:
          summary: >-
            The certificate on listener {{ $labels.listener }} of Kafka pod {{ $labels.namespace }}/{{ $labels.pod }} expires within 7 days
          description: >-
            Clients cannot connect once it expires. If you provided the certificate or its CA, renew that Secret. Otherwise, check the pod's log for
            certificate errors.
          runbook_url: docs/operations/alerts.md#ottlacertificateending

  # Consumer lag, with the metric names of kafka_exporter.
  - name: ottla-groups
    rules:
      - record: kafka_consumergroup_lag
        expr: |
          clamp_min(
            max by (cluster, namespace, ottla_cluster, topic, partition) (kafka_topic_partition_current_offset)
            - on (cluster, namespace, ottla_cluster, topic, partition) group_right ()
            max by (cluster, namespace, ottla_cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset), 0)
      - alert: OttlaConsumerGroupLags # the threshold allows for transaction markers, which consumers may never commit past
        expr: |
          max by (cluster, namespace, ottla_cluster, consumergroup, topic) (
            max by (cluster, namespace, ottla_cluster, topic, partition) (kafka_topic_partition_current_offset offset 5m)
            - on (cluster, namespace, ottla_cluster, topic, partition) group_right ()
            max by (cluster, namespace, ottla_cluster, consumergroup, topic, partition) (kafka_consumergroup_current_offset)) > 10
          and on (cluster, namespace, ottla_cluster, consumergroup) max_over_time(kafka_consumergroup_members[1h]) > 0
        for: 10m
        labels: {severity: warning}
        annotations:
          summary: >-
            Consumer group {{ $labels.consumergroup }} in KafkaCluster {{ $labels.namespace }}/{{ $labels.ottla_cluster }} is more than 5 minutes
            behind on topic {{ $labels.topic }}
          description: >-
            Its consumers have stopped, keep failing or are too slow. Check the application, and run kafka-consumer-groups --describe for the group.
          runbook_url: docs/operations/alerts.md#ottlaconsumergrouplags
