{{- define "peat-bridge.name" -}}
{{- contains .Chart.Name .Release.Name | ternary .Release.Name (printf "%s-%s" .Release.Name .Chart.Name) | trunc 63 | trimSuffix "-" }}
{{- end }}

{{- define "peat-bridge.selectorLabels" -}}
app.kubernetes.io/name: {{ .Chart.Name }}
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end }}

{{- define "peat-bridge.labels" -}}
{{ include "peat-bridge.selectorLabels" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
{{- end }}

{{- /* The ports on which the configuration listens, as YAML by section. */}}
{{- define "peat-bridge.ports" -}}
{{- range $section := list "prometheus" "otlp" }}
{{- with dig $section "send" "listen" "" $.Values.config }}
{{- if or (hasPrefix "127." .) (hasPrefix "[::1]" .) }}
{{- fail (printf "config.%s.send.listen is on loopback, which no other pod reaches: write 0.0.0.0:PORT" $section) }}
{{- end }}
{{ $section }}: {{ splitList ":" . | last | int }}
{{- end }}
{{- end }}
{{- end }}
