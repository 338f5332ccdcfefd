apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:20Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: aurora
    namespace: sites-of-hub
    resourceVersion: "426"
    uid: 8c46a972-6a6a-4aac-99e3-7f20569c313d
  spec:
    meshRef:
      name: coast
      namespace: sites-of-hub
    site:
      invitation:
        notAfter: "2027-01-11T04:46:20Z"
        publicKey: dd2e2348e72906e9a3dbb58d8f4bb73483d5c05a3f399f1e45301d04006ef7c6
      mayOrder: false
      read:
      - charts
      type: Cluster
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:23Z"
      message: ""
      observedGeneration: 1
      reason: Certified
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:27Z"
      message: ""
      reason: Connected
      status: "True"
      type: Connected
    connection:
      backlog: 0
      budgetBytes: 3153222619
      gateway: peat-store-coast-0
      lastSeen: "2027-01-04T04:46:27Z"
      lastSync: "2027-01-04T04:46:27Z"
      roundTripMilliseconds: 2
      storedBytes: 0
    health:
      damaged: false
      disk: Normal
      lastErrors:
      - message: 'no certificate yet: the node has no peers until the operator issues
          one'
        time: "2027-01-04T04:46:19Z"
      memory: Normal
      reachedAddresses:
      - 127.0.0.1:54254
      version: 0.1.0
    observedGeneration: 1
    phase: Registered
    site:
      certificateNotAfter: "2037-01-01T04:46:23Z"
      hasConnected: true
      key: 19ff37ead4e66f3c330f9160dd6a10967ce140593758468b32e2a98c80832f08
    summary:
      addresses: ""
      endpoint: 19ff37ead4
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:05Z"
    generation: 1
    labels:
      app.kubernetes.io/component: peer
      app.kubernetes.io/managed-by: peat-operator
      app.kubernetes.io/name: peat
      app.kubernetes.io/part-of: peat
      peat.mesh/mesh-uid: c402b92e-a356-4c04-b2d5-e6ee3332b56c
    name: peat-store-coast-0-27f6f15b
    namespace: sites-of-hub
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: false
      controller: true
      kind: Pod
      name: peat-store-coast-0
      uid: 27f6f15b-e56d-4bc6-875e-92bd8d455cf6
    resourceVersion: "318"
    uid: f08efa3c-7a01-4e50-b06a-198f47ad1f89
  spec:
    meshRef:
      name: coast
      namespace: sites-of-hub
      uid: c402b92e-a356-4c04-b2d5-e6ee3332b56c
    podRef:
      name: peat-store-coast-0
      uid: 27f6f15b-e56d-4bc6-875e-92bd8d455cf6
    type: Pod
  status:
    addresses:
    - 127.0.0.1:54254
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:09Z"
      message: ""
      observedGeneration: 1
      reason: KeyProved
      status: "True"
      type: Registered
    - lastTransitionTime: "2027-01-04T04:46:09Z"
      message: the operator announces it to other nodes
      observedGeneration: 1
      reason: Registered
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:09Z"
      message: the store has had the documents of the mesh
      reason: Synced
      status: "True"
      type: Synced
    endpointID: 63b8511defc2b883bcf80130bf5e37d412e6cde6d66886c77b89797ac3110f0c
    observedGeneration: 1
    phase: Registered
    sidecarVersion: 0.1.0
    summary:
      addresses: 127.0.0.1:54254
      endpoint: 63b8511def
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:15Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: sensors
    namespace: sites-of-hub
    resourceVersion: "361"
    uid: ecff6d9d-4043-4bd1-84ef-b7b048dbef8a
  spec:
    meshRef:
      name: coast
      namespace: sites-of-hub
    site:
      invitation:
        count: 2
        notAfter: "2126-12-11T04:46:15Z"
        publicKey: 2a73f4cb58426b3e5bdaa5cac24f2fe29e20367da002fb28456f66164efd07dc
      mayOrder: false
      read:
      - charts
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:15Z"
      message: 1 of 2 machines have joined, and it expires at 2126-12-11T04:46:15Z
      observedGeneration: 1
      reason: Invited
      status: "False"
      type: Ready
    observedGeneration: 1
    phase: Pending
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:16Z"
    generation: 1
    labels:
      peat.mesh/invitation: sensors
    name: sensors-e2e1f6cd
    namespace: sites-of-hub
    resourceVersion: "480"
    uid: 75c4602b-66be-42d8-b5a0-28d5c14bedfa
  spec:
    meshRef:
      name: coast
      namespace: sites-of-hub
    site:
      key: e2e1f6cd7a2d578028907b04fe67814308f482a8fdc6cf2e86adbd7f78d2ab83
      mayOrder: false
      read:
      - charts
      type: Machine
      write: []
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:16Z"
      message: ""
      observedGeneration: 1
      reason: Certified
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:35Z"
      message: ""
      reason: Disconnected
      status: "False"
      type: Connected
    connection:
      backlog: 0
      budgetBytes: 3155237627
      gateway: peat-store-coast-0
      lastSeen: "2027-01-04T04:46:35Z"
      lastSync: "2027-01-04T04:46:21Z"
      roundTripMilliseconds: 0
      storedBytes: 0
    health:
      damaged: false
      disk: Normal
      memory: Normal
      reachedAddresses:
      - 127.0.0.1:54254
      version: 0.1.0
    observedGeneration: 1
    phase: Registered
    site:
      certificate: 0a510a1073656e736f72732d65326531663663641220e2e1f6cd7a2d578028907b04fe67814308f482a8fdc6cf2e86adbd7f78d2ab8328e8c493f8ad343098c8ecd9063898ce9cf00742080a066368617274731240fdd25653464a02dd1938b2165ca3b85069fb010acc0663d95d429a96563569f6836fc4ef8b69b8cf939db943d199b685301e483d37ae286e13f0893ad7659c05
      certificateNotAfter: "2037-01-01T04:46:16Z"
      hasConnected: true
      key: e2e1f6cd7a2d578028907b04fe67814308f482a8fdc6cf2e86adbd7f78d2ab83
    summary:
      addresses: ""
      endpoint: e2e1f6cd7a
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2027-01-04T04:46:10Z"
    generation: 2
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: tablet
    namespace: sites-of-hub
    resourceVersion: "479"
    uid: 02866b6a-dd97-499f-af19-9b966823466b
  spec:
    meshRef:
      name: coast
      namespace: sites-of-hub
    site:
      budget: 200Mi
      invitation:
        notAfter: "2027-01-11T04:46:10Z"
        publicKey: 943d6dffbe7b182b3a86f4581323824f544760d569dd0d44bcfa3a7f5d0e684d
      mayOrder: false
      read:
      - charts
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2027-01-04T04:46:11Z"
      message: ""
      observedGeneration: 2
      reason: Certified
      status: "True"
      type: Ready
    - lastTransitionTime: "2027-01-04T04:46:35Z"
      message: ""
      reason: Disconnected
      status: "False"
      type: Connected
    connection:
      backlog: 0
      budgetBytes: 209715200
      gateway: peat-store-coast-0
      lastSeen: "2027-01-04T04:46:35Z"
      lastSync: "2027-01-04T04:46:21Z"
      roundTripMilliseconds: 1
      storedBytes: 0
    health:
      damaged: false
      disk: Normal
      memory: Normal
      reachedAddresses:
      - 127.0.0.1:54254
      version: 0.1.0
    observedGeneration: 2
    phase: Registered
    site:
      certificateNotAfter: "2037-01-01T04:46:11Z"
      hasConnected: true
      key: 58d886d6f39f640b5c851f44ed8f019e1bb3d284d8b3663e25f2e67fae12c197
    summary:
      addresses: ""
      endpoint: 58d886d6f3
kind: List
metadata:
  resourceVersion: ""
