//! Prefixes, queries and orders of `List` and `Watch`.

use crate::Api;
use crate::support::mesh::{SHARED, connect, wait_for_ids};
use crate::support::{Caller, Frames, JsonClient, fill};
use peat_test_kit::node::{OTHER_KEY, TIMEOUT};
use rand::rngs::StdRng;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) fn ids(page: &Value) -> Vec<String> {
    let documents = page["documents"].as_array().into_iter().flatten();
    documents.map(|listed| listed["docId"].as_str().unwrap().to_owned()).collect()
}

/// Every page of a list.
pub(crate) async fn pages(caller: &mut Caller, mut request: Value) -> Vec<Value> {
    let mut pages = Vec::new();
    loop {
        let page = caller.ok("List", request.clone()).await;
        request["pageToken"] = page["nextPageToken"].clone();
        pages.push(page);
        if request["pageToken"].is_null() {
            return pages;
        }
    }
}

async fn listed(caller: &mut Caller, request: Value) -> Vec<String> {
    pages(caller, request).await.iter().flat_map(ids).collect()
}

pub(crate) async fn watch(api: &Api, request: &Value) -> Frames {
    JsonClient::unix(api).await.open_stream("/peat.node.v1.Node/Watch", request).await
}

pub(crate) async fn next(frames: &mut Frames) -> Value {
    tokio::time::timeout(TIMEOUT, frames.next()).await.unwrap().unwrap().1
}

/// The ids of the snapshot.
pub(crate) async fn snapshot(frames: &mut Frames) -> Vec<String> {
    let mut found = Vec::new();
    while let Value::String(id) = next(frames).await["docId"].take() {
        found.push(id);
    }
    found
}

