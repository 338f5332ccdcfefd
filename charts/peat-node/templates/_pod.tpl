{{/*
The node as an item of `containers`. Your own chart can include it too:
  {{- include "peat-node.container" (index .Subcharts "peat-node") | nindent 8 }}
Of the scope, it needs `.Values` and `.Release`, and `.Chart` unless image.tag or image.digest is set.
*/}}
{{- define "peat-node.container" -}}
{{- $admitsPeers := include "peat-node.admitsPeers" . -}}
{{- $fullname := include "peat-node.fullname" . -}}
{{- $env := dict
  "PEAT_NODE_ADMIN_LISTEN" "0.0.0.0:11205"
  "PEAT_NODE_API" (.Values.listen | replace "tcp://" "http://" | replace "//0.0.0.0:" "//127.0.0.1:" | replace "//[::]:" "//[::1]:")
  "PEAT_NODE_APP_ID" .Values.appId
  "PEAT_NODE_AUTO_SYNC" .Values.autoSync
  "PEAT_NODE_DATA_DIR" "/data/peat-node"
  "PEAT_NODE_GRACE_PERIOD_SECS" .Values.terminationGracePeriodSeconds
  "PEAT_NODE_IROH_UDP_PORT" .Values.irohUdpPort
  "PEAT_NODE_LISTEN" .Values.listen
  "PEAT_NODE_LOG_LEVEL" (ternary "debug" .Values.logLevel (.Values.verbose | default false))
  "PEAT_NODE_NODE_ID" (.Values.nodeId | default (ternary "$(POD_NAME)" $fullname (empty .Values.agentAddr)))
-}}
{{- if not (or (include "peat-node.claim" .) (and (eq .Values.kind "StatefulSet") (ne .Values.persistence.enabled false))) -}}
{{- $_ := set $env "PEAT_NODE_EPHEMERAL" true -}}
{{- end -}}
{{- with .Values.server -}}
{{- range $name, $value := . -}}
{{- $words := regexReplaceAll "([A-Z])" $name "_${1}" | upper | replace "SECONDS" "SECS" -}}
{{- $_ := set $env (printf "PEAT_NODE_%s" $words) $value -}}
{{- end -}}
{{- end -}}
{{- if or .Values.sharedKey .Values.sharedKeySecret.name -}}
{{- $_ := set $env "PEAT_NODE_SHARED_KEY_FILE" "/etc/peat-node/keys/shared-key" -}}
{{- end -}}
{{- if or .Values.encryptionKey .Values.encryptionKeySecret.name -}}
{{- $_ := set $env "PEAT_NODE_ENCRYPTION_KEY_FILE" "/etc/peat-node/keys/encryption-key" -}}
{{- end -}}
{{- $modes := list -}}
{{- if and $admitsPeers .Values.discovery.enabled -}}
{{- $modes = append $modes "dns" -}}
{{- $_ := set $env "PEAT_NODE_DISCOVERY_SERVICE" (.Values.discovery.service | default (printf "%s-headless" $fullname)) -}}
{{- $_ := set $env "PEAT_NODE_DISCOVERY_INTERVAL" .Values.discovery.intervalSecs -}}
{{- end -}}
{{- if not .Values.disableMdns -}}
{{- $modes = append $modes "mdns" -}}
{{- end -}}
{{- if $modes -}}
{{- $_ := set $env "PEAT_NODE_DISCOVERY_MODE" (join "," $modes) -}}
{{- end -}}
{{- with .Values.peers -}}
{{- $_ := set $env "PEAT_NODE_PEERS" (join "," .) -}}
{{- end -}}
{{- if .Values.agentAddr -}}
{{- $_ := set $env "PEAT_NODE_AGENT_ADDR" .Values.agentAddr -}}
{{- $_ := set $env "PEAT_NODE_AGENT_POLL_INTERVAL" .Values.agentPollInterval -}}
{{- if .Values.agentTls.enabled -}}
{{- range $variable, $file := dict "CERT" "tls.crt" "KEY" "tls.key" "CA" "ca.crt" -}}
{{- $_ := set $env (printf "PEAT_NODE_AGENT_TLS_%s" $variable) (printf "/etc/peat-node/agent-tls/%s" $file) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- with .Values.attachment -}}
{{- $roots := list -}}
{{- if kindIs "map" .roots -}}
{{- range $name, $folder := .roots -}}
{{- $roots = append $roots (printf "%s=%s" $name $folder) -}}
{{- end -}}
{{- else if .roots -}}
{{- $roots = toStrings .roots -}}
{{- end -}}
{{- if $roots -}}
{{- $_ := set $env "PEAT_NODE_ATTACHMENT_ROOT" (join "," $roots) -}}
{{- end -}}
{{- if or $roots .inbox -}}
{{- range $name, $value := omit . "roots" "extraVolumes" "extraVolumeMounts" -}}
{{- $_ := set $env (printf "PEAT_NODE_ATTACHMENT_%s" (snakecase $name | upper)) (ternary (int64 $value) $value (kindIs "float64" $value)) -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- if hasPrefix "unix://" .Values.listen -}}
{{- /* The containers of a pod may run as any user. Only this pod mounts the volume. */ -}}
{{- $_ := set $env "PEAT_NODE_SOCKET_MODE" "0666" -}}
{{- end -}}
{{- range .Values.extraEnv -}}
{{- $_ := unset $env .name -}}
{{- end -}}
- name: peat-node
  {{- if .Values.image.digest }}
  image: {{ printf "%s@%s" .Values.image.repository .Values.image.digest | quote }}
  {{- else }}
  image: {{ printf "%s:%s" .Values.image.repository (.Values.image.tag | default (.Chart).AppVersion) | quote }}
  {{- end }}
  imagePullPolicy: {{ .Values.image.pullPolicy }}
  env:
    - name: POD_NAME
      valueFrom:
        fieldRef:
          fieldPath: metadata.name
    {{- range $name, $value := $env }}
    - name: {{ $name }}
      value: {{ $value | quote }}
    {{- end }}
    {{- with .Values.extraEnv }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
  ports:
    - name: peat-admin
      containerPort: 11205
    {{- if hasPrefix "tcp://" .Values.listen }}
    - name: grpc
      containerPort: {{ regexFind "[0-9]+$" .Values.listen }}
    {{- end }}
    {{- if .Values.irohUdpPort }}
    - name: iroh-quic
      containerPort: {{ .Values.irohUdpPort }}
      protocol: UDP
      {{- if .Values.irohUdpHostPort }}
      hostPort: {{ .Values.irohUdpPort }}
      {{- end }}
    {{- end }}
  livenessProbe:
    httpGet: { path: /livez, port: peat-admin }
    periodSeconds: 10
    timeoutSeconds: 5
    failureThreshold: 6
  {{- if eq .Values.kind "Sidecar" }}
  # Later failures, such as a full disk, do not take traffic from the application.
  startupProbe:
    httpGet: { path: /readyz, port: peat-admin }
    periodSeconds: 1
    failureThreshold: 300
  {{- else }}
  readinessProbe:
    httpGet: { path: /readyz, port: peat-admin }
    periodSeconds: 2
    timeoutSeconds: 3
  {{- end }}
  resources:
    {{- toYaml .Values.resources | nindent 4 }}
  securityContext:
    {{- include "peat-node.securityContext" (list . .Values.securityContext) | nindent 4 }}
  volumeMounts:
    - name: peat-node-data
      mountPath: /data/peat-node
    {{- if or .Values.sharedKey .Values.sharedKeySecret.name .Values.encryptionKey .Values.encryptionKeySecret.name }}
    - name: peat-node-keys
      mountPath: /etc/peat-node/keys
      readOnly: true
    {{- end }}
    {{- if .Values.agentTls.enabled }}
    - name: peat-node-agent-tls
      mountPath: /etc/peat-node/agent-tls
      readOnly: true
    {{- end }}
    {{- if hasPrefix "unix://" .Values.listen }}
    - name: peat-node-socket
      mountPath: {{ trimPrefix "unix://" .Values.listen | dir }}
    {{- end }}
    {{- with concat .Values.extraVolumeMounts ((.Values.attachment).extraVolumeMounts | default list) }}
    {{- toYaml . | nindent 4 }}
    {{- end }}
{{- end -}}

{{/*
The node as a native sidecar, an item of `initContainers`: it starts before the application and stops after it.
  {{- include "peat-node.sidecar" (index .Subcharts "peat-node") | nindent 8 }}
*/}}
{{- define "peat-node.sidecar" -}}
{{- if ne .Values.kind "Sidecar" -}}
{{- fail "the template peat-node.sidecar needs kind: Sidecar in the values of peat-node" -}}
{{- end -}}
{{ include "peat-node.container" . }}
  restartPolicy: Always
{{- end -}}

{{/*
The volumes of that container, as items of `volumes`. Files are readable for every user, because the pod of another chart
may have no fsGroup.
*/}}
{{- define "peat-node.volumes" -}}
{{- $keys := printf "%s-keys" (include "peat-node.fullname" .) -}}
{{- $shared := .Values.sharedKeySecret -}}
{{- $encryption := .Values.encryptionKeySecret -}}
- name: peat-node-data
  {{- with include "peat-node.claim" . }}
  persistentVolumeClaim:
    claimName: {{ . }}
  {{- else }}
  emptyDir: {}
  {{- end }}
{{- if or .Values.sharedKey $shared.name .Values.encryptionKey $encryption.name }}
- name: peat-node-keys
  projected:
    defaultMode: {{ 0444 }}
    sources:
      {{- if or .Values.sharedKey $shared.name }}
      - secret:
          name: {{ $shared.name | default $keys }}
          items:
            - { key: {{ and $shared.name $shared.key | default "shared-key" }}, path: shared-key }
      {{- end }}
      {{- if or .Values.encryptionKey $encryption.name }}
      - secret:
          name: {{ $encryption.name | default $keys }}
          items:
            - { key: {{ and $encryption.name $encryption.key | default "encryption-key" }}, path: encryption-key }
      {{- end }}
{{- end }}
{{- if .Values.agentTls.enabled }}
- name: peat-node-agent-tls
  secret:
    secretName: {{ .Values.agentTls.secretName }}
    defaultMode: {{ 0444 }}
{{- end }}
{{- if hasPrefix "unix://" .Values.listen }}
- name: peat-node-socket
  emptyDir: {}
{{- end }}
{{- with concat .Values.extraVolumes ((.Values.attachment).extraVolumes | default list) }}
{{ toYaml . }}
{{- end }}
{{- end -}}

{{/* Takes the context and a security context. OpenShift admits only IDs of the namespace, and sets them itself. */}}
{{- define "peat-node.securityContext" -}}
{{- $context := last . | default dict | deepCopy -}}
{{- if (first .).Capabilities.APIVersions.Has "security.openshift.io/v1" -}}
{{- range $field := list "runAsUser" "runAsGroup" "fsGroup" -}}
{{- if eq (get $context $field | int) 65532 -}}
{{- $_ := unset $context $field -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- toYaml $context -}}
{{- end -}}
