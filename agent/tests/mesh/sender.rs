//! `peat-agent order` against a real node.

use super::*;
use std::process::{Command, Output};

fn send(node: &Node, args: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_peat-agent"));
    command.env_clear().args(["order", "--output=json", "--node", &node.url()]).args(args).output().unwrap()
}

/// The id of the order that was sent.
fn id(output: &Output) -> String {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice::<Value>(&output.stdout).unwrap()["id"].as_str().unwrap().to_owned()
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_outranks_one_from_a_clock_that_was_ahead() {
    const AHEAD: u64 = 9_000_000_000_000;
    let (_, edge) = pair();
    edge.put("commands", "ahead", &apply(AHEAD, "r1")).await;
    let stop = id(&send(&edge, &["stop", "web", "--to", AGENT]));
    let machine = Machine::start(edge.options());
    result(&edge, &stop, "COMPLETED").await;

    // Only the agent's report is left.
    edge.wait_for("deployments", "aurora:web", json!({ "generation": AHEAD + 1 })).await;
    edge.delete("commands", "ahead").await;
    edge.delete("commands", &stop).await;
    result(&edge, &id(&send(&edge, &["start", "web", "--to", "*"])), "COMPLETED").await;
    assert_eq!(machine.container("web"), Some(("r1".to_owned(), true)));
}

#[tokio::test(flavor = "multi_thread")]
async fn an_order_for_no_known_agent_is_sent_with_a_warning() {
    let (_, edge) = pair();
    let _machine = Machine::start(edge.options());
    edge.wait_for("platforms", AGENT, json!({ "agent_id": AGENT })).await;
    for (target, is_known) in [
        (AGENT, true),
        ("*", true),
        ("label:env=test", true),
        ("aurara", false),
        ("label:env=tset", false),
        ("env=test", false),
    ] {
        let output = send(&edge, &["undrain", "--to", target]);
        id(&output);
        assert_eq!(
            String::from_utf8_lossy(&output.stderr).contains(&format!("no agent for {target:?}")),
            !is_known,
            "{output:?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn files_go_into_the_mesh_unsealed_only_with_a_flag() {
    let (_, edge) = pair();
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in
        [("app.yaml", "{id: app, compose: {file: compose.yaml}}"), ("compose.yaml", "services: {}"), (".env", "A=1")]
    {
        std::fs::write(folder.path().join(name), text).unwrap();
    }
    assert_eq!(edge.count("commands").await, 0, "the node answers");
    let args = ["-f", folder.path().to_str().unwrap(), "--to", AGENT, "--allow-unsealed-files"];
    let refused = send(&edge, &args[..4]);
    assert_eq!((refused.status.code(), edge.count("commands").await), (Some(64), 0), "{refused:?}");
    assert!(String::from_utf8_lossy(&refused.stderr).contains(".env"), "{refused:?}");
    let sent = edge.get("commands", &id(&send(&edge, &args))).await;
    assert!(sent["payload_json"].as_str().unwrap().contains("QT0x"), "{sent}");
}

#[tokio::test(flavor = "multi_thread")]
async fn sealed_orders_show_nothing_of_their_spec_and_run() {
    let (_, edge) = pair();
    let machine = Machine::start(edge.options());
    edge.wait_for("platforms", AGENT, json!({ "agent_id": AGENT })).await;
    let [keys, manifest] = ["seal.pub", "web.yaml"].map(|name| machine.path(name).display().to_string());
    let write = |name, text: &str| std::fs::write(machine.path(name), text).unwrap();
    let sent = async |flags: &[&str]| {
        let id = id(&send(&edge, &[&["-f", &manifest, "--to=label:env=test", "--agent-keys", &keys], flags].concat()));
        (edge.get("commands", &id).await.to_string(), id)
    };
    write("web.yaml", "{id: web, revision: r1, container: {image: web, env: {TOKEN: s3cret}}}");
    let (document, sealed) = sent(&["--seal"]).await;
    assert!(!document.contains("s3cret"), "{document}");
    result(&edge, &sealed, "COMPLETED").await;
    assert_eq!(machine.container("web"), Some(("r1".to_owned(), true)));
    assert!(sent(&[]).await.0.contains("s3cret"), "`env` travels as it is");

    write("web.yaml", "{id: app, compose: {file: compose.yaml}}");
    write("compose.yaml", "services: {}");
    write(".env", "A=1");
    let (document, project) = sent(&[]).await;
    assert!(!document.contains(".env"), "{document}");
    assert_eq!(
        result(&edge, &project, "FAILED").await,
        "compose workloads are disabled on this agent",
        "it was opened"
    );

    edge.put("platforms", "unpinned", &json!({ "labels": {} })).await;
    let refused = send(&edge, &["-f", &manifest, "--to=*", "--agent-keys", &keys]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("no key for \"unpinned\""), "{refused:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_spec_with_new_fields_runs_whole_or_not_at_all() {
    let (_, edge) = pair();
    let machine = Machine::start(edge.options());
    edge.wait_for("platforms", AGENT, json!({ "agent_id": AGENT })).await;
    let manifest = machine.path("web.yaml");
    std::fs::write(&manifest, "{id: web, container: {image: web, read_only: true}}").unwrap();
    let sent = id(&send(&edge, &["-f", manifest.to_str().unwrap(), "--to", AGENT]));
    result(&edge, &sent, "COMPLETED").await;
    let document = edge.get("commands", &sent).await;
    let mut payload: Value = serde_json::from_str(document["payload_json"].as_str().unwrap()).unwrap();
    assert_eq!(payload["spec"], Value::Null, "the first release would run it without `read_only`");
    payload["strict_spec"]["container"]["later"] = true.into();
    edge.put("commands", "later", &order("workload.apply", &payload)).await;
    assert!(result(&edge, "later", "FAILED").await.starts_with("container.later: "));
}
