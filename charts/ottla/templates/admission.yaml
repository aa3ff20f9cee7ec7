{{- /* Only a warning, and only from the release that has the definitions: it holds in all namespaces. */}}
{{- if and .Values.warnOfOpenListeners .Values.crds .Values.clusterRole }}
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
      messageExpression: "'spec.listeners[' + variables.open.join(', ') + ']: open to whoever reaches the port; set tls and authentication'"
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
