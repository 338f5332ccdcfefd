//! `peat-node doc list` with conditions, a prefix, an order and a limit.

use crate::Api;
use crate::support::{JsonClient, fill, peat_node};

/// The exit code, the lines of the output joined by blanks, and the errors.
fn list(api: &Api, args: &[&str]) -> (i32, String, String) {
    let output =
        peat_node(&[&["doc", "list"], args].concat()).env("PEAT_NODE_API", api.node.api_url()).output().unwrap();
    let lines = String::from_utf8(output.stdout).unwrap().lines().collect::<Vec<_>>().join(" ");
    (output.status.code().unwrap(), lines, String::from_utf8(output.stderr).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn conditions_select_documents_or_are_refused() {
    let api = Api::start(&[]).await;
    api.node.put("c", "a", r#"{"n":7,"state":"open","at":{"lat":59.9},"a.b":1,"price in euro":3}"#).await;
    api.node.put("c", "b", r#"{"n":"7","state":"a=b, or c","crew":[{"name":"Ada"}],"tags":["red",7]}"#).await;
    api.node.put("c", "c", r#"{"n":10,"state":"closed","note":null,"due":"2026-05-01T10:00:00Z","done":true}"#).await;
    for (condition, expected) in [
        ("state=open", "a"),
        (" state == 'open' ", "a"),
        ("state!=open", "b c"),
        (r#"state="a=b, or c""#, "b"),
        ("n=7", "a b"),
        (r#"n="7""#, "b"),
        ("n<10", "a"),
        ("n<=10", "a c"),
        ("n>7", "c"),
        ("n>=7", "a c"),
        ("state in open, closed", "a c"),
        (r#"state in ["open","a=b, or c"]"#, "a b"),
        ("note exists", "c"),
        ("note missing", "a b"),
        ("at.lat>59", "a"),
        ("crew.0.name=Ada", "b"),
        ("/a.b=1", "a"),
        ("tags contains red", "b"),
        ("tags contains 7", "b"),
        ("due>2026-05", "c"),
        ("price in euro<5", "a"),
    ] {
        let orders_n = condition.starts_with("n<") || condition.starts_with("n>");
        let note = if orders_n { "note: b has a text in /n, and no text is more or less than a number\n" } else { "" };
        assert_eq!(list(&api, &["c", "--where", condition]), (0, expected.to_owned(), note.to_owned()), "{condition}");
    }
    assert_eq!(list(&api, &["c", "--where", "n>=7", "--where", "state=closed"]).1, "c");
    for wrong in [
        "state",
        "=1",
        "n=",
        "n=>7",
        "n<>7",
        "n=7 and n=8",
        "state=op*",
        "state~=o",
        "n not in 1",
        "crew[0]=1",
        "done>true",
    ] {
        let (code, _, error) = list(&api, &["c", "--where", wrong]);
        assert!(code == 64 && error.contains(wrong), "{wrong}: {error}");
    }
    for (conditions, note) in [
        (&["--where=tags=red"][..], "b has a list in /tags: find its elements with `contains`"),
        (&["--where=tags contains red,7"], "takes one element"),
        (&["--where=done=True"], "c has a boolean in /done"),
        (&["--where=due>5/1/2026"], "your value is none"),
        (&["--where=due=2026-05-01"], "give a range"),
        (&["--where=state contains op"], "a has no list in /state"),
        (&["--where=state=open", "--where=state=closed"], "/state has only one value"),
    ] {
        let (_, ids, error) = list(&api, &[&["c"], conditions].concat());
        assert!(ids.is_empty() && error.contains(note), "{error}");
    }
    let note = "note: none of the documents has the field /sate\n".to_owned();
    assert_eq!(list(&api, &["c", "--where", "sate=open"]), (0, String::new(), note));
}

#[tokio::test(flavor = "multi_thread")]
async fn prefix_order_and_limit_hold_over_several_pages() {
    let api = Api::start(&[]).await;
    fill(&mut JsonClient::unix(&api).await, "c", 0..1200).await;
    assert_eq!(list(&api, &["c", "--prefix", "001", "--descending", "--limit", "2"]).1, "0019 0018");
    assert_eq!(list(&api, &["c", "--where", "n>=50", "--limit", "1100"]).1.split(' ').next_back(), Some("1149"));
    let top = ["c", "--order-by", "n", "--descending", "--limit", "1", "--documents"];
    assert_eq!(list(&api, &top).1, r#"1199 {"n":1199}"#);
    assert_eq!(list(&api, &[&top[..], &["-o", "json"]].concat()).1, r#"{"docId":"1199","document":{"n":1199}}"#);
    let all = Vec::from_iter((0..1200).rev().map(|n| format!("{n:04}"))).join(" ");
    let sorted = |more: &[&str]| list(&api, &[&["c", "--order-by", "n", "--descending", "--explain"], more].concat());
    assert_eq!(sorted(&[]), (0, all.clone(), "the node has read 2400 documents without an index\n".to_owned()));

    let set =
        |flag| peat_test_kit::run(&mut peat_node(&["collection", "set", "c", flag, "--api", &api.node.api_url()]));
    assert!(set("--index=n").contains("/n="));
    let explained = "the node has read 3 documents by the index /n\n";
    peat_test_kit::node::wait_until(explained, async || sorted(&["--limit=2"]).2 == explained).await;
    assert_eq!(sorted(&[]).1, all);
    assert!(!set("--drop-index=/n").contains("/n="));
}
