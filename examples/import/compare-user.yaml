# The user with which `backup compare` reads the restored cluster's offsets. It cannot read records.
apiVersion: ottla.dev/v1alpha1
kind: KafkaUser
metadata:
  name: import-compare
spec:
  cluster: demo
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - resource: {type: cluster}
        operations: [Describe]
      - resource: {type: topic, name: "*"}
        operations: [Describe]
      - resource: {type: group, name: "*"}
        operations: [Describe]
