{{- define "domain" }}{{ .Release.Name }}-kafka-controller-headless.{{ .Release.Namespace }}.svc.cluster.local{{ end }}

{{- /* The following are entries of a YAML flow mapping. */}}
{{- define "release" }}app.kubernetes.io/name: kafka, app.kubernetes.io/instance: {{ .Release.Name }}{{ end }}
{{- define "part" }}app.kubernetes.io/part-of: kafka{{ end }}
{{- define "role" }}{{ template "part" }}, app.kubernetes.io/component: controller-eligible{{ end }}
{{- define "labels" -}}
{{ template "release" . }}, app.kubernetes.io/managed-by: Helm, app.kubernetes.io/version: {{ .Chart.AppVersion }}, helm.sh/chart: kafka-{{ .Chart.Version }}
{{- end }}
