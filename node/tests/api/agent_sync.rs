//! The sync of a UDS Remote Agent into documents, and failures of the agent.

use crate::Api;
use crate::support::{
    JsonClient,
    mesh::wait_for_ids,
    metrics::{metric, wait_for_metric},
    mock_agent::{AgentProtocol, Answer, MockAgent, PACKAGES, PULLED, STATUS},
    pki::{Authority, Files},
};
use peat_proto::sidecar::peat::node::v1::ListRequest;
use peat_test_kit::node::{KEY, Node, wait_for, wait_until};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::net::SocketAddr;

/// Agent responses in proto3 JSON: 64-bit integers and enums are strings.
const STRINGS: &str = include_str!("../../uds/src/documents/strings.json");
/// The same responses with numbers.
const NUMBERS: &str = include_str!("../../uds/src/documents/numbers.json");

/// The responses of a healthy agent.
fn healthy(fixture: &str) -> [(&'static str, Answer); 3] {
    let mut fixture: Value = serde_json::from_str(fixture).unwrap();
    [(STATUS, "status"), (PACKAGES, "packages"), (PULLED, "pulled")]
        .map(|(path, name)| (path, Answer::Json(fixture[name].take())))
}

fn packages(names: impl IntoIterator<Item = String>) -> Answer {
    let packages: Vec<_> = names.into_iter().map(|name| json!({"name": name, "status": 2})).collect();
    Answer::Json(json!({"packages": packages}))
}

/// Starts a node that polls an agent every second. Also returns its admin address.
async fn start(agent: &str, args: &[&str]) -> (Api, SocketAddr) {
    Api::start_with_admin(&[&["--agent-addr", agent, "--agent-poll-interval", "1"], args].concat()).await
}

/// The versions of all documents of a collection. Every write changes a version.
async fn versions(node: &Node, collection: &str) -> BTreeMap<String, Vec<u8>> {
    let request = ListRequest { collection: collection.into(), page_size: 1000, ..Default::default() };
    let documents = node.node_client().list(request).await.unwrap().into_owned().documents;
    documents.into_iter().map(|document| (document.doc_id, document.version)).collect()
}

async fn platform(node: &Node) -> Value {
    let json = wait_for("the status", || node.get("platforms", "aurora")).await;
    serde_json::from_str(&json).unwrap()
}

/// Waits until a counter is at least `least`.
async fn wait_for_count(metrics: SocketAddr, name: &str, least: f64) {
    wait_for(name, || async { metric(metrics, name).await.filter(|count| *count >= least) }).await;
}

const DEPLOYMENTS: [&str; 2] = ["aurora:fresh", "aurora:podinfo"];
const PULLED_PACKAGES: [&str; 3] =
    ["aurora:core:1.2.3-amd64", "aurora:core:1.2.3-arm64", "aurora:init:v0.49.1-unknown"];

#[tokio::test(flavor = "multi_thread")]
async fn only_changes_of_the_agent_are_written() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    let (mut api, _) = start(&agent.url(), &["--shared-key", KEY]).await;
    let peer = Api::start(&["--shared-key", KEY, "--peer", &api.node.address()]).await;
    wait_for_ids(&peer.node, "deployments", &DEPLOYMENTS).await;
    wait_for_ids(&peer.node, "packages", &PULLED_PACKAGES).await;
    assert_eq!(platform(&peer.node).await["k8s_node_status"], "READY");
    let all = async |node: &Node| (versions(node, "deployments").await, versions(node, "packages").await);
    let before = all(&api.node).await;
    for (path, answer) in healthy(NUMBERS) {
        agent.answer(path, answer);
    }
    agent.wait_for_polls(PACKAGES, 3).await;
    agent.wait_for_polls(PULLED, 1).await;
    assert_eq!(all(&api.node).await, before, "another encoding is no change");
    api.node.kill();
    api.node.start(&[]).await;
    agent.wait_for_polls(PACKAGES, 3).await;
    agent.wait_for_polls(PULLED, 1).await;
    assert_eq!(all(&api.node).await, before, "a restart writes nothing");
    agent.answer(PACKAGES, packages(["podinfo".to_owned()]));
    wait_for_ids(&peer.node, "deployments", &DEPLOYMENTS[1..]).await;
    assert_eq!(versions(&api.node, "packages").await, before.1);
}

