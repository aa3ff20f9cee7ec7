# Backs up another Kafka cluster, so that a KafkaCluster can restore it with the same offsets. See docs/operations/import.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: import
data:
  bootstrap.servers: old-kafka:9092
  # The same bucket as in the KafkaObjectStore that the new cluster restores from.
  store.properties: |
    ottla.backup.store.storage.backend.class=s3
    ottla.backup.store.storage.s3.bucket.name=kafka
    ottla.backup.store.storage.s3.endpoint.url=http://minio:9000
    ottla.backup.store.storage.aws.access.key.id.file=/mnt/store/access-key-id
    ottla.backup.store.storage.aws.secret.access.key.file=/mnt/store/secret-access-key
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: import
spec:
  replicas: 1
  strategy: {type: Recreate} # a second agent would be fenced
  selector:
    matchLabels: {app: import}
  template:
    metadata:
      labels: {app: import}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: import
          image: ottla-broker:0.4.0 # has the tools, and the broker that a drill starts
          command: [ottla-tools, backup, import]
          args:
            - --bootstrap-server=$(SOURCE)
            - --command-config=/mnt/source/client.properties
            - --config=/mnt/config/store.properties
            - --metrics-listener=0.0.0.0:9404
          env:
            - {name: SOURCE, valueFrom: {configMapKeyRef: {name: import, key: bootstrap.servers}}}
          ports:
            - {name: metrics, containerPort: 9404}
          resources:
            requests: {cpu: 100m, memory: 512Mi}
            limits: {memory: 2Gi} # also for the commands that you run in this pod
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /mnt/config}
            - {name: source, mountPath: /mnt/source}
            - {name: store, mountPath: /mnt/store}
            - {name: target, mountPath: /mnt/target}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: import}}
        - {name: source, secret: {secretName: import-source}}
        - {name: store, secret: {secretName: minio}}
        - {name: target, secret: {secretName: import-compare, optional: true}} # see compare-user.yaml
        - {name: tmp, emptyDir: {}}
