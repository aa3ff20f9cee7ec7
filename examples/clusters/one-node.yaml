# A single combined broker and controller for development. Nothing is replicated, so losing its volume loses all data.
# It has no TLS, authentication or ACLs: any client that reaches the port has full access.
apiVersion: ottla.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: single
spec:
  nodePools:
    - name: main
      roles: [broker, controller]
      replicas: 1
      storage:
        deletionPolicy: Delete
        volumes:
          - id: 0
            size: 5Gi
  listeners:
    - name: internal
      port: 9092
      type: internal
