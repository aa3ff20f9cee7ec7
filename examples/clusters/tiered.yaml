# A secured cluster that moves old records to Amazon S3. First create the bucket, and a Secret with its credentials:
#   kubectl create secret generic s3-keys --from-file=access-key-id --from-file=secret-access-key
# For other clouds and workload identity, see docs/operations/object-stores.md.
apiVersion: ottla.dev/v1alpha1
kind: KafkaObjectStore
metadata:
  name: main
spec:
  s3: {bucket: my-bucket, region: eu-west-1}
  prefix: kafka
  credentials: {secret: s3-keys}
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: tiered
spec:
  tieredStorage: {store: main}
  nodePools:
    - name: main
      roles: [broker, controller]
      replicas: 3
      storage:
        deletionPolicy: Retain
        volumes:
          - id: 0
            size: 20Gi
      resources:
        requests: {cpu: 100m, memory: 256Mi}
        limits: {memory: 768Mi}
  listeners:
    - name: internal
      port: 9092
      type: internal
      tls: true
      authentication: {type: scram-sha-512}
  authorization: {type: simple}
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: events
spec:
  cluster: tiered
  partitions: 3
  config:
    remote.storage.enable: true
    segment.bytes: 134217728 # only closed segments are uploaded
    segment.ms: 3600000 # also closes the segments of a quiet partition
    local.retention.ms: 3600000 # so one to two hours stay on the brokers
    retention.ms: 31536000000 # one year in total
