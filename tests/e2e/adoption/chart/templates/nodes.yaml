{{- $name := print .Release.Name "-kafka" }}
{{- $secrets := "/opt/bitnami/kafka/config/secrets" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: { {{ template "labels" . }}, app.kubernetes.io/component: kafka }
automountServiceAccountToken: false
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}-controller
  labels: { {{ template "labels" . }}, {{ template "role" }} }
spec:
  replicas: {{ .Values.controller.replicaCount }}
  serviceName: {{ $name }}-controller-headless
  podManagementPolicy: Parallel
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: { {{ template "release" . }}, {{ template "role" }} }
  volumeClaimTemplates:
    - metadata: {name: data}
      spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}
  template:
    metadata:
      labels: { {{ template "labels" . }}, {{ template "role" }} }
      annotations:
        checksum/configuration: {{ toJson .Values | sha256sum }}
    spec:
      serviceAccountName: {{ $name }}
      automountServiceAccountToken: false
      securityContext: {fsGroup: 1001, fsGroupChangePolicy: Always, seccompProfile: {type: RuntimeDefault}}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 1
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: { {{ template "release" . }}, app.kubernetes.io/component: controller-eligible }
      initContainers:
        - name: prepare-config
          image: {{ .Values.image }}
          args: [/opt/bitnami/start.sh, prepare]
          securityContext: &restricted
            runAsUser: 1001
            runAsGroup: 1001
            runAsNonRoot: true
            readOnlyRootFilesystem: true
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
            seLinuxOptions: {}
          env:
            {{- $voters := list }}
            {{- range until (int .Values.controller.replicaCount) }}
            {{- $voters = append $voters (printf "%d@%s-controller-%d.$(DOMAIN):9093:$(KAFKA_CONTROLLER_%d_DIR_ID)" . $name . .) }}
            - name: KAFKA_CONTROLLER_{{ . }}_DIR_ID
              valueFrom: {secretKeyRef: {name: {{ $name }}-kraft, key: controller-{{ . }}-id}}
            {{- end }}
            - {name: DOMAIN, value: {{ template "domain" . }} }
            - {name: VOTERS, value: {{ join "," $voters | quote }} }
          volumeMounts:
            - {name: data, mountPath: /bitnami/kafka}
            - {name: kafka-configmaps, mountPath: /configmaps}
            - {name: kafka-config, mountPath: /config}
            - {name: init-shared, mountPath: /shared}
            - {name: kafka-sasl, mountPath: {{ $secrets }}, readOnly: true}
      containers:
        - name: kafka
          image: {{ .Values.image }}
          args: [/opt/bitnami/start.sh]
          securityContext: *restricted
          env:
            - {name: KAFKA_CFG_PROCESS_ROLES, value: "controller,broker"}
            - {name: KAFKA_INITIAL_CONTROLLERS_FILE, value: /shared/initial-controllers.txt}
            - {name: KAFKA_KRAFT_CLUSTER_ID, valueFrom: {secretKeyRef: {name: {{ $name }}-kraft, key: cluster-id}}}
            - {name: KAFKA_KRAFT_BOOTSTRAP_SCRAM_USERS, value: "true"}
            - {name: KAFKA_CLIENT_USERS, value: user1}
            - {name: KAFKA_CLIENT_PASSWORDS_FILE, value: {{ $secrets }}/client-passwords}
            - {name: KAFKA_INTER_BROKER_USER, value: inter_broker_user}
            - {name: KAFKA_INTER_BROKER_PASSWORD_FILE, value: {{ $secrets }}/inter-broker-password}
            - {name: KAFKA_CONTROLLER_USER, value: controller_user}
            - {name: KAFKA_CONTROLLER_PASSWORD_FILE, value: {{ $secrets }}/controller-password}
          ports:
            - {name: controller, containerPort: 9093}
            - {name: client, containerPort: 9092}
            - {name: interbroker, containerPort: 9094}
          # As with Bitnami, the pod is ready before its broker is.
          readinessProbe: {tcpSocket: {port: controller}, timeoutSeconds: 5, failureThreshold: 6}
          resources:
            requests: {cpu: 50m, memory: 512Mi, ephemeral-storage: 50Mi}
            limits: {cpu: 750m, memory: 768Mi, ephemeral-storage: 2Gi}
          volumeMounts:
            - {name: data, mountPath: /bitnami/kafka}
            - {name: logs, mountPath: /opt/bitnami/kafka/logs}
            - {name: kafka-config, mountPath: /opt/bitnami/kafka/config/server.properties, subPath: server.properties}
            - {name: tmp, mountPath: /tmp}
            - {name: init-shared, mountPath: /shared}
            - {name: kafka-sasl, mountPath: {{ $secrets }}, readOnly: true}
      volumes:
        - {name: kafka-configmaps, configMap: {name: {{ $name }}-controller-configuration}}
        - {name: kafka-sasl, projected: {sources: [{secret: {name: {{ $name }}-user-passwords}}]}}
        {{- range list "kafka-config" "init-shared" "logs" "tmp" }}
        - {name: {{ . }}, emptyDir: {}}
        {{- end }}
