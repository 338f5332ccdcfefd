//! Keyed lists through the API, the command line and the Rust client, and the conflicts of lists without a rule.

use crate::Api;
use crate::consistency::Pair;
use crate::intent::{output, run};
use crate::support::Caller;
use connectrpc::ErrorCode;
use peat_client::keyed::{merge_element, remove_element};
use peat_client::{Client, Options};
use peat_test_kit::node::KEY;
use serde_json::{Value, json};

fn keyed() -> Value {
    json!({"path": "/items", "kind": "MERGE_RULE_KIND_KEYED", "key": "/sku"})
}

fn config(rules: &[Value]) -> Value {
    json!({"config": {"collection": "orders", "mergeRules": rules}})
}

fn put(items: &Value) -> Value {
    json!({"collection": "orders", "docId": "42", "putJson": json!({"items": items}).to_string()})
}

fn element(element: &Value) -> Value {
    json!({"collection": "orders", "docId": "42", "element": element})
}

fn merge(key: impl Into<Value>, patch: &Value) -> Value {
    element(&json!({"path": "/items", "keyJson": key.into().to_string(), "mergeJson": patch.to_string()}))
}

fn remove(key: impl Into<Value>) -> Value {
    element(&json!({"path": "/items", "keyJson": key.into().to_string(), "remove": {}}))
}

fn append(item: &Value) -> Value {
    let appends = json!([{"path": "/items", "json": item.to_string()}]);
    json!({"collection": "orders", "docId": "42", "update": {"appends": appends}})
}

fn with(mut edit: Value, option: &str, value: impl Into<Value>) -> Value {
    edit[option] = value.into();
    edit
}

/// The result of one edit.
async fn write(api: &Api, edit: Value) -> Value {
    let (status, mut answer) = api.call("Write", &json!({"edits": [edit]})).await;
    assert_eq!(status, 200, "{answer}");
    answer["results"][0].take()
}

async fn read(api: &Api) -> Value {
    let request = json!({"documents": [{"collection": "orders", "docId": "42"}], "includeConflicts": true});
    api.call("Read", &request).await.1["results"][0].take()
}

async fn items(api: &Api) -> Value {
    serde_json::from_str::<Value>(&api.node.get("orders", "42").await.unwrap()).unwrap()["items"].take()
}

/// The path and the JSON of each.
async fn conflicts(api: &Api) -> Value {
    let result = read(api).await;
    result["conflicts"].as_array().into_iter().flatten().map(|it| json!([it["path"], it["json"]])).collect()
}

#[track_caller]
fn assert_error(error: &Value, code: &str, cause: &str) {
    let text = |field: &str| error[field].as_str().unwrap_or_default();
    assert!(text("code").eq_ignore_ascii_case(code) && text("message").contains(cause), "{cause}: {error}");
}

/// A node with the rule and the document.
async fn start(items: &Value) -> Api {
    let api = Api::start(&[]).await;
    let (status, answer) = api.call("SetCollectionConfig", &config(&[keyed()])).await;
    assert_eq!(status, 200, "{answer}");
    assert_eq!(write(&api, put(items)).await.get("error"), None);
    api
}

/// Two nodes with the rules and the document, which are cut apart.
async fn apart(rules: &[Value], items: &Value) -> Pair {
    let mut pair = Pair::start().await;
    pair.ok(0, "SetCollectionConfig", config(rules)).await;
    pair.edit(0, put(items)).await;
    pair.apart().await;
    pair
}

