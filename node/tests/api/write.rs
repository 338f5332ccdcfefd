//! `Write` and `Read` of `peat.node.v1.Node`.

use crate::Api;
use crate::support::{Caller, JsonClient};
use peat_test_kit::node::{OTHER_KEY, TIMEOUT};
use serde_json::{Value, json};
use tokio::time::timeout;

/// An edit of `papers/<id>` with further members.
fn edit(id: &str, members: Value) -> Value {
    let mut edit = json!({"collection": "papers", "docId": id});
    edit.as_object_mut().unwrap().extend(members.as_object().unwrap().clone());
    edit
}

/// Makes one edit and returns its result.
async fn write(caller: &mut Caller, edit: Value) -> Value {
    caller.ok("Write", json!({"edits": [edit]})).await["results"][0].clone()
}

async fn read(caller: &mut Caller, id: &str) -> Value {
    caller.ok("Read", json!({"documents": [{"collection": "papers", "docId": id}]})).await["results"][0].clone()
}

/// Code and message of a result that must be an error.
fn error(result: &Value) -> (&str, &str) {
    assert!(result.get("version").is_none(), "{result}");
    (result["error"]["code"].as_str().unwrap(), result["error"]["message"].as_str().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn stale_version_is_aborted() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let put = |json: &str, version: &Value| edit(transport, json!({"putJson": json, "ifVersion": version}));
        let first = write(&mut caller, edit(transport, json!({"putJson": r#"{"n":1}"#}))).await["version"].clone();
        assert_eq!(
            read(&mut caller, transport).await,
            json!({"found": true, "jsonData": r#"{"n":1}"#, "version": first})
        );
        let second = write(&mut caller, put(r#"{"n":2}"#, &first)).await["version"].clone();
        assert_ne!(first, second, "{transport}");
        let stale = write(&mut caller, put(r#"{"n":3}"#, &first)).await;
        assert_eq!(error(&stale).0, "ABORTED", "{transport}");
        assert!(error(&stale).1.contains("its version is "), "{transport}: {stale}");
        let stale = write(&mut caller, edit(transport, json!({"delete": {}, "ifVersion": first}))).await;
        assert_eq!(error(&stale).0, "ABORTED", "{transport}");
        assert_eq!(
            read(&mut caller, transport).await,
            json!({"found": true, "jsonData": r#"{"n":2}"#, "version": second})
        );
        write(&mut caller, edit(transport, json!({"delete": {}, "ifVersion": second}))).await["version"]
            .as_str()
            .unwrap();
        assert_eq!(read(&mut caller, transport).await, json!({}), "{transport}");
        let gone = write(&mut caller, put(r#"{"n":4}"#, &second)).await;
        assert!(error(&gone).1.contains("the document does not exist"), "{transport}: {gone}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_creates_have_one_winner() {
    let api = Api::start(&[]).await;
    let mut callers = Caller::all(&api).await.into_iter().map(|(_, caller)| caller);
    let (mut one, mut two) = (callers.next().unwrap(), callers.next_back().unwrap());
    for n in 0..20 {
        let id = format!("race-{n}");
        let make = |who: &str| edit(&id, json!({"putJson": format!("{{\"by\":\"{who}\"}}"), "ifAbsent": {}}));
        let (first, second) = tokio::join!(write(&mut one, make("one")), write(&mut two, make("two")));
        let (winner, loser, by) =
            if first.get("error").is_none() { (first, second, "one") } else { (second, first, "two") };
        assert_eq!(error(&loser).0, "ABORTED", "{loser}");
        let expected = json!({"found": true, "jsonData": format!("{{\"by\":\"{by}\"}}"), "version": winner["version"]});
        assert_eq!(read(&mut one, &id).await, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn merge_patch_keeps_other_members() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        write(&mut caller, edit(transport, json!({"mergeJson": r#"{"kept":1,"gone":2,"in":{"a":1,"b":2}}"#}))).await;
        let patch = json!({"mergeJson": r#"{"gone":null,"in":{"b":3},"new":[null]}"#});
        let merged = write(&mut caller, edit(transport, patch)).await;
        let found = read(&mut caller, transport).await;
        assert_eq!(found["jsonData"], r#"{"in":{"a":1,"b":3},"kept":1,"new":[null]}"#, "{transport}");
        assert_eq!(found["version"], merged["version"], "{transport}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_has_a_result_for_each_edit() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let one = format!("{transport} one");
        let edits = json!([
            edit(&one, json!({"putJson": r#"{"n":1}"#})),
            {"collection": "a:b", "docId": "x", "delete": {}},
            edit(&one, json!({"mergeJson": r#"{"m":2}"#, "ifAbsent": {}})),
            edit(transport, json!({"putJson": "[]"})),
            edit(&one, json!({"mergeJson": r#"{"m":3}"#})),
            edit(transport, json!({})),
            edit(transport, json!({"delete": {}, "ifVersion": "AAAA"})),
            edit(transport, json!({"delete": {}})),
        ]);
        let answer = caller.ok("Write", json!({"edits": edits})).await;
        let results = answer["results"].as_array().unwrap();
        let codes: Vec<&str> = results.iter().map(|result| result["error"]["code"].as_str().unwrap_or("")).collect();
        let (invalid, stale) = ("INVALID_ARGUMENT", "ABORTED");
        assert_eq!(codes, ["", invalid, stale, invalid, "", invalid, invalid, ""], "{transport}: {answer}");
        assert!(error(&results[5]).1.contains("put_json"), "{transport}: {answer}");
        assert!(error(&results[6]).1.contains("3 bytes"), "{transport}: {answer}");
        assert_eq!(results[7], json!({}), "{transport}: a delete of a missing document has no version");
        let documents = json!([
            {"collection": "papers", "docId": transport},
            {"collection": "papers", "docId": ""},
            {"collection": "papers", "docId": one},
        ]);
        let answer = caller.ok("Read", json!({"documents": documents})).await;
        assert_eq!(answer["results"][0], json!({}), "{transport}");
        assert_eq!(answer["results"][1]["error"]["code"], "INVALID_ARGUMENT", "{transport}");
        let expected = json!({"found": true, "jsonData": r#"{"m":3,"n":1}"#, "version": results[4]["version"]});
        assert_eq!(answer["results"][2], expected, "{transport}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batch_size_and_response_size_are_limited() {
    let api = Api::start(&["--max-document-bytes", "4096"]).await;
    let mut http = JsonClient::tcp(&api).await;
    let reference = |n: usize| json!({"collection": "c", "docId": format!("{n}")});
    let edits = |count| (0..count).map(|n| json!({"collection": "c", "docId": format!("{n}"), "delete": {}}));
    for (method, allowed, too_many) in [
        ("Write", json!({"edits": edits(1000).collect::<Vec<_>>()}), json!({"edits": edits(1001).collect::<Vec<_>>()})),
        (
            "Read",
            json!({"documents": (0..1000).map(reference).collect::<Vec<_>>()}),
            json!({"documents": (0..1001).map(reference).collect::<Vec<_>>()}),
        ),
    ] {
        let (status, answer) = http.call(method, &allowed).await;
        assert_eq!((status, answer["results"].as_array().unwrap().len()), (200, 1000), "{method}");
        let (status, answer) = http.call(method, &too_many).await;
        assert_eq!((status, &answer["code"]), (429, &json!("resource_exhausted")), "{method}: {answer}");
    }
    let large = format!("{{\"text\":\"{}\"}}", "x".repeat(4000));
    for n in 0..3 {
        api.node.put("c", &format!("{n}"), &large).await;
    }
    let (_, answer) = http.call("Read", &json!({"documents": (0..4).map(reference).collect::<Vec<_>>()})).await;
    let result = |n: usize| (&answer["results"][n]["found"], &answer["results"][n]["error"]["code"]);
    assert_eq!([result(0), result(1)], [(&json!(true), &Value::Null); 2]);
    assert_eq!(result(2), (&Value::Null, &json!("RESOURCE_EXHAUSTED")));
    assert_eq!(result(3), (&Value::Null, &Value::Null), "a missing document always fits");
    let too_long =
        json!({"collection": "c", "docId": "d", "putJson": format!("{{\"text\":\"{}\"}}", "x".repeat(5000))});
    let (_, answer) = http.call("Write", &json!({"edits": [too_long]})).await;
    assert_eq!(error(&answer["results"][0]).0, "RESOURCE_EXHAUSTED");
}

#[tokio::test(flavor = "multi_thread")]
async fn merged_document_must_fit_the_limit() {
    for key in [&[][..], &["--encryption-key", OTHER_KEY]] {
        let api = Api::start(&[&["--max-document-bytes", "4096"], key].concat()).await;
        let patch = |member: &str, length: usize| format!("{{\"{member}\":\"{}\"}}", "x".repeat(length));
        for (transport, mut caller) in Caller::all(&api).await {
            let made = write(&mut caller, edit(transport, json!({"mergeJson": patch("a", 3000)}))).await;
            let refused = write(&mut caller, edit(transport, json!({"mergeJson": patch("b", 3000)}))).await;
            let (code, text) = error(&refused);
            assert_eq!(code, "RESOURCE_EXHAUSTED", "{transport}: {refused}");
            assert!(
                text.contains("merge_json makes a document of 6015 bytes, over the limit of 4096"),
                "{transport}: {text}"
            );
            assert_eq!(read(&mut caller, transport).await["version"], made["version"], "{transport}: nothing changed");
            let fits = write(&mut caller, edit(transport, json!({"mergeJson": patch("b", 1000)}))).await;
            assert!(fits["version"].is_string(), "{transport}: {fits}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn ttl_of_the_last_write_applies() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let put = |id: &str, ttl: &str| edit(&format!("{transport}-{id}"), json!({"putJson": "{}", "ttlSecs": ttl}));
        for (id, ttl) in [("short", "1"), ("kept", "1"), ("long", "3600")] {
            write(&mut caller, put(id, ttl)).await["version"].as_str().unwrap();
        }
        write(&mut caller, put("kept", "0")).await["version"].as_str().unwrap();
        let expired = async {
            while read(&mut caller, &format!("{transport}-short")).await != json!({}) {
                tokio::task::yield_now().await;
            }
        };
        timeout(TIMEOUT, expired).await.unwrap();
        for id in ["kept", "long"] {
            assert_eq!(read(&mut caller, &format!("{transport}-{id}")).await["jsonData"], "{}", "{transport}: {id}");
        }
        let invalid = write(&mut caller, put("wrong", "4294967296")).await;
        assert_eq!(error(&invalid).0, "INVALID_ARGUMENT", "{transport}");
        assert!(error(&invalid).1.contains("ttl_secs"), "{transport}: {invalid}");
        let invalid = write(&mut caller, edit("a", json!({"delete": {}, "ttlSecs": "1"}))).await;
        assert!(error(&invalid).1.contains("ttl_secs"), "{transport}: {invalid}");
    }
}
