apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-28T03:41:31Z"
    generation: 1
    labels:
      app.kubernetes.io/component: peer
      app.kubernetes.io/managed-by: peat-operator
      app.kubernetes.io/name: peat
      app.kubernetes.io/part-of: peat
      peat.mesh/mesh-uid: b5813703-1095-4dfd-81d3-389132aaf8a0
    name: bridge-495b887c
    namespace: sites-glx5b
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: false
      controller: true
      kind: Pod
      name: bridge
      uid: 495b887c-c596-4f76-8b81-8d13b7ef7ae2
    resourceVersion: "409"
    uid: 8b35cd32-2d2a-4d84-922b-cf387e4ae98f
  spec:
    meshRef:
      name: coast
      namespace: sites-glx5b
      uid: b5813703-1095-4dfd-81d3-389132aaf8a0
    podRef:
      name: bridge
      uid: 495b887c-c596-4f76-8b81-8d13b7ef7ae2
    type: Pod
  status:
    addresses:
    - 127.0.0.1:55089
    conditions:
    - lastTransitionTime: "2026-12-28T03:41:31Z"
      message: ""
      observedGeneration: 1
      reason: KeyProved
      status: "True"
      type: Registered
    - lastTransitionTime: "2026-12-28T03:41:31Z"
      message: the operator announces it to other nodes
      observedGeneration: 1
      reason: Registered
      status: "True"
      type: Ready
    endpointID: 76d47e8465d7948d5c632ca3c4ed66b8146230f6a622ca0fb3b55741c002dd17
    observedGeneration: 1
    phase: Registered
    sidecarVersion: 0.1.0
    summary:
      addresses: 127.0.0.1:55089
      endpoint: 76d47e8465
kind: List
metadata:
  resourceVersion: ""
