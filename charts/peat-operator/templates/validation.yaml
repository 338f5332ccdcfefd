{{/*
Refuses invalid PeatMeshes and PeatPeers, and warns of likely mistakes. The operator applies the rules and the caBundle with its own
field manager, so that an upgrade keeps them.
*/}}
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "peat-operator.fullname" . }}
  labels:
    {{- include "peat-operator.labels" (dict "context" $ "component" "webhook") | nindent 4 }}
webhooks:
  - name: validate.peat.mesh
    admissionReviewVersions: [v1]
    clientConfig:
      service:
        name: {{ include "peat-operator.fullname" . }}-webhook
        namespace: {{ .Release.Namespace | quote }}
        path: /validate
        port: 9443
    # A stopped operator must block no repair.
    failurePolicy: Ignore
    matchPolicy: Equivalent
    sideEffects: None
    timeoutSeconds: 3
    namespaceSelector:
      matchExpressions:
        - key: kubernetes.io/metadata.name
          operator: NotIn
          values: [kube-system]
