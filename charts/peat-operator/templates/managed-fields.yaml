{{- $name := printf "%s-managed-fields" (include "peat-operator.fullname" .) }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
# The operator patches Peat's objects only to rewrite metadata.managedFields. RBAC cannot say that.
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
      - apiGroups: [peat.mesh]
        apiVersions: ["*"]
        operations: [UPDATE]
        resources: [peatmeshes, peatpeers, peatdeliveries]
  matchConditions:
    - name: is-the-operator
      expression: >-
        request.userInfo.username.split(':')
        == ['system', 'serviceaccount', '{{ .Release.Namespace }}', '{{ include "peat-operator.serviceAccount" . }}']
  validations:
    - expression: >-
        dyn(object).?spec == dyn(oldObject).?spec
        && ['labels', 'annotations', 'finalizers', 'ownerReferences'].all(field,
        dyn(object).metadata[?field] == dyn(oldObject).metadata[?field])
      reason: Forbidden
      message: Peat's operator may change only the managed fields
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
