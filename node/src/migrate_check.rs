//! `peat-node migrate-check`: what to change in a command line or environment of peat-node 0.4.15.

use crate::config::Config;
use peat_files::text::given;
use peat_node_cli::RawArgs;
use peat_node_cli::commands::CommandError;
use std::ffi::OsString;
use std::io::Write as _;

/// A difference between the two programs that affects the checked flags.
#[derive(Debug, PartialEq, Eq)]
struct Difference {
    flag: &'static str,
    advice: &'static str,
    /// Whether this node does not start with the flag.
    is_refused: bool,
}

/// Prints the differences that matter for the flags and variables of a node.
///
/// # Errors
/// [`CommandError::Failed`] if this node does not start with them.
pub fn check(args: Vec<OsString>) -> Result<(), CommandError> {
    let args = std::iter::once("peat-node".into()).chain(args).collect();
    let parsed = peat_node_cli::parse(args, |name| std::env::var_os(name));
    let parsed = parsed.map_err(|error| CommandError::Failed(error.to_string()))?;
    let differences = differences(&parsed.cli.run);
    let mut output = std::io::stdout().lock();
    for Difference { flag, advice, is_refused } in &differences {
        writeln!(output, "{} --{flag}: {advice}", if *is_refused { "change" } else { "check " })?;
    }
    if differences.iter().any(|difference| difference.is_refused) {
        return Err(CommandError::Failed("this node does not start until you make the changes above".to_owned()));
    }
    let config = Config::read(parsed).map_err(|error| CommandError::Failed(error.to_string()))?;
    for warning in config.warnings {
        writeln!(output, "check  {warning}")?;
    }
    writeln!(
        output,
        "This node starts with these flags. It has a store and a mesh of its own: see docs/reference/migration.md"
    )?;
    Ok(())
}

fn differences(flags: &RawArgs) -> Vec<Difference> {
    let is_set = |flag: &Option<String>| flag.as_deref().and_then(given).is_some();
    let has_key = flags.unmanaged.shared_key.is_some() || is_set(&flags.unmanaged.shared_key_file);
    let modes = &flags.unmanaged.discovery_mode;
    let refused = true;
    let other = false;
    let all = [
        (
            is_on(&flags.unsupported.enable_kubernetes_discovery)
                || modes.iter().any(|mode| mode.trim() == "kubernetes"),
            "enable-kubernetes-discovery",
            "remove it. Set --discovery-mode dns and --discovery-service to a headless Service of the pods, or use the \
             operator",
            refused,
        ),
        (
            flags.unsupported.nats.is_set(),
            "nats-url",
            "move the flags of NATS to `peat-bridge`, which runs beside the node",
            refused,
        ),
        (
            is_on(&flags.node.print_config),
            "print-config",
            "remove it. 0.4.15 prints the configuration and runs; this node prints it and exits",
            refused,
        ),
        (
            flags.api.listen.is_empty(),
            "listen",
            "0.4.15 listens on all addresses, this node on 127.0.0.1. If other machines call the API, set \
             tcp://0.0.0.0:50051 and let callers authenticate: docs/security.md",
            other,
        ),
        (
            has_key && !is_set(&flags.unmanaged.identity),
            "identity",
            "0.4.15 derives the endpoint id from --shared-key and --node-id, this node makes a random one. Set `derived` \
             to keep ids that --peer of other nodes names, or replace them by those of `peat-node id`",
            other,
        ),
        (
            has_key && modes.is_empty() && !is_on(&flags.unmanaged.disable_mdns),
            "discovery-mode",
            "0.4.15 finds peers on the local network by default. Set `mdns` for that",
            other,
        ),
        (
            flags.unmanaged.peer.iter().any(|peer| !peer.contains('@')),
            "peer",
            "write ID@HOST:PORT. This node does not dial a peer without an address until ConnectPeer names one",
            other,
        ),
        (
            is_set(&flags.agent.agent_addr) && !is_set(&flags.agent.agent_status_collection),
            "agent-status-collection",
            "0.4.15 writes the agent's status to `nodes`, this node to `platforms`. Set `nodes` if programs read it there",
            other,
        ),
    ];
    let all = all.into_iter().filter(|(applies, ..)| *applies);
    all.map(|(_, flag, advice, is_refused)| Difference { flag, advice, is_refused }).collect()
}

/// Whether a switch is on. Any value but `false` counts.
fn is_on(flag: &Option<String>) -> bool {
    flag.as_deref().and_then(given).is_some_and(|value| value != "false")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn flags(line: &str) -> Vec<&'static str> {
        let args = std::iter::once("peat-node").chain(line.split_whitespace()).map(Into::into).collect();
        let parsed = peat_node_cli::parse(args, |_| None).unwrap();
        let found = differences(&parsed.cli.run);
        let runs = Config::read(parsed).is_ok_and(|config| !config.print);
        assert_eq!(found.iter().any(|difference| difference.is_refused), !runs, "{line}");
        found.into_iter().map(|difference| difference.flag).collect()
    }

    #[test]
    fn differences_are_named_only_where_they_matter() {
        let key = "--shared-key KioqKioqKioqKioqKioqKioqKioqKioqKioqKioqKio=";
        let same = format!("{key} --listen tcp://0.0.0.0:50051 --identity derived --node-id a --disable-mdns");
        assert_eq!(flags(&same), [""; 0]);
        for (more, flag) in [
            ("--enable-kubernetes-discovery", "enable-kubernetes-discovery"),
            ("--nats-url nats://a:1", "nats-url"),
            ("--print-config", "print-config"),
            ("--peer 4229afe8d9c12d0acfd98cb56d4e2edd0e844442651a70a6995c2ed7ef100684", "peer"),
            ("--agent-addr http://127.0.0.1:8080", "agent-status-collection"),
        ] {
            assert_eq!(flags(&format!("{same} {more}")), [flag]);
        }
        assert_eq!(flags(key), ["listen", "identity", "discovery-mode"]);
        assert_eq!(flags("--discovery-mode none"), ["listen"]);
    }
}
