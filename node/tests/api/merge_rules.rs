//! Merge rules, updates and conflicts. [`crate::consistency`] shows what they merge to.

use crate::Api;
use crate::consistency::Pair;
use crate::support::Caller;
use peat_test_kit::node::KEY;
use serde_json::{Value, json};

fn config(collection: &str, rules: &[(&str, &str)]) -> Value {
    let rules = rules.iter().map(|(path, kind)| json!({"path": path, "kind": format!("MERGE_RULE_KIND_{kind}")}));
    let rules: Value = rules.collect();
    json!({"config": {"collection": collection, "deletionPolicy": "DELETION_POLICY_SOFT_DELETE", "mergeRules": rules}})
}

fn update(id: &str, update: &Value) -> Value {
    json!({"edits": [{"collection": "stock", "docId": id, "update": update}]})
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_read_back_and_counts_survive_a_kill() {
    let mut api = Api::start(&[]).await;
    let set = config("stock", &[("/bins/*", "SET"), ("/count", "COUNTER"), ("/size", "WHOLE")]);
    let step = json!({"increments": [{"path": "/count", "by": -2}], "appends": [{"path": "/bins/a", "json": "7"}]});
    for (transport, mut caller) in Caller::all(&api).await {
        caller.ok("SetCollectionConfig", set.clone()).await;
        assert_eq!(caller.ok("GetCollectionConfig", json!({"collection": "stock"})).await["config"], set["config"]);
        assert_eq!(caller.ok("ListCollectionConfigs", json!({})).await["configs"], json!([set["config"]]));
        caller.ok("Write", update(transport, &step)).await;
        assert_eq!(api.node.get("stock", transport).await.unwrap(), r#"{"bins":{"a":[7]},"count":-2}"#);
    }
    for count in [-2, -4] {
        api.call("Write", &update("rope", &step)).await;
        api.node.kill();
        api.node.start(&[]).await;
        api.tcp = api.node.api_address();
        assert_eq!(api.node.get("stock", "rope").await.unwrap(), format!(r#"{{"bins":{{"a":[7]}},"count":{count}}}"#));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rules_and_updates_are_refused_with_their_cause() {
    let api = Api::start(&[]).await;
    for (set, code, cause) in [
        (config("stock", &[("count", "COUNTER")]), "invalid_argument", "rule 0 is not a JSON Pointer"),
        (config("stock", &[("/count", "UNSPECIFIED")]), "invalid_argument", "merge_rules[0].kind"),
        (config("stock", &[("/a", "WHOLE"), ("/a/b", "SET")]), "invalid_argument", "overlap"),
        (config("tracks", &[("/count", "COUNTER")]), "failed_precondition", "last-writer-wins"),
    ] {
        let error = api.call("SetCollectionConfig", &set).await.1;
        assert!(error["code"] == code && error["message"].as_str().unwrap().contains(cause), "{error}");
    }
    let append = |path: &str, json: &str| json!({"appends": [{"path": path, "json": json}]});
    let deep = format!("{}{}", "[".repeat(126), "]".repeat(126));
    for (edit, code, cause) in [
        (json!({}), "INVALID_ARGUMENT", "update has none of"),
        (append("notes", "1"), "INVALID_ARGUMENT", "update.appends[0]: the path"),
        (append("/notes/-", "1"), "INVALID_ARGUMENT", "name the list itself"),
        (append("/notes", "a note"), "INVALID_ARGUMENT", "update.appends[0]: not valid JSON"),
        (append("/notes", "123456789012345678901234567890"), "INVALID_ARGUMENT", "update.appends[0]: "),
        (append("/notes", &deep), "INVALID_ARGUMENT", "levels"),
        (json!({"increments": vec![json!({"path": "/n"}); 1001]}), "RESOURCE_EXHAUSTED", "over the limit of 1000"),
        (json!({"mergeJson": r#"{"a":1}"#, "increments": [{"path": "/n"}]}), "FAILED_PRECONDITION", "no merge rule"),
    ] {
        let error = api.call("Write", &update("rope", &edit)).await.1["results"][0]["error"].clone();
        assert!(error["code"] == code && error["message"].as_str().unwrap().contains(cause), "{cause}: {error}");
    }
    assert_eq!(api.node.get("stock", "rope").await, None);
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_encrypts_refuses_rules_and_updates() {
    let api = Api::start(&["--encryption-key", KEY]).await;
    let set = api.call("SetCollectionConfig", &config("stock", &[("/count", "COUNTER")])).await.1;
    let written = api.call("Write", &update("rope", &json!({"appends": [{"path": "/l", "json": "1"}]}))).await.1;
    for error in [&set, &written["results"][0]["error"]] {
        assert!(error["message"].as_str().unwrap().contains("this node encrypts documents"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn conflict_names_value_node_and_time_until_it_is_settled() {
    let mut pair = Pair::start().await;
    let merge = |patch: &str| json!({"collection": "ships", "docId": "one", "mergeJson": patch});
    let read =
        |include: bool| json!({"documents": [{"collection": "ships", "docId": "one"}], "includeConflicts": include});
    pair.edit(0, merge(r#"{"captain":"Ann","flag":"NO"}"#)).await;
    pair.apart().await;
    pair.edit(0, merge(r#"{"captain":"Ben","flag":null}"#)).await;
    pair.edit(1, merge(r#"{"captain":"Cleo","flag":"SE"}"#)).await;
    pair.together().await;
    let writer = pair.ok(0, "GetStatus", json!({})).await["endpointAddr"].as_str().unwrap()[..10].to_owned();
    for node in 0..2 {
        let conflicts = pair.ok(node, "Read", read(true)).await["results"][0]["conflicts"].clone();
        let written = conflicts[0]["written"].as_str().unwrap();
        assert!(written > "2026", "{written}");
        let wanted = json!([
            {"path": "/captain", "json": r#""Ben""#, "endpointIdPrefix": writer, "written": written},
            {"path": "/flag", "endpointIdPrefix": writer, "written": written},
        ]);
        assert_eq!(conflicts, wanted);
        assert_eq!(pair.ok(node, "Read", read(false)).await["results"][0].get("conflicts"), None);
    }
    pair.edit(1, merge(r#"{"captain":"Cleo","flag":"DK"}"#)).await;
    pair.wait_until_equal().await;
    assert_eq!(pair.ok(0, "Read", read(true)).await["results"][0].get("conflicts"), None);
}
