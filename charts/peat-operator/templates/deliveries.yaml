{{- $name := printf "%s-deliveries" (include "peat-operator.fullname" .) }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
# The operator only annotates the objects of Flux and Argo CD. RBAC cannot say that, and the right to change what they
# apply is that of a cluster administrator.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
      - apiGroups: [source.toolkit.fluxcd.io, kustomize.toolkit.fluxcd.io, helm.toolkit.fluxcd.io, argoproj.io]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [ocirepositories, kustomizations, helmreleases, applications]
  matchConditions:
    - name: is-the-operator
      expression: >-
        request.userInfo.username.split(':')
        == ['system', 'serviceaccount', '{{ .Release.Namespace }}', '{{ include "peat-operator.serviceAccount" . }}']
  validations:
    - expression: >-
        ['spec', 'operation'].all(field, dyn(object)[?field] == dyn(oldObject)[?field])
        && ['labels', 'finalizers', 'ownerReferences'].all(field, dyn(object).metadata[?field] == dyn(oldObject).metadata[?field])
      reason: Forbidden
      message: Peat's operator may change only annotations
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Deny]
