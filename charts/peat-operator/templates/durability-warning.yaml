{{- $name := printf "%s-durability" (include "peat-operator.fullname" .) }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "operator") }}
# Makes `kubectl apply` warn of a mesh whose documents are lost with its pods, and of a hub that loses its profile. It
# refuses nothing.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  failurePolicy: Ignore
  matchConstraints:
    resourceRules:
      - apiGroups: [peat.mesh]
        apiVersions: ["*"]
        operations: [CREATE, UPDATE]
        resources: [peatmeshes]
  matchConditions:
    - name: changes-the-spec
      expression: "oldObject == null || object.?spec != oldObject.?spec"
  validations:
    - expression: "object.?spec.?profile.hasValue() || object.?spec.?persistence.hasValue()"
      message: >-
        the PeatMesh is applied, but its documents are lost with its last pod. To keep them, set spec.profile to
        Production
    - expression: >-
        oldObject == null || !oldObject.?spec.?profile.hasValue() || object.?spec.?profile.hasValue()
        || !oldObject.?status.?hub.hasValue()
      message: the PeatMesh is applied, and without its profile each site may change and delete all documents
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
spec:
  policyName: {{ $name }}
  validationActions: [Warn]
