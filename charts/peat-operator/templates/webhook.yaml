{{/*
One webhook is for pods with the annotation, one for pods without it in namespaces with the label. The API server sends no other
pods to the operator. The chart does not render the caBundle: the operator applies it with its own field manager, so that an
upgrade keeps it.
*/}}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "peat-operator.fullname" . }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "webhook") | nindent 4 }}
webhooks:
  {{- $requestsSidecar := "has(object.metadata.annotations) && 'peat.mesh/inject' in object.metadata.annotations && object.metadata.annotations['peat.mesh/inject'] != 'false'" }}
  {{- $hasNoAnnotation := "!has(object.metadata.annotations) || !('peat.mesh/inject' in object.metadata.annotations)" }}
  {{- range $entry := list (dict "name" "pod" "condition" "pod-requests-sidecar" "expression" $requestsSidecar) (dict "name" "namespace" "condition" "pod-without-annotation" "expression" $hasNoAnnotation) }}
  - name: {{ $entry.name }}.inject.peat.mesh
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: {{ include "peat-operator.fullname" $ }}-webhook
        namespace: {{ $.Release.Namespace | quote }}
        path: /mutate
        port: 9443
    failurePolicy: Fail
    matchPolicy: Equivalent
    sideEffects: None
    timeoutSeconds: 3
    reinvocationPolicy: IfNeeded
    matchConditions:
      - name: {{ $entry.condition }}
        expression: {{ $entry.expression | quote }}
    namespaceSelector:
      {{- if eq $entry.name "namespace" }}
      matchLabels:
        peat.mesh/inject: enabled
      {{- end }}
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values:
            - kube-system
            - {{ $.Release.Namespace | quote }}
            {{- range $.Values.webhook.excludedNamespaces }}
            - {{ . | quote }}
            {{- end }}
    rules:
      - apiGroups: [""]
        apiVersions: [v1]
        operations: [CREATE]
        resources: [pods]
        scope: Namespaced
  {{- end }}
