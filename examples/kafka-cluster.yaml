# Three combined broker and controller nodes with TLS, SCRAM and ACLs. The cluster survives the loss of one node without downtime or data loss.
# Clients connect from inside Kubernetes, or from outside through NodePorts, with the Secret of a KafkaUser: see kafka-user.yaml.
# clusters/ has examples with a single node, with dedicated controllers and with mutual TLS.
apiVersion: ottla.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: demo
spec:
  nodePools:
    - name: main
      roles: [broker, controller]
      replicas: 3
      storage:
        # Keep the PVCs when the KafkaCluster is deleted. A new KafkaCluster with the same name reuses them.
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
      authentication: {type: scram-sha-512}
    - name: external
      port: 9094
      type: nodeport
      tls: true
      authentication: {type: scram-sha-512}
  authorization: {type: simple}
  # A new cluster enforces these settings from the start. A running cluster enforces each one once it would reject no client.
  security: {target: closed}
  config:
    auto.create.topics.enable: false
    log.retention.hours: 72
