apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatMesh
  metadata:
    creationTimestamp: "2027-01-04T04:46:05Z"
    generation: 3
    name: coast
    namespace: sites-of-hub
    resourceVersion: "474"
    uid: c402b92e-a356-4c04-b2d5-e6ee3332b56c
  spec:
    discovery:
      bootstrapPeers: 16
    expose:
      addresses:
      - 127.0.0.1:54254
      type: LoadBalancer
    identity:
      certificateTTL: 24h
      expiryGrace: 168h
      siteCertificateTTL: 87600h
    injection:
      allowedNamespaces:
        from: Same
    paused: false
    persistence:
      replicas: 1
      runAsUser: 65532
      size: 1Gi
    profile: Production
    sidecar:
      apiPort: 50051
      logLevel: info
      podOverrides: {}
      resources:
        limits:
          cpu: "1"
          memory: 256Mi
        requests:
          cpu: 20m
          memory: 64Mi
      storage:
        sizeLimit: 1Gi
    sites:
      revoked:
      - bb3065d799859ed809f364203189cb8e50910e49d613cae0b53cc2d89c2879a5
  status:
    authority:
      certificates:
      - notAfter: "2037-01-01T04:46:05Z"
        publicKey: 185cf6d226d9b97d60731d8264fe03c3a7358fb8d8cdd203a29f23a3eacf738c
        subject: CN=peat mesh c402b92e-a356-4c04-b2d5-e6ee3332b56c 1799037965
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:05Z"
      message: the operator keeps its ConfigMap in 1 namespace(s)
      observedGeneration: 3
      reason: Valid
      status: "True"
      type: Accepted
    - lastTransitionTime: "2027-01-04T04:46:05Z"
      message: ""
      observedGeneration: 3
      reason: Issued
      status: "True"
      type: AuthorityReady
    - lastTransitionTime: "2027-01-04T04:46:05Z"
      message: ""
      observedGeneration: 3
      reason: WebhookRegistered
      status: "True"
      type: InjectionReady
    - lastTransitionTime: "2027-01-04T04:46:05Z"
      message: no pod requests a sidecar of this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsInjected
    - lastTransitionTime: "2027-01-04T04:46:05Z"
      message: no pod has joined this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsJoined
    - lastTransitionTime: "2027-01-04T04:46:09Z"
      message: 1 of 1 stores run
      observedGeneration: 3
      reason: Stored
      status: "True"
      type: Durable
    - lastTransitionTime: "2027-01-04T04:46:05Z"
      message: new pods can join
      observedGeneration: 3
      reason: Ready
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:09Z"
      message: sites dial 127.0.0.1:54254 by UDP
      observedGeneration: 3
      reason: Announced
      status: "True"
      type: Exposed
    hub:
      addresses:
      - 127.0.0.1:54254
      descriptor: 0a220a20185cf6d226d9b97d60731d8264fe03c3a7358fb8d8cdd203a29f23a3eacf738c10908895f8ad341a330a2063b8511defc2b883bcf80130bf5e37d412e6cde6d66886c77b89797ac3110f0c120f3132372e302e302e313a35343235343001
      suspended:
      - lost
      suspendedCount: 1
    meshID: c402b92e-a356-4c04-b2d5-e6ee3332b56c
    observedGeneration: 3
    peers:
      known: 0
      registered: 0
    pods:
      injected: 0
      matched: 0
      missing: 0
      outdated: 0
    sidecarImage: peat.example/peat-node:test
    summary:
      peers: 0/0
      pods: 0/0
      ready: "True"
kind: List
metadata:
  resourceVersion: ""
