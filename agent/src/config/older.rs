//! Settings of the Persys compute agent that this agent does not have.

/// Beginnings of variables, and what to do instead.
const REPLACEMENTS: [(&str, &str); 5] = [
    ("PERSYS_VAULT_", "the agent has no Vault client: let Vault Agent write the files of --tls-*, which are reloaded"),
    ("PERSYS_SCHEDULER_", NO_REGISTRATION),
    ("PERSYS_STANDALONE", NO_REGISTRATION),
    ("PERSYS_STORAGE_", "Docker and libvirt keep local volumes, and there are none of Ceph"),
    ("PERSYS_OTLP_", "the agent exports no traces: use its metrics, and the log"),
];

const NO_REGISTRATION: &str = "the agent registers with a scheduler only if --register-with names one";

/// What replaces a variable of the older agent, if nothing has its meaning.
pub(super) fn replacement(variable: &str) -> Option<&'static str> {
    REPLACEMENTS.iter().find(|(start, _)| variable.starts_with(start)).map(|(_, instead)| *instead)
}
