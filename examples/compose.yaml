# Two nodes that find each other. In this directory:
#   export PEAT_NODE_SHARED_KEY=$(head -c 32 /dev/urandom | base64)
#   docker compose up --detach
#   docker compose exec a peat-node doc merge ferries one '{"name":"Aurora"}'
#   docker compose exec b peat-node doc get ferries one
# Containers of the same project reach the API at a:50051 and b:50051, programs on this machine at the ports below.

x-node: &node
  image: peat-node:1.0.0-rc.1
  environment:
    PEAT_NODE_SHARED_KEY: "${PEAT_NODE_SHARED_KEY:?export it as the first lines of this file show}"
    PEAT_NODE_LISTEN: tcp://0.0.0.0:50051
    # Other nodes request the endpoint ID at this address.
    PEAT_NODE_ADMIN_LISTEN: 0.0.0.0:11205
    PEAT_NODE_DISCOVERY_MODE: dns
    # The name that all nodes have in the network of the project.
    PEAT_NODE_DISCOVERY_SERVICE: peat
  networks: { default: { aliases: [peat] } }
  restart: on-failure
  # This matches --grace-period-secs: a stopping node waits until a peer has stored its documents.
  stop_grace_period: 30s

services:
  a:
    <<: *node
    # Only this service builds the image, because two builds of one image collide.
    build: { context: .., target: node }
    ports: ["127.0.0.1:50051:50051"]
    volumes: ["data-a:/data/peat-node"]
  b:
    <<: *node
    pull_policy: never
    ports: ["127.0.0.1:50052:50051"]
    volumes: ["data-b:/data/peat-node"]

# Compose reads a name of one letter as a drive of Windows.
volumes: { data-a: {}, data-b: {} }
