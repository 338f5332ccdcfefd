//! The client commands of `peat-node`.

use crate::Api;
use crate::support::{
    JsonClient,
    mesh::{is_address_of, pair},
    peat_node,
    pki::{Authority, Files},
    refusing_server, silent_peer,
};
use peat_test_kit::node::{KEY, OTHER_KEY, wait_for};
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpListener;
use std::process::{Command, Output, Stdio};

/// For commands that need no node.
const NO_API: &str = "unix:///no/such/socket";

fn client(api: &str, args: &[&str]) -> Command {
    let mut command = peat_node(args);
    command.env("PEAT_NODE_API", api);
    command
}

fn run(api: &str, args: &[&str]) -> Output {
    client(api, args).output().unwrap()
}

/// Runs a command that must succeed. Returns its standard output.
fn ok(api: &str, args: &[&str]) -> String {
    let output = run(api, args);
    assert!(output.status.success(), "{args:?}: {}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_can_be_managed_over_tcp_and_unix() {
    let server = Api::start(&[]).await;
    let file = server.node.dir().join("doc.json");
    std::fs::write(&file, r#"{"from":"file"}"#).unwrap();
    for api in [server.url(), server.node.api_url()] {
        assert_eq!(ok(&api, &["doc", "put", "f", "b", r#"{ "n": 1 }"#]), "stored f/b\n");
        assert_eq!(ok(&api, &["doc", "put", "f", "a", &format!("@{}", file.display())]), "stored f/a\n");
        let mut command = client(&api, &["doc", "put", "f", "c", "-", "-o", "json"]);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
        child.stdin.take().unwrap().write_all(b"{\"from\":\"stdin\"}").unwrap();
        let stored = child.wait_with_output().unwrap();
        assert_eq!(stored.stdout, b"{\"collection\":\"f\",\"docId\":\"c\"}\n");
        assert_eq!(ok(&api, &["doc", "get", "f", "b"]), "{\"n\":1}\n");
        assert_eq!(ok(&api, &["doc", "get", "f", "c"]), "{\"from\":\"stdin\"}\n");
        assert_eq!(ok(&api, &["doc", "list", "f"]), "a\nb\nc\n");
        assert_eq!(ok(&api, &["doc", "list", "f", "-o", "json"]), "\"a\"\n\"b\"\n\"c\"\n");
        for id in ["a", "b", "c"] {
            assert_eq!(ok(&api, &["doc", "delete", "f", id]), format!("deleted f/{id}\n"));
        }
        let missing = run(&api, &["doc", "get", "f", "a"]);
        assert_eq!(missing.status.code(), Some(1));
        assert_eq!(String::from_utf8_lossy(&missing.stderr), "peat-node: no document f/a\n");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn list_and_digest_cover_all_pages() {
    let server = Api::start(&[]).await;
    let api = server.url();
    let mut http = JsonClient::tcp(&server).await;
    for chunk in 0..3 {
        let ids = (chunk * 700)..(chunk * 700 + 700);
        let edits: Vec<Value> =
            ids.map(|id| json!({"collection": "f", "docId": format!("{id:04}"), "putJson": "{}"})).collect();
        assert_eq!(http.call("Write", &json!({"edits": edits})).await.0, 200);
    }
    let expected: String = (0..2100).map(|id| format!("{id:04}\n")).collect();
    assert_eq!(ok(&api, &["doc", "list", "f"]), expected);
    let digest: Value = serde_json::from_str(&ok(&api, &["doc", "digest", "f", "-o", "json"])).unwrap();
    assert_eq!((&digest["documents"], &digest["jsonBytes"]), (&json!(2100), &json!(4200)));
    assert_eq!(digest["digest"].as_str().unwrap().len(), 64);
    assert_eq!((&digest["mergeKind"], &digest["deletionPolicy"]), (&json!("full"), &json!("soft_delete")));
    let beacons = ok(&api, &["doc", "digest", "beacons"]);
    for (name, value) in [("mergeKind", "latest"), ("deletionPolicy", "implicit_ttl"), ("expiresAfterSecs", "3600")] {
        assert!(beacons.lines().any(|line| line.split_whitespace().eq([name, value])), "{beacons}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn status_prints_text_and_json() {
    let server = Api::start(&[]).await;
    let api = server.url();
    let text = ok(&api, &["status"]);
    assert!(text.contains("aurora") && text.contains(&server.node.id), "{text}");
    assert!(text.lines().any(|line| line.split_whitespace().eq(["phase", "ready"])), "{text}");
    let status: Value = serde_json::from_str(&ok(&api, &["status", "--output", "json"])).unwrap();
    assert_eq!((&status["endpoint"], &status["peers"]), (&json!(server.node.id), &json!(0)));
    assert_eq!((&status["phase"], &status["ready"]), (&json!("syncing"), &json!(true)), "scripts compare the phase");
    assert_eq!(ok(&api, &["peers"]), "");
    assert!(!text.contains("ADDRESS"), "no peers, no table: {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn status_has_a_row_for_each_peer() {
    let live = Api::start(&["--shared-key", KEY]).await;
    let (_socket, address) = silent_peer();
    let dead = format!("{}@{address}", "cd".repeat(32));
    let peers = ["--shared-key", KEY, "--peer", &live.node.address(), "--peer", &dead];
    let server = Api::start(&peers).await;
    let api = server.node.api_url();
    let text = wait_for("both peers", || async {
        let text = ok(&api, &["status"]);
        (text.contains("connected out") && text.contains("next dial")).then_some(text)
    })
    .await;
    let row = |id: &str| text.lines().find(|line| line.starts_with(&id[..10])).unwrap().to_owned();
    let live_row = row(&live.node.id);
    // The connection may use any address of this machine.
    let port = format!(":{}", live.node.port);
    assert!(live_row.contains(&port) && live_row.contains(" ms "), "{text}");
    assert!(row(&"cd".repeat(32)).contains("waiting"), "{text}");
    let status: Value = serde_json::from_str(&ok(&api, &["status", "--output", "json"])).unwrap();
    assert_eq!((&status["peers"], status["peerDetails"].as_array().unwrap().len()), (&json!(1), 2));
    let listed: Value = serde_json::from_str(&ok(&api, &["peers", "--output", "json"])).unwrap();
    assert!(is_address_of(listed["addresses"][0].as_str().unwrap().parse().unwrap(), &live), "{listed}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_prints_events_and_exits_with_69_if_the_node_dies() {
    let mut server = Api::start(&[]).await;
    let api = server.node.api_url();
    server.node.put("f", "stored", r#"{"kind":"ferry"}"#).await;
    server.node.put("f", "other", r#"{"kind":"tug"}"#).await;
    let args = ["doc", "watch", "--collection", "f", "--query-eq", "kind=ferry", "-o", "json"];
    let mut child = client(&api, &args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    let mut next = || serde_json::from_str::<Value>(&lines.next().unwrap().unwrap()).unwrap();
    let stored = json!({"change": "upsert", "collection": "f", "docId": "stored", "document": {"kind": "ferry"}});
    assert_eq!(next(), stored);
    server.node.put("f", "new", r#"{"kind":"ferry","n":1}"#).await;
    assert_eq!(next()["document"], json!({"kind": "ferry", "n": 1}));
    server.node.delete("f", "new").await;
    assert_eq!(next(), json!({"change": "delete", "collection": "f", "docId": "new", "document": null}));
    server.node.put("f", "other", r#"{"kind":"barge"}"#).await;
    server.node.put("f", "stored", r#"{"kind":"wreck"}"#).await;
    assert_eq!(next(), json!({"change": "unmatched", "collection": "f", "docId": "stored", "document": null}));
    server.node.kill();
    let ended = child.wait_with_output().unwrap();
    assert_eq!(ended.status.code(), Some(69), "the exit code of an unreachable node: {ended:?}");
    assert!(String::from_utf8_lossy(&ended.stderr).starts_with("peat-node: unavailable: "), "{ended:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn unresponsive_node_times_out() {
    let server = Api::start(&[]).await;
    let api = server.node.api_url();
    server.node.put("f", "stored", "{}").await;
    let args = ["doc", "watch", "--timeout", "5"];
    let mut child = client(&api, &args).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut lines = BufReader::new(child.stdout.take().unwrap()).lines();
    assert_eq!(lines.next().unwrap().unwrap(), "upsert f/stored {}");
    server.node.signal("STOP");
    for output in [child.wait_with_output().unwrap(), run(&api, &["doc", "get", "f", "stored", "--timeout", "5"])] {
        assert_eq!(output.status.code(), Some(69), "{output:?}");
    }
    server.node.signal("CONT");
}

#[tokio::test(flavor = "multi_thread")]
async fn control_characters_in_ids_are_escaped() {
    let server = Api::start(&[]).await;
    server.node.put("f", "one\ntwo\u{1b}[2J", "{}").await;
    let listed = ok(&server.url(), &["doc", "list", "f"]);
    assert_eq!(listed, "one\\ntwo\\u{1b}[2J\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_distinguish_usage_refusal_and_unreachable() {
    let server = Api::start(&[]).await;
    let api = server.url();
    let no_socket = server.node.dir().join("no.sock");
    let code = |api: &str, args: &[&str]| run(api, args).status.code();
    assert_eq!(code(&api, &["doc", "put", "f", "a", "{"]), Some(1), "rejected by the node");
    assert_eq!(code(&api, &["doc", "put", "a:b", "a", "{}"]), Some(1));
    assert_eq!(code(&api, &["doc", "put", "f", "a", "@/no/such/file"]), Some(1));
    assert_eq!(code(&api, &["doc", "watch", "--query-eq", "nothing"]), Some(64));
    assert_eq!(code(&api, &["doc", "frobnicate"]), Some(64));
    assert_eq!(code(&format!("ftp://{}", server.tcp), &["status"]), Some(64));
    assert_eq!(code(&format!("unix://{}", no_socket.display()), &["status", "--timeout", "2"]), Some(69));
    assert_eq!(code(&format!("unix://{}", no_socket.display()), &["doc", "watch", "--timeout", "2"]), Some(69));
    let (_socket, refusing) = refusing_server();
    assert_eq!(code(&format!("http://{refusing}"), &["doc", "get", "f", "a"]), Some(69));
}

#[test]
fn keygen_does_not_replace_a_key() {
    let folder = tempfile::tempdir().unwrap();
    let dir = folder.path().to_str().unwrap();
    let id = ok(NO_API, &["keygen", "--data-dir", dir]);
    assert_eq!(id.trim().len(), 64);
    assert_eq!(ok(NO_API, &["id", "--data-dir", dir]), id);
    assert_eq!(ok(NO_API, &["id", "--data-dir", "/nowhere", "--key-dir", dir]), id);
    let again = run(NO_API, &["keygen", "--data-dir", dir]);
    assert_eq!(again.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&again.stderr).contains("already"));
}

#[tokio::test(flavor = "multi_thread")]
async fn derive_id_matches_the_id_of_the_node() {
    let derive = |key: &str| run(NO_API, &["derive-id", "--shared-key", key, "--node-id", "node-a"]);
    let derived = derive(OTHER_KEY);
    assert!(derived.status.success() && derived.stderr.is_empty(), "{derived:?}");
    let text = String::from_utf8(derived.stdout).unwrap();
    assert_eq!(text, "4229afe8d9c12d0acfd98cb56d4e2edd0e844442651a70a6995c2ed7ef100684\n");
    for invalid in ["", "not base64", "c2hvcnQ="] {
        let refused = derive(invalid);
        assert_eq!((refused.status.code(), refused.stdout.len()), (Some(64), 0));
        let error = String::from_utf8(refused.stderr).unwrap();
        assert!(error.starts_with("peat-node: --shared-key: is not 32 bytes in base64 "), "{error}");
    }
    let node = Api::start(&["--identity", "derived", "--shared-key", OTHER_KEY]).await;
    let of_the_node = ok(NO_API, &["derive-id", "--shared-key", OTHER_KEY, "--node-id", "aurora"]);
    let status = ok(&node.url(), &["status", "-o", "json"]);
    assert!(status.contains(of_the_node.trim()) && !status.contains(&node.node.id), "{status}");
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_exits_quietly_when_its_output_closes() {
    let server = Api::start(&[]).await;
    let api = server.url();
    let mut child = client(&api, &["doc", "watch"]).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    drop(child.stdout.take());
    let mut n = 0;
    let status = loop {
        n += 1;
        server.node.put("f", "a", &format!("{{\"n\":{n}}}")).await;
        if let Some(status) = child.try_wait().unwrap() {
            break status;
        }
        assert!(n < 100_000, "the watch continues without a reader");
    };
    assert!(status.success(), "{status:?}");
}

#[test]
fn completions_and_man_pages_cover_subcommands() {
    for shell in ["bash", "zsh", "fish"] {
        let script = ok(NO_API, &["completions", shell]);
        assert!(script.contains("data-dir") && script.contains("keep-existing"), "{shell}: {script}");
        assert!(!script.contains("nats-url"), "{shell}: hidden flags are completed");
    }
    let folder = tempfile::tempdir().unwrap();
    let pages = folder.path().join("share/man1");
    assert_eq!(ok(NO_API, &["man", pages.to_str().unwrap()]), "");
    for (page, word) in [("peat-node.1", "PEAT_NODE_DATA_DIR"), ("peat-node-doc-put.1", "stored\\-by")] {
        let text = std::fs::read_to_string(pages.join(page)).unwrap();
        assert!(text.contains(word), "{page}: {text}");
    }
}

#[test]
fn allocator_has_the_options_of_the_code() {
    let output = peat_node(&["--version"]).env("_RJEM_MALLOC_CONF", "stats_print:true").output().unwrap();
    let options = String::from_utf8(output.stderr).unwrap();
    let decay: &[&str] = if cfg!(all(target_os = "linux", target_env = "gnu")) {
        &["opt.dirty_decay_ms: 1000 ", "opt.background_thread: true "]
    } else {
        &["opt.dirty_decay_ms: 0 "]
    };
    for option in ["opt.narenas: 2\n", "opt.tcache_max: 4096\n"].iter().chain(decay) {
        assert!(options.contains(option), "{options}");
    }
}

/// Runs a command that must fail. Returns its exit code and its single line of standard error.
fn failure(api: &str, args: &[&str]) -> (Option<i32>, String) {
    let output = run(api, args);
    let text = String::from_utf8(output.stderr).unwrap();
    assert_eq!(text.lines().count(), 1, "{args:?}: {text}");
    (output.status.code(), text)
}

#[test]
fn unreachable_node_is_named_with_the_source_of_its_address() {
    let (_socket, refusing) = refusing_server();
    let url = format!("http://{refusing}");
    let folder = tempfile::tempdir().unwrap();
    let no_socket = format!("unix://{}/no.sock", folder.path().display());
    for args in [&["status"][..], &["doc", "watch"], &["export"], &["peers"], &["doc", "get", "f", "a"]] {
        let by_flag = [args, &["--api", &no_socket]].concat();
        for (args, address, source) in [(args, &url, "PEAT_NODE_API"), (&by_flag[..], &no_socket, "--api")] {
            let (code, text) = failure(&url, args);
            assert_eq!(code, Some(69), "{text}");
            assert!(text.contains(&format!("{address} ({source})")) && text.contains("peat-node --data-dir"), "{text}");
        }
    }
    let (code, text) = failure("127.0.0.1", &["status"]);
    assert!(
        code == Some(64) && text.contains("PEAT_NODE_API: `127.0.0.1`") && text.contains("http://HOST:PORT"),
        "{text}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn other_servers_are_told_from_a_node() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let other = format!("http://{}", listener.local_addr().unwrap());
    let server = std::thread::spawn(move || {
        let (mut stream, _) = listener.accept().unwrap();
        stream.write_all(b"HTTP/1.1 400 Bad Request\r\ncontent-length: 0\r\n\r\n").unwrap();
        // Until the command has ended.
        let _ = stream.read_to_end(&mut Vec::new());
    });
    let (code, text) = failure(&other, &["status"]);
    server.join().unwrap();
    assert!(code == Some(69) && text.contains(&other) && text.contains("another program"), "{text}");
    let (node, files) = (Api::start(&[]).await, Files::new());
    let ca = files.write("ca.crt", &Authority::new("ours").pem());
    let with_tls = format!("https://{}", node.tcp);
    let (code, text) = failure(&with_tls, &["status", "--api-ca", &ca]);
    assert!(code == Some(69) && text.contains(&with_tls) && text.contains("write http://"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_keeps_fields_and_put_replaces_them() {
    let server = Api::start(&[]).await;
    let api = server.url();
    assert_eq!(ok(&api, &["doc", "merge", "f", "a", r#"{"name":"Aurora","lat":59.9,"old":1}"#]), "merged f/a\n");
    ok(&api, &["doc", "merge", "f", "a", r#"{"lat":60,"old":null}"#]);
    assert_eq!(ok(&api, &["doc", "get", "f", "a"]), "{\"lat\":60,\"name\":\"Aurora\"}\n");
    ok(&api, &["doc", "put", "f", "a", r#"{"lat":61}"#]);
    assert_eq!(ok(&api, &["doc", "get", "f", "a"]), "{\"lat\":61}\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn errors_show_the_name_or_json_that_is_wrong() {
    let server = Api::start(&[]).await;
    let api = server.url();
    let broken = server.node.dir().join("broken.json");
    std::fs::write(&broken, "{\n  \"lat\": 59.9,\n}").unwrap();
    let file = format!("@{}", broken.display());
    let file_name = broken.to_str().unwrap();
    for (args, words) in [
        (&["doc", "merge", "f", "a", "{lat:1}"][..], &["`{lat:1}`", "line 1 column 2"][..]),
        (&["doc", "put", "f", "a", &file], &[file_name, "line 3 column 1"]),
        (&["doc", "put", "f", "a", "[1]"], &["an array"]),
        (&["doc", "list", "a:b"], &["`a:b`", "without `:`"]),
        (&["export", "--collection", "a:b"], &["`a:b`", "without `:`"]),
        (&["doc", "put", "f", "a", "{}", "--ttl", "99999999999"], &["invalid_argument", "99999999999"]),
        (&["import", "/no/such/file"], &["/no/such/file"]),
        (&["restore", "/no/such/file", "--data-dir", "/no/such/folder"], &["/no/such/file"]),
        (&["salvage", "--data-dir", "/no/such/folder"], &["/no/such/folder", "--data-dir"]),
    ] {
        let (code, text) = failure(&api, args);
        assert!(code == Some(1) && words.iter().all(|word| text.contains(word)), "{args:?}: {code:?} {text}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connect_and_disconnect_say_what_they_changed() {
    let (a, b) = pair().await;
    let (api, id, own) = (a.url(), &b.node.id, &a.node.id);
    let address = b.node.address();
    for (args, expected, reason) in [
        (["connect", id], 1, format!("{id}@HOST:PORT")),
        (["disconnect", id], 1, format!("no peer {id}")),
        (["connect", own], 1, "this node itself".to_owned()),
        (["disconnect", own], 1, "this node itself".to_owned()),
        (["connect", "aurora@127.0.0.1:1"], 64, "`aurora`".to_owned()),
    ] {
        let (code, text) = failure(&api, &args);
        assert!(code == Some(expected) && text.contains(&reason), "{args:?}: {code:?} {text}");
    }
    for (args, expected) in [
        (["connect", &address], "connected to"),
        (["connect", id], "was already connected to"),
        (["disconnect", id], "disconnected from"),
        (["disconnect", id], "was not connected to"),
        (["connect", &address], "connected to"),
    ] {
        assert_eq!(ok(&api, &args), format!("{expected} {id}\n"));
    }
    let (_socket, silent) = silent_peer();
    let (code, text) = failure(&api, &["connect", &format!("{}@{silent}", "00".repeat(32))]);
    assert!(code == Some(1) && text.contains(&silent) && text.contains("goes on trying"), "{code:?} {text}");
}

/// The files in `examples` set variables and flags that exist, to values that a node accepts.
#[test]
fn example_files_configure_a_node() {
    let read = |name| std::fs::read_to_string(format!("{}/../examples/{name}", env!("CARGO_MANIFEST_DIR"))).unwrap();
    let compose: Value = serde_yaml::from_str(&read("compose.yaml")).unwrap();
    let variables = compose["x-node"]["environment"].as_object().unwrap().iter();
    let of_compose = variables.map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned())).collect();
    let unit = read("peat-node.service");
    assert!(!unit.contains("\nEnvironment=PEAT_"), "a variable would win over the configuration file");
    let start = unit.lines().find_map(|line| line.strip_prefix("ExecStart=/usr/local/bin/peat-node ")).unwrap();
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("key"), KEY).unwrap();
    std::fs::write(folder.path().join("config.yaml"), "files: wanted").unwrap();
    let folder = folder.path().to_str().unwrap();
    let start = start.replace("/etc/peat-node", folder);
    let start = start.replace("${STATE_DIRECTORY}", folder).replace("${CREDENTIALS_DIRECTORY}", folder);
    let cases: [(Vec<(String, String)>, String); 2] = [(of_compose, String::new()), (Vec::new(), start)];
    for (variables, args) in cases {
        let mut command = peat_node(&args.split_whitespace().chain(["--print-config"]).collect::<Vec<_>>());
        for (name, value) in &variables {
            command.env(name, if value.starts_with("${PEAT_NODE_SHARED_KEY:") { KEY } else { value });
        }
        let output = command.output().unwrap();
        let printed = String::from_utf8(output.stdout).unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        assert!(variables.iter().all(|(name, _)| printed.contains(&format!("# {name}\n"))), "{printed}");
        assert_eq!(variables.is_empty(), printed.contains("files: wanted"), "{printed}");
    }
}

#[test]
fn missing_temporary_directory_is_named_as_the_cause() {
    let folder = tempfile::tempdir().unwrap();
    let output = peat_node(&["dev"]).env("TMPDIR", folder.path().join("absent")).output().unwrap();
    let error = String::from_utf8_lossy(&output.stderr);
    assert!(!output.status.success() && error.contains("set TMPDIR"), "{error}");
}
