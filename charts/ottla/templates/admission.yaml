{{- /* Only warns. It applies to all namespaces, so only the release that installs the CRDs creates it. */}}
{{- if and (include "ottla.enabled" .Values.warnOfOpenListeners) (include "ottla.enabled" .Values.crds) (include "ottla.enabled" .Values.clusterRole) }}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: open-listeners.ottla.dev
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - {apiGroups: [ottla.dev], apiVersions: ["*"], resources: [kafkaclusters], operations: [CREATE, UPDATE]}
  variables:
    - {name: open, expression: "object.spec.listeners.filter(l, !has(l.authentication)).map(l, string(l.name))"}
  validations:
    - expression: size(variables.open) == 0 || (oldObject != null && oldObject.spec.listeners == object.spec.listeners)
      messageExpression: "'spec.listeners[' + variables.open.join(', ') + ']: no authentication, so any client that reaches the port can connect; set tls and authentication'"
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: open-listeners.ottla.dev
  labels: {{- include "ottla.labels" . | nindent 4 }}
spec:
  policyName: open-listeners.ottla.dev
  validationActions: [Warn]
{{- end }}
