# Three controllers and three brokers: what clients do to the brokers leaves the metadata alone, and either can grow without the other.
apiVersion: ottla.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: apart
spec:
  nodePools:
    - name: quorum
      roles: [controller]
      replicas: 3
      storage:
        deletionPolicy: Retain
        volumes:
          - id: 0
            size: 2Gi
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
    - name: main
      roles: [broker]
      replicas: 3
      storage:
        deletionPolicy: Retain
        volumes:
          - id: 0
            size: 20Gi
      resources:
        requests: {cpu: 100m, memory: 128Mi}
        limits: {memory: 512Mi}
  # Each broker tells its machine's zone as its rack (Kubernetes 1.35; no permission needed).
  rack:
    topologyKey: topology.kubernetes.io/zone
  listeners:
    - name: internal
      port: 9092
      type: internal
      tls: true
      authentication: {type: scram-sha-512}
  authorization: {type: simple}
  # A new cluster begins closed. One that ran open before closes once that would refuse none of its clients.
  security: {target: closed}
  # Deleting more than 10 KafkaTopics at once keeps their topics until you confirm it.
  topicDeletion: {maxUnconfirmed: 10}
