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
        # The DNS pods of OpenShift.
        - { port: 5353, protocol: UDP }
        - { port: 5353, protocol: TCP }
    # A policy sees the port of the pod behind a Service. One that runs without privileges has another than 53.
    - to:
        - namespaceSelector:
            matchLabels: { kubernetes.io/metadata.name: kube-system }
          podSelector:
            matchLabels: { k8s-app: kube-dns }
    - ports:
        - { port: {{ ($.Values.ports).membership | default 8443 }}, protocol: TCP }
      {{- if not $.Values.hostNetwork }}
        # Istio's ambient mode carries all TCP at this port.
        - { port: 15008, protocol: TCP }
      to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ $.Release.Namespace | quote }}
          podSelector:
            matchLabels:
              {{- include "peat-operator.selector" $ | nindent 14 }}
      {{- end }}
        {{- end }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ include "peat-operator.fullname" $ }}-stores-{{ lower $direction }}
  namespace: {{ $namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "store") | nindent 4 }}
spec:
  # Stores have no application, which would get these rights too.
  podSelector:
    matchExpressions:
      - { key: peat.mesh/store, operator: Exists }
  policyTypes: [{{ $direction }}]
  {{ lower $direction }}:
    - ports:
        {{- if eq $direction "Ingress" }}
        # Clients of the registry, in Istio's ambient mode.
        - { port: 15008, protocol: TCP }
        {{- else }}
        # A hub may listen at any port, and may move to another.
        - { protocol: UDP }
        {{- $proxyPort := regexFind ":[0-9]+/?$" (($.Values.proxy).url | default "") | trimAll ":/" }}
        {{- range append (hasKey $sidecars "relayPorts" | ternary $sidecars.relayPorts (list 443) | toStrings) $proxyPort | compact | uniq }}
        - { port: {{ . }}, protocol: TCP }
        {{- end }}
        {{- if ($.Values.relay).enabled }}
    # Kubernetes leads the public address of this cluster's relay to its pod, and a policy sees the port of that.
    - ports:
        - { port: 8443, protocol: TCP }
        - { port: 15008, protocol: TCP }
      to:
        - namespaceSelector:
            matchLabels:
              kubernetes.io/metadata.name: {{ $.Release.Namespace | quote }}
          podSelector:
            matchLabels:
              {{- include "peat-operator.selector" $ | replace "name: peat-operator" "name: peat-relay" | nindent 14 }}
        {{- end }}
        {{- end }}
{{- end }}
{{- end }}
