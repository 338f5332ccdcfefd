//! `peat-node init`, `reset` and `collection`, and subcommands that read the node's configuration.

use crate::support::peat_node;
use peat_federation::{Hub, Invitation, Lineage, SecretKey, Signer as _, TrustState};
use peat_node_identity::site_state::SiteState;
use peat_test_kit::node::{KEY, Node, wait_until};
use peat_test_kit::run;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::process::Command;

/// Whether it succeeds, and its standard error.
fn errors(command: &mut Command) -> (bool, String) {
    let output = command.output().unwrap();
    (output.status.success(), String::from_utf8(output.stderr).unwrap())
}

fn at(node: &Node, line: &str) -> Command {
    let mut command = peat_node(&line.split(' ').collect::<Vec<_>>());
    command.env("PEAT_NODE_API", node.api_url()).env("PEAT_NODE_DATA_DIR", node.data());
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn init_makes_a_private_node_that_subcommands_find() {
    let home = tempfile::tempdir().unwrap();
    let dir = home.path().join(".config/peat-node");
    let command = |line: &str| {
        let mut command = peat_node(&line.split(' ').collect::<Vec<_>>());
        command.env("HOME", home.path()).current_dir(home.path());
        command
    };
    let init = "init --dir .config/peat-node";
    assert!(run(&mut command(init)).contains("Start it with: peat-node --config"));
    let (config, key) = (fs::read(dir.join("config.yaml")).unwrap(), fs::read(dir.join("key")).unwrap());
    assert!(!String::from_utf8_lossy(&config).contains("iroh-udp-port"), "nodes of one machine need different ports");
    run(&mut command(init));
    fs::write(home.path().join("other"), KEY).unwrap();
    assert!(errors(&mut command(&format!("{init} --shared-key-file other"))).1.contains("has another key"));
    assert!(fs::read(dir.join("config.yaml")).unwrap() == config && fs::read(dir.join("key")).unwrap() == key);

    let id = run(&mut command("id"));
    let mut server =
        tokio::process::Command::from(command("--config .config/peat-node/config.yaml --discovery-mode none"));
    let _server = server.stderr(std::process::Stdio::null()).kill_on_drop(true).spawn().unwrap();
    wait_until("the node", async || errors(&mut command("doc merge tracks one {}")) == (true, String::new())).await;
    assert!(run(&mut command("status")).contains(id.trim()));
    for secret in ["key", "api.sock"] {
        assert_eq!(fs::metadata(dir.join(secret)).unwrap().permissions().mode() & 0o777, 0o600, "{secret}");
    }
    assert!(run(&mut command("backup all --complete")).contains("documents     1"));
    assert!(errors(&mut command("reset identity")).1.contains("stop it first"));
    assert_ne!(run(&mut command("id --data-dir another")), id);
    assert_eq!(run(command("id --config .config/peat-node/config.yaml").env("HOME", "/")), id);
}

#[tokio::test(flavor = "multi_thread")]
async fn reset_forgets_one_thing_and_keeps_the_documents() {
    let absent = Node::prepare(&["--shared-key", KEY]);
    let mut node = Node::started(&["--shared-key", KEY, "--peer", &absent.address()]).await;
    node.put("ferries", "one", "{}").await;
    let (is_done, note) = errors(&mut at(&node, "doc delete ferries two"));
    assert!(is_done && note.contains("nothing was deleted: this node has not finished its initial sync"), "{note}");
    assert!(errors(&mut at(&node, "collection set ferries --priority high")).1.contains("peat-node first-sync"));
    for line in ["export", "collection get ferries", "doc list ferries", "doc digest ferries"] {
        assert!(errors(&mut at(&node, line)).1.contains("has not finished its initial sync"), "{line}");
    }
    assert!(errors(&mut at(&node, "peers")).1.contains("1 known peer is not connected"));
    let quarantined = node.data().join("store.set-aside-1");
    fs::create_dir(&quarantined).unwrap();
    run(&mut at(&node, "reset quarantine"));
    assert!(!quarantined.exists());
    node.kill();
    assert!(errors(&mut at(&node, "reset site")).1.contains("nothing was changed"));
    for what in ["reset first-sync", "reset identity"] {
        run(&mut at(&node, what));
    }
    node.start(&[]).await;
    run(&mut at(&node, "first-sync --timeout 1"));
    assert!(!run(&mut at(&node, "status")).contains(&node.id));
    assert_eq!(node.list("ferries").await, ["one"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn write_that_cancels_an_expiry_says_so() {
    let node = Node::started(&[]).await;
    for (flags, cancels) in [(" --ttl 600", false), (" --ttl 900", false), ("", true), ("", false)] {
        let (is_done, note) = errors(&mut at(&node, &format!("doc merge ferries one {{}}{flags}")));
        assert!(is_done && note.contains("repeat it with --ttl 900") == cancels, "{flags}: {note}");
    }
}

#[test]
fn init_reports_a_key_with_which_the_node_would_not_start() {
    let dir = tempfile::tempdir().unwrap();
    fs::write(dir.path().join("key"), "").unwrap();
    let (is_done, note) = errors(peat_node(&["init", "--dir", "."]).current_dir(dir.path()));
    assert!(!is_done && note.contains("has no key"), "{note}");
}

#[test]
fn init_refuses_an_expired_invitation() {
    let hub = Hub { lineage: Lineage::new(SecretKey::from_seed(&[1; 32]).unwrap().key()), ..Hub::default() };
    let dir = tempfile::tempdir().unwrap();
    for (end, is_valid) in [(1, false), (u64::MAX, true)] {
        let invitation = Invitation { hub: hub.clone(), not_after: Some(end), ..Invitation::default() };
        fs::write(dir.path().join("mail"), invitation.to_text()).unwrap();
        let (is_done, note) = errors(peat_node(&["init", "mail", "--dir", "."]).current_dir(dir.path()));
        assert_eq!((is_done, dir.path().join("invite").exists()), (is_valid, is_valid), "{note}");
        assert_eq!(note.contains("by this machine's clock"), !is_valid, "{note}");
    }
}

#[test]
fn reset_site_renames_only_an_invitation_of_the_old_hub() {
    let hub =
        |seed: u8| Hub { lineage: Lineage::new(SecretKey::from_seed(&[seed; 32]).unwrap().key()), ..Hub::default() };
    for (inviter, is_renamed) in [(1, true), (2, false)] {
        let dir = tempfile::tempdir().unwrap();
        let command = |line: &str| errors(peat_node(&line.split(' ').collect::<Vec<_>>()).current_dir(dir.path()));
        let invitation = Invitation { hub: hub(inviter), ..Invitation::default() };
        fs::write(dir.path().join("mail"), invitation.to_text()).unwrap();
        assert!(command("init mail --dir .").0);
        let standing = TrustState { hub: hub(1), ..TrustState::default() };
        let (state, data) = (
            SiteState { trust: standing, send: None, receive: None, local: Vec::new(), radio_silence: false },
            dir.path().join("data"),
        );
        fs::create_dir_all(data.join("store")).unwrap();
        SiteState::save(Some(&state), &data).unwrap();

        let output = peat_node(&["reset", "site", "--config", "config.yaml"]).current_dir(dir.path()).output().unwrap();
        let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.success() && text.contains("invite.old") == is_renamed, "{text}");
        assert!(!text.contains("would join"), "{text}");
        assert_eq!(dir.path().join("invite").exists(), !is_renamed);
        assert!(command("init --dir .").1.contains("name an invitation"));
        assert!(command("init mail --dir .").0);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn collection_set_changes_one_setting_and_keeps_the_others() {
    let node = Node::started(&[]).await;
    let set = |line: &str| -> serde_json::Value {
        serde_json::from_str(&run(&mut at(&node, &format!("collection set {line} -o json")))).unwrap()
    };
    set("ledger --allow-delete false --rule sum=counter --rule /tags=set");
    let settings = set("ledger --priority urgent --rule /tags=none");
    assert_eq!(
        settings,
        serde_json::json!({"mergeKind": "full", "priority": "urgent", "allowDelete": false, "expiresAfterSecs": null,
                           "tombstoneTtlSecs": 604_800, "rules": ["/sum=counter"], "indexes": []})
    );
    let (_, notes) = errors(&mut at(&node, "collection set ledger --rule /tags=none"));
    assert!(notes.contains("no rule for `/tags`") && notes.contains("has these settings already"), "{notes}");
    assert!(errors(&mut at(&node, "collection set ledger --expire-after 1d")).1.contains("cannot expire"));
    assert_eq!(set("beacons --priority high")["expiresAfterSecs"], 3600);
    assert!(set("beacons --expire-after never")["expiresAfterSecs"].is_null());

    node.put("readings", "one", "{}").await;
    assert!(errors(&mut at(&node, "collection set readings --expire-after 30d")).1.contains("add --yes"));
    assert_eq!(set("readings --expire-after 30d --yes")["expiresAfterSecs"], 30 * 86_400);
    assert_eq!(set("readings --expire-after 60d")["expiresAfterSecs"], 60 * 86_400);
    assert!(errors(&mut at(&node, "doc merge tracks one {}")).1.contains("do not merge by field"));
}
