{{- /* Only warns, and only of an omitted field. It applies to all namespaces, so only the release that installs the CRDs creates it. */}}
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
    - {name: plaintext, expression: "object.spec.listeners.filter(l, l.type in ['nodeport', 'loadbalancer'] && !has(l.tls)).map(l, string(l.name))"}
    - {name: unchanged, expression: "oldObject != null && oldObject.spec.listeners == object.spec.listeners"}
  validations:
    - expression: size(variables.open) == 0 || variables.unchanged
      messageExpression: "'spec.listeners[' + variables.open.join(', ') + ']: no authentication, so any client that reaches the port can connect; set tls and authentication, or confirm with authentication: {type: none}'"
    - expression: size(variables.plaintext) == 0 || variables.unchanged
      messageExpression: "'spec.listeners[' + variables.plaintext.join(', ') + ']: no TLS, so traffic from outside Kubernetes can be intercepted; set tls: true, or confirm with tls: false'"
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
