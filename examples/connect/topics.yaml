# Kafka Connect's three internal topics, and the topic of the example connectors.
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: connect-configs
spec:
  cluster: demo
  partitions: 1 # Connect requires exactly one
  replicas: 3
  config: {cleanup.policy: compact}
  deletionPolicy: Retain
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: connect-offsets
spec:
  cluster: demo
  partitions: 25
  replicas: 3
  config: {cleanup.policy: compact}
  deletionPolicy: Retain
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: connect-status
spec:
  cluster: demo
  partitions: 5
  replicas: 3
  config: {cleanup.policy: compact}
  deletionPolicy: Retain
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: lines
spec:
  cluster: demo
  partitions: 1
  replicas: 3
