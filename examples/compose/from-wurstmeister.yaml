# A Compose file for the wurstmeister/kafka image. The image has changed, and the zookeeper service was removed. Existing records are not migrated.
services:
  kafka:
    image: ottla-dev:0.4.0 # was wurstmeister/kafka
    ports: ["127.0.0.1:9092:9092"]
    volumes: [data:/kafka]
    environment:
      KAFKA_ADVERTISED_HOST_NAME: 127.0.0.1
      KAFKA_ZOOKEEPER_CONNECT: zookeeper:2181
      KAFKA_CREATE_TOPICS: orders:3:1,prices:1:1:compact
volumes:
  data:
