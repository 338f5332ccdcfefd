//! `--agent-*`: the UDS Remote Agent whose state the node copies into documents.

use peat_files::pem::TlsFiles;
use peat_names::flags;
use peat_node_cli::AgentFlags;
use peat_node_cli::value::{ConfigError, choice, given, invalid, seconds, tls_files};
use peat_node_messages::address::check_host_port;
use peat_uds::{AgentAddress, AgentSyncConfig, StatusCollection};
use rustls_pki_types::ServerName;

/// Returns none without `--agent-addr`. `node_id`: the name of the node, if it is known already.
pub(super) fn parse(
    flags: &AgentFlags,
    node_id: Option<&str>,
    warnings: &mut Vec<String>,
) -> Result<Option<AgentSyncConfig>, ConfigError> {
    let files = tls_files(
        ["agent-tls-cert", "agent-tls-key", "agent-tls-ca"],
        [&flags.agent_tls_cert, &flags.agent_tls_key, &flags.agent_tls_ca],
    )?;
    let every = seconds(flags::AGENT_POLL_INTERVAL, &flags.agent_poll_interval)?;
    let collections = [StatusCollection::Platforms, StatusCollection::Nodes];
    let status = choice(flags::AGENT_STATUS_COLLECTION, &flags.agent_status_collection, collections)?;
    let Some(url) = given(&flags.agent_addr) else {
        if files.is_some() {
            warnings.push("--agent-tls-* have no effect without --agent-addr".to_owned());
        }
        return Ok(None);
    };
    let agent = address(url, files)?;
    if node_id.is_some_and(|name| name.contains(':')) {
        let reason = "may not contain `:` with --agent-addr, which puts it between node and package in document ids";
        return Err(invalid("node-id", reason));
    }
    Ok(Some(AgentSyncConfig { agent, interval: every, status }))
}

/// Errors do not show the URL, which may contain a password.
fn address(url: &str, files: Option<TlsFiles>) -> Result<AgentAddress, ConfigError> {
    let error = |reason: &str| Err(invalid("agent-addr", reason));
    let (scheme, address) = url.split_once("://").unwrap_or_default();
    let address = address.strip_suffix('/').unwrap_or(address);
    if check_host_port(address).is_err() || !matches!(scheme, "http" | "https") {
        return error("is neither http://HOST:PORT nor https://HOST:PORT (IPv6 in brackets)");
    }
    match (scheme, files) {
        ("http", None) => Ok(AgentAddress::Plaintext(address.to_owned())),
        ("http", Some(_)) => error("is http://, which does not use --agent-tls-cert: write https://"),
        (_, None) => error("is https://, which needs --agent-tls-cert and --agent-tls-key"),
        (_, Some(files)) => {
            let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
            let name = ServerName::try_from(host.trim_start_matches('[').trim_end_matches(']').to_owned());
            let Ok(name) = name else { return error("has a host that cannot be in a certificate") };
            Ok(AgentAddress::Tls { address: address.to_owned(), name, files })
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::tests::{read, refusal};
    use super::*;

    const CLEAR: &str = "--agent-addr=http://agent.example:8080/";
    const SECURE: &str = "--agent-addr=https://[::1]:8080";
    const CERT: &str = "--agent-tls-cert=/c";
    const KEY: &str = "--agent-tls-key=/k";
    const CA: &str = "--agent-tls-ca=/a";

    fn agent_sync(args: &[&str]) -> Option<AgentSyncConfig> {
        read(args).unwrap().agent_sync
    }

    #[test]
    fn agent_is_polled_in_clear_text_or_by_mutual_tls() {
        let agent = |args: &[&str]| agent_sync(args).unwrap().agent.to_string();
        assert_eq!(agent(&[CLEAR]), "http://agent.example:8080");
        assert_eq!(agent(&[SECURE, CERT, KEY]), "https://[::1]:8080");
        assert_eq!(agent(&[SECURE, CERT, KEY, CA]), "https://[::1]:8080");
        for (args, start) in [
            (&[CLEAR, CERT][..], "--agent-tls-key: "),
            (&[SECURE, KEY], "--agent-tls-cert: "),
            (&[SECURE, CA], "--agent-tls-ca: "),
            (&[SECURE, CERT, CA], "--agent-tls-key: "),
            (&[CLEAR, CERT, KEY], "--agent-addr: is http://"),
            (&[SECURE], "--agent-addr: is https://"),
        ] {
            let error = refusal(args);
            assert!(error.starts_with(start), "{error}");
        }
    }

    #[test]
    fn invalid_values_are_named_without_passwords() {
        for (args, flag) in [
            (&["--agent-addr=agent:8080"][..], "--agent-addr: "),
            (&["--agent-addr=ftp://agent:8080"], "--agent-addr: "),
            (&["--agent-addr=http://agent"], "--agent-addr: "),
            (&["--agent-addr=http://agent:8080/status"], "--agent-addr: "),
            (&["--agent-addr=http://me:secret@agent:8080"], "--agent-addr: "),
            (&[CLEAR, "--agent-poll-interval=0"], "--agent-poll-interval: "),
            (&[CLEAR, "--agent-poll-interval=0.5"], "--agent-poll-interval: "),
            (&[CLEAR, "--agent-status-collection=tracks"], "--agent-status-collection: "),
            (&[CLEAR, "--node-id=a:b"], "--node-id: "),
        ] {
            let error = refusal(args);
            assert!(error.starts_with(flag) && !error.contains("secret"), "{error}");
        }
    }

    #[test]
    fn agent_sync_is_off_without_an_address() {
        for args in [&[][..], &["--agent-poll-interval=10", "--node-id=a:b", "--agent-addr="], &[CERT, KEY]] {
            let config = read(args).unwrap();
            assert!(config.agent_sync.is_none(), "{args:?}");
            let is_warned = config.warnings.iter().any(|warning| warning.starts_with("--agent-tls-*"));
            assert_eq!(is_warned, args.contains(&CERT), "{args:?}");
        }
        let config = agent_sync(&[CLEAR, "--agent-status-collection=nodes"]).unwrap();
        assert_eq!((config.interval.as_secs(), config.status), (10, StatusCollection::Nodes));
    }
}
