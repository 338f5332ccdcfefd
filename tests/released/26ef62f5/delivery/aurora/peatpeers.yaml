apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-31T04:33:25Z"
    generation: 1
    labels:
      app.kubernetes.io/component: peer
      app.kubernetes.io/managed-by: peat-operator
      app.kubernetes.io/name: peat
      app.kubernetes.io/part-of: peat
      peat.mesh/mesh-uid: f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7
    name: peat-store-coast-0-670ec1c5
    namespace: sites-vhrk2
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: false
      controller: true
      kind: Pod
      name: peat-store-coast-0
      uid: 670ec1c5-956f-4546-852a-84cb244a6b36
    resourceVersion: "398"
    uid: 9635baf0-0d3b-4afd-9a76-b5042aa64b10
  spec:
    meshRef:
      name: coast
      namespace: sites-vhrk2
      uid: f26b18c9-c7ab-438e-bad2-fd5dd7ed58e7
    podRef:
      name: peat-store-coast-0
      uid: 670ec1c5-956f-4546-852a-84cb244a6b36
    type: Pod
  status:
    addresses:
    - 127.0.0.1:54048
    conditions:
    - lastTransitionTime: "2026-12-31T04:33:27Z"
      message: ""
      observedGeneration: 1
      reason: KeyProved
      status: "True"
      type: Registered
    - lastTransitionTime: "2026-12-31T04:33:27Z"
      message: the operator announces it to other nodes
      observedGeneration: 1
      reason: Registered
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-31T04:33:28Z"
      message: the store has had the documents of the mesh
      reason: Synced
      status: "True"
      type: Synced
    endpointID: ce577c30c16104a0322d9fdfe2cd1a596e748cde30e24db156881af29612c3e2
    observedGeneration: 1
    phase: Registered
    sidecarVersion: 0.1.0
    summary:
      addresses: 127.0.0.1:54048
      endpoint: ce577c30c1
kind: List
metadata:
  resourceVersion: ""
