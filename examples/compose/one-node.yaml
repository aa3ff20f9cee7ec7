# A single node. Clients on the host connect to localhost:9092. Other services in this file connect to kafka:29092.
services:
  kafka:
    image: ottla-broker:0.4.0
    ports: ["127.0.0.1:9092:9092"]
    volumes: [data:/data]
    environment:
      KAFKA_LISTENERS: HOST://:9092,SERVICES://:29092
      KAFKA_ADVERTISED_LISTENERS: HOST://localhost:9092,SERVICES://kafka:29092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: HOST:PLAINTEXT,SERVICES:PLAINTEXT
      KAFKA_INTER_BROKER_LISTENER_NAME: SERVICES
      KAFKA_GROUP_INITIAL_REBALANCE_DELAY_MS: 0
    healthcheck:
      test: [CMD, kafka-cluster, cluster-id, --bootstrap-server, "localhost:9092"]
      interval: 2s
volumes:
  data:
