//! Atomic writes, changes of settings, sums, and what an application can show of its sync.

use crate::Api;
use crate::support::mesh::{connect, pair, wait_for_ids};
use crate::support::{JsonClient, peat_node};
use serde_json::{Value, json};

/// The exit code, the output and the errors of a command whose words are separated by blanks.
pub(crate) fn run(api: &Api, words: &str) -> (i32, String, String) {
    let words: Vec<&str> = words.split(' ').collect();
    let output = peat_node(&words).env("PEAT_NODE_API", api.node.api_url()).output().unwrap();
    let text = |bytes| String::from_utf8(bytes).unwrap().trim_end().to_owned();
    (output.status.code().unwrap(), text(output.stdout), text(output.stderr))
}

pub(crate) fn output(api: &Api, words: &str) -> String {
    let (code, output, errors) = run(api, words);
    assert_eq!(code, 0, "{words}: {errors}");
    output
}

async fn call(api: &Api, method: &str, request: Value) -> Value {
    let (status, answer) = api.call(method, &request).await;
    assert_eq!(status, 200, "{method}: {answer}");
    answer
}

#[tokio::test(flavor = "multi_thread")]
async fn atomic_write_makes_no_edit_if_one_fails_for_any_reason() {
    for flags in [
        &["--quota-documents", "2"][..],
        &["--quota-documents", "2", "--encryption-key", peat_test_kit::node::OTHER_KEY],
    ] {
        let api = Api::start(flags).await;
        api.node.put("stock", "oil", r#"{"n":10}"#).await;
        let take = json!({"collection": "stock", "docId": "oil", "mergeJson": r#"{"n":7}"#, "ifExists": {}});
        let order = |id: &str, json: &str| json!({"collection": "orders", "docId": id, "putJson": json});
        for (others, code) in [
            (vec![json!({"collection": "orders", "docId": "1", "mergeJson": "{}", "ifExists": {}})], "ABORTED"),
            (vec![order("1", "{")], "INVALID_ARGUMENT"),
            (vec![order("1", "{}"), order("2", "{}")], "RESOURCE_EXHAUSTED"),
        ] {
            let edits = [std::slice::from_ref(&take), &others[..]].concat();
            let results = call(&api, "Write", json!({"edits": edits, "atomic": true})).await["results"].take();
            let cause = format!("not made, because edits[{}] has failed", others.len());
            assert_eq!(results[0]["error"], json!({"code": "ABORTED", "message": cause}));
            assert_eq!(results[others.len()]["error"]["code"], code, "{results}");
            assert_eq!([output(&api, "doc get stock oil"), output(&api, "doc list orders")], [r#"{"n":10}"#, ""]);
        }
        call(&api, "Write", json!({"edits": [take, order("1", "{}")], "atomic": true})).await;
        assert_eq!([output(&api, "doc get stock oil"), output(&api, "doc list orders")], [r#"{"n":7}"#, "1"]);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn watches_of_both_nodes_report_complete_documents_in_the_order_of_their_edits() {
    let (hub, ship) = pair().await;
    let mut watches = Vec::new();
    for api in [&hub, &ship] {
        let mut http = JsonClient::tcp(api).await;
        let mut events =
            http.open_stream("/peat.node.v1.Node/Watch", &json!({"collections": ["orders", "parts"]})).await;
        assert_eq!(events.next().await.unwrap().1["snapshotComplete"], true);
        watches.push((http, events));
    }
    for id in 0..100 {
        let edits =
            ["parts", "orders"].map(|name| json!({"collection": name, "docId": id.to_string(), "putJson": "{}"}));
        call(&ship, "Write", json!({"edits": edits, "atomic": true})).await;
    }
    connect(&ship, &hub).await;
    for (_, events) in &mut watches {
        let (mut parts, mut orders) = (Vec::new(), 0);
        while orders < 100 {
            let event = events.next().await.unwrap().1;
            if event["collection"] == "parts" {
                parts.push(event["docId"].clone());
            } else if event["incomplete"] != true {
                assert!(parts.contains(&event["docId"]), "{event}");
                orders += 1;
            }
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn shorter_lifetime_says_what_it_deletes_and_spares_it_for_its_undo_time() {
    let api = Api::start(&[]).await;
    output(&api, "doc put orders a {}");
    output(&api, "doc put orders b {}");
    output(&api, "doc put orders own {} --ttl 3600");
    let (code, _, refusal) = run(&api, "collection set orders --expire-after 1s");
    assert!(code == 1 && refusal.contains("2 documents would be deleted"), "{refusal}");
    let (_, _, advice) = run(&api, "collection set orders --expire-after 1s --yes");
    assert!(advice.contains("2 documents will be deleted on all nodes in 86400 s"), "{advice}");
    assert!(advice.contains("`peat-node collection set orders --expire-after never` undoes this"), "{advice}");
    output(&api, "collection set orders --rule tags=set");
    output(&api, "doc put orders new {}");
    wait_for_ids(&api.node, "orders", &["a", "b", "own"]).await;
    output(&api, "collection set orders --expire-after never");
    output(&api, "collection set orders --expire-after 1s --yes");
    assert!(run(&api, "collection set orders --expire-after 1s --undo-time 0").2.contains("add --yes"));
    let (_, _, advice) = run(&api, "collection set orders --expire-after 1s --yes --undo-time 0");
    assert!(advice.contains("this deletes 2 documents") && !advice.contains("already"), "{advice}");
    wait_for_ids(&api.node, "orders", &["own"]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn settings_that_a_call_does_not_name_stay() {
    let api = Api::start(&[]).await;
    output(&api, "collection set stock --allow-delete false --rule a=set --rule b=whole --index a");
    let config = json!({"collection": "stock", "mergeRules": [{"path": "/c", "kind": "MERGE_RULE_KIND_COUNTER"}]});
    call(&api, "SetCollectionConfig", json!({"config": config, "settings": ["/c", "/b"]})).await;
    let now = call(&api, "GetCollectionConfig", json!({"collection": "stock"})).await["config"].take();
    let paths: Vec<&Value> = now["mergeRules"].as_array().unwrap().iter().map(|rule| &rule["path"]).collect();
    assert_eq!(
        json!([now["deletionPolicy"], paths, now["indexes"]]),
        json!(["DELETION_POLICY_IMMUTABLE", ["/a", "/c"], [{"paths": ["/a"]}]])
    );
    let (status, error) = api.call("SetCollectionConfig", &json!({"config": config, "settings": ["rules"]})).await;
    assert!(status == 400 && error["message"].as_str().unwrap().starts_with("settings has a name"), "{error}");
    let (_, _, note) = run(&api, "export");
    assert_eq!(note, "");
    output(&api, "doc put stock oil {}");
    assert!(run(&api, "export").2.contains("leaves out the policies, merge rules and indexes of `stock`"));
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_that_overlap_or_are_too_many_after_a_merge_stay_and_block_nothing() {
    let (hub, ship) = pair().await;
    for (api, name, rule) in [(&hub, "a", "p=whole"), (&ship, "b", "p.n=counter")] {
        let rules: String = (0..40).map(|number| format!(" --rule {name}{number}=counter")).collect();
        output(api, &format!("collection set stock --rule {rule}{rules}"));
    }
    connect(&ship, &hub).await;
    let count = async || {
        call(&hub, "GetCollectionConfig", json!({"collection": "stock"})).await["config"]["mergeRules"]
            .as_array()
            .unwrap()
            .len()
    };
    peat_test_kit::node::wait_until("all rules", async || count().await == 82).await;
    assert!(run(&hub, "collection get stock").2.contains("the rules of `/p` and `/p/n` overlap"));
    output(&hub, "collection set stock --priority high --rule p=whole");
    output(&hub, "collection set stock --rule a0=none");
    assert!(run(&hub, "collection set stock --rule c=set").2.contains("over the limit of 64"));
    assert!(run(&hub, "collection set stock --rule lines[*].n=counter").2.contains("write * for each member"));
}

#[tokio::test(flavor = "multi_thread")]
async fn application_sees_unsent_documents_conflicts_and_the_origin_of_changes() {
    let (hub, ship) = pair().await;
    let mut http = JsonClient::tcp(&ship).await;
    let mut events = http.open_stream("/peat.node.v1.Node/Watch", &json!({"collections": ["orders"]})).await;
    let mut next = async || events.next().await.unwrap().1;
    assert_eq!(next().await["snapshotComplete"], true);
    output(&hub, r#"doc put orders a {"by":"Ann"}"#);
    for command in
        [r#"doc put orders a {"by":"Ben"}"#, "doc put orders b {}", "doc put orders c {}", "doc delete orders c"]
    {
        output(&ship, command);
        assert_eq!(next().await["local"], true, "{command}");
    }
    output(&ship, "doc put parts a {}");
    assert_eq!(output(&ship, "doc unsent orders"), "orders/a\norders/b\norders/c");
    let first = call(&ship, "ListUnsent", json!({"collection": "orders", "pageSize": 2})).await;
    let rest = call(&ship, "ListUnsent", json!({"collection": "orders", "pageToken": first["nextPageToken"]})).await;
    assert_eq!(rest, json!({"documents": [{"collection": "orders", "docId": "c"}]}));

    connect(&ship, &hub).await;
    assert_eq!(next().await["local"], false);
    output(&ship, "drain");
    assert_eq!([output(&ship, "doc unsent orders"), output(&ship, "doc list orders --conflicts")], ["", "a"]);
    output(&ship, r#"doc merge orders a {"by":"Ben"}"#);
    assert_eq!(output(&ship, "doc list orders --conflicts"), "");
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_merge_is_no_event_on_either_node() {
    let (hub, ship) = pair().await;
    connect(&ship, &hub).await;
    output(&hub, r#"doc put valves a {"open":true} --stored-by 1"#);
    let mut watches = Vec::new();
    for api in [&hub, &ship] {
        let mut http = JsonClient::tcp(api).await;
        let mut events = http.open_stream("/peat.node.v1.Node/Watch", &json!({"collections": ["valves"]})).await;
        while events.next().await.unwrap().1["snapshotComplete"] != true {}
        watches.push((http, events));
    }
    output(&hub, r#"doc merge valves a {"open":true} --stored-by 1"#);
    output(&hub, "doc put valves b {}");
    for (_, events) in &mut watches {
        assert_eq!(events.next().await.unwrap().1["docId"], "b");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn queries_reach_into_lists_and_members_and_give_sums() {
    let api = Api::start(&[]).await;
    output(&api, "collection set orders --index ship");
    api.node.put("orders", "1", r#"{"ship":"Borea","lines":[{"part":"oil","n":1},{"part":"tar","n":2}]}"#).await;
    api.node.put("orders", "2", r#"{"ship":"aurora","lines":{"x":{"part":"oil","n":4}},"tags":["a"]}"#).await;
    api.node.put("orders", "3", r#"{"lines":7}"#).await;
    for (command, expected) in [
        ("list orders --where lines.*.part=oil", "1\n2"),
        ("list orders --where lines.*.n>1 --where lines.*.part=tar", "1"),
        ("list orders --where tags.*=a", "2"),
        ("list orders --where /*=7", "3"),
        ("list orders --order-by ship", "1\n2\n3"),
        ("list orders --order-by ship --ignore-case", "2\n1\n3"),
        ("count orders --sum lines.*.n", "3 7"),
        ("count orders --where lines.*.part=oil --sum lines.*.n --group-by ship", "\"Borea\" 1 3\n\"aurora\" 1 4"),
    ] {
        assert_eq!(output(&api, &format!("doc {command}")), expected, "{command}");
    }
    for (command, fault) in [
        ("list orders --order-by lines.*.n", "needs one value of each document"),
        ("list orders --where /lines[*]/n=1", "has a pattern"),
        ("count orders --group-by lines.*.part", "needs one value of each document"),
    ] {
        let (code, _, error) = run(&api, &format!("doc {command}"));
        assert!(code != 0 && error.contains(fault), "{command}: {error}");
    }
}

#[test]
fn page_about_testing_has_the_tests_of_the_clients() {
    let page = include_str!("../../../docs/apps/testing.md");
    assert!(page.contains(include_str!("../../../clients/python/tests/test_outage.py")));
    assert!(page.contains(include_str!("../../../clients/typescript/test/outage.test.js")));
    assert!(page.contains(include_str!("../../../clients/go/outage_test.go")));
}
