# Two Kafka Connect workers for the cluster in ../kafka-cluster.yaml, without the resources in ../pipelines. See docs/operations/kafka-connect.md.
apiVersion: v1
kind: ConfigMap
metadata:
  name: connect
data:
  worker.properties: |
    group.id=connect
    config.storage.topic=connect-configs
    offset.storage.topic=connect-offsets
    status.storage.topic=connect-status
    key.converter=org.apache.kafka.connect.json.JsonConverter
    value.converter=org.apache.kafka.connect.json.JsonConverter
    plugin.path=/opt/kafka/libs/connect-file-4.4.0.jar
    rest.advertised.host.name=${env:POD_IP}
    # How long the tasks of a stopped worker stay unassigned. The default is five minutes.
    scheduled.rebalance.max.delay.ms=15000

    config.providers=env,dir
    config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider
    config.providers.env.param.allowlist.pattern=POD_IP
    config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider
    config.providers.dir.param.allowed.paths=/mnt/user

    # The producers, consumers and admin clients of connectors do not inherit the worker's security settings.
    bootstrap.servers=${dir:/mnt/user:bootstrap.servers}
    security.protocol=SASL_SSL
    sasl.mechanism=SCRAM-SHA-512
    sasl.jaas.config=${dir:/mnt/user:sasl.jaas.config}
    ssl.truststore.type=PEM
    ssl.truststore.location=/mnt/user/cluster-ca.crt
    producer.security.protocol=SASL_SSL
    producer.sasl.mechanism=SCRAM-SHA-512
    producer.sasl.jaas.config=${dir:/mnt/user:sasl.jaas.config}
    producer.ssl.truststore.type=PEM
    producer.ssl.truststore.location=/mnt/user/cluster-ca.crt
    consumer.security.protocol=SASL_SSL
    consumer.sasl.mechanism=SCRAM-SHA-512
    consumer.sasl.jaas.config=${dir:/mnt/user:sasl.jaas.config}
    consumer.ssl.truststore.type=PEM
    consumer.ssl.truststore.location=/mnt/user/cluster-ca.crt
    admin.security.protocol=SASL_SSL
    admin.sasl.mechanism=SCRAM-SHA-512
    admin.sasl.jaas.config=${dir:/mnt/user:sasl.jaas.config}
    admin.ssl.truststore.type=PEM
    admin.ssl.truststore.location=/mnt/user/cluster-ca.crt
  log4j2.properties: |
    appender.console.type=Console
    appender.console.name=console
    appender.console.layout.type=PatternLayout
    appender.console.layout.pattern=%d %p %X{connector.context}%m%n
    rootLogger=INFO, console
---
# The file that the example's source connector reads.
apiVersion: v1
kind: ConfigMap
metadata:
  name: connect-input
data:
  lines.txt: |
    line 1
    line 2
    line 3
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: connect
spec:
  replicas: 2
  selector:
    matchLabels: {app: connect}
  template:
    metadata:
      labels: {app: connect}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: 90 # a stopping worker waits for REST requests, and then commits its offsets
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000 # the image's appuser
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app: connect}
      containers:
        - name: connect
          image: apache/kafka:4.4.0 # plugin.path has the same version
          command: [/opt/kafka/bin/connect-distributed.sh, /mnt/config/worker.properties]
          env:
            - {name: POD_IP, valueFrom: {fieldRef: {fieldPath: status.podIP}}}
            - {name: KAFKA_HEAP_OPTS, value: -Xmx512m}
            - {name: KAFKA_LOG4J_OPTS, value: -Dlog4j2.configurationFile=/mnt/config/log4j2.properties}
            - {name: LOG_DIR, value: /tmp}
          ports:
            - {name: rest, containerPort: 8083}
          readinessProbe:
            httpGet: {path: /health, port: rest}
            timeoutSeconds: 10
          resources:
            requests: {cpu: 100m, memory: 768Mi}
            limits: {memory: 1Gi}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          volumeMounts:
            - {name: config, mountPath: /mnt/config}
            - {name: user, mountPath: /mnt/user}
            - {name: input, mountPath: /mnt/input}
            - {name: tmp, mountPath: /tmp}
      volumes:
        - {name: config, configMap: {name: connect}}
        - {name: user, secret: {secretName: connect}}
        - {name: input, configMap: {name: connect-input}}
        - {name: tmp, emptyDir: {}}
---
apiVersion: v1
kind: Service
metadata:
  name: connect
spec:
  selector: {app: connect}
  ports:
    - {name: rest, port: 8083, targetPort: rest}
---
# The REST API has no authentication, so only the workers may reach it. `kubectl port-forward` still works.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: connect
spec:
  podSelector:
    matchLabels: {app: connect}
  ingress:
    - ports: [{port: 8083}]
      from:
        - podSelector:
            matchLabels: {app: connect}
