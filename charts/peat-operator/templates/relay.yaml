{{- /* `helm upgrade --reuse-values` keeps values of releases that had no relay. */}}
{{- $relay := .Values.relay | default dict }}
{{- if $relay.enabled }}
{{- $name := printf "%s-relay" (include "peat-operator.fullname" .) }}
{{- /* The relay has its own name, so that no selector mistakes it for an operator. */}}
{{- $selector := include "peat-operator.selector" . | replace "name: peat-operator" "name: peat-relay" }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "relay") | replace "name: peat-operator" "name: peat-relay" }}
{{- $service := $relay.service | default dict }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
data:
  relay.toml: |
    http_bind_addr = "0.0.0.0:8080"
    enable_metrics = false
    [tls]
    https_bind_addr = "0.0.0.0:8443"
    cert_mode = "Reloading"
    manual_cert_path = "/etc/relay-tls/tls.crt"
    manual_key_path = "/etc/relay-tls/tls.key"
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  # Two nodes can connect only through the same relay process.
  replicas: 1
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- $selector | nindent 6 }}
  template:
    metadata:
      labels:
        {{- $labels | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        {{- include "peat-operator.podSecurityContext" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      nodeSelector:
        {{- merge (dict "kubernetes.io/os" "linux") .Values.nodeSelector | toYaml | nindent 8 }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      containers:
        - name: relay
          image: {{ include "peat-operator.image" (dict "context" $ "image" ($relay.image | default (dict "repository" "peat-relay"))) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy | default "IfNotPresent" }}
          args: [--config-path, /etc/relay/relay.toml]
          ports:
            - { name: https, containerPort: 8443 }
          readinessProbe:
            httpGet: { scheme: HTTPS, port: https, path: /healthz }
            periodSeconds: 5
          securityContext:
            {{- include "peat-operator.containerSecurityContext" . | nindent 12 }}
          resources:
            {{- toYaml ($relay.resources | default dict) | nindent 12 }}
          volumeMounts:
            - { name: config, mountPath: /etc/relay, readOnly: true }
            - { name: tls, mountPath: /etc/relay-tls, readOnly: true }
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        - name: tls
          secret:
            secretName: {{ required "relay.tlsSecretName must name a Secret with a certificate for the relay's host" $relay.tlsSecretName | quote }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
  {{- with $service.annotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  type: {{ $service.type | default "LoadBalancer" }}
  selector:
    {{- $selector | nindent 4 }}
  ports:
    - name: https
      port: {{ $service.port | default 443 }}
      targetPort: https
      {{- if and $service.nodePort (ne ($service.type | default "") "ClusterIP") }}
      nodePort: {{ $service.nodePort }}
      {{- end }}
{{- if .Values.networkPolicy.enabled }}
---
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  podSelector:
    matchLabels:
      {{- $selector | nindent 6 }}
  policyTypes: [Ingress]
  ingress:
    - ports:
        - { port: https, protocol: TCP }
        - { port: 15008, protocol: TCP }
{{- end }}
{{- end }}
