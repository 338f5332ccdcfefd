# Configuration of the Peat workload agent. The keys are the flags of `peat-agent --help`; flags and PEAT_AGENT_… variables
# win over this file. After a change: systemctl restart peat-agent. Workloads go on meanwhile.
# `peat-agent init` adds what a machine of a mesh needs.

state-path: /var/lib/peat-agent/state.db

# Certificate and key of this agent, and the authority of its callers. They may change while it runs.
# `peat-agent certs /etc/peat-agent/certs` makes files to try it.
tls-cert: /etc/peat-agent/certs/agent.crt
tls-key: /etc/peat-agent/certs/agent.key
tls-ca: /etc/peat-agent/certs/ca.crt
# Without a role, a certificate may do everything.
require-role: true

# Runtimes that this machine does not have.
#vm-enabled: false
#compose-enabled: false
