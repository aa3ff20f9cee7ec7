# One node for development: broker and controller at once. Its loss is the loss of everything on its disk.
# It is open: whoever reaches the port may do everything.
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
  # Deleting more than 10 KafkaTopics at once keeps their topics until you confirm it.
  topicDeletion: {maxUnconfirmed: 10}
