{{/* Name of the objects. At most 52 characters, because a Service name has at most 63 and the longest suffix is "-membership". */}}
{{- define "peat-operator.fullname" -}}
{{- if .Values.fullnameOverride -}}
{{- .Values.fullnameOverride -}}
{{- else if contains .Chart.Name .Release.Name -}}
{{- .Release.Name | trunc 52 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-%s" .Release.Name .Chart.Name | trunc 52 | trimSuffix "-" -}}
{{- end -}}
{{- end -}}

{{- define "peat-operator.serviceAccount" -}}
{{- .Values.serviceAccount.name | default (include "peat-operator.fullname" .) -}}
{{- end -}}

{{- define "peat-operator.selector" -}}
app.kubernetes.io/name: peat-operator
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{/* Labels of an object: (dict "context" $ "component" "webhook"). */}}
{{- define "peat-operator.labels" -}}
{{ include "peat-operator.selector" .context }}
app.kubernetes.io/component: {{ .component }}
app.kubernetes.io/part-of: peat
app.kubernetes.io/version: {{ .context.Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .context.Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .context.Chart.Name .context.Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Image reference: (dict "context" $ "image" .Values.image). */}}
{{- define "peat-operator.image" -}}
{{- if .image.digest -}}
{{- printf "%s@%s" .image.repository .image.digest -}}
{{- else -}}
{{- printf "%s:%s" .image.repository (.image.tag | default .context.Chart.AppVersion) -}}
{{- end -}}
{{- end -}}

{{/* Complies with the Pod Security Standard "restricted". OpenShift admits only IDs of the namespace, and sets them itself. */}}
{{- define "peat-operator.podSecurityContext" -}}
{{- $context := dict "runAsNonRoot" true "seccompProfile" (dict "type" "RuntimeDefault") }}
{{- $isOpenShift := .Capabilities.APIVersions.Has "security.openshift.io/v1" }}
{{- range $field, $value := .Values.podSecurityContext | default dict }}
{{- $isDefaultId := and (has $field (list "runAsUser" "runAsGroup" "fsGroup")) (eq (int $value) 65532) }}
{{- if not (or (kindIs "invalid" $value) (and $isOpenShift $isDefaultId)) }}
{{- $_ := set $context $field $value }}
{{- end }}
{{- end }}
{{- toYaml $context }}
{{- end -}}

{{- define "peat-operator.containerSecurityContext" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities:
  drop: [ALL]
{{- end -}}
