# A volume for the store of the mesh. The cluster of the demo has no StorageClass that would provision one.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: demo-store
spec:
  capacity: { storage: 1Gi }
  accessModes: [ReadWriteOnce]
  hostPath: { path: /var/lib/kubelet/demo/store, type: Directory }
  claimRef: { namespace: harbour, name: data-peat-store-coast-0 }
