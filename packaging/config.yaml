# Configuration of the Peat workload agent. The keys are the flags of `peat-agent --help`; flags and PEAT_AGENT_…
# environment variables override this file. After a change: systemctl restart peat-agent. Workloads keep running
# meanwhile.
# `peat-agent init` adds the settings for a machine in a mesh.

state-path: /var/lib/peat-agent/state.db

# Certificate and key of this agent, and the CA of its callers. They may change while it runs.
# `peat-agent certs /etc/peat-agent/certs` creates certificates for testing.
tls-cert: /etc/peat-agent/certs/agent.crt
tls-key: /etc/peat-agent/certs/agent.key
tls-ca: /etc/peat-agent/certs/ca.crt
# Without a role, a certificate may do everything.
require-role: true

# Runtimes that this machine does not have.
#vm-enabled: false
#compose-enabled: false
