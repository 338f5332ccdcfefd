{{- $fullname := include "peat-node.fullname" . }}
{{- if or .Values.sharedKey .Values.encryptionKey }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ $fullname }}-keys
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-node.labels" . | nindent 4 }}
data:
  {{- with .Values.sharedKey }}
  shared-key: {{ b64enc . | quote }}
  {{- end }}
  {{- with .Values.encryptionKey }}
  encryption-key: {{ b64enc . | quote }}
  {{- end }}
{{- end }}
{{- if and (include "peat-node.claim" .) (not .Values.persistence.existingClaim) }}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: {{ $fullname }}-data
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-node.labels" . | nindent 4 }}
  annotations:
    # The claim is kept on uninstall, like those of a StatefulSet.
    helm.sh/resource-policy: keep
spec:
  {{- include "peat-node.claimSpec" . | nindent 2 }}
{{- end }}
