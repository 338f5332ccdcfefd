{{- if .Values.cleanup.enabled }}
# Tools without support for hooks, such as `kubectl apply`, create this ConfigMap before the clean-up Job, which then
# deletes nothing. Helm creates it only for a moment after a rollback, and Argo CD never.
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "peat-operator.fullname" . }}-hooks-applied
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "cleanup") | nindent 4 }}
  annotations:
    helm.sh/hook: post-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
