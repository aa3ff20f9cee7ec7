{{- /* Part of the templates and not of crds/, so that `helm upgrade` upgrades them; their annotation keeps them on uninstall. */}}
{{- if include "ottla.enabled" .Values.crds }}
{{- range $path, $_ := .Files.Glob "files/crds/*.yaml" }}
{{- $crd := $.Files.Get $path }}
{{- /* Older API servers ignore the maxLength of a quantity when they estimate this rule's cost, and reject the whole CRD. */}}
{{- if semverCompare "<1.34.0-0" $.Capabilities.KubeVersion.Version }}
{{- $crd = regexReplaceAll ` *x-kubernetes-validations:\s+- message: 'resources: a request must not exceed its limit'\s+rule: .*\n` $crd "" }}
{{- end }}
---
{{ $crd }}
{{- end }}
{{- end }}
