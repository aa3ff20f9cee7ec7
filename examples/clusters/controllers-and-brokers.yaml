# Three dedicated controllers and three brokers. Client load does not affect the controllers, and each pool scales separately.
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
  # Rack awareness: each broker uses the zone of its Kubernetes node as its rack.
  rack:
    topologyKey: topology.kubernetes.io/zone
  listeners:
    - name: internal
      port: 9092
      type: internal
      tls: true
      authentication: {type: scram-sha-512}
  authorization: {type: simple}
  # A new cluster enforces these settings from the start. A running cluster enforces each one once it would reject no client.
  security: {target: closed}