/// Values in the order of `order_by`. Those of one group are equal.
const ORDER: [&[&str]; 13] = [
    &["null"],
    &["false"],
    &["true"],
    &["-2.5"],
    &["1", "1.0"],
    &["9007199254740992.0"],
    &["9007199254740993"],
    &[r#""1""#],
    &[r#""Z""#],
    &[r#""a\"""#],
    &["[1]", "[1.0]"],
    &["[1,2]"],
    &[r#"{"x":1}"#],
];

/// A document as the group in [`ORDER`] of each of [`PATHS`].
type Model = [Option<usize>; 3];

const PATHS: [&str; 3] = ["/a", "/b/c", "/d/0"];

fn random_value(rng: &mut StdRng) -> (usize, &'static str) {
    let group = rng.random_range(0..ORDER.len());
    (group, ORDER[group][rng.random_range(0..ORDER[group].len())])
}

fn random_document(rng: &mut StdRng) -> (Model, String) {
    let values = [(); 3].map(|()| rng.random_bool(0.8).then(|| random_value(rng)));
    let forms = [r#""a":V"#, r#""b":{"a":0,"c":V}"#, r#""d":[V]"#];
    let members = values.iter().zip(forms).filter_map(|(value, form)| Some(form.replace('V', (*value)?.1)));
    (values.map(|value| Some(value?.0)), format!("{{{}}}", members.collect::<Vec<_>>().join(",")))
}

type Oracle = Box<dyn Fn(&Model) -> bool>;

fn random_query(rng: &mut StdRng, depth: u32) -> (Value, Oracle) {
    let field = rng.random_range(0..PATHS.len());
    let (path, (one, first), (other, second)) = (PATHS[field], random_value(rng), random_value(rng));
    let test =
        move |test: Box<dyn Fn(usize) -> bool>| -> Oracle { Box::new(move |model| model[field].is_some_and(&test)) };
    match rng.random_range(0..if depth == 0 { 5 } else { 8 }) {
        0 => (json!({"exists": {"path": path}}), test(Box::new(|_| true))),
        1 => (json!({"eq": {"path": path, "value": first}}), test(Box::new(move |found| found == one))),
        2 => (
            json!({"in": {"path": path, "values": [first, second]}}),
            test(Box::new(move |found| [one, other].contains(&found))),
        ),
        3 | 4 => {
            let bound = rng.random_range(3..10);
            let (start, end) = if bound < 7 { (3, 7) } else { (7, 10) };
            let ranges = [("lt", start..bound), ("le", start..bound + 1), ("gt", bound + 1..end), ("ge", bound..end)];
            let (name, range) = ranges[rng.random_range(0..4)].clone();
            (
                json!({name: {"path": path, "value": ORDER[bound][0]}}),
                test(Box::new(move |found| range.contains(&found))),
            )
        }
        5 => {
            let (query, oracle) = random_query(rng, depth - 1);
            (json!({"not": query}), Box::new(move |model| !oracle(model)))
        }
        kind => {
            let ((a, is_a), (b, is_b)) = (random_query(rng, depth - 1), random_query(rng, depth - 1));
            let oracle =
                move |model: &Model| if kind == 6 { is_a(model) && is_b(model) } else { is_a(model) || is_b(model) };
            (json!({if kind == 6 { "and" } else { "or" }: {"clauses": [a, b]}}), Box::new(oracle))
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn random_queries_find_what_a_plain_scan_finds() {
    for flags in [&[][..], &["--encryption-key", OTHER_KEY]] {
        let (api, mut rng) = (Api::start(flags).await, StdRng::seed_from_u64(7));
        let mut caller = Caller::Json(JsonClient::unix(&api).await);
        let (mut models, mut edits) = (BTreeMap::new(), Vec::new());
        for n in 0..200 {
            let (id, (model, json)) = (format!("{}{n}", ["a", "a:", "é:"][n % 3]), random_document(&mut rng));
            edits.push(json!({"collection": "c", "docId": id, "putJson": json}));
            edits.push(json!({"collection": (["b", "ca"][n % 2]), "docId": id, "putJson": json}));
            if n % 10 == 0 {
                edits.push(json!({"collection": "c", "docId": id, "delete": {}}));
            } else {
                models.insert(id, model);
            }
        }
        caller.ok("Write", json!({"edits": edits})).await;
        for _ in 0..100 {
            let (query, oracle) = random_query(&mut rng, 2);
            let (prefix, descending) = (["", "a", "a:", "é", "x"][rng.random_range(0..5)], rng.random_bool(0.5));
            let matching = models.iter().filter(|(id, model)| id.starts_with(prefix) && oracle(model));
            let mut expected: Vec<String> = matching.map(|(id, _)| id.clone()).collect();
            let request = json!({"collections": ["c"], "idPrefix": prefix, "query": query});
            assert_eq!(snapshot(&mut watch(&api, &request).await).await, expected, "{request}");
            if descending {
                expected.reverse();
            }
            let mut request = json!({"collection": "c", "idPrefix": prefix, "query": query, "descending": descending, "pageSize": 17});
            assert_eq!(listed(&mut caller, request.clone()).await, expected, "{request}");

            let field = rng.random_range(0..PATHS.len());
            request["orderBy"] = ["a", PATHS[1], PATHS[2]][field].into();
            let sign = if descending { -1 } else { 1 };
            expected.sort_by_key(|id| models[id][field].map_or(isize::MAX, |group| sign * group as isize));
            let mut paged = request.clone();
            paged["paged"] = true.into();
            assert_eq!(listed(&mut caller, paged).await, expected, "{request}");
            let left_out = expected.split_off(expected.len().min(17)).len();
            let page = caller.ok("List", request.clone()).await;
            assert_eq!((ids(&page), &page["nextPageToken"]), (expected, &Value::Null), "{request}");
            assert_eq!(page["leftOut"].as_str().unwrap_or("0"), left_out.to_string(), "{request}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn page_reads_only_its_prefix_and_at_most_10000_documents() {
    let api = Api::start(&["--latest-collections", "c"]).await;
    fill(&mut JsonClient::unix(&api).await, "c", 0..10_100).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let page = caller.ok("List", json!({"collection": "c", "idPrefix": "042", "descending": true})).await;
        assert_eq!((ids(&page)[0].as_str(), &page["scanned"]), ("0429", &json!("10")), "{transport}");
    }
    let mut caller = Caller::Json(JsonClient::unix(&api).await);
    let query = json!({"in": {"field": "n", "values": ["9998", "9999"]}});
    let found = pages(&mut caller, json!({"collection": "c", "query": query})).await;
    let found: Vec<_> = found.iter().map(|page| (ids(page).len(), page["scanned"].as_str().unwrap())).collect();
    assert_eq!(found, [(0, "10000"), (2, "100")]);
    let page = caller.ok("List", json!({"collection": "c", "orderBy": "n", "descending": true, "pageSize": 2})).await;
    assert_eq!((ids(&page), &page["scanned"]), (vec!["10099".into(), "10098".into()], &json!("10100")));

    let mut request = json!({"collection": "c", "query": {"lt": {"field": "n", "value": "6"}}, "pageSize": 2});
    request["pageToken"] = caller.ok("List", request.clone()).await["nextPageToken"].take();
    api.node.delete("c", "0001").await;
    api.node.put("c", "0003", r#"{"n":7}"#).await;
    api.node.put("c", "9999", r#"{"n":1}"#).await;
    assert_eq!(listed(&mut caller, request).await, ["0002", "0004", "0005", "9999"], "writes between pages");
}

#[tokio::test(flavor = "multi_thread")]
async fn list_that_cannot_be_what_was_asked_is_refused() {
    let api = Api::start(&["--max-document-bytes", "4096"]).await;
    for (id, n, size) in [("a", 1, 3000), ("b", 2, 3000), ("c", 3, 3000), ("d", 4, 1)] {
        api.node.put("c", id, &json!({"n": n, "text": "x".repeat(size)}).to_string()).await;
    }
    let token = api.call("List", &json!({"collection": "c", "pageSize": 1})).await.1["nextPageToken"].take();
    for (mut request, status, words) in [
        (json!({"orderBy": "n", "includeDocuments": true}), 429, "only the first 2 documents fit"),
        (json!({"orderBy": "n", "pageSize": 1001}), 400, "at most 1000"),
        (json!({"orderBy": "n", "pageToken": token}), 400, "only one page"),
        (json!({"orderBy": "n", "pageToken": token, "paged": true}), 400, "in this order"),
        (json!({"idPrefix": "b", "pageToken": token}), 400, "page_token is not from"),
        (json!({"orderBy": "position.lat"}), 400, "order_by has a dot"),
        (json!({"query": {"eq": {"field": "position.lat", "value": "1"}}}), 400, "looks like a path"),
        (json!({"query": {}}), 400, "query has none of"),
    ] {
        request["collection"] = "c".into();
        let answer = api.call("List", &request).await;
        assert!(answer.0 == status && answer.1["message"].as_str().unwrap().contains(words), "{request}: {answer:?}");
    }
    let fits = json!({"collection": "c", "orderBy": "n", "includeDocuments": true, "descending": true, "pageSize": 3});
    assert_eq!(ids(&api.call("List", &fits).await.1), ["d", "c", "b"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn watch_reports_documents_that_stop_matching_also_when_resumed() {
    let mut api = Api::start(&[]).await;
    for (id, state) in [("a:leak", "open"), ("a:mast", "open"), ("a:done", "closed"), ("b:leak", "open")] {
        api.node.put("tasks", id, &json!({"state": state}).to_string()).await;
    }
    let query = json!({"eq": {"field": "state", "value": "\"open\""}});
    let mut request = json!({"query": query, "idPrefix": "a:"});
    let mut silent = watch(&api, &request).await;
    request["reportUnmatched"] = true.into();
    let mut reporting = watch(&api, &request).await;
    for frames in [&mut silent, &mut reporting] {
        assert_eq!(snapshot(frames).await, ["a:leak", "a:mast"]);
    }
    api.node.delete("tasks", "b:leak").await;
    api.node.put("tasks", "a:leak", r#"{"state":"closed"}"#).await;
    api.node.put("tasks", "a:done", r#"{"state":"open"}"#).await;
    assert_eq!(next(&mut silent).await["docId"], "a:done");
    let summary = |event: &Value| json!([event["docId"], event["changeType"], event["jsonData"]]);
    assert_eq!(summary(&next(&mut reporting).await), json!(["a:leak", "CHANGE_TYPE_UNMATCHED", null]));
    request["after"] = next(&mut reporting).await["token"].take();
    api.node.put("tasks", "a:mast", "{}").await;
    api.node.kill();
    api.node.start(&[]).await;
    let resumed = next(&mut watch(&api, &request).await).await;
    assert_eq!(summary(&resumed), json!(["a:mast", "CHANGE_TYPE_UNMATCHED", null]));
}

#[tokio::test(flavor = "multi_thread")]
async fn query_counts_the_documents_that_it_cannot_decrypt() {
    let with_key = [&SHARED[..], &["--encryption-key", OTHER_KEY]].concat();
    let (owner, carrier) = tokio::join!(Api::start(&with_key), Api::start(&SHARED));
    connect(&owner, &carrier).await;
    owner.node.put("c", "secret", r#"{"value":1}"#).await;
    wait_for_ids(&carrier.node, "c", &["secret"]).await;
    let request = json!({"collection": "c", "query": {"exists": {"field": "value"}}});
    assert_eq!(carrier.call("List", &request).await.1, json!({"scanned": "1", "undecrypted": "1"}));
    let page = owner.call("List", &request).await.1;
    assert_eq!((ids(&page), &page["undecrypted"]), (vec!["secret".into()], &Value::Null));
}
