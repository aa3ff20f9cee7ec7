# A Compose file for the confluentinc/cp-kafka image. Only the image has changed.
services:
  kafka:
    image: ottla-dev:0.4.0 # was confluentinc/cp-kafka
    ports: ["127.0.0.1:9092:9092"]
    volumes: [data:/var/lib/kafka/data]
    environment:
      CLUSTER_ID: MkU3OEVBNTcwNTJENDM2Qk
      KAFKA_NODE_ID: 1
      KAFKA_PROCESS_ROLES: broker,controller
      KAFKA_CONTROLLER_QUORUM_VOTERS: 1@kafka:29093
      KAFKA_CONTROLLER_LISTENER_NAMES: CONTROLLER
      KAFKA_LISTENERS: PLAINTEXT://kafka:29092,PLAINTEXT_HOST://0.0.0.0:9092,CONTROLLER://kafka:29093
      KAFKA_ADVERTISED_LISTENERS: PLAINTEXT://kafka:29092,PLAINTEXT_HOST://localhost:9092
      KAFKA_LISTENER_SECURITY_PROTOCOL_MAP: PLAINTEXT:PLAINTEXT,PLAINTEXT_HOST:PLAINTEXT,CONTROLLER:PLAINTEXT
      KAFKA_OFFSETS_TOPIC_REPLICATION_FACTOR: 1
      KAFKA_JMX_PORT: 9101
      KAFKA_HEAP_OPTS: -Xmx1G
    healthcheck:
      test: nc -z localhost 9092 && kafka-topics --bootstrap-server kafka:29092 --list
      interval: 1s
volumes:
  data:
