# The mesh of the second cluster. `kubectl peat join` makes it a site of the first.
apiVersion: v1
kind: Namespace
metadata:
  name: ship
---
apiVersion: peat.mesh/v1
kind: PeatMesh
metadata:
  name: aurora
  namespace: ship
spec:
  profile: Production
  persistence:
    replicas: 1
