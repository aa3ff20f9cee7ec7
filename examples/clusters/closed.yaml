# Clients say who they are, and may do what they were allowed to: with a password from outside, with a certificate from inside. Everything is
# encrypted. docs/operations/security.md says how to connect.
apiVersion: ottla.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: closed
spec:
  nodePools:
    - name: main
      roles: [broker, controller]
      replicas: 3
      storage:
        deletionPolicy: Retain
        volumes:
          - id: 0
            size: 5Gi
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {memory: 512Mi}
  listeners:
    - name: internal
      port: 9092
      type: internal
      tls: true
      authentication: {type: tls}
    - name: external
      port: 9094
      type: loadbalancer
      tls: true
      authentication: {type: scram-sha-512}
  authorization:
    type: simple
    # May do everything: the KafkaUser admin, who has a certificate.
    superUsers: [CN=admin]
  # Deleting more than 10 KafkaTopics at once keeps their topics until you confirm it.
  topicDeletion: {maxUnconfirmed: 10}
---
# Its Secret `admin` has client.properties for Kafka's own tools.
apiVersion: ottla.dev/v1alpha1
kind: KafkaUser
metadata:
  name: admin
spec:
  cluster: closed
  authentication: {type: tls}
---
# An application outside that reads and writes one topic. What it needs is in the Secret `shop`.
apiVersion: ottla.dev/v1alpha1
kind: KafkaUser
metadata:
  name: shop
spec:
  cluster: closed
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: orders}
        operations: [Read, Write]
      - resource: {type: group, name: shop, patternType: prefix}
        operations: [Read]
