//! Nodes with `--hold`: what they answer, and what they do not lose.

use connectrpc::{ConnectError, ErrorCode};
use peat_proto::sidecar::peat::node::v1::{DigestRequest, ListRequest, WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::{DeleteDocumentRequest, GetDocumentRequest, GetPlatformsRequest};
use peat_test_kit::node::{KEY, Node, peat_node, put, wait_until};
use peat_test_kit::program;
use peat_test_kit::shell::{self, Shell};
use std::process::Command;

const SHARED: [&str; 2] = ["--shared-key", KEY];

/// A node that is connected to `peer`.
async fn holding(entries: &str, peer: &Node) -> Node {
    let mut node = Node::prepare(&[&SHARED[..], &["--peer", &peer.address()]].concat());
    node.start(&["--hold", entries]).await;
    wait_until("the connection", async || node.peers().await == 1).await;
    node
}

async fn wait_for_ids(node: &Node, collection: &str, ids: &[&str]) {
    wait_until(&format!("{ids:?} in {collection}"), async || node.list(collection).await == ids).await;
}

/// The end of the snapshot of a watch, or its first event if it resumes.
async fn watch(node: &Node, collection: &str, after: &[u8]) -> Result<WatchEvent, ConnectError> {
    let request = WatchRequest { collections: vec![collection.into()], after: after.into(), ..Default::default() };
    let mut events = node.node_client().watch(request).await?;
    loop {
        let event = events.message().await?.unwrap().to_owned_message();
        if !event.token.is_empty() {
            return Ok(event);
        }
    }
}

/// The output of both kinds.
fn said(node: &Node, args: &[&str]) -> String {
    let output = peat_node(args).args(["--api", &node.api_url()]).current_dir(node.dir()).output().unwrap();
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_not_held_is_an_error_and_ranges_say_that_they_are_a_part() {
    let hub = Node::started(&SHARED).await;
    for (collection, id) in [("logs", "aurora:1"), ("logs", "borealis:1"), ("charts", "north"), ("wages", "aurora")] {
        hub.put(collection, id, "{}").await;
    }
    let tablet = holding("charts,logs:aurora", &hub).await;
    assert!(said(&tablet, &["first-sync"]).contains("done, for the documents that this partial replica holds"));
    assert_eq!(tablet.list("logs").await, ["aurora:1"]);
    assert_eq!(tablet.get("logs", "aurora:2").await, None);

    let (client, node) = (tablet.client(), tablet.node_client());
    let (collection, doc_id) = (String::from("logs"), String::from("borealis:1"));
    let get = GetDocumentRequest { collection: collection.clone(), doc_id: doc_id.clone(), ..Default::default() };
    let list = async |collection: &str, prefix: &str| {
        let request = ListRequest { collection: collection.into(), id_prefix: prefix.into(), ..Default::default() };
        node.list(request).await.map(|page| page.view().partial)
    };
    let digest = async |collection: &str| {
        let request = DigestRequest { collection: collection.into(), ..Default::default() };
        node.digest(request).await.map(|digest| digest.view().partial)
    };
    let refused = [
        client.get_document(get).await.map(drop),
        client.delete_document(DeleteDocumentRequest { collection, doc_id, ..Default::default() }).await.map(drop),
        client.get_platforms(GetPlatformsRequest::default()).await.map(drop),
        put(&client, "logs", "aurora2", "{}").await,
        list("wages", "").await.map(drop),
        list("logs", "borealis:").await.map(drop),
        digest("wages").await.map(drop),
        watch(&tablet, "wages", &[]).await.map(drop),
    ];
    for (number, error) in refused.into_iter().map(Result::unwrap_err).enumerate() {
        assert!(
            error.code == ErrorCode::FailedPrecondition && error.to_string().contains("--hold"),
            "{number} {error}"
        );
    }
    for (collection, is_part) in [("logs", true), ("charts", false)] {
        let watched = watch(&tablet, collection, &[]).await.unwrap().partial;
        assert_eq!([list(collection, "").await.unwrap(), digest(collection).await.unwrap(), watched], [is_part; 3]);
    }
    assert!(!list("logs", "aurora:").await.unwrap());
    for command in [&["export"][..], &["doc", "list", "logs"], &["doc", "digest", "logs"]] {
        assert!(said(&tablet, command).contains("partial replica"), "{command:?}");
    }
    assert!(said(&tablet, &["doc", "watch", "-c=wages"]).contains(" hold"));
}

#[tokio::test(flavor = "multi_thread")]
async fn holding_less_keeps_unsent_writes_through_a_kill_and_more_fetches_them_again() {
    let (mut hub, mut tablet) = (Node::prepare(&SHARED), Node::prepare(&SHARED));
    tablet.add_flags(&["--peer", &hub.address()]);
    tablet.start(&["--hold=*:aurora,*:borealis"]).await;
    for id in ["aurora:1", "borealis:1", "borealis:2"] {
        tablet.put("logs", id, "{}").await;
    }
    let token = watch(&tablet, "logs", &[]).await.unwrap().token;
    for _ in 0..2 {
        tablet.kill();
        tablet.start(&["--hold=*:aurora"]).await;
        assert_eq!(tablet.list("logs").await, ["aurora:1"]);
        wait_until("the count", async || tablet.mesh().await.leftover_documents == 2).await;
    }
    assert_eq!(watch(&tablet, "logs", &token).await.unwrap_err().code, ErrorCode::FailedPrecondition);
    assert!(said(&tablet, &["status"]).contains("no connected peer holds all of that"));

    hub.start(&[]).await;
    wait_until("the leftovers to go", async || tablet.mesh().await.leftover_documents == 0).await;
    assert!(tablet.mesh().await.covered);
    wait_for_ids(&hub, "logs", &["aurora:1", "borealis:1", "borealis:2"]).await;
    tablet.kill();
    hub.delete("logs", "borealis:2").await;
    tablet.start(&[]).await;
    assert!(said(&tablet, &["first-sync"]).ends_with("is done\n"));
    assert_eq!(tablet.list("logs").await, ["aurora:1", "borealis:1"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn only_a_holder_counts_for_a_stop_and_a_write_concern() {
    let hub = Node::started(&SHARED).await;
    let tablet = holding("*:aurora", &hub).await;
    assert!(
        said(&hub, &["doc", "put", "logs", "borealis:1", "{}", "--stored-by=1", "--timeout=2"])
            .contains("only 0 of the peers")
    );
    assert_eq!(said(&hub, &["doc", "put", "logs", "aurora:1", "{}", "--stored-by=1"]), "stored logs/aurora:1\n");
    assert!(said(&hub, &["drain", "--timeout=2"]).contains("no connected peer holds all"));
    assert_eq!(said(&tablet, &["drain"]), "a peer has stored all documents\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn site_gets_its_own_files_and_those_for_everybody() {
    let hub = Node::started(&[&SHARED[..], &["--files=wanted"]].concat()).await;
    let mut tablet = Node::prepare(&[&SHARED[..], &["--files=all", "--hold=*:aurora,*:all"]].concat());
    tablet.start(&["--peer", &hub.address()]).await;
    for name in ["borealis:crew", "aurora:crew", "charts/north"] {
        std::fs::write(hub.dir().join("in"), name).unwrap();
        said(&hub, &["file", "put", "in", name]);
    }
    wait_for_ids(&tablet, "peat.files", &["aurora:crew", "charts/north"]).await;
    for name in ["aurora:crew", "charts/north"] {
        said(&tablet, &["file", "get", name, "out", "--wait=60"]);
        assert_eq!(std::fs::read_to_string(tablet.dir().join("out")).unwrap(), name);
    }
    assert!(said(&tablet, &["file", "list"]).contains("is a partial replica"));
    assert!(said(&tablet, &["file", "get", "borealis:crew", "out"]).contains("does not hold `peat.files:borealis`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn holding_less_hands_over_files_that_were_put_or_kept() {
    let mut hub = Node::prepare(&[&SHARED[..], &["--files=all"]].concat());
    let mut tablet = Node::prepare(&[&SHARED[..], &["--files=all", "--peer", &hub.address()]].concat());
    tablet.start(&["--hold=*:aurora,*:borealis"]).await;
    let mut phone = Node::prepare(&[&SHARED[..], &["--files=wanted", "--hold=*:borealis"]].concat());
    phone.start(&["--peer", &tablet.address()]).await;
    let files = [(&tablet, "borealis:put"), (&phone, "borealis:kept")];
    for (node, name) in files {
        std::fs::write(node.dir().join("in"), name).unwrap();
        said(node, &["file", "put", "in", name]);
    }
    let names = files.map(|(_, name)| name);
    assert!(said(&phone, &["drain"]).starts_with("a peer has stored all"));
    drop(phone);
    tablet.kill();
    tablet.start(&["--hold=*:aurora"]).await;
    assert_eq!(tablet.mesh().await.leftover_documents, 2);
    hub.start(&[]).await;
    wait_until("the leftovers to go", async || tablet.mesh().await.leftover_documents == 0).await;
    drop(tablet);
    for name in names {
        said(&hub, &["file", "get", name, "out"]);
        assert_eq!(std::fs::read_to_string(hub.dir().join("out")).unwrap(), name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_copy_of_a_file_outlasts_changes_of_the_files_flag() {
    let mut hub = Node::prepare(&SHARED);
    hub.start(&["--files=wanted"]).await;
    let mut archive = Node::prepare(&[&SHARED[..], &["--peer", &hub.address()]].concat());
    archive.start(&["--files=all", "--hold=*:aurora,*:borealis"]).await;
    let mut ship = Node::prepare(&[&SHARED[..], &["--files=wanted", "--peer", &archive.address()]].concat());
    ship.start(&["--hold=*:aurora"]).await;
    std::fs::write(ship.dir().join("in"), "depths").unwrap();
    said(&ship, &["file", "put", "in", "aurora:chart"]);
    assert!(said(&ship, &["drain"]).starts_with("a peer has stored all"));
    drop(ship);
    for (files, refusal) in [("--files=none", "`--files wanted`"), ("--files=wanted", "no peer with `--files all`")] {
        archive.kill();
        archive.start(&[files, "--hold=*:borealis"]).await;
        wait_until("the hub", async || archive.mesh().await.covered).await;
        assert!(said(&archive, &["drain", "--timeout=4"]).contains(refusal), "{files}");
        assert_eq!(archive.mesh().await.leftover_documents, 1, "{files}");
    }
    hub.kill();
    hub.start(&["--files=all"]).await;
    wait_until("the leftover to go", async || archive.mesh().await.leftover_documents == 0).await;
    drop(archive);
    said(&hub, &["file", "get", "aurora:chart", "out"]);
    assert_eq!(std::fs::read_to_string(hub.dir().join("out")).unwrap(), "depths");
}

#[tokio::test(flavor = "multi_thread")]
async fn holding_more_holds_commands_back_until_their_results_are_there() {
    let mut hub = Node::started(&SHARED).await;
    hub.put("commands", "0b1f", "{}").await;
    let mut tablet = holding("*:aurora", &hub).await;
    assert!(said(&tablet, &["first-sync"]).contains("done"));
    tablet.shut_down().await;
    hub.kill();
    tablet.start(&["--hold=*:aurora,*:borealis"]).await;
    assert!(said(&tablet, &["first-sync", "--timeout=1"]).contains("is running"));
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_part_is_not_taken_for_more() {
    let hub = Node::started(&SHARED).await;
    for id in ["aurora:1", "borealis:1"] {
        hub.put("logs", id, "{}").await;
    }
    let tablet = holding("*:aurora", &hub).await;
    said(&tablet, &["first-sync"]);
    assert!(said(&tablet, &["backup", "part.peat"]).contains("is a partial replica"));
    for (hold, first_sync) in [("--hold=*:aurora", "is done"), ("--hold=*", "not begun")] {
        let mut node = Node::prepare(&SHARED);
        std::fs::remove_dir_all(node.data()).unwrap();
        let mut restore = peat_node(&["restore", "part.peat", "--data-dir"]);
        let output = restore.arg(node.data()).current_dir(tablet.dir()).output().unwrap();
        assert!(String::from_utf8_lossy(&output.stderr).contains("--hold '*:aurora'"), "{output:?}");
        node.start(&[hold]).await;
        assert!(said(&node, &["first-sync", "--timeout=1"]).contains(first_sync), "{hold}");
        assert_eq!(node.list("logs").await, ["aurora:1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn messages_advise_what_helps() {
    let hub = Node::started(&[&SHARED[..], &["--files=all", "--hold=*:aurora,*:borealis"]].concat()).await;
    let mut tablet = Node::prepare(&[&SHARED[..], &["--files=wanted", "--node-id=tablet"]].concat());
    tablet.start(&["--peer", &hub.address(), "--hold=*:aurora,logs/x"]).await;
    wait_until("the terms", async || hub.mesh().await.peers.iter().any(|peer| peer.partial)).await;
    assert!(tablet.log().contains("for one collection"), "{}", tablet.log());
    for node in [&hub, &tablet] {
        std::fs::write(node.dir().join("in"), "id,depth\naurora:1,12\nborealis:1,40\nborealis:2,41\n").unwrap();
    }
    for (node, command, advice) in [
        (&tablet, "file put in chart", "`peat.files:all`"),
        (&tablet, "image list", "`peat.files:all`"),
        (&tablet, "doc get users :x", "`users`"),
        (&tablet, "first-sync --timeout=1", "no connected peer holds all"),
        (&tablet, "import in -c logs", "does not hold 2 documents of the file: --only-held"),
        (&tablet, "import in -c logs --only-held", "imported 1 document, 2 not held, 0 failed"),
        (&hub, "file put in borealis:chart --to tablet", "tablet does not get borealis:chart"),
    ] {
        let output = said(node, &command.split(' ').collect::<Vec<_>>());
        assert!(output.contains(advice), "{command}: {output}");
    }
    assert!(!said(&hub, &["file", "put", "in", "aurora:chart", "--to", "tablet"]).contains("warning"));
}

#[tokio::test(flavor = "multi_thread")]
async fn command_that_its_site_cannot_get_is_reported() {
    let hub = Node::started(&SHARED).await;
    let tablet = holding("*:aurora", &hub).await;
    for (id, target) in [("borealis:1", "borealis"), ("0b1f-4c", "aurora"), ("job:1", "aurora"), ("aurora:1", "aurora")]
    {
        hub.put("commands", id, &format!(r#"{{"target_id":"{target}"}}"#)).await;
    }
    wait_for_ids(&tablet, "commands", &["0b1f-4c", "aurora:1"]).await;
    wait_until("the warning", async || hub.log().contains("does not get this command")).await;
    assert!(hub.log().contains("job:1") && !hub.log().contains("borealis:1"), "{}", hub.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_the_manual_print_what_it_shows() {
    let hub = Node::started(&SHARED).await;
    let page = shell::read("docs/operate/parts.md");
    let tablet = holding(page.split('\'').nth(1).unwrap(), &hub).await;
    let mut bash = Shell::start(Command::new("bash").env("HUB", hub.api_url()).env("PEAT_NODE_API", tablet.api_url()));
    bash.run(&format!("PATH={}:$PATH", program("peat-node").with_file_name("").display()));
    for step in shell::steps(&page, "## What a partial node answers") {
        bash.follow(&step).await;
    }
}
