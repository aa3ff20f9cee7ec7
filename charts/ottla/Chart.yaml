apiVersion: v2
name: ottla
description: The Ottla operator, which runs Kafka brokers on Kubernetes
type: application
version: 0.4.0
appVersion: 0.4.0
# The CRDs use CEL validation rules and selectable fields.
kubeVersion: ">=1.31.0-0"
keywords: [kafka, operator, streaming]
annotations:
  artifacthub.io/category: streaming-messaging
  artifacthub.io/license: Apache-2.0
  artifacthub.io/operator: "true"
  artifacthub.io/operatorCapabilities: Seamless Upgrades
  artifacthub.io/prerelease: "true"
  artifacthub.io/crds: |
    - {kind: KafkaCluster, version: v1alpha1, name: kafkaclusters.ottla.dev, displayName: Kafka cluster, description: Brokers and controllers with their listeners and volumes}
    - {kind: KafkaTopic, version: v1alpha1, name: kafkatopics.ottla.dev, displayName: Kafka topic, description: A topic of a cluster}
    - {kind: KafkaUser, version: v1alpha1, name: kafkausers.ottla.dev, displayName: Kafka user, description: A user with its credentials and ACLs}
    - {kind: KafkaObjectStore, version: v1alpha1, name: kafkaobjectstores.ottla.dev, displayName: Object store, description: A bucket for tiered storage}
    - {kind: KafkaTenant, version: v1alpha1, name: kafkatenants.ottla.dev, displayName: Tenant, description: Lets other namespaces create topics and users}
    - {kind: KafkaConnect, version: v1alpha1, name: kafkaconnects.ottla.dev, displayName: Kafka Connect, description: Kafka Connect workers with their plugins}
    - {kind: KafkaConnector, version: v1alpha1, name: kafkaconnectors.ottla.dev, displayName: Kafka connector, description: A connector that runs on Kafka Connect workers}
