//! The variables of the agent's flags, and how `--print-config` shows their values.
//!
//! The first source with a value wins:
//!
//! 1. the flag, such as `--grpc-port`
//! 2. its variable, `PEAT_AGENT_GRPC_PORT`
//! 3. that of the Persys compute agent, `PERSYS_GRPC_PORT`
//! 4. the key `grpc-port` of the file

use super::older;
use crate::runtime::system::{ISSUERS, current_file};
use clap::{Arg, Command};
use peat_cli::config::{Inheritance, Layers, ServerSettings, variable_part};
use peat_cli::hidden;
use serde_yaml::Value;
use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

/// The rules for [`peat_cli::config::load`]. No value is a secret: keys and tokens are in files.
pub const LAYERS: Layers = Layers {
    prefixes: ["PEAT_AGENT_", "PERSYS_"],
    variables,
    replacement: older::replacement,
    empty_flag_is_unset: false,
    refuses_doubtful_lines: false,
    show: |_, values| scalar(&values.join(",")),
    show_default: |arg| Some(arg.get_default_values().first()?.to_string_lossy().into_owned()),
    subcommands: Inheritance { selectors: &["api", "node"], values: inherited },
};

/// What commands take from the configuration of the agent.
fn inherited(agent: &ServerSettings<'_>, is_set: &dyn Fn(&str) -> bool) -> Vec<(&'static str, String)> {
    let mut flags = vec![("node", "node-api"), ("order_key", "order-key"), ("disruption_valid_for", "order-valid-for")];
    flags.extend((!is_set("agent_keys")).then_some(("known_agents", "order-agent-keys")));
    let same = flags.into_iter().filter_map(|(id, flag)| Some((id, agent.get(flag)?.clone())));
    let socket = agent.get("socket").map(|path| ("api", format!("unix://{path}")));
    let signers = agent.get("state-path").and_then(|path| deployed_signers(path.as_ref()));
    let signers = signers.map(|file| file.display().to_string()).or_else(|| agent.get("mesh-issuers").cloned());
    same.chain(socket).chain(signers.map(|file| ("signers", file))).collect()
}

/// The trusted signers of the revision of Peat that runs, if it has any. They replace those of the configuration.
pub(crate) fn deployed_signers(state_path: &Path) -> Option<PathBuf> {
    Some(current_file(&state_path.with_file_name("system"), ISSUERS)).filter(|file| file.exists())
}

fn variables(arg: &Arg) -> Vec<String> {
    let Some(flag) = arg.get_long().filter(|flag| *flag != "print-config" && !hidden::is_obsolete(arg)) else {
        return Vec::new();
    };
    let aliases = arg.get_all_aliases().unwrap_or_default();
    let names: Vec<_> = [flag].into_iter().chain(aliases).map(variable_part).collect();
    let other = match flag {
        "docker-host" => Some("DOCKER_HOST"),
        "docker-config" => Some("DOCKER_CONFIG"),
        "reported-version" => Some("PERSYS_VERSION"),
        _ => None,
    };
    let variables = LAYERS.prefixes.iter().flat_map(|prefix| names.iter().map(move |name| format!("{prefix}{name}")));
    variables.chain(other.map(str::to_owned)).collect()
}

/// Warnings about variables of the agent that it does not read. `names`: of the whole environment.
pub fn ignored_variables(command: &Command, names: impl IntoIterator<Item = OsString>) -> Vec<String> {
    // By what to do instead, so that it is said once.
    let mut ignored: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (name, near) in LAYERS.unknown_variables(command, names) {
        let instead = older::replacement(&name);
        let near = if instead.is_some() { None } else { near.and_then(Arg::get_long) };
        let hint = near.map(|near| format!(" (did you mean --{near}?)")).unwrap_or_default();
        ignored.entry(instead.unwrap_or("they belong to no flag")).or_default().push(name + &hint);
    }
    ignored
        .into_iter()
        .map(|(instead, names)| format!("ignored environment variables: {}: {instead}", names.join(", ")))
        .collect()
}

/// A text as a YAML scalar, in quotes unless it is read as the same text.
fn scalar(text: &str) -> String {
    match serde_yaml::from_str(text) {
        Ok(Value::Bool(_) | Value::Number(_)) => text.to_owned(),
        Ok(Value::String(read)) if read == text => text.to_owned(),
        _ => serde_json::Value::from(text).to_string(),
    }
}
