# A mesh for the pods of its own namespace and of all namespaces with the label `harbour: "yes"`.
# All fields of spec are optional. Except for profile and allowedNamespaces, this sample shows the defaults.
# Without `profile` and `persistence`, the documents are lost when the last pod is deleted.
apiVersion: peat.mesh/v1
kind: PeatMesh
metadata:
  name: harbour
spec:
  profile: Production
  persistence:
    replicas: 2
    size: 1Gi
  injection:
    allowedNamespaces:
      from: Selector
      selector:
        matchLabels:
          harbour: "yes"
  sidecar:
    logLevel: info
    resources:
      requests: {cpu: 20m, memory: 64Mi}
      limits: {cpu: "1", memory: 256Mi}
    storage:
      sizeLimit: 1Gi
  discovery:
    bootstrapPeers: 16
  identity:
    certificateTTL: 24h
    expiryGrace: 168h
