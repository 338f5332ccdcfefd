{{- $name := printf "%s-deliveries" (include "peat-operator.fullname" .) }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
# The operator only annotates the objects of Flux and Argo CD, and repeats an automated sync. RBAC cannot say that, and
# the right to change what they apply is that of a cluster administrator.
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
        dyn(object).?spec == dyn(oldObject).?spec
        && ['labels', 'finalizers', 'ownerReferences'].all(field, dyn(object).metadata[?field] == dyn(oldObject).metadata[?field])
      reason: Forbidden
      message: Peat's operator may change only annotations
    - expression: >-
        dyn(object).?operation == dyn(oldObject).?operation
        || !has(dyn(oldObject).operation)
        && dyn(object).spec.?syncPolicy.?automated.hasValue()
        && dyn(object).spec.syncPolicy.automated.?enabled.orValue(true)
        && dyn(object).operation.all(field, field == 'sync')
        && dyn(object).operation.sync.all(field, field in ['prune', 'syncOptions'])
        && dyn(object).operation.sync.?prune == dyn(object).spec.syncPolicy.automated.?prune
        && dyn(object).operation.sync.?syncOptions == dyn(object).spec.syncPolicy.?syncOptions
      reason: Forbidden
      message: Peat's operator may change only annotations, and repeat an automated sync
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
