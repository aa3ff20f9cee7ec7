# The cluster of `make up`: as examples/kafka-cluster.yaml, but unauthenticated, with the node ports that kind/cluster.yaml maps to this machine.
apiVersion: ottla.dev/v1alpha1
kind: KafkaCluster
metadata:
  name: demo
spec:
  nodePools:
    - name: main
      roles: [broker, controller]
      replicas: 3
      storage:
        deletionPolicy: Delete
        volumes:
          - id: 0
            size: 5Gi
  listeners:
    - name: internal
      port: 9092
      type: internal
      authentication: {type: none}
    - name: external
      port: 9094
      type: nodeport
      tls: false
      authentication: {type: none}
      nodePort: 32092
      advertised:
        - {node: 0, host: 127.0.0.1, nodePort: 32093}
        - {node: 1, host: 127.0.0.1, nodePort: 32094}
        - {node: 2, host: 127.0.0.1, nodePort: 32095}
