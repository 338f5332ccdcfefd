{{- $name := include "peat-bridge.name" . }}
{{- $ports := include "peat-bridge.ports" . | fromYaml }}
{{- if not .Values.config }}
{{- fail "config is empty: say what to carry, as in docs/bridge/operate.md" }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-bridge.labels" . | nindent 4 }}
data:
  config.yaml: {{ toYaml .Values.config | quote }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-bridge.labels" . | nindent 4 }}
spec:
  replicas: 1
  # Two pods would take the session of an MQTT broker from each other, and each store the messages of Core NATS.
  strategy: { type: Recreate }
  selector:
    matchLabels:
      {{- include "peat-bridge.selectorLabels" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "peat-bridge.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        peat.mesh/inject: {{ required "mesh is empty: name a PeatMesh of this namespace" .Values.mesh | quote }}
        checksum/config: {{ toYaml .Values.config | sha256sum }}
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      automountServiceAccountToken: false
      enableServiceLinks: false
      securityContext:
        runAsNonRoot: true
        seccompProfile: { type: RuntimeDefault }
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      containers:
        - name: bridge
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - --admin-listen=0.0.0.0:11207
            - --log-format=json
            - {{ printf "--log-level=%s" .Values.logLevel | quote }}
          ports:
            - { name: metrics, containerPort: 11207 }
            {{- range $section, $port := $ports }}
            - { name: {{ $section }}, containerPort: {{ $port }} }
            {{- end }}
          startupProbe:
            httpGet: { path: /livez, port: metrics }
            periodSeconds: 2
            failureThreshold: 30
          livenessProbe:
            httpGet: { path: /livez, port: metrics }
            timeoutSeconds: 5
          readinessProbe:
            httpGet: { path: /readyz, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 5
          terminationMessagePolicy: FallbackToLogsOnError
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/peat-bridge/config, readOnly: true }
            {{- range $index, $secret := .Values.secrets }}
            - { name: secret-{{ $index }}, mountPath: {{ printf "/etc/peat-bridge/secrets/%s" $secret | quote }}, readOnly: true }
            {{- end }}
          env:
            # Not a flag, so that the commands of `kubectl exec` have it too.
            - { name: PEAT_BRIDGE_CONFIG, value: /etc/peat-bridge/config/config.yaml }
      volumes:
        - { name: config, configMap: { name: {{ $name }} } }
        {{- range $index, $secret := .Values.secrets }}
        - { name: secret-{{ $index }}, secret: { secretName: {{ quote $secret }} } }
        {{- end }}
{{- if $ports }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-bridge.labels" . | nindent 4 }}
spec:
  # A problem of one route must not cut off the senders of the others. Each listener answers 503 by itself.
  publishNotReadyAddresses: true
  selector:
    {{- include "peat-bridge.selectorLabels" . | nindent 4 }}
  ports:
    {{- range $section, $port := $ports }}
    - { name: {{ $section }}, port: {{ $port }}, targetPort: {{ $section }} }
    {{- end }}
{{- end }}
