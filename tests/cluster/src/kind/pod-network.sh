#!/bin/sh
# Connects the pods of all nodes, in place of kindnet. The node whose address ends in N has the pods 10.244.N.0/24.
set -eu
address=$(cat /kind/old-ipv4)
own=${address##*.}
seq 2 254 | grep -vx "$own" | sed "s|.*|route replace 10.244.&.0/24 via ${address%.*}.&|" | ip -batch -
cat > /etc/cni/net.d/10-pods.conflist <<END
{"cniVersion": "1.0.0", "name": "pods", "plugins": [
  {"type": "ptp", "ipam": {"type": "host-local", "dataDir": "/run/cni-ipam", "subnet": "10.244.$own.0/24",
                           "routes": [{"dst": "0.0.0.0/0"}]}},
  {"type": "portmap", "capabilities": {"portMappings": true}}]}
END
