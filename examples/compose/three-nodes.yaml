# Three nodes that tolerate the failure of any one.
# Clients on the host connect to localhost:9092, 9094 or 9096. Other services in this file connect to kafka-1:29092.
x-node: &node
  image: ottla-broker:0.4.0
  healthcheck:
    test: [CMD, kafka-cluster, cluster-id, --bootstrap-server, "localhost:9092"]
    interval: 2s
x-settings: &settings
  CLUSTER_ID: c2l4dGVlbiBieXRlcyBpZA # generate your own with `ottla-broker random-uuid`
  KAFKA_PROCESS_ROLES: broker,controller
  KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka-1:9093,2@kafka-2:9093,3@kafka-3:9093
  KAFKA_LISTENERS: HOST://:9092,SERVICES://:29092,CONTROLLER://:9093
  KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT,CONTROLLER:PLAINTEXT
  KAFKA_INTER_BROKER_LISTENER_NAME: SERVICES
  KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
  KAFKA_LOG_DIRS: /data/data
  KAFKA_DEFAULT_REPLICATION_FACTOR: 3
  KAFKA_MIN_INSYNC_REPLICAS: 2
  KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
services:
  kafka-1:
    <<: *node
    ports: ["127.0.0.1:9092:9092"]
    volumes: [data-1:/data]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 1
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,SERVICES://kafka-1:29092
  kafka-2:
    <<: *node
    ports: ["127.0.0.1:9094:9092"]
    volumes: [data-2:/data]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 2
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9094,SERVICES://kafka-2:29092
  kafka-3:
    <<: *node
    ports: ["127.0.0.1:9096:9092"]
    volumes: [data-3:/data]
    environment:
      <<: *settings
      KAFKA_NODE_ID: 3
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9096,SERVICES://kafka-3:29092
volumes:
  data-1:
  data-2:
  data-3:
