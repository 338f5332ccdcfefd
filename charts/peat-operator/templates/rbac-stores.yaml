{{- /* `helm upgrade --reuse-values` keeps values of releases that had no persistence. */}}
{{- $persistence := .Values.persistence | default dict }}
{{- if dig "enabled" true $persistence }}
{{- $name := printf "%s-stores" (include "peat-operator.fullname" .) }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
# For the stores of spec.persistence. RBAC cannot limit this to names: the operator itself leaves objects of others alone.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [apps]
    resources: [statefulsets]
    verbs: [get, create, patch, delete]
  # At a site: to keep Peat's images on each Kubernetes node.
  - apiGroups: [apps]
    resources: [daemonsets]
    verbs: [get, create, patch, delete]
  - apiGroups: [policy]
    resources: [poddisruptionbudgets]
    verbs: [get, create, patch, delete]
  # To enlarge claims, and to replace those that never had a volume.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [patch, delete]
  # To quote why the pod of a store was refused.
  - apiGroups: [""]
    resources: [events]
    verbs: [list]
  # For spec.expose and spec.registry.
  - apiGroups: [""]
    resources: [services]
    verbs: [get, create, patch, delete]
{{- range $namespace := $persistence.namespaces | default (list "") }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: {{ if $namespace }}RoleBinding{{ else }}ClusterRoleBinding{{ end }}
metadata:
  name: {{ $name }}
  {{- with $namespace }}
  namespace: {{ . | quote }}
  {{- end }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "peat-operator.serviceAccount" $ }}
    namespace: {{ $.Release.Namespace | quote }}
{{- end }}
{{- end }}
