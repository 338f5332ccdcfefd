{{- $sidecars := .Values.networkPolicy.sidecars | default dict }}
{{- range $direction, $namespaces := dict "Ingress" $sidecars.ingress "Egress" $sidecars.egress }}
{{- range $namespace := $namespaces }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "peat-operator.fullname" $ }}-sidecars-{{ lower $direction }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "sidecar") | nindent 4 }}
spec:
  podSelector:
    matchExpressions:
      - { key: peat.mesh/mesh-uid, operator: Exists }
  policyTypes: [{{ $direction }}]
  {{ lower $direction }}:
    # Any address: peers may be outside the cluster, and nodes admit only members of their mesh.
    - ports:
        - { port: 11204, protocol: UDP }
        {{- if eq $direction "Ingress" }}
        - { port: 11205, protocol: TCP }
        - { port: 11206, protocol: TCP }
        {{- else }}
        - { port: 53, protocol: UDP }
        - { port: 53, protocol: TCP }
    - ports:
        - { port: {{ ($.Values.ports).membership | default 8443 }}, protocol: TCP }
      {{- if not $.Values.hostNetwork }}
      to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ $.Release.Namespace | quote }}
          podSelector:
            matchLabels:
              {{- include "peat-operator.selector" $ | nindent 14 }}
      {{- end }}
        {{- end }}
{{- end }}
{{- end }}
