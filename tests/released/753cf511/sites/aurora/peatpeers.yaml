apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:17Z"
    generation: 1
    labels:
      app.kubernetes.io/component: peer
      app.kubernetes.io/managed-by: peat-operator
      app.kubernetes.io/name: peat
      app.kubernetes.io/part-of: peat
      peat.mesh/mesh-uid: 9cfc2935-e090-4767-a39c-1296ffed8f60
    name: peat-store-coast-0-1395c2a9
    namespace: sites-of-ship
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: false
      controller: true
      kind: Pod
      name: peat-store-coast-0
      uid: 1395c2a9-8d62-493a-b6b2-fbc615315c2a
    resourceVersion: "396"
    uid: 26303ae6-fee0-41af-a021-24ca61eb7abd
  spec:
    meshRef:
      name: coast
      namespace: sites-of-ship
      uid: 9cfc2935-e090-4767-a39c-1296ffed8f60
    podRef:
      name: peat-store-coast-0
      uid: 1395c2a9-8d62-493a-b6b2-fbc615315c2a
    type: Pod
  status:
    addresses:
    - 127.0.0.1:54255
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:19Z"
      message: ""
      observedGeneration: 1
      reason: KeyProved
      status: "True"
      type: Registered
    - lastTransitionTime: "2027-01-04T04:46:19Z"
      message: the operator announces it to other nodes
      observedGeneration: 1
      reason: Registered
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:20Z"
      message: the store has had the documents of the mesh
      reason: Synced
      status: "True"
      type: Synced
    endpointID: a063d125c6d7816b7807be60349ca19ad5eb97f0ef5d41cefe0ac020525a77c2
    observedGeneration: 1
    phase: Registered
    sidecarVersion: 0.1.0
    summary:
      addresses: 127.0.0.1:54255
      endpoint: a063d125c6
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:29Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: printer
    namespace: sites-of-ship
    resourceVersion: "457"
    uid: 318d6ee0-ebb8-4a76-9ad9-a5635f11681d
  spec:
    meshRef:
      name: coast
      namespace: sites-of-ship
    site:
      invitation:
        notAfter: "2126-12-11T04:46:29Z"
        publicKey: d9e477c27560ee298b743a3bd94227245507086f545069716a7424a7c82615c3
      mayOrder: false
      member: true
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:29Z"
      message: it has not used its invitation yet, which expires at 2126-12-11T04:46:29Z
      observedGeneration: 1
      reason: Invited
      status: "False"
      type: Ready
    observedGeneration: 1
    phase: Pending
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:28Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: scanner
    namespace: sites-of-ship
    resourceVersion: "482"
    uid: 94b1bcc6-4b54-4557-98cd-f8a32202dff0
  spec:
    meshRef:
      name: coast
      namespace: sites-of-ship
    site:
      invitation:
        notAfter: "2027-01-11T04:46:28Z"
        publicKey: 7b308dcb4ae657c2a34dd78b0fe50f3485800104642112a4716eb44d2a971c5a
      mayOrder: false
      member: true
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:29Z"
      message: ""
      observedGeneration: 1
      reason: Certified
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:37Z"
      message: ""
      reason: Disconnected
      status: "False"
      type: Connected
    connection:
      backlog: 0
      gateway: peat-store-coast-0
      lastSeen: "2027-01-04T04:46:37Z"
      lastSync: "2027-01-04T04:46:33Z"
      roundTripMilliseconds: 1
    health:
      damaged: false
      disk: Normal
      memory: Normal
      reachedAddresses:
      - 127.0.0.1:54255
      version: 0.1.0
    observedGeneration: 1
    phase: Registered
    site:
      certificateNotAfter: "2037-01-01T04:46:29Z"
      hasConnected: true
      key: d9e9b799805e5e17afefb4db9ccacff28d4de95b7bd184148cf237cff1339201
    summary:
      addresses: ""
      endpoint: d9e9b79980
kind: List
metadata:
  resourceVersion: ""
