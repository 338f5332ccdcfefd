{{- $name := printf "%s-federate" (include "peat-operator.fullname" .) }}
{{- $labels := include "peat-operator.labels" (dict "context" $ "component" "rbac") }}
# Inviting, joining and exposing take documents out of the cluster. They need the verb `federate`, which the roles edit
# and admin lack. Bind this role to the users who need it.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- $labels | nindent 4 }}
rules:
  - apiGroups: [peat.mesh]
    resources: [peatmeshes]
    verbs: [federate]
---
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
        operations: [CREATE, UPDATE]
        resources: [peatmeshes, peatpeers]
  matchConditions:
    - name: changes-a-protected-field
      expression: >-
        ['site', 'sites', 'expose', 'join', 'exchange'].exists(field,
        object.?spec[?field] != (oldObject == null ? optional.none() : oldObject.?spec[?field]))
        || oldObject != null && oldObject.?spec[?'profile'].hasValue() && !object.?spec[?'profile'].hasValue()
        && (oldObject.?status[?'hub'].hasValue() || oldObject.?spec[?'expose'].hasValue())
  variables:
    - name: mesh
      expression: "request.resource.resource == 'peatpeers' ? dyn(object).spec.meshRef.name : object.metadata.name"
  validations:
    - expression: >-
        authorizer.group('peat.mesh').resource('peatmeshes').namespace(request.namespace).name(variables.mesh)
        .check('federate').allowed()
      reason: Forbidden
      message: >-
        sites, spec.sites, spec.expose, spec.join, spec.exchange and the removal of a hub's profile
        need the verb federate for the PeatMesh: ask for the ClusterRole {{ $name }} in its namespace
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
