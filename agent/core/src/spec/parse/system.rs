//! Parses the spec of Peat itself.

use super::SpecError;
use super::field::{At as _, MAX_SECONDS, each, error, number, text, wrong};
use crate::id::WorkloadId;
use crate::spec::{MeshFile, SYSTEM_ID, System};
use peat_proto::agent::persys::agent::v1 as proto;
use std::collections::BTreeMap;

/// Long enough for a node to open a large store, and for a satellite link to return.
const DEFAULT_DEADLINE: u32 = 600;

/// Binaries are smaller, also with debug information.
const MAX_BINARY_BYTES: u64 = 1 << 30;

/// Settings that change who a machine is, or where and how it stores data. Switching back would not undo their effect.
const FIXED: [&str; 11] = [
    "config",
    "config-file",
    "data-dir",
    "identity",
    "join-file",
    "node-id",
    "node-name",
    "print-config",
    "state-path",
    "system-dir",
    "system-revision",
];

pub(super) fn parse(id: &WorkloadId, spec: &proto::SystemSpec) -> Result<System, SpecError> {
    if id.as_str() != SYSTEM_ID {
        return Err(error(format!("a machine has one such workload: write `id: {SYSTEM_ID}`")));
    }
    if spec.agent_settings.contains_key("mesh-issuers") {
        return Err(error("write `signers` instead")).at("agent_settings[mesh-issuers]");
    }
    if let Some(name) = spec.node_settings.keys().find(|name| name.split('-').any(|word| word == "key")) {
        let reason = "keys cannot be set this way; the key of the mesh has the field `mesh_key`";
        return Err(error(reason)).at(format_args!("node_settings[{name}]"));
    }
    let deadline_seconds = match spec.deadline_seconds {
        0 => DEFAULT_DEADLINE,
        seconds => number(seconds, 30..=MAX_SECONDS).at("deadline_seconds")?,
    };
    Ok(System {
        agent: binary(&spec.agent).at("agent")?,
        node: binary(&spec.node).at("node")?,
        agent_settings: settings(&spec.agent_settings).at("agent_settings")?,
        node_settings: settings(&spec.node_settings).at("node_settings")?,
        signers: each(&spec.signers, |signer| line(signer)).at("signers")?,
        mesh_key: text(&spec.mesh_key).at("mesh_key")?,
        deadline_seconds,
    })
}

fn binary(text: &str) -> Result<Option<MeshFile>, SpecError> {
    match MeshFile::parse(text) {
        Some(file) if file.size > MAX_BINARY_BYTES => Err(error("it has more than 1 GiB, so it is no binary of Peat")),
        None if !text.is_empty() => Err(error("only `peat-agent deploy` can send a binary")),
        file => Ok(file),
    }
}

fn settings<'a>(
    settings: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<BTreeMap<String, String>, SpecError> {
    BTreeMap::from_iter(settings).into_iter().map(setting).collect()
}

/// Checks one setting. It refuses those in [`FIXED`], because a switch back to the previous revision could not undo
/// them.
fn setting((name, value): (&String, &String)) -> Result<(String, String), SpecError> {
    if name.is_empty() || !name.chars().all(|c| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-') {
        let shown = name.split('=').next().unwrap_or_default();
        return Err(wrong(shown, "the name of a flag, such as `log-level`"));
    }
    let value = if FIXED.contains(&name.as_str()) {
        Err(error("switching back could not undo it: change it on the machine"))
    } else {
        line(value)
    };
    Ok((name.clone(), value.at(format_args!("[{name}]"))?))
}

/// It may be a secret, so the error does not show it.
fn line(text: &str) -> Result<String, SpecError> {
    let text = text.trim();
    if text.is_empty() || text.contains(char::is_control) {
        return Err(error("write one line that is not empty"));
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn settings_that_no_switch_undoes_are_refused() {
        let parse = |id, spec| parse(&WorkloadId::parse(id).unwrap(), &serde_json::from_value(spec).unwrap());
        let system = parse(SYSTEM_ID, json!({ "node_settings": { "log-level": "debug" } })).unwrap();
        assert_eq!((system.node_settings["log-level"].as_str(), system.deadline_seconds), ("debug", 600));
        assert!(parse("web", json!({})).unwrap_err().reason.contains(SYSTEM_ID));
        for (spec, field) in [
            (json!({ "node_settings": { "data-dir": "/a" } }), "node_settings[data-dir]"),
            (json!({ "node_settings": { "store-key-file": "/a" } }), "node_settings[store-key-file]"),
            (json!({ "agent_settings": { "node-id": "a" } }), "agent_settings[node-id]"),
            (json!({ "agent_settings": { "log-level": "a\nLD_PRELOAD=b" } }), "agent_settings[log-level]"),
            (json!({ "agent_settings": { "A=b": "c" } }), "agent_settings"),
            (json!({ "agent": "peat-agent" }), "agent"),
            (json!({ "deadline_seconds": 5 }), "deadline_seconds"),
        ] {
            assert_eq!(parse(SYSTEM_ID, spec).unwrap_err().field, field);
        }
    }
}
