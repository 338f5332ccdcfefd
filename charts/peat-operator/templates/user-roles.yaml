{{- /* `helm upgrade --reuse-values` keeps values of releases that had no such key. */}}
{{- if ne (toString (.Values.userRoles).enabled) "false" }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
# Kubernetes adds these rules to its roles view, edit and admin. Only the operator writes a status.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "peat-operator.fullname" . }}-view
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [peat.mesh]
    resources: [peatmeshes, peatpeers, peatdeliveries]
    verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ include "peat-operator.fullname" . }}-edit
  labels:
    {{- $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
  - apiGroups: [peat.mesh]
    resources: [peatmeshes, peatpeers, peatdeliveries]
    verbs: [create, update, patch, delete, deletecollection]
{{- end }}
