# A pod in another namespace that joins the same mesh, and a pod without a sidecar.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ferry
  namespace: fleet
spec:
  replicas: 1
  selector:
    matchLabels:
      app: ferry
  template:
    metadata:
      labels:
        app: ferry
      annotations:
        peat.mesh/inject: harbour/coast
    spec:
      containers:
        - name: app
          image: peat.local/peat-node:dev
          imagePullPolicy: IfNotPresent
          command: [peat-node, doc, watch]
          resources:
            requests: { cpu: 10m, memory: 16Mi }
            limits: { cpu: 500m, memory: 64Mi }
---
apiVersion: v1
kind: Pod
metadata:
  name: gull
  namespace: fleet
spec:
  containers:
    - name: app
      image: peat.local/peat-node:dev
      imagePullPolicy: IfNotPresent
      command: [peat-node, --data-dir=/tmp]
      resources:
        requests: { cpu: 10m, memory: 32Mi }
        limits: { cpu: 500m, memory: 64Mi }
