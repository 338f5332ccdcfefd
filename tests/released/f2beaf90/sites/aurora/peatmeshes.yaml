apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatMesh
  metadata:
    creationTimestamp: "2026-12-28T03:41:30Z"
    generation: 2
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: coast
    namespace: sites-glx5b
    resourceVersion: "430"
    uid: b5813703-1095-4dfd-81d3-389132aaf8a0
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
      invitationSecretName: peat-invitation-470a3d96c3
    paused: false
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
      - notAfter: "2036-12-25T03:41:30Z"
        publicKey: 5294e683151399d7288d6eb0450d3fdde8da949ebd08da2065e3d293bb2e9043
        subject: CN=peat mesh b5813703-1095-4dfd-81d3-389132aaf8a0 1798429290
    conditions:
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: the operator keeps its ConfigMap in 1 namespace(s)
      observedGeneration: 2
      reason: Valid
      status: "True"
      type: Accepted
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: ""
      observedGeneration: 2
      reason: Issued
      status: "True"
      type: AuthorityReady
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: ""
      observedGeneration: 2
      reason: WebhookRegistered
      status: "True"
      type: InjectionReady
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: ""
      observedGeneration: 2
      reason: AllInjected
      status: "True"
      type: PodsInjected
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: ""
      observedGeneration: 2
      reason: Joined
      status: "True"
      type: PodsJoined
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: 'the documents end with the last pod: set spec.persistence to keep
        them'
      observedGeneration: 2
      reason: NotConfigured
      status: "False"
      type: Durable
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: new pods can join
      observedGeneration: 2
      reason: Ready
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-28T03:41:36Z"
      message: the mesh is site aurora of its hub
      observedGeneration: 2
      reason: Certified
      status: "True"
      type: Joined
    - lastTransitionTime: "2026-12-28T03:41:37Z"
      message: through pod bridge
      reason: Connected
      status: "True"
      type: HubConnected
    join:
      certificateNotAfter: "2036-12-25T03:41:34Z"
      hub: dbe370b799967e89e618f9234c2ac560b0f1c1e0d46369b41eae9cde80489ab8
      mayOrder: false
      site: aurora
    meshID: b5813703-1095-4dfd-81d3-389132aaf8a0
    observedGeneration: 2
    peers:
      known: 1
      registered: 1
    pods:
      injected: 1
      matched: 1
      missing: 0
      outdated: 0
    sidecarImage: peat.example/peat-node:test
    summary:
      peers: 1/1
      pods: 1/1
      ready: "True"
kind: List
metadata:
  resourceVersion: ""
