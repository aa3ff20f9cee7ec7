# MirrorMaker 2 copies the topic `orders` from another cluster to `old.orders` in the cluster of ../kafka-cluster.yaml,
# and translates the offsets of the group `billing`. See docs/operations/kafka-connect.md.
apiVersion: ottla.dev/v1alpha1
kind: KafkaConnect
metadata:
  name: mirror
spec:
  cluster: demo
  config:
    key.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    value.converter: org.apache.kafka.connect.converters.ByteArrayConverter
    header.converter: org.apache.kafka.connect.converters.ByteArrayConverter
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaConnector
metadata:
  name: old-topics
spec:
  connect: mirror
  class: org.apache.kafka.connect.mirror.MirrorSourceConnector
  writes: ["old.*"]
  acls:
    # MirrorMaker creates the copies, and keeps their partitions and configuration in step.
    - resource: {type: topic, name: old., patternType: prefix}
      operations: [Create, Alter, AlterConfigs]
    - resource: {type: topic, name: mm2-offset-syncs.old.internal}
      operations: [Create, Write]
  config:
    # Both connectors need the same values in this block.
    source.cluster.alias: old
    source.cluster.bootstrap.servers: old-kafka:9092
    target.cluster.alias: demo
    target.cluster.bootstrap.servers: ${dir:/mnt/user:bootstrap.servers}
    target.cluster.security.protocol: SASL_SSL
    target.cluster.sasl.mechanism: SCRAM-SHA-512
    target.cluster.sasl.jaas.config: ${dir:/mnt/user:sasl.jaas.config}
    target.cluster.ssl.truststore.type: PEM
    target.cluster.ssl.truststore.location: /mnt/user/cluster-ca.crt
    topics: orders
    offset-syncs.topic.location: target

    # Otherwise, the records of aborted transactions arrive as valid ones.
    source.consumer.isolation.level: read_committed
    replication.factor: -1
    offset-syncs.topic.replication.factor: -1
    offset.lag.max: 0
    refresh.topics.interval.seconds: 60
    sync.topic.acls.enabled: false
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaConnector
metadata:
  name: old-groups
spec:
  connect: mirror
  class: org.apache.kafka.connect.mirror.MirrorCheckpointConnector
  writes: [old.checkpoints.internal]
  acls:
    # Committing a group's offsets needs Read on the group and its topics.
    - resource: {type: group, name: billing}
      operations: [Read]
    - resource: {type: topic, name: old., patternType: prefix}
      operations: [Create, Read]
    - resource: {type: topic, name: mm2-offset-syncs.old.internal}
      operations: [Read]
  config:
    source.cluster.alias: old
    source.cluster.bootstrap.servers: old-kafka:9092
    target.cluster.alias: demo
    target.cluster.bootstrap.servers: ${dir:/mnt/user:bootstrap.servers}
    target.cluster.security.protocol: SASL_SSL
    target.cluster.sasl.mechanism: SCRAM-SHA-512
    target.cluster.sasl.jaas.config: ${dir:/mnt/user:sasl.jaas.config}
    target.cluster.ssl.truststore.type: PEM
    target.cluster.ssl.truststore.location: /mnt/user/cluster-ca.crt
    topics: orders
    offset-syncs.topic.location: target

    groups: billing
    checkpoints.topic.replication.factor: -1
    emit.checkpoints.interval.seconds: 10
    refresh.groups.interval.seconds: 60
    sync.group.offsets.enabled: true
    sync.group.offsets.interval.seconds: 10
