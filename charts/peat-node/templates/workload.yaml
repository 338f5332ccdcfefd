{{- if ne .Values.kind "Sidecar" }}
{{- $fullname := include "peat-node.fullname" . }}
{{- $isStatefulSet := eq .Values.kind "StatefulSet" }}
apiVersion: apps/v1
kind: {{ .Values.kind }}
metadata:
  name: {{ $fullname }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-node.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels:
      {{- include "peat-node.selectorLabels" . | nindent 6 }}
  {{- if $isStatefulSet }}
  serviceName: {{ $fullname }}-headless
  podManagementPolicy: Parallel
  {{- else if include "peat-node.claim" . }}
  strategy:
    # Two nodes cannot use one store.
    type: Recreate
  {{- else }}
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # A new node receives the documents of the node that it replaces.
      maxUnavailable: 0
      maxSurge: 1
  {{- end }}
  template:
    metadata:
      labels:
        {{- include "peat-node.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: peat-node
        {{- with .Values.encryptionKey }}
        # The node reads this key only when it starts.
        checksum/encryption-key: {{ sha256sum . | quote }}
        {{- end }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name | default $fullname }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ .Values.terminationGracePeriodSeconds }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        {{- include "peat-node.securityContext" (list . .Values.podSecurityContext) | nindent 8 }}
      containers:
        {{- include "peat-node.container" . | nindent 8 }}
      volumes:
        {{- include "peat-node.volumes" . | nindent 8 }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.affinity }}
      affinity:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- if gt (int .Values.replicas) 1 }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "peat-node.selectorLabels" . | nindent 14 }}
      {{- end }}
  {{- if and $isStatefulSet (not .Values.persistence.existingClaim) (ne .Values.persistence.enabled false) }}
  volumeClaimTemplates:
    # Replaces the volume of the same name above. It cannot be changed later, so it has no labels with a version.
    - metadata:
        name: peat-node-data
        labels:
          {{- include "peat-node.selectorLabels" . | nindent 10 }}
      spec:
        {{- include "peat-node.claimSpec" . | nindent 8 }}
  {{- end }}
{{- end }}
