//! `peat-node export` and `peat-node import`.

use crate::Api;
use crate::support::{JsonClient, peat_node};
use serde_json::{Value, json};
use std::io::Write as _;
use std::process::{Command, Output, Stdio};

fn client(api: &Api, args: &[&str]) -> Command {
    let mut command = peat_node(args);
    command.env("PEAT_NODE_API", api.node.api_url());
    command
}

fn export(api: &Api, args: &[&str]) -> String {
    let output = client(api, &[&["export"], args].concat()).output().unwrap();
    assert!(output.status.success() && output.stderr.is_empty(), "{output:?}");
    String::from_utf8(output.stdout).unwrap()
}

/// Runs an import from standard input.
fn import(api: &Api, lines: &[u8], args: &[&str]) -> Output {
    let mut command = client(api, &[&["import"], args].concat());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    let mut input = child.stdin.take().unwrap();
    let lines = lines.to_vec();
    // The import may end before it has read everything.
    let writer = std::thread::spawn(move || drop(input.write_all(&lines)));
    let output = child.wait_with_output().unwrap();
    writer.join().unwrap();
    output
}

#[tokio::test(flavor = "multi_thread")]
async fn export_and_import_round_trip() {
    let (one, two) = (Api::start(&[]).await, Api::start(&[]).await);
    let mut http = JsonClient::tcp(&one).await;
    let documents = [
        r#"{"text":"line\n\u0000\"quoted\"","ünï":"✓"}"#,
        r#"{"big":18446744073709551615,"half":0.5,"large":1e300,"minus":-9223372036854775808,"one":1.0}"#,
        r#"{"list":[null,true,{"in":[]}],"object":{}}"#,
        "{}",
    ];
    let mut edits: Vec<Value> = (0..700)
        .map(|n| json!({"collection": "many", "docId": format!("{n:04}"), "putJson": format!("{{\"n\":{n}}}")}))
        .collect();
    let ids = ["a:b/c", "with space", "z", "ö"];
    let few = |(id, json): (&&str, &str)| json!({"collection": "few", "docId": id, "putJson": json});
    edits.extend(ids.iter().zip(documents).map(few));
    assert_eq!(http.call("Write", &json!({"edits": edits})).await.0, 200);
    http.call("DeleteDocument", &json!({"collection": "many", "docId": "0000"})).await;
    let exported = export(&one, &[]);
    let lines: Vec<Value> = exported.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(lines.len(), 703);
    assert_eq!(lines.iter().take(4).map(|line| line["docId"].as_str().unwrap()).collect::<Vec<_>>(), ids);
    assert_eq!(lines[4], json!({"collection": "many", "docId": "0001", "document": {"n": 1}}));
    let imported = import(&two, exported.as_bytes(), &[]);
    assert_eq!(String::from_utf8_lossy(&imported.stdout), "imported 703 documents, 0 failed\n");
    assert!(imported.status.success() && imported.stderr.is_empty(), "{imported:?}");
    assert_eq!(export(&two, &[]), exported);
    let few = export(&two, &["--collection", "few"]);
    assert_eq!(few, exported.lines().take(4).map(|line| format!("{line}\n")).collect::<String>());
    let none = client(&two, &["export", "--collection", "none"]).output().unwrap();
    assert!(none.status.success() && none.stdout.is_empty(), "{none:?}");
    assert_eq!(String::from_utf8_lossy(&none.stderr), "note: this node has no documents in `none`\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn import_reports_failed_lines_and_continues() {
    let api = Api::start(&["--max-document-bytes", "4096"]).await;
    let line = |id: &str, document: &str| format!(r#"{{"collection":"c","docId":"{id}","document":{document}}}"#);
    let text = |bytes: usize| format!(r#"{{"text":"{}"}}"#, "x".repeat(bytes));
    let lines = [
        line("good", "{}"),
        String::new(),
        r#"{"collection":"#.to_owned(),
        line("a-list", "[1]"),
        line("first", &text(4000)),
        line("too-large", &text(5000)),
        line("no-call-takes-it", &text(200_000)),
        r#"{"collection":"a:b","docId":"x","document":{}}"#.to_owned(),
        r#"{"collection":"c","document":{}}"#.to_owned(),
    ];
    // More than fits into one call.
    let more = (0..60).map(|n| line(&format!("more-{n:02}"), &text(4000)));
    let text: Vec<String> = lines.into_iter().chain(more).collect();
    let file = api.node.dir().join("lines.json");
    std::fs::write(&file, text.join("\n")).unwrap();
    for output in [
        client(&api, &["import", file.to_str().unwrap(), "-o", "json"]).output().unwrap(),
        import(&api, text.join("\n").as_bytes(), &["-", "-o", "json"]),
    ] {
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(serde_json::from_slice::<Value>(&output.stdout).unwrap(), json!({"imported": 62, "failed": 6}));
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        let number = |line: &str| line.strip_prefix("line ")?.split(':').next()?.parse::<u64>().ok();
        let mut numbers: Vec<u64> = errors.lines().filter_map(number).collect();
        numbers.sort_unstable();
        assert_eq!(numbers, [3, 4, 6, 7, 8, 9], "{errors}");
        let error = |number: &str| errors.lines().find(|line| line.starts_with(&format!("line {number}: "))).unwrap();
        assert!(error("4").contains("INVALID_ARGUMENT") && error("4").contains("an array"), "{errors}");
        assert!(error("6").contains("RESOURCE_EXHAUSTED") && error("9").contains("docId"), "{errors}");
        assert!(errors.ends_with("peat-node: 6 lines were not imported\n"), "{errors}");
    }
    assert_eq!(api.node.list("c").await.len(), 62);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_can_keep_existing_documents() {
    let api = Api::start(&["--quota-put-rate", "20"]).await;
    api.node.put("c", "05", r#"{"n":"newer"}"#).await;
    let line = |n: usize| format!("{{\"collection\":\"c\",\"docId\":\"{n:02}\",\"document\":{{\"n\":{n}}}}}\n");
    let lines: String = (0..50).map(line).collect();
    let output = import(&api, lines.as_bytes(), &["--keep-existing"]);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "imported 49 documents, 1 was there, 0 failed\n", "{output:?}");
    assert!(output.status.success(), "{output:?}");
    assert_eq!(api.node.get("c", "05").await.as_deref(), Some(r#"{"n":"newer"}"#));
    assert_eq!(api.node.list("c").await.len(), 50);
}

#[tokio::test(flavor = "multi_thread")]
async fn exit_codes_name_a_missing_node_or_file() {
    let mut api = Api::start(&[]).await;
    assert_eq!(client(&api, &["import", "/no/such/file"]).output().unwrap().status.code(), Some(1));
    api.node.kill();
    let output = import(&api, br#"{"collection":"c","docId":"d","document":{}}"#, &["--timeout", "2"]);
    assert_eq!(output.status.code(), Some(69), "{output:?}");
    assert!(String::from_utf8_lossy(&output.stderr).contains("stopped at line 1"), "{output:?}");
    assert_eq!(client(&api, &["export", "--timeout", "2"]).output().unwrap().status.code(), Some(69));
}

#[tokio::test(flavor = "multi_thread")]
async fn export_names_the_files_that_it_leaves_out() {
    let api = Api::start(&["--files", "all"]).await;
    api.node.put("visits", "a", "{}").await;
    let source = api.node.dir().join("photo");
    std::fs::write(&source, "picture").unwrap();
    for (numbers, end) in [(0..10, "`9.jpg`: save"), (10..11, "`8.jpg` and 1 more: save")] {
        for number in numbers {
            peat_test_kit::run(client(&api, &["file", "put"]).arg(&source).arg(format!("{number}.jpg")));
        }
        let note = String::from_utf8(client(&api, &["export"]).output().unwrap().stderr).unwrap();
        assert!(note.contains("leaves out all files, here `0.jpg`, ") && note.contains(end), "{note}");
    }
    export(&api, &["--collection", "visits"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn import_keeps_the_time_at_which_a_document_expires() {
    let (one, two) = (Api::start(&[]).await, Api::start(&[]).await);
    let edit = json!({"collection": "leases", "docId": "a", "putJson": "{}", "ttlSecs": 3600});
    one.call("Write", &json!({"edits": [edit]})).await;
    let expired = json!({"collection": "leases", "docId": "b", "document": {}, "expires": "2001-02-03T04:05:06Z"});
    let output = import(&two, format!("{}{expired}", export(&one, &[])).as_bytes(), &[]);
    assert_eq!(String::from_utf8_lossy(&output.stdout), "imported 1 document, 1 expired since the export, 0 failed\n");
    assert_eq!(two.node.list("leases").await, ["a"]);
    let (_, read) = two.call("Read", &json!({"documents": [{"collection": "leases", "docId": "a"}]})).await;
    let seconds: u64 = read["results"][0]["ttlSecs"].as_str().unwrap().parse().unwrap();
    assert!((3000..=3600).contains(&seconds), "{read}");
}
