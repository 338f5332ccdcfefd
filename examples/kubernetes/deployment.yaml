# Two pods that share documents. The annotation makes them join the mesh `harbour` of their namespace.
# The application reaches the Peat API at 127.0.0.1:50051, over gRPC or as JSON over HTTP.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: ferry
spec:
  replicas: 2
  selector:
    matchLabels: {app: ferry}
  template:
    metadata:
      labels: {app: ferry}
      annotations:
        peat.mesh/inject: harbour
    spec:
      # Not needed for the sidecar. It makes the application comply with the Pod Security Standard `restricted`.
      securityContext:
        runAsNonRoot: true
        runAsUser: 1000
        seccompProfile: {type: RuntimeDefault}
      containers:
        - name: app
          image: busybox:1.37
          command: [sh, -c, "trap exit TERM; while :; do sleep 3600 & wait; done"]
          securityContext:
            allowPrivilegeEscalation: false
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {cpu: 100m, memory: 32Mi}
