apiVersion: v1
items:
- apiVersion: peat.mesh/v1alpha1
  kind: PeatDelivery
  metadata:
    creationTimestamp: "2026-12-31T04:34:28Z"
    generation: 2
    name: web
    namespace: sites-lqcmk
    resourceVersion: "507"
    uid: a526edc2-0452-4fed-9193-a81b1875e366
  spec:
    artifact: apps/web:2
    awayAfter: 1h
    goal: Staged
    include:
    - hub.example/team/app:2
    maxFailures: 0
    meshRef:
      name: coast
    paused: false
    revision: "2026-12-31T04:34:34.556128138Z"
    sites: {}
    waves:
    - count: 1
      soak: 0s
    withdrawn: false
  status:
    conditions:
    - lastTransitionTime: "2026-12-31T04:34:40Z"
      message: 1 staged
      observedGeneration: 2
      reason: Complete
      status: "True"
      type: Ready
    history:
    - id: 1-011e7a6c6e
      lock: 2acc0d0f5b88edb76f6c893ef3685b5c4c910e758f3dd6bae563c55abe240192
      names:
      - apps/web:1@sha256:c7de4fb98f0b38e4a5d61adc28508d0051b6739e5d0b5dd3c7d4737970374a7c
      - team/app:1@sha256:a385102625fa63133c5f93784e20d1c478ac1e0aa70c25e66ccf6308fe2ee935
      size: 5334
      source: 8e9ff3a9d5
    - id: 2-7be46a5465
      lock: 991e1cd0aef307bc7885ea1265629c1771260e734510f24428ab8a2b927f8f88
      names:
      - apps/web:2@sha256:36eddb3f913f8991624d3f85a714a7afb7ca61bce5f58ec7f96b7ee79be3237b
      - team/app:2@sha256:a336865a29ac672c6a9637f5b06043b387bb1ff1eabaf0347693a59fa09191a7
      size: 5334
      source: 5809091dda
    observedGeneration: 2
    release:
      id: 2-7be46a5465
      lock: 991e1cd0aef307bc7885ea1265629c1771260e734510f24428ab8a2b927f8f88
      names:
      - apps/web:2@sha256:36eddb3f913f8991624d3f85a714a7afb7ca61bce5f58ec7f96b7ee79be3237b
      - team/app:2@sha256:a336865a29ac672c6a9637f5b06043b387bb1ff1eabaf0347693a59fa09191a7
      size: 5334
      source: 5809091dda
    rollout:
      complete: true
      retry: 0
      wave: 2
    sites: 1/1
kind: List
metadata:
  resourceVersion: ""
