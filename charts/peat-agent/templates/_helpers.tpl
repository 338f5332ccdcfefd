{{/* Name of the objects. At most 52 characters, because labels contain that of a DaemonSet with a suffix. */}}
{{- define "peat-agent.fullname" -}}
{{- .Values.fullnameOverride | default (printf "%s-peat-agent" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "peat-agent.selectorLabels" -}}
app.kubernetes.io/name: peat-agent
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "peat-agent.labels" -}}
{{ include "peat-agent.selectorLabels" . }}
app.kubernetes.io/part-of: peat
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Fails for values that are missing or contradict each other. */}}
{{- define "peat-agent.check" -}}
{{- with .Values -}}
{{- if not (or .api.tlsSecretName (contains "PEAT_AGENT_TLS_ENABLED" (toJson .extraEnv))) -}}
{{- fail "api.tlsSecretName: is needed, because callers control the hosts. `peat-agent certs DIR` creates certificates for testing: kubectl create secret generic peat-agent-tls --from-file=tls.crt=DIR/agent.crt --from-file=tls.key=DIR/agent.key --from-file=ca.crt=DIR/ca.crt" -}}
{{- end -}}
{{- if not (or .docker.enabled .libvirt.enabled) -}}
{{- fail "docker.enabled, libvirt.enabled: an agent without either runs nothing" -}}
{{- end -}}
{{- if and (hasPrefix "https://" .mesh.nodeApi) (not .mesh.tlsSecretName) -}}
{{- fail "mesh.nodeApi: is https://, which needs mesh.tlsSecretName, a Secret with tls.crt, tls.key and ca.crt" -}}
{{- end -}}
{{- if and .mesh.issuers (not .mesh.nodeApi) -}}
{{- fail "mesh.issuers: needs mesh.nodeApi" -}}
{{- end -}}
{{- end -}}
{{- end -}}
