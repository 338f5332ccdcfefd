{{- include "peat-agent.check" . }}
{{- $fullname := include "peat-agent.fullname" . }}
{{- $env := dict
  "PEAT_AGENT_COMPOSE_ENABLED" .Values.docker.enabled
  "PEAT_AGENT_DOCKER_ENABLED" .Values.docker.enabled
  "PEAT_AGENT_GRPC_PORT" .Values.api.port
  "PEAT_AGENT_LOG_LEVEL" .Values.logLevel
  "PEAT_AGENT_METRICS_PORT" .Values.metricsPort
  "PEAT_AGENT_METRICS_REQUIRED" true
  "PEAT_AGENT_NODE_ID" "$(NODE_NAME)"
  "PEAT_AGENT_REQUIRE_ROLE" .Values.api.requireRole
  "PEAT_AGENT_STATE_PATH" (printf "%s/state.db" .Values.statePath)
  "PEAT_AGENT_VM_ENABLED" .Values.libvirt.enabled
}}
{{- if .Values.docker.enabled }}
{{- $_ := set $env "PEAT_AGENT_DOCKER_HOST" (printf "unix:///run/docker-of-host/%s" (base .Values.docker.socket)) }}
{{- end }}
{{- range $variable, $file := dict "CERT" "tls.crt" "KEY" "tls.key" "CA" "ca.crt" }}
{{- if $.Values.api.tlsSecretName }}
{{- $_ := set $env (printf "PEAT_AGENT_TLS_%s" $variable) (printf "/etc/peat-agent/tls/%s" $file) }}
{{- end }}
{{- if $.Values.mesh.tlsSecretName }}
{{- $_ := set $env (printf "PEAT_AGENT_NODE_API_%s" $variable) (printf "/etc/peat-agent/mesh-tls/%s" $file) }}
{{- end }}
{{- end }}
{{- with .Values.mesh.nodeApi }}
{{- $_ := set $env "PEAT_AGENT_NODE_API" . }}
{{- end }}
{{- if .Values.mesh.issuers }}
{{- $_ := set $env "PEAT_AGENT_MESH_ISSUERS" "/etc/peat-agent/issuers/issuers" }}
{{- end }}
{{- range .Values.extraEnv }}
{{- $_ := unset $env .name }}
{{- end }}
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $fullname }}
  namespace: {{ .Release.Namespace | quote }}
  labels:
    {{- include "peat-agent.labels" . | nindent 4 }}
spec:
  selector:
    matchLabels:
      {{- include "peat-agent.selectorLabels" . | nindent 6 }}
  updateStrategy:
    {{- toYaml .Values.updateStrategy | nindent 4 }}
  template:
    metadata:
      labels:
        {{- include "peat-agent.labels" . | nindent 8 }}
        {{- with .Values.podLabels }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      {{- with .Values.podAnnotations }}
      annotations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ .Values.serviceAccount.name | default $fullname }}
      automountServiceAccountToken: false
      enableServiceLinks: false
      # Schedulers reach the agent at the address of the host, also while the pod network is down.
      hostNetwork: true
      dnsPolicy: ClusterFirstWithHostNet
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ . }}
      {{- end }}
      containers:
        - name: peat-agent
          {{- if .Values.image.digest }}
          image: {{ printf "%s@%s" .Values.image.repository .Values.image.digest | quote }}
          {{- else }}
          image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) | quote }}
          {{- end }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          env:
            - name: NODE_NAME
              valueFrom:
                fieldRef:
                  fieldPath: spec.nodeName
            {{- range $name, $value := $env }}
            - name: {{ $name }}
              value: {{ $value | quote }}
            {{- end }}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - name: grpc
              containerPort: {{ .Values.api.port }}
            - name: metrics
              containerPort: {{ .Values.metricsPort }}
          # /health fails only if the agent itself is stuck, not if Docker or libvirt is down or the disk is full.
          livenessProbe:
            httpGet: { path: /health, port: metrics }
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          readinessProbe:
            httpGet: { path: /health, port: metrics }
            periodSeconds: 5
            timeoutSeconds: 3
          resources:
            {{- toYaml .Values.resources | nindent 12 }}
          securityContext:
            {{- toYaml .Values.securityContext | nindent 12 }}
          volumeMounts:
            - name: state
              mountPath: {{ .Values.statePath }}
            - name: run
              mountPath: /run
            - name: tmp
              mountPath: /tmp
            {{- if .Values.docker.enabled }}
            - name: docker
              mountPath: /run/docker-of-host
              readOnly: true
              # Otherwise a file system that the host unmounts below this directory would stay mounted in the pod.
              mountPropagation: HostToContainer
            # The agent reads the resource usage of containers here.
            - name: cgroups
              mountPath: /sys/fs/cgroup
              readOnly: true
            {{- end }}
            {{- if .Values.libvirt.enabled }}
            - name: libvirt
              mountPath: /run/libvirt
              readOnly: true
            {{- range $index, $path := .Values.libvirt.diskPaths }}
            - name: disks-{{ $index }}
              mountPath: {{ $path }}
            {{- end }}
            {{- end }}
            {{- if .Values.api.tlsSecretName }}
            - name: tls
              mountPath: /etc/peat-agent/tls
              readOnly: true
            {{- end }}
            {{- if .Values.mesh.tlsSecretName }}
            - name: mesh-tls
              mountPath: /etc/peat-agent/mesh-tls
              readOnly: true
            {{- end }}
            {{- if .Values.mesh.issuers }}
            - name: issuers
              mountPath: /etc/peat-agent/issuers
              readOnly: true
            {{- end }}
            {{- with .Values.extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
      volumes:
        - name: state
          hostPath: { path: {{ .Values.statePath }}, type: DirectoryOrCreate }
        - name: run
          emptyDir: { medium: Memory }
        - name: tmp
          emptyDir: {}
        {{- if .Values.docker.enabled }}
        - name: docker
          hostPath: { path: {{ dir .Values.docker.socket }}, type: DirectoryOrCreate }
        - name: cgroups
          hostPath: { path: /sys/fs/cgroup, type: Directory }
        {{- end }}
        {{- if .Values.libvirt.enabled }}
        - name: libvirt
          hostPath: { path: {{ .Values.libvirt.socketPath }}, type: DirectoryOrCreate }
        {{- range $index, $path := .Values.libvirt.diskPaths }}
        - name: disks-{{ $index }}
          hostPath: { path: {{ $path }}, type: DirectoryOrCreate }
        {{- end }}
        {{- end }}
        {{- with .Values.api.tlsSecretName }}
        - name: tls
          secret:
            secretName: {{ . }}
            defaultMode: {{ 0400 }}
        {{- end }}
        {{- with .Values.mesh.tlsSecretName }}
        - name: mesh-tls
          secret:
            secretName: {{ . }}
            defaultMode: {{ 0400 }}
        {{- end }}
        {{- if .Values.mesh.issuers }}
        - name: issuers
          configMap:
            name: {{ $fullname }}-issuers
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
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
