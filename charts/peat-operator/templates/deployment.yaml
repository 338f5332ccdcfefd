{{- /* `helm upgrade --reuse-values` keeps values of releases that had no ports. */}}
{{- $ports := .Values.ports | default dict }}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "peat-operator.fullname" . }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "operator") | nindent 4 }}
spec:
  replicas: {{ .Values.replicas }}
  selector:
    matchLabels:
      {{- include "peat-operator.selector" . | nindent 6 }}
      app.kubernetes.io/component: operator
  strategy:
    type: RollingUpdate
    rollingUpdate:
      # Without a running operator, the API server rejects pods that request a sidecar. With hostNetwork, a new pod may
      # have to wait for the ports of an old one.
      maxUnavailable: {{ if .Values.hostNetwork }}1{{ else }}0{{ end }}
      maxSurge: 1
  template:
    metadata:
      labels:
        {{- include "peat-operator.labels" (dict "context" $ "component" "operator") | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      annotations:
        kubectl.kubernetes.io/default-container: operator
        {{- with .Values.podAnnotations }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
    spec:
      serviceAccountName: {{ include "peat-operator.serviceAccount" . }}
      {{- if .Values.hostNetwork }}
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- end }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      securityContext:
        {{- include "peat-operator.podSecurityContext" . | nindent 8 }}
      containers:
        - name: operator
          image: {{ include "peat-operator.image" (dict "context" $ "image" .Values.image) | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: PEAT_OPERATOR_NAMESPACE
              valueFrom:
                fieldRef:
                  fieldPath: metadata.namespace
            - name: PEAT_OPERATOR_POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            - name: PEAT_OPERATOR_SIDECAR_IMAGE
              value: {{ include "peat-operator.image" (dict "context" $ "image" .Values.sidecar.image) | quote }}
            - name: PEAT_OPERATOR_IMAGE
              value: {{ include "peat-operator.image" (dict "context" $ "image" .Values.image) | quote }}
            - name: PEAT_OPERATOR_WEBHOOK_CONFIGURATION
              value: {{ include "peat-operator.fullname" . }}
            - name: PEAT_OPERATOR_WEBHOOK_SERVICE
              value: {{ include "peat-operator.fullname" . }}-webhook
            - name: PEAT_OPERATOR_MEMBERSHIP_SERVICE
              value: {{ include "peat-operator.fullname" . }}-membership
            - name: PEAT_OPERATOR_WEBHOOK_LISTEN
              value: "[::]:{{ $ports.webhook | default 9443 }}"
            - name: PEAT_OPERATOR_MEMBERSHIP_LISTEN
              value: "[::]:{{ $ports.membership | default 8443 }}"
            - name: PEAT_OPERATOR_ADMIN_LISTEN
              value: "[::]:{{ $ports.admin | default 8080 }}"
            {{- $proxy := dict }}
            {{- range $field, $value := .Values.proxy | default dict }}
            {{- if $value }}
            {{- $_ := set $proxy $field $value }}
            {{- end }}
            {{- end }}
            {{- if not (regexMatch "^(http://(\\[[0-9a-fA-F:.]+\\]|[A-Za-z0-9._-]+)(:[0-9]{1,5})?/?)?$" (get $proxy "url")) }}
            {{- fail "proxy.url must be http://host:port. Put a URL with a password into the Secret of proxy.secretName" }}
            {{- end }}
            {{- with $proxy }}
            - name: PEAT_OPERATOR_PROXY
              value: {{ toJson . | quote }}
            {{- end }}
            {{- with .Values.membership.url }}
            - name: PEAT_OPERATOR_MEMBERSHIP_URL
              value: {{ . | quote }}
            {{- end }}
            {{- with .Values.membership.extraNames }}
            - name: PEAT_OPERATOR_EXTRA_SANS
              value: {{ join "," . | quote }}
            {{- end }}
            {{- if not (dig "enabled" true (.Values.evictions | default dict)) }}
            - name: PEAT_OPERATOR_EVICT_PODS
              value: "false"
            {{- end }}
            - name: PEAT_OPERATOR_LOG_LEVEL
              value: {{ .Values.logLevel | quote }}
            - name: PEAT_OPERATOR_LOG_FORMAT
              value: {{ .Values.logFormat }}
          ports:
            - name: webhook
              containerPort: {{ $ports.webhook | default 9443 }}
            - name: membership
              containerPort: {{ $ports.membership | default 8443 }}
            - name: admin
              containerPort: {{ $ports.admin | default 8080 }}
          startupProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 1
            failureThreshold: 60
          livenessProbe:
            httpGet: { path: /livez, port: admin }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /readyz, port: admin }
            periodSeconds: 2
            timeoutSeconds: 3
          lifecycle:
            preStop:
              # Keeps answering until the endpoints of the Service no longer contain this pod.
              sleep: { seconds: 3 }
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- include "peat-operator.containerSecurityContext" . | nindent 12 }}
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
        {{- range list "kubernetes.io/hostname" "topology.kubernetes.io/zone" }}
        - maxSkew: 1
          topologyKey: {{ . }}
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels:
              {{- include "peat-operator.selector" $ | nindent 14 }}
              app.kubernetes.io/component: operator
          # During an upgrade, the pods of the old revision do not count.
          matchLabelKeys: [pod-template-hash]
        {{- end }}
      {{- end }}
