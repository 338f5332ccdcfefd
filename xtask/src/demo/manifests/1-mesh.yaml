# Two namespaces and a mesh. The mesh admits pods of all namespaces with the label of the demo. The namespace `harbour` enforces
# the Pod Security Standard "restricted", with which the sidecar complies.
apiVersion: v1
kind: Namespace
metadata:
  name: harbour
  labels:
    example.org/demo: peat
    pod-security.kubernetes.io/enforce: restricted
---
apiVersion: v1
kind: Namespace
metadata:
  name: fleet
  labels:
    example.org/demo: peat
---
apiVersion: peat.mesh/v1
kind: PeatMesh
metadata:
  name: coast
  namespace: harbour
spec:
  profile: Production
  # One store keeps the documents when all pods are deleted. The default is two.
  persistence:
    replicas: 1
  # Sites reach the store at a port of the Kubernetes node. The default is a LoadBalancer.
  expose:
    type: NodePort
    port: 31104
  injection:
    allowedNamespaces:
      from: Selector
      selector:
        matchLabels:
          example.org/demo: peat
