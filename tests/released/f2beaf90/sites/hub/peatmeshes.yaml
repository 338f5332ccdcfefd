apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatMesh
  metadata:
    annotations:
      peat.mesh/rotate-authority: dbe370b799967e89e618f9234c2ac560b0f1c1e0d46369b41eae9cde80489ab8
    creationTimestamp: "2026-12-28T03:40:26Z"
    generation: 3
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: coast
    namespace: sites-fwd9k
    resourceVersion: "392"
    uid: 9dfe9b1e-4a87-410f-8594-193494a9632c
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
  status:
    authority:
      certificates:
      - notAfter: "2036-12-25T03:40:26Z"
        publicKey: dbe370b799967e89e618f9234c2ac560b0f1c1e0d46369b41eae9cde80489ab8
        subject: CN=peat mesh 9dfe9b1e-4a87-410f-8594-193494a9632c 1798429226
      - notAfter: "2036-12-25T03:41:29Z"
        publicKey: 56570d5d73cfaf4c894031e58ea9d03b4c839351aedc0bf77a16ed71c14f92da
        subject: CN=peat mesh 9dfe9b1e-4a87-410f-8594-193494a9632c 1798429289
    conditions:
    - lastTransitionTime: "2026-12-28T03:40:26Z"
      message: the operator keeps its ConfigMap in 1 namespace(s)
      observedGeneration: 3
      reason: Valid
      status: "True"
      type: Accepted
    - lastTransitionTime: "2026-12-28T03:40:26Z"
      message: ""
      observedGeneration: 3
      reason: Issued
      status: "True"
      type: AuthorityReady
    - lastTransitionTime: "2026-12-28T03:40:26Z"
      message: ""
      observedGeneration: 3
      reason: WebhookRegistered
      status: "True"
      type: InjectionReady
    - lastTransitionTime: "2026-12-28T03:40:26Z"
      message: no pod requests a sidecar of this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsInjected
    - lastTransitionTime: "2026-12-28T03:40:26Z"
      message: no pod has joined this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsJoined
    - lastTransitionTime: "2026-12-28T03:40:27Z"
      message: 1 of 1 stores run
      observedGeneration: 3
      reason: Stored
      status: "True"
      type: Durable
    - lastTransitionTime: "2026-12-28T03:40:26Z"
      message: new pods can join
      observedGeneration: 3
      reason: Ready
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-28T03:40:27Z"
      message: sites dial 127.0.0.1:54254 by UDP
      observedGeneration: 3
      reason: Announced
      status: "True"
      type: Exposed
    hub:
      addresses:
      - 127.0.0.1:54254
      descriptor: 0a90010a20dbe370b799967e89e618f9234c2ac560b0f1c1e0d46369b41eae9cde80489ab8126c0a280a2056570d5d73cfaf4c894031e58ea9d03b4c839351aedc0bf77a16ed71c14f92da10e9baf7ef0712403f8721ed7d5e5bd2f148709a52554f2dafddbfbd95bb70a1b314b2b561e4e2a8b9cb7a0d63211d099d6fc331d11fded543441173328d92c3c041b65f99360f0910a8d4f4d5ab341a330a2002a878a9bfa35243e88faf2ea2a24cad6cea7e4f9696b4a6df1869d27d6a053f120f3132372e302e302e313a3534323534
    meshID: 9dfe9b1e-4a87-410f-8594-193494a9632c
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