#[tokio::test(flavor = "multi_thread")]
async fn hanging_endpoint_does_not_delay_the_others() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    agent.answer(PACKAGES, Answer::Hang);
    let (api, metrics) = start(&agent.url(), &[]).await;
    let timeouts = r#"peat_node_agent_polls_total{endpoint="packages",outcome="timeout"}"#;
    wait_for_ids(&api.node, "packages", &PULLED_PACKAGES).await;
    let first = platform(&api.node).await["last_seen"].as_u64().unwrap();
    let fresh = || async { (platform(&api.node).await["last_seen"].as_u64().unwrap() > first + 2).then_some(()) };
    wait_for("a later status", fresh).await;
    // Read in this order: one request may end and the next one begin in between.
    let (requests, timed_out) = (agent.requests(PACKAGES), metric(metrics, timeouts).await.unwrap_or_default());
    assert!(requests as f64 <= timed_out + 1.0, "one request at a time: {requests} sent, {timed_out} timed out");
    agent.answer(PULLED, Answer::Json(json!({})));
    wait_for_ids(&api.node, "packages", &[]).await;
    wait_for_count(metrics, timeouts, 1.0).await;
    assert_eq!(api.node.list("deployments").await, [""; 0]);
    agent.answer(PACKAGES, packages(["podinfo".to_owned()]));
    wait_for_ids(&api.node, "deployments", &DEPLOYMENTS[1..]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_errors_and_outages_delete_nothing() {
    let mut agent = MockAgent::stopped(healthy(STRINGS));
    let (api, metrics) = start(&agent.url(), &[]).await;
    let down = r#"peat_node_agent_polls_total{endpoint="status",outcome="connect"}"#;
    wait_for_count(metrics, down, 4.0).await;
    agent.start(AgentProtocol::Http2).await;
    wait_for_ids(&api.node, "deployments", &DEPLOYMENTS).await;
    wait_for_ids(&api.node, "packages", &PULLED_PACKAGES).await;
    let before = versions(&api.node, "deployments").await;
    let error = r#"{"code":"internal","message":"no cluster"}"#;
    for fault in [
        Answer::Text(500, error),
        Answer::Text(404, ""),
        Answer::Text(200, ""),
        Answer::Text(200, "<html></html>"),
        Answer::Text(200, r#"{"packages":[{"name":"podinfo"}"#),
        Answer::Truncated,
    ] {
        [PACKAGES, PULLED].into_iter().for_each(|path| agent.answer(path, fault.clone()));
        agent.wait_for_polls(PACKAGES, 2).await;
        assert_eq!(versions(&api.node, "deployments").await, before, "{fault:?}");
    }
    assert_eq!(api.node.list("packages").await, PULLED_PACKAGES);
    let log = api.node.log();
    assert!(log.contains("(internal: no cluster)"), "{log}");
    for (path, answer) in healthy(STRINGS) {
        agent.answer(path, answer);
    }
    let recovered = || async { (api.node.log().matches("answers everything again").count() == 2).then_some(()) };
    wait_for("good responses", recovered).await;
    agent.stop();
    let wait_until = async |reachable: bool| {
        let platform =
            || async { Some(platform(&api.node).await).filter(|platform| platform["reachable"] == reachable) };
        wait_for("the state of the agent in its document", platform).await
    };
    let unreachable = wait_until(false).await;
    let failures = metric(metrics, down).await.unwrap();
    wait_for_count(metrics, down, failures + 3.0).await;
    assert_eq!(platform(&api.node).await, unreachable, "written once, with the time of the last response");
    assert_eq!(versions(&api.node, "deployments").await, before);
    agent.start(AgentProtocol::Http2).await;
    assert!(wait_until(true).await["last_seen"].as_u64() > unreachable["last_seen"].as_u64());
    let refused = api.node.log().matches("reason.sources=[Connection refused").count();
    assert_eq!(refused, 2, "one line for each outage: {}", api.node.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn untrusted_agent_is_never_asked_in_plain_text() {
    let (ours, theirs, files) = (Authority::new("ours"), Authority::new("theirs"), Files::new());
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::tls(&theirs, &ours)).await;
    let own = ours.client(Some(std::time::Duration::from_secs(3600)));
    let (cert, key) = (files.write("cert", &own.chain), files.write("key", &own.key));
    let (ca, address) = (files.write("ca", &ours.pem()), format!("https://{}", agent.address));
    let tls = ["--agent-tls-cert", &cert, "--agent-tls-key", &key, "--agent-tls-ca", &ca];
    let (api, metrics) = start(&address, &tls).await;
    wait_for_count(metrics, r#"peat_node_agent_polls_total{endpoint="status",outcome="tls"}"#, 3.0).await;
    assert!(api.node.log().contains("UnknownIssuer"), "{}", api.node.log());
    assert_eq!((agent.requests(STATUS), api.node.list("platforms").await.len()), (0, 0));
    files.write("ca", &theirs.pem());
    wait_for_ids(&api.node, "deployments", &DEPLOYMENTS).await;
    files.write("key", "no key");
    wait_until("the bad key", async || api.node.log().contains("what was before stays in force")).await;
    agent.wait_for_polls(STATUS, 2).await;
    assert_eq!(platform(&api.node).await["reachable"], true);
    assert!(agent.first_bytes().iter().all(|byte| *byte == 0x16), "every connection starts with a TLS handshake");
}

#[tokio::test(flavor = "multi_thread")]
async fn oversized_response_is_not_read_into_memory() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    let (api, metrics) = start(&agent.url(), &[]).await;
    wait_for_ids(&api.node, "deployments", &DEPLOYMENTS).await;
    let before = api.node.memory("VmHWM:");
    [PACKAGES, PULLED].into_iter().for_each(|path| agent.answer(path, Answer::Huge));
    wait_for_count(metrics, r#"peat_node_agent_polls_total{endpoint="packages",outcome="too_large"}"#, 3.0).await;
    let after = api.node.memory("VmHWM:");
    assert!(after < before + (32 << 10), "{before} and {after} KiB");
    assert_eq!(api.node.list("deployments").await, DEPLOYMENTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_without_http2_is_logged() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http1).await;
    let (api, metrics) = start(&agent.url(), &[]).await;
    wait_for_count(metrics, r#"peat_node_agent_polls_total{endpoint="status",outcome="http"}"#, 2.0).await;
    assert!(api.node.log().contains("does it speak HTTP/1.1 only"), "{}", api.node.log());
}

#[tokio::test(flavor = "multi_thread")]
async fn thousand_packages_reach_a_peer_and_are_written_once() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    agent.answer(PACKAGES, Answer::Json(json!({})));
    let (api, _) = start(&agent.url(), &["--shared-key", KEY]).await;
    let peer = Api::start(&["--shared-key", KEY, "--peer", &api.node.address()]).await;
    wait_for_ids(&peer.node, "packages", &PULLED_PACKAGES).await;
    agent.answer(PACKAGES, packages((0..1000).map(|n| format!("package-{n}"))));
    let all = || async { (peer.node.list("deployments").await.len() == 1000).then_some(()) };
    wait_for("a thousand documents", all).await;
    let before = versions(&api.node, "deployments").await;
    agent.wait_for_polls(PACKAGES, 3).await;
    assert_eq!(versions(&api.node, "deployments").await, before);
}

#[tokio::test(flavor = "multi_thread")]
async fn document_changed_by_others_is_kept_until_deleted() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    let (api, metrics) = start(&agent.url(), &[]).await;
    wait_for_ids(&api.node, "deployments", &DEPLOYMENTS).await;
    agent.wait_for_polls(PACKAGES, 1).await;
    api.node.put("deployments", DEPLOYMENTS[1], r#"{"status":"deployed"}"#).await;
    wait_for_metric(metrics, "peat_node_agent_foreign_changes_total 1").await;
    agent.wait_for_polls(PACKAGES, 2).await;
    assert_eq!(api.node.get("deployments", DEPLOYMENTS[1]).await.as_deref(), Some(r#"{"status":"deployed"}"#));
    assert_eq!(api.node.log().matches("another application changed").count(), 1);
    api.node.delete("deployments", DEPLOYMENTS[1]).await;
    let again = || async { api.node.get("deployments", DEPLOYMENTS[1]).await.filter(|json| json.contains("podinfo")) };
    wait_for("the document of the agent", again).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unchanged_agent_documents_do_not_expire() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    let (api, _) = start(&agent.url(), &[]).await;
    wait_for_ids(&api.node, "deployments", &DEPLOYMENTS).await;
    let mut http = JsonClient::tcp(&api).await;
    let (policy, ttl) = ("DELETION_POLICY_IMPLICIT_TTL", "10");
    let config = json!({"collection": "deployments", "deletionPolicy": policy, "softDeleteTtlSecs": ttl});
    assert_eq!(http.call("SetCollectionConfig", &json!({"config": config})).await.0, 200);
    let mut events = http.subscribe(&json!({"collections": ["deployments"]})).await;
    api.node.put("deployments", "other", "{}").await;
    loop {
        let (_, event) = events.next().await.unwrap();
        if event["changeType"] == "CHANGE_TYPE_DELETE" {
            assert_eq!(event["docId"], "other");
            break;
        }
    }
    agent.wait_for_polls(PACKAGES, 3).await;
    assert_eq!(api.node.list("deployments").await, DEPLOYMENTS);
}

#[tokio::test(flavor = "multi_thread")]
async fn agent_documents_are_encrypted_and_count_towards_quotas() {
    let agent = MockAgent::running(healthy(STRINGS), AgentProtocol::Http2).await;
    agent.answer(PULLED, Answer::Json(json!({})));
    let flags = ["--shared-key", KEY, "--encryption-key", KEY, "--quota-documents", "2"];
    let (api, metrics) = start(&agent.url(), &flags).await;
    let peer = Api::start(&["--shared-key", KEY, "--peer", &api.node.address()]).await;
    wait_for_count(metrics, r#"peat_node_agent_writes_total{outcome="refused"}"#, 2.0).await;
    let stored = async |node: &Node| node.list("deployments").await.len() + node.list("platforms").await.len();
    assert_eq!(stored(&api.node).await, 2);
    wait_until("both at the peer", async || stored(&peer.node).await == 2).await;
    for collection in ["deployments", "platforms"] {
        for id in peer.node.list(collection).await {
            assert!(peer.node.get(collection, &id).await.unwrap().starts_with("ENC:v1:"));
            assert!(api.node.get(collection, &id).await.unwrap().contains("aurora"));
        }
    }
    assert_eq!(api.node.log().matches("--quota-documents").count(), 1, "{}", api.node.log());
}
