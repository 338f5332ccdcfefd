# The workload agent in a container, for the Docker of the host. In this directory, as root:
#   docker build --target agent -t peat-agent:1.0.0-rc.1 ..
#   docker run --rm -v /etc/peat-agent/certs:/certs peat-agent:1.0.0-rc.1 certs /certs --host "$(hostname)"
#   docker compose -f peat-agent.compose.yaml up --detach
#   docker compose -f peat-agent.compose.yaml exec agent peat-agent ps
# Workloads are containers beside this one: they keep running when it stops.

services:
  agent:
    image: peat-agent:1.0.0-rc.1
    # Schedulers reach the agent at port 50051 of the host.
    network_mode: host
    restart: always
    environment:
      PEAT_AGENT_STATE_PATH: /var/lib/peat-agent/state.db
      PEAT_AGENT_TLS_CERT: /etc/peat-agent/certs/agent.crt
      PEAT_AGENT_TLS_KEY: /etc/peat-agent/certs/agent.key
      PEAT_AGENT_TLS_CA: /etc/peat-agent/certs/ca.crt
      PEAT_AGENT_REQUIRE_ROLE: "true"
      PEAT_AGENT_VM_ENABLED: "false"
    volumes:
      - /run/docker.sock:/run/docker.sock
      # The agent reads the resource usage of containers here.
      - /sys/fs/cgroup:/sys/fs/cgroup:ro
      # The same path on both sides, because Docker reads files of compose projects there.
      - /var/lib/peat-agent:/var/lib/peat-agent
      - /etc/peat-agent/certs:/etc/peat-agent/certs:ro
