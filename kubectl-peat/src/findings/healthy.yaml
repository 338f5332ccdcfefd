# A cluster without faults, by the fields of `Objects`. Tests add the definitions and the sidecar of the pod.
namespaces:
  - { metadata: { name: harbour, labels: { kubernetes.io/metadata.name: harbour } } }
  - { metadata: { name: peat-system, labels: { kubernetes.io/metadata.name: peat-system } } }
webhooks:
  - metadata: { name: peat-operator }
    webhooks:
      - &webhook
        name: pod.inject.peat.mesh
        admissionReviewVersions: [v1]
        sideEffects: None
        clientConfig:
          caBundle: UEVN
          service: { name: peat-operator-webhook, namespace: peat-system, path: /mutate, port: 9443 }
        namespaceSelector:
          matchExpressions:
            - { key: kubernetes.io/metadata.name, operator: NotIn, values: [kube-system, peat-system] }
      - { <<: *webhook, name: namespace.inject.peat.mesh }
operators:
  - metadata: { name: peat-operator, namespace: peat-system }
    spec:
      replicas: 1
      selector: {}
      template:
        spec:
          containers:
            - name: operator
              image: registry/peat-operator:1
              env:
                - { name: PEAT_OPERATOR_SIDECAR_IMAGE, value: registry/peat-node:1 }
                - { name: PEAT_OPERATOR_MEMBERSHIP_SERVICE, value: peat-operator-membership }
    status: { replicas: 1, readyReplicas: 1, updatedReplicas: 1 }
operator_pods:
  - metadata: { name: peat-operator-1, namespace: peat-system, labels: { app.kubernetes.io/name: peat-operator } }
    status:
      containerStatuses:
        - { name: operator, image: '', imageID: '', ready: true, restartCount: 0, state: { running: {} } }
endpoint_slices:
  - addressType: IPv4
    metadata: { name: a, namespace: peat-system, labels: { kubernetes.io/service-name: peat-operator-webhook } }
    endpoints: [{ addresses: [192.0.2.1], conditions: { ready: true } }]
  - addressType: IPv4
    metadata: { name: b, namespace: peat-system, labels: { kubernetes.io/service-name: peat-operator-membership } }
    endpoints: [{ addresses: [192.0.2.1], conditions: { ready: true } }]
meshes:
  - &mesh
    apiVersion: peat.mesh/v1alpha1
    kind: PeatMesh
    metadata: { name: coast, namespace: harbour, uid: mesh-uid, creationTimestamp: 2026-01-01T00:00:00Z }
    spec: {}
    status:
      sidecarImage: registry/peat-node:1
      pods: { matched: 1, injected: 1, missing: 0, outdated: 0 }
      conditions:
        - { type: Accepted, status: 'True', reason: Valid, message: '', lastTransitionTime: 2026-01-01T00:00:00Z }
        - { type: AuthorityReady, status: 'True', reason: Issued, message: '', lastTransitionTime: 2026-01-01T00:00:00Z }
        - { type: InjectionReady, status: 'True', reason: WebhookRegistered, message: '', lastTransitionTime: 2026-01-01T00:00:00Z }
        - { type: Ready, status: 'True', reason: Ready, message: '', lastTransitionTime: 2026-01-01T00:00:00Z }
  - { <<: *mesh, metadata: { name: north, namespace: twins, uid: north-uid } }
  - { <<: *mesh, metadata: { name: south, namespace: twins, uid: south-uid } }
pods:
  - metadata:
      name: ferry
      namespace: harbour
      generateName: ferry-1-
      uid: ferry-uid
      ownerReferences: [{ apiVersion: apps/v1, kind: ReplicaSet, name: ferry-1, uid: rs }]
      labels: { app: ferry }
      annotations: { peat.mesh/inject: coast }
      creationTimestamp: 2026-01-01T00:00:00Z
    spec: { nodeName: quay, containers: [{ name: app, image: app }] }
    status:
      phase: Running
      initContainerStatuses:
        - name: peat-node
          image: ''
          imageID: ''
          ready: true
          restartCount: 0
          state: { running: { startedAt: 2026-01-01T00:00:00Z } }
peers:
  - apiVersion: peat.mesh/v1alpha1
    kind: PeatPeer
    metadata: { name: ferry-1, namespace: harbour, creationTimestamp: 2026-01-01T00:00:00Z }
    spec:
      type: Pod
      meshRef: { namespace: harbour, name: coast, uid: mesh-uid }
      podRef: { name: ferry, uid: ferry-uid }
    status: { phase: Registered }
  - apiVersion: peat.mesh/v1alpha1
    kind: PeatPeer
    metadata: { name: buoy, namespace: harbour, creationTimestamp: 2026-01-01T00:00:00Z }
    spec:
      type: External
      meshRef: { namespace: harbour, name: coast }
      external: { endpointID: cdcd }
    status:
      conditions:
        - { type: Ready, status: 'True', reason: Registered, message: '', lastTransitionTime: 2026-01-01T00:00:00Z }
deployments:
  - metadata: { name: ferry, namespace: harbour, annotations: { peat.mesh/inject: coast } }
    spec:
      selector: {}
      template:
        metadata: { annotations: { peat.mesh/inject: coast } }
replica_sets:
  - metadata: { name: ferry-1, namespace: harbour, uid: rs }
    spec:
      selector: {}
      template:
        metadata: { annotations: { peat.mesh/inject: coast } }
    status: { replicas: 1 }
config_maps:
  - metadata: { name: peat-coast-mesh-uid, namespace: harbour }
jobs: []
quotas: []
stateful_sets: []
daemon_sets: []
network_policies: []
events: []
deliveries: []
