# A Kafka Connect worker for the cluster in ../kafka-cluster.yaml, and two connectors that copy a file through a topic to the worker's log.
# See docs/operations/kafka-connect.md.
apiVersion: ottla.dev/v1alpha1
kind: KafkaConnect
metadata:
  name: files
spec:
  cluster: demo
  image: apache/kafka:4.4.0
  config:
    # Apache's image has the file connectors, but does not load them by default.
    plugin.path: /opt/kafka/libs/connect-file-4.4.0.jar
    value.converter: org.apache.kafka.connect.storage.StringConverter
  pods:
    volumes:
      - name: input
        mountPath: /mnt/input
        configMap: {name: files-input}
---
apiVersion: v1
kind: ConfigMap
metadata:
  name: files-input
data:
  lines.txt: |
    line 1
    line 2
    line 3
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaTopic
metadata:
  name: lines
spec:
  cluster: demo
  partitions: 1
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaConnector
metadata:
  name: lines-source
spec:
  connect: files
  class: org.apache.kafka.connect.file.FileStreamSourceConnector
  writes: [lines]
  config:
    file: /mnt/input/lines.txt
    topic: lines
---
apiVersion: ottla.dev/v1alpha1
kind: KafkaConnector
metadata:
  name: lines-sink
spec:
  connect: files
  class: org.apache.kafka.connect.file.FileStreamSinkConnector
  config:
    topics: lines
