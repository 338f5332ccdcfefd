//! Flags, environment variables and configuration files.

use crate::support::{peat_node, silent_peer};
use peat_test_kit::node::{KEY, Node};
use std::process::Command;

#[test]
fn empty_variable_counts_as_unset() {
    let folder = tempfile::tempdir().unwrap();
    let run = || {
        let mut command = peat_node(&[]);
        command.env("PEAT_NODE_DATA_DIR", folder.path());
        command
    };
    let print = |command: &mut Command| {
        let output = command.arg("--print-config").output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        String::from_utf8(output.stdout).unwrap()
    };
    let mut empty = run();
    for name in ["LISTEN", "NODE_ID", "APP_ID", "SHARED_KEY", "PEERS", "AUTO_SYNC", "ENCRYPTION_KEY", "IROH_UDP_PORT"] {
        empty.env(format!("PEAT_NODE_{name}"), "");
    }
    assert!(print(&mut empty).contains("\n# auto-sync: true (default)\n"));
    let off = print(run().env("PEAT_NODE_AUTO_SYNC", "false"));
    assert!(off.contains("\nauto-sync: false # PEAT_NODE_AUTO_SYNC\n"), "{off}");
    let on = print(run().env("PEAT_NODE_AUTO_SYNC", "0").arg("--auto-sync"));
    assert!(on.contains("\nauto-sync: true # --auto-sync\n"), "{on}");
    let secret = print(run().env("PEAT_NODE_SHARED_KEY", KEY));
    assert!(secret.contains("\nshared-key: (redacted) # PEAT_NODE_SHARED_KEY\n"), "{secret}");
    assert!(!secret.contains(KEY), "{secret}");
}

#[test]
fn unknown_variable_is_named_with_the_nearest_one() {
    let output = peat_node(&["--print-config"]).env("PEAT_NODE_LISEN", "x").output().unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert!(output.status.success() && text.contains("PEAT_NODE_LISEN (did you mean PEAT_NODE_LISTEN?)"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn node_runs_with_every_variable_empty() {
    let command = <peat_node_cli::Cli as clap::CommandFactory>::command();
    let flags = command.get_arguments().filter_map(clap::Arg::get_long);
    let variables = flags.flat_map(|flag| {
        // The variable of a list has a plural name.
        let name = if flag == "peer" { "PEERS".to_owned() } else { flag.to_uppercase().replace('-', "_") };
        ["PEAT_NODE", "PEAT_SIDECAR"].map(|prefix| format!("{prefix}_{name}"))
    });
    let variables: Vec<String> = variables.collect();
    assert!(variables.iter().any(|name| name == "PEAT_NODE_AUTO_SYNC"), "{variables:?}");
    // The harness sets the data folder, the socket and the port by flags.
    let mut node = Node::prepare(&[]);
    node.with_empty(variables);
    node.start(&[]).await;
    node.put("c", "d", r#"{"n":1}"#).await;
    assert_eq!(node.get("c", "d").await.as_deref(), Some(r#"{"n":1}"#));
    let stats = node.client().get_sync_stats(Default::default()).await.unwrap().into_owned();
    assert!(stats.sync_active, "an empty variable does not mean false");
}

#[test]
fn invalid_configuration_exits_with_64_and_one_line() {
    let folder = tempfile::tempdir().unwrap();
    let data = folder.path().join("data");
    // The id is not a public key.
    let (_socket, address) = silent_peer();
    let invalid_peer = format!("{}@{address}", "02".repeat(32));
    let run = || {
        let mut command = peat_node(&[]);
        command.env("PEAT_NODE_DATA_DIR", &data).env("PEAT_NODE_API", "unix:///no/such/socket");
        command
    };
    for (args, reason) in [
        (&["--listen", "localhost:1"][..], "--listen"),
        (&["--auto-sync", "perhaps"], "--auto-sync"),
        (&["--log-level", "verbose"], "`verbose` is no log level: write `error`"),
        (&["--shared-key", "short"], "--shared-key"),
        (&["--api-auth", "required", "--listen", "tcp://0.0.0.0:0"], "--api-auth"),
        (&["--mesh-uid", "u"], "--membership-url"),
        (&["--allow-empty-key", "--peer", &invalid_peer], "--peer"),
        (&["--rpc-default-timeout-secs", "400"], "--rpc-default-timeout-secs"),
    ] {
        let output = run().args(args).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!(output.status.code(), Some(64), "{text}");
        assert!(text.contains(reason) && text.trim_end().lines().count() == 1, "{text}");
    }
    let file = folder.path().join("peat.yaml");
    let path = file.to_str().unwrap();
    for (text, reason) in
        [("auto-sync: perhaps", "--auto-sync"), ("auto-sink: true", "auto-sync"), ("peer: {}", "peer")]
    {
        std::fs::write(&file, text).unwrap();
        let output = run().args(["--config", path]).output().unwrap();
        let line = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), line.lines().count()), (Some(64), 1), "{line}");
        assert!(line.starts_with(&format!("peat-node: in {path}: ")) && line.contains(reason), "{line}");
    }
    let output = run().env("RUST_LOG", "peat=loud=very").output().unwrap();
    let line = String::from_utf8(output.stderr).unwrap();
    assert_eq!((output.status.code(), line.lines().count()), (Some(64), 1), "{line}");
    assert!(line.starts_with("peat-node: in RUST_LOG: --log-level: "), "{line}");
    for (args, reason) in [
        (&["--no-such-flag"][..], "--no-such-flag"),
        (&["--config", "/no/such/file"], "/no/such/file"),
        (&["--lisen", "x"], "did you mean `--listen`?"),
        (&["doc"], "subcommand"),
        (&["doc", "put", "a"], "<ID>"),
        (&["status", "--timeout", "soon"], "--timeout"),
    ] {
        let output = run().args(args).output().unwrap();
        let text = String::from_utf8(output.stderr).unwrap();
        assert_eq!((output.status.code(), text.lines().count()), (Some(64), 1), "{text}");
        assert!(text.starts_with("peat-node: ") && text.contains(reason), "{text}");
        assert!(text.contains("--help") || args[0] == "--config", "{text}");
        assert!(output.stdout.is_empty());
    }
    assert!(!data.exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn node_does_not_replace_a_file_with_its_socket() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("peat.sock");
    std::fs::write(&path, "a user's file").unwrap();
    let mut command = peat_node(&[]);
    command.env("PEAT_NODE_DATA_DIR", folder.path().join("data"));
    let output = command.arg("--listen").arg(format!("unix://{}", path.display())).output().unwrap();
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{text}");
    assert!(text.contains("is not a socket"), "{text}");
    assert_eq!(std::fs::read_to_string(&path).unwrap(), "a user's file");
}
