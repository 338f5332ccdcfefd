//! Warnings about settings with which a node starts, but which it ignores or reads in an unexpected way.

use peat_crds::mesh::SidecarSpec;
use peat_crds::names::flags::{PREFIXES, log, value};

use super::faults::quoted;
use super::suggestion::nearest;
use crate::node_flags;

/// Variables for the log filter. The one that the operator sets from `spec.sidecar.logLevel` wins over them.
const OTHER_LOG_VARIABLES: [&str; 2] = ["RUST_LOG", "PEAT_SIDECAR_LOG_LEVEL"];

const SYNC_OFF: &str = "spec.sidecar.env turns sync off: no pod or store exchanges documents until an application \
                        calls StartSync on it, which never happens on a store. For single pods, use \
                        the annotation peat.mesh/env";

pub(super) fn warnings(sidecar: &SidecarSpec) -> Vec<String> {
    let mut warnings = Vec::new();
    if let Some(problem) = log_problem(&sidecar.log_level) {
        warnings.push(format!("spec.sidecar.logLevel: {problem}"));
    }
    let of_mesh = sidecar.env.iter().map(|variable| ("env", &variable.name));
    let of_pods = sidecar.pod_overrides.env.iter().map(|name| ("podOverrides.env", name));
    for (field, name) in of_mesh.chain(of_pods) {
        if let Some(problem) = variable_problem(name) {
            warnings.push(format!("spec.sidecar.{field} has {name}, {problem}"));
        }
    }
    let auto_sync = sidecar.env.iter().rfind(|variable| node_flags::is_variable(&variable.name, "auto-sync"));
    if auto_sync.and_then(|variable| value::boolean(variable.value.trim())) == Some(false) {
        warnings.push(SYNC_OFF.to_owned());
    }
    warnings
}

fn log_problem(text: &str) -> Option<String> {
    // An invalid filter is an error already.
    let filter = node_flags::log_filter(text).ok()?;
    if let Some(warning) = node_flags::log_warning(text) {
        return Some(format!("{warning}: write error, warn, info, debug or trace"));
    }
    // Filters by span have further commas and equals signs.
    if filter.contains('[') {
        return None;
    }
    let modules: Vec<&str> =
        filter.split(',').map(|part| part.split_once('=').map_or(part, |(name, _)| name)).collect();
    if let Some(module) = modules.iter().find(|module| module.contains('-')) {
        return Some(format!("no module is named {}: write `_` for `-`", quoted(module)));
    }
    if !modules.iter().any(|module| log::is_level(module) || module.starts_with("peat")) {
        return Some(
            "it has no level for the node itself, which then logs no errors: write one as in info,iroh=debug".into(),
        );
    }
    None
}

fn variable_problem(variable: &str) -> Option<String> {
    if OTHER_LOG_VARIABLES.contains(&variable) {
        return Some("which has no effect: set spec.sidecar.logLevel".to_owned());
    }
    let name = PREFIXES.iter().find_map(|prefix| variable.strip_prefix(prefix))?;
    let known = node_flags::variable_names();
    if known.contains(name) {
        return None;
    }
    let problem = "which the node of this release does not have";
    Some(match nearest(name, known.iter().map(String::as_str)) {
        Some(meant) => format!("{problem}: is it {}{meant}?", PREFIXES[0]),
        None => format!("{problem}: see peat-node --help"),
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn assert_warns(sidecar: &str, expected: Option<&str>) {
        let found = warnings(&serde_yaml::from_str(sidecar).unwrap());
        assert_eq!(found.len(), usize::from(expected.is_some()), "{sidecar}: {found:?}");
        assert!(expected.is_none_or(|part| found[0].contains(part)), "{found:?}");
    }

    #[test]
    fn log_filter_that_misleads_gets_a_warning() {
        for (filter, expected) in [
            ("WARNING", None),
            ("off", None),
            ("info,iroh=debug", None),
            ("peat_node=debug", None),
            ("[put]=debug", None),
            ("info,iroh=loud", None),
            ("verbose", Some("\"verbose\" is no log level")),
            ("info,peat-node=debug", Some("no module is named \"peat-node\"")),
            ("iroh=debug", Some("no level for the node itself")),
            ("level=debug", Some("no level for the node itself")),
        ] {
            assert_warns(&format!("logLevel: '{filter}'"), expected);
        }
    }

    #[test]
    fn mesh_that_turns_sync_off_gets_a_warning() {
        for (value, expected) in [("false", Some("turns sync off")), ("0", Some("turns sync off")), ("true", None)] {
            assert_warns(&format!("env: [{{name: PEAT_NODE_AUTO_SYNC, value: '{value}'}}]"), expected);
        }
    }

    #[test]
    fn variable_that_the_node_ignores_gets_a_warning() {
        for (name, expected) in [
            ("PEAT_NODE_MAX_DOCUMENT_BYTES", None),
            ("PEAT_SIDECAR_PEERS", None),
            ("PEAT_NODE_LOCAL_COLLECTIONS", None),
            ("HTTPS_PROXY", None),
            ("PEAT_NODE_MAX_DOCUMENT_BYTE", Some("is it PEAT_NODE_MAX_DOCUMENT_BYTES?")),
            ("PEAT_SIDECAR_GC_INTERVAL", Some("is it PEAT_NODE_GC_INTERVAL_SECS?")),
            ("PEAT_NODE_METTERED", Some("is it PEAT_NODE_METERED?")),
            ("PEAT_NODE_relay", Some("is it PEAT_NODE_RELAY?")),
            ("PEAT_NODE_ZOO", Some("see peat-node --help")),
            ("RUST_LOG", Some("set spec.sidecar.logLevel")),
        ] {
            assert_warns(&format!("env: [{{name: {name}}}]"), expected);
            assert_warns(&format!("podOverrides: {{env: [{name}]}}"), expected);
        }
    }
}
