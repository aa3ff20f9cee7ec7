# A secured cluster with TLS and ACLs. Clients authenticate with certificates (mutual TLS) inside Kubernetes, and with SCRAM passwords from outside.
# To connect, see docs/operations/security.md.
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
    # The KafkaUser `admin` bypasses ACLs. Its principal is the subject of its certificate.
    superUsers: [CN=admin]
---
# An administrator. The Secret `admin` has a client.properties for Kafka's command line tools.
apiVersion: ottla.dev/v1alpha1
kind: KafkaUser
metadata:
  name: admin
spec:
  cluster: closed
  authentication: {type: tls}
---
# An external application that reads and writes one topic. Its credentials are in the Secret `shop`.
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
