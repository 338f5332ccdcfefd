{{- include "peat-node.check" . }}
{{- $fullname := include "peat-node.fullname" . }}
{{- $isSidecar := eq .Values.kind "Sidecar" }}
apiVersion: v1
kind: Service
metadata:
  name: {{ $fullname }}-headless
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-node.labels" . | nindent 4 }}
    app.kubernetes.io/component: discovery
spec:
  clusterIP: None
  # Nodes that are still starting can find each other too.
  publishNotReadyAddresses: true
  selector:
    {{- if $isSidecar }}
    # All pods of the release. DNS names the port `peat` only for those with a node.
    app.kubernetes.io/instance: {{ .Release.Name | quote }}
    {{- else }}
    {{- include "peat-node.selectorLabels" . | nindent 4 }}
    {{- end }}
  ports:
    - name: peat
      port: 11205
      targetPort: peat-admin
{{- if and (include "peat-node.hasApiService" .) (not $isSidecar) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $fullname }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-node.labels" . | nindent 4 }}
    app.kubernetes.io/component: api
spec:
  selector:
    {{- include "peat-node.selectorLabels" . | nindent 4 }}
  ports:
    - name: grpc
      port: {{ regexFind "[0-9]+$" .Values.listen }}
      targetPort: grpc
{{- end }}
