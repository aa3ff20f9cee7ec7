# An application that reads and writes the topic. The Secret `app` has all that it needs: docs/operations/users.md.
apiVersion: ottla.dev/v1alpha1
kind: KafkaUser
metadata:
  name: app
spec:
  cluster: demo
  authentication: {type: scram-sha-512}
  authorization:
    type: simple
    acls:
      - resource: {type: topic, name: orders}
        operations: [Read, Write]
      - resource: {type: group, name: app, patternType: prefix}
        operations: [Read]
