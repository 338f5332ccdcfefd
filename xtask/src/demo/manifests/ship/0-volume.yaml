# A volume for the store of the mesh. The cluster of the demo has no StorageClass that would provision one.
apiVersion: v1
kind: PersistentVolume
metadata:
  name: demo-store
spec:
  capacity: { storage: 1Gi }
  accessModes: [ReadWriteOnce]
  hostPath: { path: /var/lib/kubelet/demo/store, type: Directory }
  claimRef: { namespace: ship, name: data-peat-store-aurora-0 }
