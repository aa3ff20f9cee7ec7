apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: orders
spec:
  cluster: demo
  partitions: 3
  replicas: 3
  config:
    retention.ms: 86400000
    cleanup.policy: delete
  # If this resource creates the topic, deleting it deletes the records. `deletionPolicy: Retain` keeps them.
