{{- $name := include "peat-operator.fullname" . }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "peat-operator.serviceAccount" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [peat.mesh]
    resources: [peatmeshes]
    # `federate` lets it list the sites that have joined after the backup from which a hub is restored.
    verbs: [list, watch, federate]
  - apiGroups: [peat.mesh]
    resources: [peatpeers]
    verbs: [list, watch, create, delete]
  - apiGroups: [peat.mesh]
    resources: [peatdeliveries]
    verbs: [list, watch]
  - apiGroups: [peat.mesh]
    resources: [peatmeshes/status, peatpeers/status, peatdeliveries/status]
    verbs: [patch]
  # The policy in managed-fields.yaml limits this to metadata.managedFields.
  - apiGroups: [peat.mesh]
    resources: [peatmeshes, peatpeers, peatdeliveries]
    verbs: [patch]
  # Only for a site with spec.registry: to report what Flux or Argo CD makes of a delivery, and to ask it by an annotation
  # to reconcile at once.
  - apiGroups: [source.toolkit.fluxcd.io, kustomize.toolkit.fluxcd.io, helm.toolkit.fluxcd.io, argoproj.io]
    resources: [ocirepositories, kustomizations, helmreleases, applications]
    verbs: [list, patch]
  - apiGroups: [""]
    resources: [pods]
    verbs: [get, list, watch]
  {{- if dig "enabled" true (.Values.evictions | default dict) }}
  # For pods that were refused a sidecar, or never started with an outdated one. PodDisruptionBudgets apply.
  - apiGroups: [""]
    resources: [pods/eviction]
    verbs: [create]
  {{- end }}
  # The operator fits the sidecar's resources into these limits.
  - apiGroups: [""]
    resources: [limitranges, resourcequotas]
    verbs: [list, watch]
  # To compare the claims of stores with the spec.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    verbs: [list, watch]
  # The operator reads metadata only: labels of namespaces decide which meshes admit them, labels of nodes have the zone.
  - apiGroups: [""]
    resources: [namespaces, nodes]
    verbs: [list, watch]
  # The operator only writes ConfigMaps named peat-<mesh>-<uid>, in every namespace with pods of a mesh. RBAC cannot limit
  # this rule to a prefix: it allows to change, delete and, by the answer to a patch, read any ConfigMap whose name is
  # known. It does not allow to list them.
  - apiGroups: [""]
    resources: [configmaps]
    verbs: [create, patch, delete]
  - apiGroups: [events.k8s.io]
    resources: [events]
    verbs: [create, patch]
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [{{ $name }}]
    verbs: [list, watch, patch]
  # To find an earlier installation, because this one stays inactive if there is one.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations]
    verbs: [list]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "peat-operator.serviceAccount" . }}
    namespace: {{ .Release.Namespace | quote }}
---
# For TokenReviews, with which the operator identifies the pod of a node.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-auth-delegator
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: ClusterRole
  name: system:auth-delegator
subjects:
  - kind: ServiceAccount
    name: {{ include "peat-operator.serviceAccount" . }}
    namespace: {{ .Release.Namespace | quote }}
---
# The Secrets of the CAs are in this namespace only, so that the admins of other namespaces cannot read them.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [""]
    resources: [secrets]
    verbs: [get, list, watch, create, update, delete]
  # The holder of the Lease writes the objects of meshes. RBAC cannot restrict the names of new objects.
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    verbs: [create]
  - apiGroups: [coordination.k8s.io]
    resources: [leases]
    resourceNames: [peat-operator]
    verbs: [get, update]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ include "peat-operator.serviceAccount" . }}
    namespace: {{ .Release.Namespace | quote }}
