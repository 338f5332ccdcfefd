# Two pods in the namespace of the mesh. The application prints the documents that it receives from its sidecar. Here it is the
# client in the image of the sidecar; any HTTP or gRPC client works.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: lighthouse
  namespace: harbour
spec:
  replicas: 2
  selector:
    matchLabels:
      app: lighthouse
  template:
    metadata:
      labels:
        app: lighthouse
      annotations:
        peat.mesh/inject: coast
    spec:
      securityContext:
        runAsNonRoot: true
        seccompProfile:
          type: RuntimeDefault
      containers:
        - name: app
          image: peat.local/peat-node:dev
          imagePullPolicy: IfNotPresent
          command: [peat-node, doc, watch]
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: [ALL]
          resources:
            requests: { cpu: 10m, memory: 16Mi }
            limits: { cpu: 500m, memory: 64Mi }
