# A hostPath ignores fsGroup, so its directory must belong to the user of the store.
apiVersion: batch/v1
kind: Job
metadata:
  name: demo-store-folder
  namespace: default
spec:
  ttlSecondsAfterFinished: 0
  template:
    spec:
      restartPolicy: OnFailure
      containers:
        - name: folder
          image: peat.local/busybox:1
          imagePullPolicy: IfNotPresent
          command: [sh, -c, "mkdir -p /demo/store && chown 65532:65532 /demo/store"]
          securityContext: { runAsUser: 0 }
          volumeMounts: [{ name: demo, mountPath: /demo }]
      volumes:
        - name: demo
          hostPath: { path: /var/lib/kubelet/demo, type: DirectoryOrCreate }