async fn assert_merged(pair: &Pair, wanted_items: &Value, wanted_conflicts: &Value) {
    pair.together().await;
    for api in &pair.nodes {
        assert_eq!(items(api).await, *wanted_items);
        assert_eq!(conflicts(api).await, *wanted_conflicts);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn fields_of_an_element_merge_and_the_earlier_write_of_one_is_a_conflict() {
    let mut pair = apart(&[keyed()], &json!([{"sku": "17"}, {"sku": 17, "count": 1, "note": "x"}])).await;
    pair.edit(0, merge(17, &json!({"count": 2, "price": 5}))).await;
    pair.edit(1, merge(17, &json!({"count": 3, "note": null}))).await;
    let merged = json!([{"sku": "17"}, {"sku": 17, "count": 3, "price": 5}]);
    assert_merged(&pair, &merged, &json!([["/items/1/count", "2"]])).await;
    assert_eq!(output(&pair.nodes[0], "doc list orders --conflicts"), "42");
    pair.edit(0, merge(17, &json!({"count": 3}))).await;
    assert_merged(&pair, &merged, &json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn equal_keys_of_two_nodes_become_one_element() {
    let mut pair = apart(&[keyed()], &json!([{"sku": "a"}])).await;
    pair.edit(0, append(&json!({"sku": "b", "count": 1}))).await;
    pair.edit(1, append(&json!({"sku": "b", "price": 5}))).await;
    assert_merged(&pair, &json!([{"sku": "a"}, {"sku": "b", "count": 1, "price": 5}]), &json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn later_of_a_removal_and_an_edit_decides_on_the_whole_element() {
    let mut pair = apart(&[keyed()], &json!([{"sku": "a", "price": 1}, {"sku": "b", "price": 2}])).await;
    pair.edit(0, remove("a")).await;
    pair.edit(1, merge("a", &json!({"count": 1}))).await;
    pair.edit(1, merge("b", &json!({"count": 2}))).await;
    pair.edit(0, remove("b")).await;
    pair.together().await;
    for api in &pair.nodes {
        assert_eq!(items(api).await, json!([{"sku": "a", "price": 1, "count": 1}]));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn moves_keep_the_edits_and_removals_of_another_node() {
    let mut pair = apart(&[keyed()], &json!([{"sku": "a"}, {"sku": "b"}, {"sku": "c"}])).await;
    pair.edit(0, remove("b")).await;
    pair.edit(0, merge("c", &json!({"count": 1}))).await;
    pair.edit(1, put(&json!([{"sku": "c"}, {"sku": "b"}, {"sku": "a"}]))).await;
    assert_merged(&pair, &json!([{"sku": "c", "count": 1}, {"sku": "a"}]), &json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn existing_list_becomes_keyed_at_its_next_edit() {
    let mut pair = apart(&[], &json!([{"sku": "a"}, {"sku": "b"}])).await;
    pair.ok(0, "SetCollectionConfig", config(&[keyed()])).await;
    pair.together().await;
    pair.apart().await;
    pair.edit(0, merge("a", &json!({"count": 1}))).await;
    pair.edit(1, merge("a", &json!({"price": 5}))).await;
    assert_merged(&pair, &json!([{"sku": "a", "count": 1, "price": 5}, {"sku": "b"}]), &json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn repeated_value_of_an_element_beats_an_earlier_write_unless_only_changes_is_set() {
    let mut pair = apart(&[keyed()], &json!([{"sku": "a", "count": 1, "price": 1}])).await;
    pair.edit(0, merge("a", &json!({"count": 2, "price": 2}))).await;
    pair.edit(1, merge("a", &json!({"count": 1}))).await;
    pair.edit(1, with(merge("a", &json!({"price": 1})), "onlyChanges", true)).await;
    assert_merged(&pair, &json!([{"sku": "a", "count": 1, "price": 2}]), &json!([["/items/0/count", "2"]])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_without_a_rule_reports_an_element_that_two_nodes_have_edited() {
    let mut pair = apart(&[], &json!([{"sku": "a", "n": 0}])).await;
    pair.edit(0, put(&json!([{"sku": "a", "n": 1}]))).await;
    pair.edit(1, put(&json!([{"sku": "a", "n": 2}]))).await;
    pair.together().await;
    let both = items(&pair.nodes[0]).await;
    let earlier = both.as_array().unwrap().iter().position(|item| item["n"] == 1).unwrap();
    assert_eq!(both[1 - earlier], json!({"sku": "a", "n": 2}));
    assert_merged(&pair, &both, &json!([[format!("/items/{earlier}"), r#"{"n":1,"sku":"a"}"#]])).await;
    assert_eq!(output(&pair.nodes[1], "doc list orders --conflicts"), "42");
    pair.edit(0, put(&json!([{"sku": "a", "n": 2}]))).await;
    assert_merged(&pair, &json!([{"sku": "a", "n": 2}]), &json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn list_without_a_rule_reports_the_removal_of_an_edited_element() {
    let mut pair = apart(&[], &json!(["x", {"sku": "a", "n": 0}])).await;
    let edited = json!(["x", {"sku": "a", "n": 1}]);
    pair.edit(0, put(&edited)).await;
    pair.edit(1, put(&json!(["x"]))).await;
    assert_merged(&pair, &edited, &json!([["/items/1", null]])).await;
    let patch = json!({"items": edited}).to_string();
    pair.edit(0, json!({"collection": "orders", "docId": "42", "mergeJson": patch})).await;
    assert_merged(&pair, &edited, &json!([])).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rule_and_edit_work_over_every_transport_and_survive_a_kill() {
    let mut api = start(&json!([{"sku": "a"}])).await;
    let mut wanted = json!([{"sku": "a"}]);
    for (transport, mut caller) in Caller::all(&api).await {
        caller.ok("SetCollectionConfig", config(&[keyed()])).await;
        let settings = caller.ok("GetCollectionConfig", json!({"collection": "orders"})).await;
        assert_eq!(settings["config"]["mergeRules"], json!([keyed()]));
        caller.ok("Write", json!({"edits": [merge("a", &json!({transport: true}))]})).await;
        wanted[0][transport] = true.into();
    }
    api.node.kill();
    api.node.start(&[]).await;
    assert_eq!(items(&api).await, wanted);
}

#[tokio::test(flavor = "multi_thread")]
async fn edit_of_an_element_has_conditions_expiry_and_transactions() {
    let api = start(&json!([{"sku": "a"}, {"sku": "b"}])).await;
    let count = |count: u32| merge("a", &json!({"count": count}));
    let first = read(&api).await["version"].take();
    assert_eq!(write(&api, with(with(count(1), "ifVersion", first.clone()), "ttlSecs", 3600)).await.get("error"), None);
    assert_error(&write(&api, with(remove("a"), "ifVersion", first)).await["error"], "ABORTED", "precondition");
    assert_eq!(write(&api, with(count(2), "keepTtl", true)).await.get("error"), None);
    assert!(read(&api).await.get("ttlSecs").is_some());

    let failing = json!({"edits": [remove("b"), merge("c", &json!({}))], "atomic": true});
    let results = api.call("Write", &failing).await.1["results"].take();
    assert_error(&results[0]["error"], "ABORTED", "edits[1] has failed");
    assert_error(&results[1]["error"], "FAILED_PRECONDITION", "no element");
    let edits = [append(&json!({"sku": "c"})), merge("c", &json!({"count": 3}))];
    api.call("Write", &json!({"edits": edits, "atomic": true})).await;
    assert_eq!(items(&api).await, json!([{"sku": "a", "count": 2}, {"sku": "b"}, {"sku": "c", "count": 3}]));
    assert_eq!(read(&api).await.get("ttlSecs"), None);

    let of_missing = with(remove("a"), "docId", "43");
    assert_eq!(write(&api, of_missing.clone()).await, json!({}));
    assert_error(&write(&api, with(of_missing, "ifExists", json!({}))).await["error"], "ABORTED", "does not exist");
    assert_eq!(api.node.list("orders").await, ["42"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_rules_and_edits_are_refused_with_their_field_and_cause() {
    let stored = json!([{"sku": "a"}, {"sku": "b"}]);
    let api = start(&stored).await;
    let rule = |kind: &str, key: &str| json!({"path": "/other", "kind": format!("MERGE_RULE_KIND_{kind}"), "key": key});
    for (rule, cause) in [
        (rule("KEYED", ""), "config.merge_rules[1].key is missing"),
        (rule("KEYED", "sku"), "the key of rule 1 is not a JSON Pointer"),
        (rule("SET", "/sku"), "config.merge_rules[1].key is set"),
        (rule("UNSPECIFIED", ""), "config.merge_rules[1].kind"),
        (with(rule("COUNTER", ""), "path", "/items/*/count"), "overlap"),
    ] {
        assert_error(&api.call("SetCollectionConfig", &config(&[keyed(), rule])).await.1, "invalid_argument", cause);
    }
    let removal = |path: &str, key: &str| element(&json!({"path": path, "keyJson": key, "remove": {}}));
    let deep: Value = serde_json::from_str(&format!("{}1{}", r#"{"a":"#.repeat(126), "}".repeat(126))).unwrap();
    for (edit, cause) in [
        (element(&json!({"path": "/items", "keyJson": "1"})), "element has neither merge_json nor remove"),
        (removal("items", "1"), "element.path: the path is not a JSON Pointer"),
        (removal("/items", ""), "element.key_json: "),
        (removal("/items", "rope"), "a string in quotes"),
        (remove(1.5), "element.key_json: the key is neither"),
        (remove(Value::Null), "element.key_json: the key is neither"),
        (merge("a", &json!([])), "element.merge_json: "),
        (merge("a", &deep), "element.merge_json: the document would have more than"),
    ] {
        assert_error(&write(&api, edit).await["error"], "INVALID_ARGUMENT", cause);
    }
    for (edit, cause) in [
        (removal("/other", "1"), r#""/other" has no merge rule KEYED"#),
        (merge("c", &json!({})), r#""/items" has no element with the key "c""#),
        (merge("a", &json!({"sku": null})), r#"the patch changes the key at "/sku""#),
        (merge("a", &json!({"sku": "b"})), r#"the patch changes the key at "/sku""#),
        (append(&json!({"sku": "a"})), r#""/items/2" has the key "a""#),
        (put(&json!([{"sku": "a"}, 7])), r#""/items/1" has no string or integer"#),
    ] {
        assert_error(&write(&api, edit).await["error"], "FAILED_PRECONDITION", cause);
    }
    assert_eq!(items(&api).await, stored);
}

#[tokio::test(flavor = "multi_thread")]
async fn earlier_client_that_drops_the_key_or_the_kind_keeps_the_rule() {
    let api = start(&json!([])).await;
    let counter = json!({"path": "/total", "kind": "MERGE_RULE_KIND_COUNTER"});
    for written_back in [json!({"path": "/items", "kind": "MERGE_RULE_KIND_KEYED"}), json!({"path": "/items"})] {
        let request = config(&[written_back, counter.clone()]);
        for settings in [json!([]), json!(["/total"])] {
            assert_eq!(api.call("SetCollectionConfig", &with(request.clone(), "settings", settings)).await.0, 200);
            let settings = api.call("GetCollectionConfig", &json!({"collection": "orders"})).await.1;
            assert_eq!(settings["config"]["mergeRules"], json!([keyed(), counter]));
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_format_1_repeats_a_keyed_rule_but_adds_none() {
    let mut api = Api::start(&[]).await;
    assert_eq!(api.call("SetCollectionConfig", &config(&[keyed()])).await.0, 200);
    api.node.kill();
    api.node.start(&["--document-format", "1"]).await;
    api.tcp = api.node.api_address();
    assert_eq!(api.call("SetCollectionConfig", &config(&[keyed()])).await.0, 200);
    for added in [with(keyed(), "path", "/other"), with(keyed(), "key", "/id")] {
        let refusal = api.call("SetCollectionConfig", &config(&[added])).await.1;
        assert_error(&refusal, "failed_precondition", "--document-format 2");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn node_that_encrypts_refuses_keyed_lists() {
    let api = Api::start(&["--encryption-key", KEY]).await;
    let refusal = api.call("SetCollectionConfig", &config(&[keyed()])).await.1;
    for error in [&refusal, &write(&api, remove("a")).await["error"]] {
        assert_error(error, "failed_precondition", "this node encrypts documents");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_set_the_rule_and_edit_elements_with_either_type_of_key() {
    let api = Api::start(&[]).await;
    output(&api, "collection set orders --rule items=keyed:sku");
    output(&api, "collection set orders --rule total=counter");
    assert!(output(&api, "collection get orders").contains(r#"["/items=keyed:/sku","/total=counter"]"#));
    output(&api, r#"doc put orders 42 {"items":[{"sku":17},{"sku":"17"},{"sku":"oil"}]}"#);
    output(&api, r#"doc merge orders 42 --element items=17 {"count":1}"#);
    output(&api, r#"doc merge orders 42 --element /items="17" {"count":2} --ttl 3600"#);
    assert_eq!(output(&api, "doc delete orders 42 --element items=oil"), "removed an element of orders/42");
    assert!(read(&api).await.get("ttlSecs").is_some());
    for (words, code, cause) in [
        ("doc delete orders 42 --element items=oil", 0, r#"no element with the key "oil" in /items"#),
        ("doc delete orders 43 --element items=17", 0, "nothing was removed"),
        ("doc merge orders 42 --element items=18 {}", 1, "no element with the key 18"),
        ("doc delete orders 42 --element items", 64, "as in items=rope"),
        ("collection set orders --rule items=keyed", 64, "as in /items=keyed:/sku"),
    ] {
        let (exit_code, printed, errors) = run(&api, words);
        assert!(exit_code == code && printed.is_empty() && errors.contains(cause), "{words}: {exit_code} {errors}");
    }
    assert_eq!(items(&api).await, json!([{"sku": 17, "count": 1}, {"sku": "17", "count": 2}]));
}

#[tokio::test(flavor = "multi_thread")]
async fn rust_client_sets_the_rule_and_edits_elements() {
    let api = Api::start(&[]).await;
    let client = Client::new(&Options { api: Some(api.url()), ..Options::default() }).unwrap();
    output(&api, "collection set orders --priority urgent");
    assert_eq!(client.set_keyed_rule("orders", "priority", "/sku").await.unwrap_err().code, ErrorCode::InvalidArgument);
    client.set_keyed_rule("orders", "/items", "/sku").await.unwrap();
    assert!(output(&api, "collection get orders").contains("urgent"));
    write(&api, put(&json!([{"sku": 17}, {"sku": "17"}]))).await;
    let count = |key: i32| merge_element("orders", "42", "/items", key, &json!({"count": 1}));
    assert_eq!(client.write(count(18)).await.unwrap_err().code, ErrorCode::FailedPrecondition);
    client.write(count(17)).await.unwrap();
    client.transaction(vec![remove_element("orders", "42", "/items", "17")]).await.unwrap();
    assert_eq!(items(&api).await, json!([{"sku": 17, "count": 1}]));
}
