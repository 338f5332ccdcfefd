{{- if .Values.networkPolicy.enabled }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "peat-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "operator") | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- include "peat-operator.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
  policyTypes: [Ingress]
  ingress:
    # From any source: the API server is not a pod, and every injected pod connects to the membership server.
    - ports:
        - { port: webhook, protocol: TCP }
        - { port: membership, protocol: TCP }
        - { port: admin, protocol: TCP }
        # Istio's ambient mode carries all TCP at this port.
        - { port: 15008, protocol: TCP }
{{- end }}
