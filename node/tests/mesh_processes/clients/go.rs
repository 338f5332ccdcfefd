//! connect-go with generated code, and grpcurl with server reflection.

use super::{Api, EXACT, NODE_ID, installed, run};
use peat_cluster::packages::Packages;
use peat_test_kit::go::{INSTALL, Program};
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};

/// The code generators and grpcurl. The same module pins the dependencies of the client.
const TOOLS: Packages = Packages {
    name: "go-tools",
    files: &[("go.mod", include_str!("go/go.mod")), ("go.sum", include_str!("go/go.sum"))],
    install: INSTALL,
};
const CLIENT: Program = Program {
    module: TOOLS,
    path: "peat.mesh/clients",
    main: include_str!("go/main.go"),
    plugin: "protoc-gen-connect-go",
    descriptors: peat_proto::sidecar::DESCRIPTOR_SET,
    protos: &[("peat/sidecar/v1/sidecar.proto", "gen/sidecar"), ("peat/node/v1/node.proto", "gen/node")],
};
/// grpcurl exits with this plus the status code.
const GRPCURL_STATUS: i32 = 64;
const INVALID_ARGUMENT: i32 = 3;

#[tokio::test(flavor = "multi_thread")]
async fn connect_go_client_works_with_every_protocol_over_tcp_and_unix() {
    let Some(module) = CLIENT.build().await else { return };
    let api = Api::start().await;
    let mut client = Command::new(module.path().join("main"));
    let printed = run(client.args([&api.authority, &api.socket(), NODE_ID, EXACT]));
    let protocols =
        ["connect", "connect-json", "grpc-web"].map(|protocol| ["http1", "http2"].map(|http| (protocol, http)));
    let combinations = protocols.concat().into_iter().chain([("grpc", "http2")]);
    let combinations =
        combinations.flat_map(|(protocol, http)| ["tcp", "unix"].map(|socket| format!("{protocol} {http} {socket}")));
    assert_eq!(printed.lines().collect::<Vec<_>>(), combinations.collect::<Vec<_>>());
}

/// The grpcurl command; the caller adds the target.
fn grpcurl(tools: &Path, flags: &[&str]) -> Command {
    let mut command = Command::new(tools.join("bin/grpcurl"));
    command.args(["-plaintext", "-max-time", "30"]).args(flags);
    command
}

#[tokio::test(flavor = "multi_thread")]
async fn grpcurl_lists_describes_and_calls_through_reflection() {
    let Some(tools) = installed(&TOOLS).await else { return };
    let api = Api::start().await;
    let socket = api.socket();
    for target in [vec![api.authority.as_str()], vec!["-unix", &socket]] {
        let [service, subscribe] = ["", ".Subscribe"].map(|method| format!("peat.sidecar.v1.PeatSidecar{method}"));
        let ask = |words: &[&str]| run(grpcurl(&tools, &target).args(words));
        assert!(ask(&["list"]).lines().any(|line| line == service));
        assert!(ask(&["list", &service]).lines().any(|line| line == subscribe));
        assert!(ask(&["describe", &service]).contains("returns ( stream .peat.sidecar.v1.DocumentChange )"));
        let call = |method: &str, body: &str| {
            run(grpcurl(&tools, &[&["-format", "text", "-d", body], &*target].concat())
                .arg(format!("{service}/{method}")))
        };
        let at = r#"collection: "grpcurl" doc_id: "one""#;
        let escaped = EXACT.escape_default();
        assert!(call("GetStatus", "").contains(&format!("node_id: {NODE_ID:?}")));
        call("PutDocument", &format!(r#"{at} json_data: "{escaped}""#));
        assert_eq!(call("GetDocument", at).trim(), format!(r#"json_data: "{escaped}""#));
        assert_eq!(call("ListDocuments", r#"collection: "grpcurl""#).trim(), r#"doc_ids: "one""#);
        follow(&tools, &target, &subscribe, || drop(call("DeleteDocument", at)));
        assert_eq!(call("GetDocument", at).trim(), "");
        let words = ["-d", r#"{"collection":"a:b"}"#];
        let refused = grpcurl(&tools, &[&words, &*target].concat()).arg(format!("{service}/ListDocuments")).output();
        assert_eq!(refused.unwrap().status.code(), Some(GRPCURL_STATUS + INVALID_ARGUMENT));
    }
}

/// Subscribes, waits for the stored document, then for the event of `delete`.
fn follow(tools: &Path, target: &[&str], subscribe: &str, delete: impl FnOnce()) {
    let words = ["-d", r#"{"collections":["grpcurl"]}"#];
    let mut command = grpcurl(tools, &[&words, target].concat());
    let mut child = command.arg(subscribe).stdout(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut wait_for =
        |word: &str| assert!(lines.any(|line| line.unwrap().contains(word)), "the stream ended before {word}");
    wait_for("CHANGE_TYPE_UPSERT");
    delete();
    wait_for("CHANGE_TYPE_DELETE");
    child.kill().unwrap();
    child.wait().unwrap();
}
