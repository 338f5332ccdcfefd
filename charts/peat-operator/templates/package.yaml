{{- if (.Values.package).enabled }}
{{- $operator := merge (dict "app.kubernetes.io/component" "operator") (include "peat-operator.selector" . | fromYaml) }}
{{- $ports := merge (deepCopy (.Values.ports | default dict)) (dict "webhook" 9443 "membership" 8443 "admin" 8080) }}
apiVersion: uds.dev/v1alpha1
kind: Package
metadata:
  name: {{ include "peat-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "operator") | nindent 4 }}
spec:
  network:
    serviceMesh:
      mode: ambient
    allow:
      # For all pods, since the hooks of helm need it too.
      - direction: Egress
        description: Kubernetes API
        remoteGenerated: KubeAPI
      # The API server is no pod, and a sidecar may be in the network of its host.
      - direction: Ingress
        description: Webhook and membership
        selector: {{ toJson $operator }}
        remoteGenerated: Anywhere
        ports: [{{ $ports.webhook }}, {{ $ports.membership }}]
      - direction: Egress
        description: Helm test
        remoteGenerated: IntraNamespace
        ports: [{{ $ports.webhook }}, {{ $ports.membership }}]
      - direction: Ingress
        description: Metrics
        selector: {{ toJson $operator }}
        remoteNamespace: monitoring
        port: {{ $ports.admin }}
---
# UDS Core demands Istio's mutual TLS, which these callers do not have. Both ports have TLS of their own.
apiVersion: security.istio.io/v1
kind: PeerAuthentication
metadata:
  name: {{ include "peat-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "operator") | nindent 4 }}
spec:
  selector:
    matchLabels: {{ toJson $operator }}
  mtls:
    mode: STRICT
  portLevelMtls:
    "{{ $ports.webhook }}": { mode: PERMISSIVE }
    "{{ $ports.membership }}": { mode: PERMISSIVE }
{{- end }}
