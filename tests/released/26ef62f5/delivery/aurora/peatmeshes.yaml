apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatMesh
  metadata:
    creationTimestamp: "2026-12-31T04:33:22Z"
    generation: 3
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: coast
    namespace: sites-vhrk2
    resourceVersion: "483"
    uid: f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7
  spec:
    discovery:
      bootstrapPeers: 16
    identity:
      certificateTTL: 24h
      expiryGrace: 168h
    injection:
      allowedNamespaces:
        from: Same
    join:
      invitationSecretName: peat-invitation-5b6be8fa9c
    paused: false
    persistence:
      replicas: 1
      runAsUser: 65532
      size: 1Gi
    profile: Production
    registry: {}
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
      - notAfter: "2036-12-28T04:33:22Z"
        publicKey: 08263d4c6011936ff9cffcaaf64528a8c106449bc9bca86ff1af86e8a7046ebe
        subject: CN=peat mesh f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7 1798691602
    conditions:
    - lastTransitionTime: "2026-12-31T04:33:22Z"
      message: the operator keeps its ConfigMap in 1 namespace(s)
      observedGeneration: 3
      reason: Valid
      status: "True"
      type: Accepted
    - lastTransitionTime: "2026-12-31T04:33:22Z"
      message: ""
      observedGeneration: 3
      reason: Issued
      status: "True"
      type: AuthorityReady
    - lastTransitionTime: "2026-12-31T04:33:22Z"
      message: ""
      observedGeneration: 3
      reason: WebhookRegistered
      status: "True"
      type: InjectionReady
    - lastTransitionTime: "2026-12-31T04:33:22Z"
      message: no pod requests a sidecar of this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsInjected
    - lastTransitionTime: "2026-12-31T04:33:22Z"
      message: no pod has joined this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsJoined
    - lastTransitionTime: "2026-12-31T04:33:28Z"
      message: 1 of 1 stores run
      observedGeneration: 3
      reason: Stored
      status: "True"
      type: Durable
    - lastTransitionTime: "2026-12-31T04:33:22Z"
      message: new pods can join
      observedGeneration: 3
      reason: Ready
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-31T04:33:32Z"
      message: the mesh is site aurora of its hub
      observedGeneration: 3
      reason: Certified
      status: "True"
      type: Joined
    - lastTransitionTime: "2026-12-31T04:33:33Z"
      message: through pod peat-store-coast-0
      reason: Connected
      status: "True"
      type: HubConnected
    - lastTransitionTime: "2026-12-31T04:33:33Z"
      message: the hub has confirmed every reported write
      reason: UpToDate
      status: "True"
      type: HubStoresWrites
    - lastTransitionTime: "2026-12-31T04:34:30Z"
      message: no delivery has failed or lacks space
      reason: NoFault
      status: "True"
      type: ReleasesHealthy
    join:
      certificateNotAfter: "2027-12-31T04:33:30Z"
      hub: efa09049ea4826e8fc332bb175b511ae626811148b1fb60e24a8ef947b976042
      mayOrder: false
      site: aurora
    meshID: f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7
    notAtHub:
      documents: 0
      pod: peat-store-coast-0
      reportedAt: "2026-12-31T04:33:33Z"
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
