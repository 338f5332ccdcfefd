apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-28T03:41:31Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: aurora
    namespace: sites-fwd9k
    resourceVersion: "426"
    uid: d14e140a-ae9d-421f-ba82-e171e1f98c55
  spec:
    meshRef:
      name: coast
      namespace: sites-fwd9k
    site:
      invitation:
        notAfter: "2027-01-04T03:41:31Z"
        publicKey: 6e2a79c62dad539caa9774f4b07be8a835202a9e561f5d60798d1606602dfa09
      mayOrder: false
      type: Cluster
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2026-12-28T03:41:34Z"
      message: ""
      observedGeneration: 1
      reason: Certified
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-28T03:41:35Z"
      message: ""
      reason: Connected
      status: "True"
      type: Connected
    connection:
      backlog: 0
      gateway: peat-store-coast-0
      lastSeen: "2026-12-28T03:41:35Z"
      lastSync: "2026-12-28T03:41:35Z"
      roundTripMilliseconds: 1
    observedGeneration: 1
    phase: Registered
    site:
      certificateNotAfter: "2036-12-25T03:41:34Z"
      key: 5294e683151399d7288d6eb0450d3fdde8da949ebd08da2065e3d293bb2e9043
    summary:
      addresses: ""
      endpoint: 5294e68315
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-28T03:40:27Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: buoy
    namespace: sites-fwd9k
    resourceVersion: "377"
    uid: b6cb9e31-32c3-441f-b30e-1244139fc0f8
  spec:
    meshRef:
      name: coast
      namespace: sites-fwd9k
    site:
      invitation:
        notAfter: "2126-12-04T03:40:27Z"
        publicKey: 9080bd696440b3da38d75a096d34972f1b90f2323871c066063f89cd3854646d
      mayOrder: false
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2026-12-28T03:41:28Z"
      message: other sites refuse it until it reaches a gateway, which renews its
        certificate
      observedGeneration: 1
      reason: CertificateExpired
      status: "False"
      type: Ready
    observedGeneration: 1
    phase: Registered
    site:
      certificateNotAfter: "2026-12-28T03:40:38Z"
      key: 5e40ba620252e33b0328ac09c93d06f16d6f854d17866f7443b079ce754a9e5f
    summary:
      addresses: ""
      endpoint: 5e40ba6202
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-28T03:41:38Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: late
    namespace: sites-fwd9k
    resourceVersion: "433"
    uid: 0cc4e8b7-e35e-4413-b8e0-74add3447f16
  spec:
    meshRef:
      name: coast
      namespace: sites-fwd9k
    site:
      invitation:
        notAfter: "2126-12-04T03:41:38Z"
        publicKey: 8cb91fada9de5dc75a892ffe5edceaa535976fc29f7fa1017cc2d54451f76658
      mayOrder: false
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2026-12-28T03:41:38Z"
      message: it has not used its invitation yet, which ends at 2126-12-04T03:41:38Z
      observedGeneration: 1
      reason: Invited
      status: "False"
      type: Ready
    observedGeneration: 1
    phase: Pending
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-28T03:40:26Z"
    generation: 1
    labels:
      app.kubernetes.io/component: peer
      app.kubernetes.io/managed-by: peat-operator
      app.kubernetes.io/name: peat
      app.kubernetes.io/part-of: peat
      peat.mesh/mesh-uid: 9dfe9b1e-4a87-410f-8594-193494a9632c
    name: peat-store-coast-0-a114e5a6
    namespace: sites-fwd9k
    ownerReferences:
    - apiVersion: v1
      blockOwnerDeletion: false
      controller: true
      kind: Pod
      name: peat-store-coast-0
      uid: a114e5a6-c0b7-4327-a93b-d9857a35d464
    resourceVersion: "306"
    uid: c793d84e-1c2b-4bba-a442-ceaeaa512a29
  spec:
    meshRef:
      name: coast
      namespace: sites-fwd9k
      uid: 9dfe9b1e-4a87-410f-8594-193494a9632c
    podRef:
      name: peat-store-coast-0
      uid: a114e5a6-c0b7-4327-a93b-d9857a35d464
    type: Pod
  status:
    addresses:
    - 127.0.0.1:54254
    conditions:
    - lastTransitionTime: "2026-12-28T03:40:27Z"
      message: ""
      observedGeneration: 1
      reason: KeyProved
      status: "True"
      type: Registered
    - lastTransitionTime: "2026-12-28T03:40:27Z"
      message: the operator announces it to other nodes
      observedGeneration: 1
      reason: Registered
      status: "True"
      type: Ready
    endpointID: 02a878a9bfa35243e88faf2ea2a24cad6cea7e4f9696b4a6df1869d27d6a053f
    observedGeneration: 1
    phase: Registered
    sidecarVersion: 0.1.0
    summary:
      addresses: 127.0.0.1:54254
      endpoint: 02a878a9bf
- apiVersion: peat.mesh/v1alpha1
  kind: PeatPeer
  metadata:
    creationTimestamp: "2026-12-28T03:41:30Z"
    generation: 1
    labels:
      app.kubernetes.io/name: peat-crds
      app.kubernetes.io/part-of: peat
    name: tablet
    namespace: sites-fwd9k
    resourceVersion: "410"
    uid: 0d7961db-6819-4024-aba6-abbe8edf6f18
  spec:
    meshRef:
      name: coast
      namespace: sites-fwd9k
    site:
      invitation:
        notAfter: "2126-12-04T03:41:30Z"
        publicKey: 569b6f7f75c35710aff2fdb9eaf80820746f560452eaed65bd7561dadc066a7a
      mayOrder: true
      type: Machine
    type: Site
  status:
    conditions:
    - lastTransitionTime: "2026-12-28T03:41:30Z"
      message: ""
      observedGeneration: 1
      reason: Certified
      status: "True"
      type: Ready
    - lastTransitionTime: "2026-12-28T03:41:31Z"
      message: ""
      reason: Connected
      status: "True"
      type: Connected
    connection:
      backlog: 0
      gateway: peat-store-coast-0
      lastSeen: "2026-12-28T03:41:31Z"
      lastSync: "2026-12-28T03:41:31Z"
      roundTripMilliseconds: 0
    observedGeneration: 1
    phase: Registered
    site:
      certificateNotAfter: "2036-12-25T03:41:30Z"
      key: 16b551a10df3f33534d4d4b050cfe59c0802935bdb97ccc78fb3498d95d85fb2
    summary:
      addresses: ""
      endpoint: 16b551a10d
kind: List
metadata:
  resourceVersion: ""
