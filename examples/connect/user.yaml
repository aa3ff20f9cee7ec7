# The user of the workers and of their connectors. It cannot create topics.
apiVersion: ottla.dev/v1alpha1
kind: KafkaUser
metadata:
  name: connect
spec:
  cluster: demo
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      # The workers. DescribeConfigs lets them check that their topics are compacted.
      - resource: {type: group, name: connect}
        operations: [Read]
      - resource: {type: topic, name: connect-configs}
        operations: [Read, Write, DescribeConfigs]
      - resource: {type: topic, name: connect-offsets}
        operations: [Read, Write, DescribeConfigs]
      - resource: {type: topic, name: connect-status}
        operations: [Read, Write, DescribeConfigs]
      # The connector lines-source.
      - resource: {type: topic, name: lines}
        operations: [Write]
      # The connector lines-sink. A sink's consumer group is connect-NAME.
      - resource: {type: topic, name: lines}
        operations: [Read]
      - resource: {type: group, name: connect-lines-sink}
        operations: [Read]
