apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatMesh
  metadata:
    creationTimestamp: "2027-01-04T04:46:17Z"
    generation: 3
    name: coast
    namespace: sites-of-ship
    resourceVersion: "440"
    uid: 9cfc2935-e090-4767-a39c-1296ffed8f60
  spec:
    discovery:
      bootstrapPeers: 16
    expose:
      addresses:
      - 127.0.0.1:54255
      type: LoadBalancer
    identity:
      certificateTTL: 24h
      expiryGrace: 168h
      siteCertificateTTL: 87600h
    injection:
      allowedNamespaces:
        from: Same
    join:
      invitationSecretName: peat-invitation-4931495234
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
      - notAfter: "2037-01-01T04:46:17Z"
        publicKey: 19ff37ead4e66f3c330f9160dd6a10967ce140593758468b32e2a98c80832f08
        subject: CN=peat mesh 9cfc2935-e090-4767-a39c-1296ffed8f60 1799037977
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:17Z"
      message: the operator keeps its ConfigMap in 1 namespace(s)
      observedGeneration: 3
      reason: Valid
      status: "True"
      type: Accepted
    - lastTransitionTime: "2027-01-04T04:46:17Z"
      message: ""
      observedGeneration: 3
      reason: Issued
      status: "True"
      type: AuthorityReady
    - lastTransitionTime: "2027-01-04T04:46:17Z"
      message: ""
      observedGeneration: 3
      reason: WebhookRegistered
      status: "True"
      type: InjectionReady
    - lastTransitionTime: "2027-01-04T04:46:17Z"
      message: no pod requests a sidecar of this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsInjected
    - lastTransitionTime: "2027-01-04T04:46:17Z"
      message: no pod has joined this mesh
      observedGeneration: 3
      reason: NoPods
      status: "True"
      type: PodsJoined
    - lastTransitionTime: "2027-01-04T04:46:20Z"
      message: 1 of 1 stores run
      observedGeneration: 3
      reason: Stored
      status: "True"
      type: Durable
    - lastTransitionTime: "2027-01-04T04:46:17Z"
      message: new pods can join
      observedGeneration: 3
      reason: Ready
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:27Z"
      message: sites dial 127.0.0.1:54255 by UDP
      observedGeneration: 3
      reason: Announced
      status: "True"
      type: Exposed
    - lastTransitionTime: "2027-01-04T04:46:25Z"
      message: the mesh is site aurora of its hub
      observedGeneration: 3
      reason: Certified
      status: "True"
      type: Joined
    - lastTransitionTime: "2027-01-04T04:46:27Z"
      message: through pod peat-store-coast-0
      reason: Connected
      status: "True"
      type: HubConnected
    - lastTransitionTime: "2027-01-04T04:46:27Z"
      message: the hub has confirmed every reported write
      reason: UpToDate
      status: "True"
      type: HubStoresWrites
    hub:
      addresses:
      - 127.0.0.1:54255
      descriptor: 0a220a2019ff37ead4e66f3c330f9160dd6a10967ce140593758468b32e2a98c80832f0810b9d194f8ad341a330a20a063d125c6d7816b7807be60349ca19ad5eb97f0ef5d41cefe0ac020525a77c2120f3132372e302e302e313a3534323535300142120a066175726f72611a080a06636861727473
    hubAddresses:
    - 127.0.0.1:54254
    join:
      certificateNotAfter: "2037-01-01T04:46:23Z"
      hub: 185cf6d226d9b97d60731d8264fe03c3a7358fb8d8cdd203a29f23a3eacf738c
      mayOrder: false
      site: aurora
    meshID: 9cfc2935-e090-4767-a39c-1296ffed8f60
    notAtHub:
      documents: 0
      pod: peat-store-coast-0
      reportedAt: "2027-01-04T04:46:27Z"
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
