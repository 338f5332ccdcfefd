//! Log level, process metrics and drain of a running node.

use crate::Api;
use crate::support::{
    Caller, JsonClient,
    metrics::{scrape, wait_for_metric},
    peat_node, silent_peer,
};
use peat_test_kit::node::{KEY, wait_until};
use serde_json::json;

#[tokio::test(flavor = "multi_thread")]
async fn log_level_changes_at_once() {
    for format in ["text", "json"] {
        let api = Api::start(&["--log-level", "info", "--log-format", format]).await;
        // h2 logs every API connection at debug level.
        let library = "h2::";
        assert!(!api.node.log().contains(library));
        let mut before = json!("info");
        for (transport, mut caller) in Caller::all(&api).await {
            let level = json!(format!("info,h2={}", if before == "info,h2=trace" { "debug" } else { "trace" }));
            assert_eq!(
                caller.ok("SetLogLevel", json!({"level": level})).await,
                json!({"previous": before}),
                "{transport}"
            );
            before = level;
        }
        wait_until("lines of the new level", async || {
            api.node.put("c", "d", "{}").await;
            api.node.log().contains(library)
        })
        .await;
        let log = api.node.log();
        let (complete_lines, _) = log.rsplit_once('\n').unwrap();
        let is_json = |line| serde_json::from_str::<serde_json::Value>(line).is_ok_and(|line| line.is_object());
        assert!(complete_lines.lines().all(|line| is_json(line) == (format == "json")), "{format}: {complete_lines}");
        for invalid in ["", "=", "loud=very", &"x".repeat(1001)] {
            let (status, error) = api.call("SetLogLevel", &json!({"level": invalid})).await;
            assert_eq!((status, &error["code"]), (400, &json!("invalid_argument")), "{invalid}: {error}");
        }
        let (_, answer) = api.call("SetLogLevel", &json!({"level": "warn"})).await;
        assert_eq!(answer, json!({"previous": before}), "an invalid level changes nothing");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_filters_of_released_builds_reach_the_crates_of_the_node() {
    let (connected, changed) = ("connected to a peer", "the log level changes");
    for (filter, has_transport, has_telemetry) in [
        ("off,peat_node=info", true, true),
        ("off,peat_node::transport=trace", true, false),
        ("peat_node=debug,peat_node::transport::session=off", false, true),
    ] {
        let api = Api::start(&["--shared-key", KEY, "--log-level", "info,peat_node::telemetry=off"]).await;
        assert!(run(&api, &["log-level", filter]).status.success());
        let peer = Api::start(&["--shared-key", KEY, "--peer", &api.node.address()]).await;
        peer.node.put("c", "d", "{}").await;
        wait_until("the document", async || api.node.list("c").await == ["d"]).await;
        assert!(run(&api, &["log-level", "off"]).status.success());
        let log = api.node.log();
        assert_eq!((log.contains(connected), log.contains(changed)), (has_transport, has_telemetry), "{filter}: {log}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn metrics_have_process_resources_and_subscribers() {
    let (api, metrics) = Api::start_with_admin(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let _events = http.open_stream("/peat.sidecar.v1.PeatSidecar/Subscribe", &json!({})).await;
    wait_for_metric(metrics, "peat_node_subscribers 1").await;
    let text = scrape(metrics).await.unwrap();
    for name in [
        "process_resident_memory_bytes",
        "process_open_fds",
        "peat_node_store_disk_bytes",
        "peat_node_disk_free_bytes",
        "peat_node_api_connections",
    ] {
        let figure = text.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<f64>().ok());
        assert!(figure.is_some_and(|figure| figure > 0.0), "{name} in {text}");
    }
}

fn run(api: &Api, args: &[&str]) -> std::process::Output {
    peat_node(args).env("PEAT_NODE_API", api.url()).output().unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn drain_waits_until_a_peer_has_everything() {
    let (_socket, address) = silent_peer();
    let absent = format!("{}@{address}", "cd".repeat(32));
    let api = Api::start(&["--shared-key", KEY, "--peer", &absent]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        assert_eq!(caller.ok("Drain", json!({})).await, json!({}), "{transport}: there is nothing to replicate");
    }
    let (status, error) = api.call("Drain", &json!({"wait": "-1s"})).await;
    assert_eq!((status, &error["code"]), (400, &json!("invalid_argument")), "{error}");
    api.node.put("c", "d", "{}").await;
    let failed = run(&api, &["drain", "--timeout", "1"]);
    assert_eq!(failed.status.code(), Some(1), "{failed:?}");
    let text = String::from_utf8_lossy(&failed.stderr);
    assert!(
        text.contains("no peer has everything: no peer is connected that could have what was written last"),
        "{text}"
    );
    let peer = Api::start(&["--shared-key", KEY, "--peer", &api.node.address()]).await;
    let drained = run(&api, &["drain", "--timeout", "60"]);
    assert_eq!(String::from_utf8_lossy(&drained.stdout), "a peer has stored all documents\n", "{drained:?}");
    wait_until("the document", async || peer.node.list("c").await == ["d"]).await;
    let level = run(&api, &["log-level", "debug", "-o", "json"]);
    assert_eq!(String::from_utf8_lossy(&level.stdout), "{\"previous\":\"info\"}\n");
    assert_eq!(run(&api, &["log-level", "="]).status.code(), Some(1));
}
