apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-kafka
  labels: { {{ template "labels" . }}, app.kubernetes.io/component: kafka }
spec:
  selector: { {{ template "release" . }}, {{ template "part" }} }
  ports:
    - {name: tcp-client, port: 9092, targetPort: client}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ .Release.Name }}-kafka-controller-headless
  labels: { {{ template "labels" . }}, {{ template "role" }} }
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: { {{ template "release" . }}, {{ template "role" }} }
  ports:
    - {name: tcp-interbroker, port: 9094, targetPort: interbroker}
    - {name: tcp-client, port: 9092, targetPort: client}
    - {name: tcp-controller, port: 9093, targetPort: controller}
{{- /* The broker role has these objects even without any replica. */}}
{{- range $role, $component := dict "controller" "controller-eligible" "broker" "broker" }}
{{- $ofRole := print (include "part" $) ", app.kubernetes.io/component: " $component }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $.Release.Name }}-kafka-{{ $role }}
  labels: { {{ template "labels" $ }}, {{ $ofRole }} }
spec:
  podSelector:
    matchLabels: { {{ template "release" $ }}, {{ $ofRole }} }
  policyTypes: [Ingress, Egress]
  egress: [{}]
  ingress:
    - ports: [{port: 9092}, {port: 9094}{{ if eq $role "controller" }}, {port: 9093}{{ end }}]
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-kafka-{{ $role }}
  labels: { {{ template "labels" $ }}, {{ $ofRole }} }
spec:
  maxUnavailable: 1
  selector:
    matchLabels: { {{ template "release" $ }}, {{ $ofRole }} }
{{- end }}
