# Three nodes, each broker and controller at once, reached from inside the Kubernetes cluster and, over node ports, from outside. One of them may
# be lost without a loss of data or service. clusters/ has one node alone, and controllers apart from brokers.
# Clients need the Secret of a user: kafka-user.yaml.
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
        # The claims stay when the cluster is deleted; applied again, the same nodes take them up.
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
  # A new cluster begins closed. One that ran open before closes once that would refuse none of its clients.
  security: {target: closed}
  config:
    auto.create.topics.enable: false
    log.retention.hours: 72
  # Deleting more than 10 KafkaTopics at once keeps their topics until you confirm it.
  topicDeletion: {maxUnconfirmed: 10}
