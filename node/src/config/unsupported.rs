//! Flags of peat-node 0.4.15 for features that this node does not have.
//!
//! Flags that the mesh would depend on are errors. Others are ignored with a warning.

use super::discovery::INSTEAD_OF_KUBERNETES;
use peat_node_cli::UnsupportedFlags;
use peat_node_cli::value::{ConfigError, boolean, given};

/// Returns warnings about ignored flags.
///
/// # Errors
/// [`ConfigError::Unsupported`] with an alternative.
pub(super) fn check(flags: &UnsupportedFlags) -> Result<Vec<String>, ConfigError> {
    if flags.nats.is_set() {
        let alternative = "run `peat-bridge` beside the node, and give it these flags";
        return Err(ConfigError::Unsupported { flag: "nats-url", alternative });
    }
    if boolean("enable-kubernetes-discovery", &flags.enable_kubernetes_discovery, false)? {
        let flag = "enable-kubernetes-discovery";
        return Err(ConfigError::Unsupported { flag, alternative: INSTEAD_OF_KUBERNETES });
    }
    let mut warnings = Vec::new();
    if flags.pod_discovery.is_set() {
        warnings.push("discovery of pods by labels is not available in this version: its flags are ignored".to_owned());
    }
    if given(&flags.blob_stall_timeout_secs).is_some() {
        warnings.push("--blob-stall-timeout-secs is ignored: a stalled transfer resumes by itself".to_owned());
    }
    Ok(warnings)
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_cli::parse;

    fn check_args(args: &[&str]) -> Result<Vec<String>, String> {
        let args = std::iter::once("peat-node").chain(args.iter().copied()).map(Into::into).collect();
        let parsed = parse(args, |_| None).map_err(|error| error.to_string())?;
        check(&parsed.cli.run.unsupported).map_err(|error| error.to_string())
    }

    #[test]
    fn unsupported_flags_are_refused_or_ignored_with_a_warning() {
        for (args, flag) in [
            (&["--nats-url", "nats://x"][..], "--nats-url"),
            (&["--nats-mapping", "a=b"], "--nats-url"),
            (&["--nats-shutdown-timeout-secs", "5"], "--nats-url"),
            (&["--enable-kubernetes-discovery"], "--enable-kubernetes-discovery"),
        ] {
            assert!(check_args(args).unwrap_err().contains(flag), "{args:?}");
        }
        for (args, warnings) in [
            (&["--blob-stall-timeout-secs", "30"][..], 1),
            (&["--discovery-namespace", "coast", "--discovery-label-selector", "app=x"], 1),
            (&["--enable-kubernetes-discovery=false", "--nats-url", ""], 0),
            (&["--allocator-stats-interval-secs", "60"], 0),
        ] {
            assert_eq!(check_args(args).unwrap().len(), warnings, "{args:?}");
        }
    }

    #[test]
    fn flags_of_earlier_nodes_are_known() {
        let flags = "discovery-interval-secs discovery-service \
                     discovery-namespace discovery-label-selector discovery-annotation-prefix";
        for flag in flags.split_whitespace() {
            assert!(check_args(&[&format!("--{flag}"), "1"]).is_ok(), "--{flag}");
        }
        assert!(check_args(&["--no-such-flag", "1"]).is_err());
    }
}
