{{/* Name of the objects. At most 52 characters, because labels contain that of a StatefulSet with a suffix. */}}
{{- define "peat-node.fullname" -}}
{{- .Values.fullnameOverride | default (printf "%s-peat-node" .Release.Name) | trunc 52 | trimSuffix "-" -}}
{{- end -}}

{{- define "peat-node.selectorLabels" -}}
app.kubernetes.io/name: peat-node
app.kubernetes.io/instance: {{ .Release.Name | quote }}
{{- end -}}

{{- define "peat-node.labels" -}}
{{ include "peat-node.selectorLabels" . }}
app.kubernetes.io/part-of: peat
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" }}
{{- end -}}

{{/* Name of the claim of a single node, or nothing. Those of a StatefulSet are in its volumeClaimTemplates. */}}
{{- define "peat-node.claim" -}}
{{- if .Values.persistence.existingClaim -}}
{{- .Values.persistence.existingClaim -}}
{{- else if and .Values.persistence.enabled (ne .Values.kind "StatefulSet") -}}
{{- include "peat-node.fullname" . }}-data
{{- end -}}
{{- end -}}

{{/* Not empty if the node can have peers. The key may also come from your own environment variables. */}}
{{- define "peat-node.admitsPeers" -}}
{{- if or .Values.sharedKey .Values.sharedKeySecret.name (regexMatch "PEAT_NODE_(SHARED_KEY|ALLOW_EMPTY_KEY|JOIN_FILE)" (toJson .Values.extraEnv)) -}}
true
{{- end -}}
{{- end -}}

{{/* Not empty if the API is reachable from outside the pod. */}}
{{- define "peat-node.hasApiService" -}}
{{- if and (hasPrefix "tcp://" .Values.listen) (not (regexMatch "^tcp://(127\\.|\\[::1\\])" .Values.listen)) -}}
true
{{- end -}}
{{- end -}}

{{/* Fails for values that contradict each other, or that this chart does not have. */}}
{{- define "peat-node.check" -}}
{{- with .Values -}}
{{- if contains "defenseunicorns/peat-" .image.repository -}}
{{- fail "image.repository: is that of peat-node 0.4.15 and earlier, which this chart cannot run: name an image of this release" -}}
{{- end -}}
{{- if not (regexMatch "^(tcp://[^,]+:[0-9]+|unix:///[^,]+)$" .listen) -}}
{{- fail (printf "listen: `%s` is neither tcp://IP:PORT nor unix:///PATH" .listen) -}}
{{- end -}}
{{- if and .sharedKey .sharedKeySecret.name -}}
{{- fail "sharedKey: cannot be combined with sharedKeySecret.name: remove one of them" -}}
{{- end -}}
{{- if and .encryptionKey .encryptionKeySecret.name -}}
{{- fail "encryptionKey: cannot be combined with encryptionKeySecret.name: remove one of them" -}}
{{- end -}}
{{- if not (include "peat-node.admitsPeers" $) -}}
{{- $needs := "needs a mesh key: set sharedKey to the output of `head -c 32 /dev/urandom | base64`, or sharedKeySecret.name" -}}
{{- if gt (int .replicas) 1 -}}{{- fail (printf "replicas: more than one node %s" $needs) -}}{{- end -}}
{{- if .peers -}}{{- fail (printf "peers: %s" $needs) -}}{{- end -}}
{{- if not .disableMdns -}}{{- fail (printf "disableMdns: mDNS %s" $needs) -}}{{- end -}}
{{- end -}}
{{- if and (gt (int .replicas) 1) (include "peat-node.claim" $) -}}
{{- fail "replicas: a claim holds one node: set kind=StatefulSet without persistence.existingClaim, or persistence.enabled=false" -}}
{{- end -}}
{{- if and .irohUdpHostPort (not .irohUdpPort) -}}
{{- fail "irohUdpHostPort: needs a fixed port: set irohUdpPort, for example to 11204" -}}
{{- end -}}
{{- if and .agentTls.enabled (not .agentTls.secretName) -}}
{{- fail "agentTls.enabled: needs agentTls.secretName, a Secret with tls.crt, tls.key and ca.crt" -}}
{{- end -}}
{{- if and .agentTls.enabled (hasPrefix "http://" .agentAddr) -}}
{{- fail "agentAddr: is http://, which does not use agentTls: write https://, or set agentTls.enabled=false" -}}
{{- end -}}
{{- if and (hasPrefix "https://" .agentAddr) (not .agentTls.enabled) -}}
{{- fail "agentAddr: is https://, which needs agentTls.enabled and agentTls.secretName" -}}
{{- end -}}
{{- if .discovery.namespace -}}
{{- fail (printf "discovery.namespace: set discovery.service instead, to a headless Service there: NAME.%s" .discovery.namespace) -}}
{{- end -}}
{{- if or (ne "app.kubernetes.io/name=peat-node" (.discovery.labelSelector | default "app.kubernetes.io/name=peat-node")) (ne "peat." (.discovery.annotationPrefix | default "peat.")) -}}
{{- fail "discovery.labelSelector, discovery.annotationPrefix: remove them, and set discovery.service to a headless Service that selects the pods" -}}
{{- end -}}
{{- if and .package.enabled (eq .kind "Sidecar") -}}
{{- fail "package.enabled: add the rules to the Package of your own chart, because a namespace can have only one" -}}
{{- end -}}
{{- end -}}
{{- end -}}

{{- define "peat-node.claimSpec" -}}
accessModes:
  {{- toYaml .Values.persistence.accessModes | nindent 2 }}
{{- with .Values.persistence.storageClass }}
storageClassName: {{ . }}
{{- end }}
resources:
  requests:
    storage: {{ .Values.persistence.size }}
{{- end -}}
