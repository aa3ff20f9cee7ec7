# `promtool test rules`: what fires when, and what does not.
rule_files: [../charts/ottla/files/alerts.yaml]
evaluation_interval: 1m
tests:
  - name: a cluster that is ready and whole tells nobody
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Ready",pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Progressing",pod="o"}', values: 0x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Degraded",pod="o"}', values: 0x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="VolumesReady",pod="o"}', values: 1x200}
      - {series: 'ottla_operator_rollout_nodes{namespace="a",cluster="b",ottla_cluster="b",pod="o"}', values: 0x200}
      - {series: 'ottla_operator_rollout{namespace="a",cluster="b",ottla_cluster="b",state="Held",pod="o"}', values: 0x200}
      - {series: 'ottla_operator_metadata_confirmed_timestamp_seconds{namespace="a",cluster="b",ottla_cluster="b",pod="o"}', values: 0+60x200}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 0x200}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 1x200}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 0x200}
      - {series: 'kafka_server_replicamanager_underminisrpartitioncount{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 0x200}
      - {series: 'kafka_server_replicamanager_underreplicatedpartitions{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 0x200}
      - {series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 0x200}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 0x200}
      - {series: 'ottla_disk_full{namespace="a",cluster="b",ottla_cluster="b",pod="b-1",logDirectory="/d"}', values: 0x200}
      - {series: 'ottla_disk_available_bytes{namespace="a",cluster="b",ottla_cluster="b",pod="b-1",logDirectory="/d"}', values: 9e9x200}
      - {series: 'ottla_disk_reserve_bytes{namespace="a",cluster="b",ottla_cluster="b",pod="b-1",logDirectory="/d"}', values: 1e8x200}
    promql_expr_test: &nothing
      - {expr: count(ALERTS) or vector(0), eval_time: 3h, exp_samples: [{labels: "{}", value: 0}]}

  - name: nor does one that is paused
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Ready"}', values: 0x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Progressing"}', values: 0x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Degraded"}', values: 0x200}
    promql_expr_test: *nothing

  - name: one that does not become ready
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Ready"}', values: 1x9 0x200}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Progressing"}', values: 1x200}
    alert_rule_test:
      - {eval_time: 14m, alertname: OttlaClusterNotReady}
      - eval_time: 16m
        alertname: OttlaClusterNotReady
        exp_alerts:
          - exp_labels: {severity: critical, namespace: a, cluster: b, ottla_cluster: b}
            exp_annotations: &not-ready
              summary: KafkaCluster a/b is not ready
              description: >-
                Some or all Kafka nodes are unavailable. Run kubectl describe on the KafkaCluster and fix the problem that its Ready condition names.
              runbook_url: docs/operations/alerts.md#ottlaclusternotready

  - name: clusters of one name in several Kubernetes clusters, which a central Prometheus tells apart by its own label
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{cluster="eu",pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{cluster="eu",namespace="a",ottla_cluster="b",condition="Ready"}', values: 0x200}
      - {series: 'ottla_operator_condition{cluster="eu",namespace="a",ottla_cluster="b",condition="Progressing"}', values: 1x200}
      - {series: 'ottla_operator_condition{cluster="us",namespace="a",ottla_cluster="b",condition="Ready"}', values: 1x200}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{cluster="eu",namespace="a",ottla_cluster="b",pod="b-0"}', values: 1x200}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{cluster="us",namespace="a",ottla_cluster="b",pod="b-0"}', values: 0x200}
    alert_rule_test:
      - eval_time: 30m
        alertname: OttlaClusterNotReady
        exp_alerts:
          - exp_labels: {severity: critical, cluster: eu, namespace: a, ottla_cluster: b}
            exp_annotations: *not-ready
      - eval_time: 30m
        alertname: OttlaNoActiveController
        exp_alerts:
          - exp_labels: {severity: critical, cluster: us, namespace: a, ottla_cluster: b}
            exp_annotations:
              summary: KafkaCluster a/b has no active controller
              description: >-
                The KRaft quorum has no leader, so topics cannot change and failed partition leaders are not replaced. Bring back a majority of the
                controllers.
              runbook_url: docs/operations/alerts.md#ottlanoactivecontroller

  - name: a rollout in which nothing moves, whatever the operator's pod; one that moves, and one that is held
    interval: 1m
    input_series:
      - {series: 'ottla_operator_rollout_nodes{namespace="a",cluster="stuck",ottla_cluster="stuck",pod="o"}', values: 3x10 2x20}
      - {series: 'ottla_operator_rollout_nodes{namespace="a",cluster="stuck",ottla_cluster="stuck",pod="p"}', values: _x31 2x60}
      - {series: 'ottla_operator_rollout{namespace="a",cluster="stuck",ottla_cluster="stuck",state="Held"}', values: 0x100}
      - {series: 'ottla_operator_rollout_nodes{namespace="a",cluster="moving",ottla_cluster="moving"}', values: 20x8 19x8 18x8 17x8 16x8 15x8 14x8 13x8 12x8}
      - {series: 'ottla_operator_rollout{namespace="a",cluster="moving",ottla_cluster="moving",state="Held"}', values: 0x100}
      - {series: 'ottla_operator_rollout_nodes{namespace="a",cluster="held",ottla_cluster="held"}', values: 3x100}
      - {series: 'ottla_operator_rollout{namespace="a",cluster="held",ottla_cluster="held",state="Held"}', values: 1x100}
    alert_rule_test:
      - {eval_time: 38m, alertname: OttlaRolloutStuck}
      - eval_time: 50m
        alertname: OttlaRolloutStuck
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cluster: stuck, ottla_cluster: stuck}
            exp_annotations:
              summary: The rolling restart of KafkaCluster a/stuck has made no progress for 30 minutes
              description: >-
                Nodes left to restart: 2. Fix the pod or partition that status.rollout of the KafkaCluster names.
              runbook_url: docs/operations/alerts.md#ottlarolloutstuck

  - name: nobody holds the Lease, and controllers that nobody reaches
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 0x20}
      - {series: 'ottla_operator_metadata_confirmed_timestamp_seconds{namespace="a",cluster="b",ottla_cluster="b"}', values: 0x20}
    alert_rule_test:
      - eval_time: 6m
        alertname: OttlaOperatorAway
        exp_alerts:
          - exp_labels: {severity: critical}
            exp_annotations:
              summary: The Ottla operator is down or is not being scraped
              description: >-
                No operator instance reports holding the leader Lease. Brokers keep running, but changes are not applied and node drains block. Check
                the operator's pods and logs.
              runbook_url: docs/operations/alerts.md#ottlaoperatoraway
      - eval_time: 6m
        alertname: OttlaControllersUnreachable
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cluster: b, ottla_cluster: b}
            exp_annotations:
              summary: The operator cannot reach the controllers of KafkaCluster a/b
              description: >-
                Rolling restarts and scaling are blocked. Check that a majority of the controllers is running, and that the operator can reach their
                port 9090.
              runbook_url: docs/operations/alerts.md#ottlacontrollersunreachable

  - name: partitions, disks and controllers in need
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x400}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="Degraded"}', values: 1x400}
      - {series: 'ottla_operator_condition{namespace="a",cluster="b",ottla_cluster="b",condition="VolumesReady"}', values: 0x400}
      - {series: 'kafka_controller_kafkacontroller_activecontrollercount{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 0x400}
      - {series: 'kafka_controller_kafkacontroller_offlinepartitionscount{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 1x400}
      - {series: 'kafka_server_replicamanager_underminisrpartitioncount{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 1x400}
      - {series: 'kafka_server_replicamanager_underreplicatedpartitions{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 1x400}
      - {series: 'kafka_log_logmanager_offlinelogdirectorycount{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 1x400}
      - {series: 'ottla_log_failed_reads_total{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",topic="t",partition="0"}', values: 1x400}
      - {series: 'ottla_disk_stalled{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",logDirectory="/full"}', values: 1x400}
      - {series: 'ottla_disk_stalled{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",logDirectory="/d"}', values: 0x400}
      - {series: 'ottla_disk_full{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",logDirectory="/full"}', values: 1x400}
      - {series: 'ottla_disk_full{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",logDirectory="/d"}', values: 0x400}
      - {series: 'ottla_disk_available_bytes{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",logDirectory="/d"}', values: 9e9-1e7x400}
      - {series: 'ottla_disk_reserve_bytes{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",logDirectory="/d"}', values: 1e8x400}
    promql_expr_test:
      - expr: count by (alertname) (ALERTS{alertstate="firing"})
        eval_time: 3h
        exp_samples:
          - {labels: '{alertname="OttlaClusterDegraded"}', value: 1}
          - {labels: '{alertname="OttlaClusterIncomplete"}', value: 1}
          - {labels: '{alertname="OttlaDiskFilling"}', value: 1}
          - {labels: '{alertname="OttlaDiskFull"}', value: 1}
          - {labels: '{alertname="OttlaDiskStalled"}', value: 1}
          - {labels: '{alertname="OttlaLogDirectoryOffline"}', value: 1}
          - {labels: '{alertname="OttlaLogUnreadable"}', value: 1}
          - {labels: '{alertname="OttlaNoActiveController"}', value: 1}
          - {labels: '{alertname="OttlaPartitionsOffline"}', value: 1}
          - {labels: '{alertname="OttlaPartitionsOutOfSync"}', value: 1}
          - {labels: '{alertname="OttlaPartitionsUnderMinIsr"}', value: 1}

  - name: a group that does not move; others that keep up, have left, or read what is idle
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      # Led by b-0, then by b-1.
      - {series: 'kafka_topic_partition_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",topic="t",partition="0"}', values: 0+60000x30 stale}
      - {series: 'kafka_topic_partition_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-1",topic="t",partition="0"}', values: _x30 1800000+60000x170}
      - {series: 'kafka_topic_partition_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-1",topic="idle",partition="0"}', values: 7x200}
      - {series: 'kafka_consumergroup_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-2",consumergroup="well",topic="t",partition="0"}', values: 0 0+60000x200}
      - {series: 'kafka_consumergroup_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-2",consumergroup="well",topic="idle",partition="0"}', values: 6x200}
      # Scraped a moment later than the partition.
      - {series: 'kafka_consumergroup_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-2",consumergroup="ahead",topic="t",partition="0"}', values: 60000+60000x200}
      - {series: 'kafka_consumergroup_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",consumergroup="stuck",topic="t",partition="0"}', values: 600x200}
      - {series: 'kafka_consumergroup_current_offset{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",consumergroup="left",topic="t",partition="0"}', values: 600x200}
      - {series: 'kafka_consumergroup_members{namespace="a",cluster="b",ottla_cluster="b",pod="b-2",consumergroup="well"}', values: 1x200}
      - {series: 'kafka_consumergroup_members{namespace="a",cluster="b",ottla_cluster="b",pod="b-2",consumergroup="ahead"}', values: 1x200}
      - {series: 'kafka_consumergroup_members{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",consumergroup="stuck"}', values: 2x200}
      - {series: 'kafka_consumergroup_members{namespace="a",cluster="b",ottla_cluster="b",pod="b-0",consumergroup="left"}', values: 0x200}
    alert_rule_test:
      - eval_time: 60m
        alertname: OttlaConsumerGroupLags
        exp_alerts:
          - exp_labels: {severity: warning, namespace: a, cluster: b, ottla_cluster: b, consumergroup: stuck, topic: t}
            exp_annotations:
              summary: Consumer group stuck in KafkaCluster a/b is more than 5 minutes behind on topic t
              description: >-
                Its consumers have stopped, keep failing or are too slow. Check the application, and run kafka-consumer-groups --describe for the group.
              runbook_url: docs/operations/alerts.md#ottlaconsumergrouplags
    promql_expr_test:
      - expr: sum by (consumergroup) (kafka_consumergroup_lag{topic="t"})
        eval_time: 60m
        exp_samples:
          - {labels: '{consumergroup="well"}', value: 60000}
          - {labels: '{consumergroup="ahead"}', value: 0}
          - {labels: '{consumergroup="stuck"}', value: 3599400}
          - {labels: '{consumergroup="left"}', value: 3599400}

  - name: an open listener, and a certificate that ends
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_listener_open{listener="open"}', values: 1x200}
      - {series: 'ottla_operator_listener_open{listener="closed"}', values: 0x200}
      - {series: 'ottla_certificate_expiry_seconds{listener="SOON"}', values: 86400x200}
      - {series: 'ottla_certificate_expiry_seconds{listener="LATE"}', values: 8640000x200}
    promql_expr_test:
      - expr: count by (alertname, listener) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="OttlaListenerOpen",listener="open"}', value: 1}
          - {labels: '{alertname="OttlaCertificateEnding",listener="SOON"}', value: 1}

  - name: a CA that expires soon, and a certificate that was renewed
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_certificate_expiry_timestamp_seconds{kind="cluster-ca",name="b-admin-ca"}', values: 864000x200}
      - {series: 'ottla_operator_certificate_expiry_timestamp_seconds{kind="node",name="b-main-0-admin"}', values: 2592000x200}
    promql_expr_test:
      - expr: count by (alertname, kind) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: [{labels: '{alertname="OttlaCertificateNotRenewed",kind="cluster-ca"}', value: 1}]

  - name: a long pause of reconciliation fires only its own alert, and a short one none
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{ottla_cluster="b",condition="ReconciliationPaused"}', values: 1x200}
      - {series: 'ottla_operator_condition{ottla_cluster="b",condition="Ready"}', values: 0x200}
      - {series: 'ottla_operator_condition{ottla_cluster="b",condition="Progressing"}', values: 0x200}
      - {series: 'ottla_operator_condition{ottla_cluster="b",condition="Degraded"}', values: 0x200}
      - {series: 'ottla_operator_condition{ottla_cluster="c",condition="ReconciliationPaused"}', values: _x90 1x110}
    promql_expr_test:
      - expr: count by (alertname, ottla_cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: [{labels: '{alertname="OttlaReconciliationPaused",ottla_cluster="b"}', value: 1}]

  - name: Kafka Connect workers that are degraded, do not start, are stopped or are restarting
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_connect_condition{connect="degraded",condition="Ready"}', values: 1x200}
      - {series: 'ottla_operator_connect_condition{connect="degraded",condition="Progressing"}', values: 0x200}
      - {series: 'ottla_operator_connect_condition{connect="degraded",condition="Degraded"}', values: 1x200}
      - {series: 'ottla_operator_connect_condition{connect="starting",condition="Ready"}', values: 0x200}
      - {series: 'ottla_operator_connect_condition{connect="starting",condition="Progressing"}', values: 1x200}
      - {series: 'ottla_operator_connect_condition{connect="starting",condition="Degraded"}', values: 0x200}
      - {series: 'ottla_operator_connect_condition{connect="stopped",condition="Ready"}', values: 0x200}
      - {series: 'ottla_operator_connect_condition{connect="stopped",condition="Progressing"}', values: 0x200}
      - {series: 'ottla_operator_connect_condition{connect="stopped",condition="Degraded"}', values: 0x200}
      - {series: 'ottla_operator_connect_condition{connect="restarting",condition="Ready"}', values: 1x200}
      - {series: 'ottla_operator_connect_condition{connect="restarting",condition="Progressing"}', values: 1x200}
      - {series: 'ottla_operator_connect_condition{connect="restarting",condition="Degraded"}', values: 0x200}
    promql_expr_test:
      - expr: count by (alertname, connect) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="OttlaConnectUnhealthy",connect="degraded"}', value: 1}
          - {labels: '{alertname="OttlaConnectUnhealthy",connect="starting"}', value: 1}

  - name: connectors that fail after each restart, have no tasks, or have recovered
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_connector_condition{connector="failing",condition="Ready"}', values: 0x5 1 0x5 1 0x20}
      - {series: 'ottla_operator_connector_condition{connector="failing",condition="Progressing"}', values: 0x200}
      - {series: 'ottla_operator_connector_condition{connector="failing",condition="Degraded"}', values: 1x5 0 1x5 0 1x20}
      - {series: 'ottla_operator_connector_condition{connector="idle",condition="Ready"}', values: 0x200}
      - {series: 'ottla_operator_connector_condition{connector="idle",condition="Progressing"}', values: 1x200}
      - {series: 'ottla_operator_connector_condition{connector="idle",condition="Degraded"}', values: 0x200}
      - {series: 'ottla_operator_connector_condition{connector="recovered",condition="Ready"}', values: 0x3 1x200}
      - {series: 'ottla_operator_connector_condition{connector="recovered",condition="Progressing"}', values: 0x200}
      - {series: 'ottla_operator_connector_condition{connector="recovered",condition="Degraded"}', values: 1x3 0x200}
    promql_expr_test:
      - expr: count by (alertname, connector) (ALERTS{alertstate="firing"})
        eval_time: 15m
        exp_samples:
          - {labels: '{alertname="OttlaConnectorUnhealthy",connector="failing"}', value: 1}
          - {labels: '{alertname="OttlaConnectorUnhealthy",connector="idle"}', value: 1}

  - name: a connector that is restarted every five minutes, and one that was restarted three times
    interval: 5m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x40}
      - {series: 'ottla_operator_connector_restarts_total{connector="often"}', values: 0+1x40}
      - {series: 'ottla_operator_connector_restarts_total{connector="rarely"}', values: 0+1x3 3x40}
    promql_expr_test:
      - expr: count by (alertname, connector) (ALERTS{alertstate="firing"})
        eval_time: 1h
        exp_samples: [{labels: '{alertname="OttlaConnectorKeepsFailing",connector="often"}', value: 1}]

  - name: topics with one replica
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x200}
      - {series: 'ottla_operator_condition{ottla_cluster="b",condition="TopicsReplicated"}', values: 0x200}
      - {series: 'ottla_operator_condition{ottla_cluster="c",condition="TopicsReplicated"}', values: 1x200}
    promql_expr_test:
      - expr: count by (alertname, ottla_cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples: [{labels: '{alertname="OttlaTopicsNotReplicated",ottla_cluster="b"}', value: 1}]

  - name: a transaction that hangs in two replicas, until it is aborted
    interval: 1m
    input_series:
      - {series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{namespace="a",cluster="b",ottla_cluster="b",pod="b-0"}', values: 0x9 1x9 0x9}
      - {series: 'kafka_server_replicamanager_partitionswithlatetransactionscount{namespace="a",cluster="b",ottla_cluster="b",pod="b-1"}', values: 0x9 1x9 0x9}
    alert_rule_test:
      - {eval_time: 11m, alertname: OttlaTransactionHangs}
      - eval_time: 13m
        alertname: OttlaTransactionHangs
        exp_alerts:
          - exp_labels: {severity: critical, namespace: a, cluster: b, ottla_cluster: b}
            exp_annotations:
              summary: A hanging transaction blocks read_committed consumers in KafkaCluster a/b
              description: >-
                Run kubectl ottla abort-hanging to find and abort it. Without the plugin, use kafka-transactions find-hanging and kafka-transactions
                abort.
              runbook_url: docs/operations/alerts.md#ottlatransactionhangs
      - {eval_time: 21m, alertname: OttlaTransactionHangs}

  - name: lasting problems of tiered storage fire, but a restart, a steady lag and a single error do not
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x120}
      - {series: 'ottla_remote_store_reachable{ottla_cluster="down",pod="0"}', values: 0x120}
      - {series: 'ottla_remote_store_reachable{ottla_cluster="down",pod="1"}', values: 1x120}
      - {series: 'ottla_remote_store_reachable{ottla_cluster="fine"}', values: 1x115 0x4}
      - {series: 'ottla_remote_store_fenced{ottla_cluster="copy"}', values: 1x120}
      - {series: 'ottla_remote_store_fenced{ottla_cluster="fine"}', values: 0x120}
      - {series: 'ottla_remote_store_proven{ottla_cluster="unshared"}', values: 0x120}
      - {series: 'ottla_remote_store_proven{ottla_cluster="fine"}', values: 1x109 0x10}
      - {series: 'ottla_remote_follower_blocked_bytes{ottla_cluster="stuck"}', values: 500x120}
      - {series: 'ottla_remote_follower_blocked_bytes{ottla_cluster="fine"}', values: 0x109 500x10}
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{ottla_cluster="slow"}', values: 0+1x120}
      - {series: 'kafka_server_brokertopicmetrics_remotecopylagsegments{ottla_cluster="fine"}', values: 50x120}
      - {series: 'kafka_server_brokertopicmetrics_remotecopyerrors_total{ottla_cluster="damaged"}', values: 0x120}
      - {series: 'kafka_server_brokertopicmetrics_remotefetcherrors_total{ottla_cluster="damaged"}', values: 0+1x120}
      - {series: 'kafka_server_brokertopicmetrics_remotefetcherrors_total{ottla_cluster="fine"}', values: 0x117 1x2}
    promql_expr_test:
      - expr: count by (alertname, ottla_cluster) (ALERTS{alertstate="firing"})
        eval_time: 2h
        exp_samples:
          - {labels: '{alertname="OttlaStoreUnreachable",ottla_cluster="down"}', value: 1}
          - {labels: '{alertname="OttlaStoreFenced",ottla_cluster="copy"}', value: 1}
          - {labels: '{alertname="OttlaStoreNotProven",ottla_cluster="unshared"}', value: 1}
          - {labels: '{alertname="OttlaUploadsLag",ottla_cluster="slow"}', value: 1}
          - {labels: '{alertname="OttlaFollowerFreesNoDisk",ottla_cluster="stuck"}', value: 1}
          - {labels: '{alertname="OttlaStoreOperationsFail",ottla_cluster="damaged"}', value: 1}

  - name: lasting problems of backup and restore fire, but a short delay does not
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x40}
      - {series: 'ottla_operator_condition{ottla_cluster="fine",condition="BackupCurrent"}', values: 1x30 0x9}
      - {series: 'ottla_operator_condition{ottla_cluster="a",condition="BackupCurrent"}', values: 0x40}
      - {series: 'ottla_operator_condition{ottla_cluster="b",condition="DrillSucceeded"}', values: 0x40}
      - {series: 'ottla_operator_condition{ottla_cluster="c",condition="Restored"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, ottla_cluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="OttlaBackupNotCurrent",ottla_cluster="a"}', value: 1}
          - {labels: '{alertname="OttlaRestoreDrillFailed",ottla_cluster="b"}', value: 1}
          - {labels: '{alertname="OttlaRestoreIncomplete",ottla_cluster="c"}', value: 1}

  - name: a failing collection and a point in the future fire, but a passing failure and a small skew do not
    interval: 1m
    input_series:
      - {series: 'ottla_operator_leader{pod="o"}', values: 1x40}
      - {series: 'ottla_operator_condition{ottla_cluster="fine",condition="BackupHealthy"}', values: 1x20 0x19}
      - {series: 'ottla_operator_condition{ottla_cluster="denied",condition="BackupHealthy"}', values: 0x40}
      - {series: 'ottla_backup_newest_point_timestamp_seconds{ottla_cluster="fine"}', values: 30+60x40}
      - {series: 'ottla_backup_newest_point_timestamp_seconds{ottla_cluster="ahead",pod="0"}', values: 2592000x40}
      - {series: 'ottla_backup_newest_point_timestamp_seconds{ottla_cluster="ahead",pod="1"}', values: 0x40}
    promql_expr_test:
      - expr: count by (alertname, ottla_cluster) (ALERTS{alertstate="firing"})
        eval_time: 40m
        exp_samples:
          - {labels: '{alertname="OttlaBackupUnhealthy",ottla_cluster="denied"}', value: 1}
          - {labels: '{alertname="OttlaRestorePointInFuture",ottla_cluster="ahead"}', value: 1}

  - name: an unclean election fires one alert, which a restart or a gap in the scrapes does not repeat
    interval: 1m
    input_series:
      - {series: 'kafka_controller_controllerstats_uncleanleaderelections_total{namespace="a",ottla_cluster="b",pod="b-0"}', values: 0x59 1x39 0x100}
      - {series: 'ottla_node_start_timestamp_seconds{namespace="a",ottla_cluster="b",pod="b-0"}', values: 0x99 6000x100}
      - {series: 'kafka_controller_controllerstats_uncleanleaderelections_total{namespace="a",ottla_cluster="b",pod="b-1"}', values: 0x59 1x39 _x60 1x40}
      - {series: 'ottla_node_start_timestamp_seconds{namespace="a",ottla_cluster="b",pod="b-1"}', values: 0x99 _x60 0x40}
    alert_rule_test:
      - {eval_time: 10m, alertname: OttlaUncleanLeaderElection}
      - {eval_time: 59m, alertname: OttlaUncleanLeaderElection}
      - eval_time: 61m
        alertname: OttlaUncleanLeaderElection
        exp_alerts: &unclean
          - exp_labels: {severity: critical, namespace: a, ottla_cluster: b}
            exp_annotations:
              summary: KafkaCluster a/b had an unclean leader election
              description: Acknowledged records may be lost. Find out which brokers failed, and check the topics that they led.
              runbook_url: docs/operations/alerts.md#ottlauncleanleaderelection
      - {eval_time: 91m, alertname: OttlaUncleanLeaderElection}
      - {eval_time: 105m, alertname: OttlaUncleanLeaderElection}
      - {eval_time: 165m, alertname: OttlaUncleanLeaderElection}

  - name: an unclean election before a controller's first scrape
    interval: 1m
    input_series:
      - {series: 'kafka_controller_controllerstats_uncleanleaderelections_total{namespace="a",ottla_cluster="b",pod="b-0"}', values: _x60 3x60}
      - {series: 'ottla_node_start_timestamp_seconds{namespace="a",ottla_cluster="b",pod="b-0"}', values: _x60 3590x60}
    alert_rule_test:
      - {eval_time: 61m, alertname: OttlaUncleanLeaderElection, exp_alerts: *unclean}
      - {eval_time: 91m, alertname: OttlaUncleanLeaderElection}
