# A node outside the cluster, which pods of the mesh dial.
# They accept it only if it is a site of the same hub; see docs/reference/kubernetes.md#sites-that-meet-each-other.
# Replace endpointID with the output of `peat-node id` on that machine. Nobody has the private key of this one.
apiVersion: peat.mesh/v1
kind: PeatPeer
metadata:
  name: lighthouse
spec:
  type: External
  meshRef:
    namespace: default
    name: harbour
  external:
    endpointID: a385bf2cb14b15ffe43f00167dbbe6f33b7f6643824516b9bcf546bcd4b46ee4
    addresses:
      - lighthouse.example.com:11204
