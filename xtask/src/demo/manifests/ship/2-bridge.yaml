# A pod of the second cluster.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: bridge
  namespace: ship
spec:
  replicas: 1
  selector:
    matchLabels:
      app: bridge
  template:
    metadata:
      labels:
        app: bridge
      annotations:
        peat.mesh/inject: aurora
    spec:
      containers:
        - name: app
          image: peat.local/peat-node:dev
          imagePullPolicy: IfNotPresent
          command: [peat-node, doc, watch]
          resources:
            requests: { cpu: 10m, memory: 16Mi }
            limits: { cpu: 500m, memory: 64Mi }
