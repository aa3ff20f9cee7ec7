{{- $name := print .Release.Name "-kafka" }}
{{- $password := randAlphaNum 10 }}
{{- $passwords := dict "client-passwords" $password "system-user-password" $password "inter-broker-password" (randAlphaNum 10) "controller-password" (randAlphaNum 10) }}
{{- $ids := dict "cluster-id" (randAlphaNum 22) }}
{{- $controllers := list }}
{{- range until (int .Values.controller.replicaCount) }}
{{- $ids = set $ids (printf "controller-%d-id" .) (randAlphaNum 22) }}
{{- $controllers = append $controllers (printf "%s-controller-%d.%s:9093" $name . (include "domain" $)) }}
{{- end }}
{{- range $secret, $generated := dict (print $name "-user-passwords") $passwords (print $name "-kraft") $ids }}
{{- $existing := lookup "v1" "Secret" $.Release.Namespace $secret }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $secret }}
  labels: { {{ template "labels" $ }}, {{ template "part" }} }
data:
  {{- range $key, $value := $generated }}
  {{ $key }}: {{ dig "data" $key (b64enc $value) $existing }}
  {{- end }}
---
{{- end }}
{{- $plain := "org.apache.kafka.common.security.plain.PlainLoginModule required" }}
{{- $scram := "org.apache.kafka.common.security.scram.ScramLoginModule required" }}
{{- $controllerLogin := `username="controller_user" password="controller-password-placeholder"` }}
{{- $login := `username="inter_broker_user" password="interbroker-password-placeholder"` }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-controller-configuration
  labels: { {{ template "labels" . }}, {{ template "role" }} }
data:
  server.properties: |
    process.roles=controller,broker
    log.dir=/bitnami/kafka/data
    logs.dir=/opt/bitnami/kafka/logs
    listeners=CLIENT://:9092,INTERNAL://:9094,CONTROLLER://:9093
    advertised.listeners=CLIENT://advertised-address-placeholder:9092,INTERNAL://advertised-address-placeholder:9094
    listener.security.protocol.map=CONTROLLER:SASL_PLAINTEXT,CLIENT:SASL_PLAINTEXT,INTERNAL:SASL_PLAINTEXT
    controller.listener.names=CONTROLLER
    controller.quorum.bootstrap.servers={{ join "," $controllers }}
    inter.broker.listener.name=INTERNAL
    sasl.enabled.mechanisms=PLAIN,SCRAM-SHA-256,SCRAM-SHA-512
    sasl.mechanism.controller.protocol=PLAIN
    sasl.mechanism.inter.broker.protocol=PLAIN
    listener.name.controller.plain.sasl.jaas.config={{ $plain }} {{ $controllerLogin }} user_controller_user="controller-password-placeholder" user_user1="password-placeholder-0";
    listener.name.client.plain.sasl.jaas.config={{ $plain }} user_user1="password-placeholder-0";
    listener.name.internal.plain.sasl.jaas.config={{ $plain }} {{ $login }} user_inter_broker_user="interbroker-password-placeholder" user_user1="password-placeholder-0";
    {{- range list 256 512 }}
    listener.name.controller.scram-sha-{{ . }}.sasl.jaas.config={{ $scram }} {{ $controllerLogin }};
    listener.name.client.scram-sha-{{ . }}.sasl.jaas.config={{ $scram }};
    listener.name.internal.scram-sha-{{ . }}.sasl.jaas.config={{ $scram }} {{ $login }};
    {{- end }}
    {{- range $key, $value := .Values.overrideConfiguration }}
    {{ $key }}={{ $value }}
    {{- end }}
