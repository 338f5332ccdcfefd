//! Indexes, and views with a window.

use crate::Api;
use crate::queries::{ids, next, pages, snapshot, watch};
use crate::support::mesh::{SHARED, connect};
use crate::support::{Caller, Frames, JsonClient};
use peat_test_kit::node::{OTHER_KEY, wait_until};
use rand::rngs::StdRng;
use rand::seq::IndexedRandom as _;
use rand::{Rng as _, SeedableRng as _};
use serde_json::{Value, json};
use std::collections::BTreeMap;

pub(crate) async fn set_indexes(api: &Api, collection: &str, indexes: &[&[&str]]) -> (u16, Value) {
    let indexes = Vec::from_iter(indexes.iter().map(|paths| json!({"paths": paths})));
    api.call("SetCollectionConfig", &json!({"config": {"collection": collection, "indexes": indexes}})).await
}

/// Waits until all indexes of a collection are in this state, and returns the first.
pub(crate) async fn wait_for_state(api: &Api, collection: &str, state: &str) -> Value {
    let (request, state) = (json!({"collection": collection}), format!("INDEX_STATE_{state}"));
    let all = async || api.call("GetCollectionConfig", &request).await.1["effective"]["indexes"].take();
    wait_until(&state, async || all().await.as_array().is_some_and(|all| all.iter().all(|it| it["state"] == *state)))
        .await;
    all().await[0].take()
}

pub(crate) async fn write(api: &Api, edits: Vec<Value>) {
    let (status, answer) = api.call("Write", &json!({"edits": edits})).await;
    assert!(status == 200 && !answer.to_string().contains("error"), "{answer}");
}

fn random_value(rng: &mut StdRng) -> Value {
    // An index cuts long values.
    let long = |rng: &mut StdRng| "x".repeat(rng.random_range(124..129)) + ["", "a", "b"].choose(rng).unwrap();
    match rng.random_range(0..10) {
        0..=3 => rng.random_range(0..8).into(),
        4 => long(rng).into(),
        5 => format!("2026-05-01T1{}:00:00+0{}:00", rng.random_range(0..4), rng.random_range(0..3)).into(),
        6 => json!([rng.random_range(0..8), long(rng), rng.random_range(0..8)]),
        7 => json!([rng.random_range(0..8)]),
        _ => [json!(null), json!(true), json!(2.5), json!(""), json!({"x": 1})].choose(rng).unwrap().clone(),
    }
}

/// Each document has its fields twice: in `with`, which has indexes, and in `without`.
fn random_edit(rng: &mut StdRng, may_expire: bool) -> Value {
    let id = format!("{}{}", ["a:", "b:"].choose(rng).unwrap(), rng.random_range(0..150));
    let mut fields = BTreeMap::from(["a", "b", "c"].map(|name| (name, random_value(rng))));
    fields.retain(|_, _| rng.random_bool(0.8));
    let json = json!({"with": fields, "without": fields}).to_string();
    match rng.random_range(0..20) {
        0 if may_expire => json!({"collection": "c", "docId": format!("{id}!"), "putJson": json, "ttlSecs": "1"}),
        0..=2 => json!({"collection": "c", "docId": id, "delete": {}}),
        3..=9 => json!({"collection": "c", "docId": id, "mergeJson": json}),
        _ => json!({"collection": "c", "docId": id, "putJson": json}),
    }
}

fn random_path(rng: &mut StdRng) -> &'static str {
    ["/with/a", "/with/b", "/with/c"].choose(rng).unwrap()
}

fn random_query(rng: &mut StdRng, depth: u32) -> Value {
    let (path, value) = (random_path(rng), random_value(rng));
    let (is_comparable, value) = (value.is_number() || value.is_string(), value.to_string());
    match rng.random_range(0..if depth == 0 { 7 } else { 13 }) {
        0 => json!({"exists": {"path": path}}),
        1 => json!({"contains": {"path": path, "value": value}}),
        2 => json!({"in": {"path": path, "values": [value, random_value(rng).to_string()]}}),
        3 | 4 if is_comparable => {
            json!({*["lt", "le", "gt", "ge"].choose(rng).unwrap(): {"path": path, "value": value}})
        }
        3..=6 => json!({"eq": {"path": path, "value": value}}),
        7 => json!({"not": random_query(rng, depth - 1)}),
        8 => json!({"all": {}}),
        9 => json!({"or": {"clauses": [random_query(rng, depth - 1), random_query(rng, depth - 1)]}}),
        _ => json!({"and": {"clauses": [random_query(rng, depth - 1), random_query(rng, depth - 1)]}}),
    }
}

fn random_list(rng: &mut StdRng) -> Value {
    json!({
        "collection": "c", "query": random_query(rng, 2), "idPrefix": (["", "", "", "a:1"].choose(rng)),
        "orderBy": if rng.random_bool(0.7) { random_path(rng) } else { "" }, "descending": rng.random_bool(0.5),
        "pageSize": rng.random_range(4..40), "paged": rng.random_bool(0.7),
    })
}

fn without_index(request: &Value) -> Value {
    serde_json::from_str(&request.to_string().replace("/with/", "/without/")).unwrap()
}

/// The documents of all pages, `leftOut`, and whether an index has found them.
async fn answer(caller: &mut Caller, request: &Value) -> (Vec<Value>, Value, bool) {
    let pages = pages(caller, request.clone()).await;
    let documents = pages.iter().flat_map(|page| page["documents"].as_array().cloned().unwrap_or_default());
    (documents.collect(), pages[0]["leftOut"].clone(), pages[0]["index"].is_string())
}

/// The window of a list, as a client keeps it.
struct View {
    list: Value,
    frames: Frames,
    /// By id: the sort key, and the id with the content.
    documents: BTreeMap<String, (String, Value)>,
}

impl View {
    async fn open(api: &Api, list: Value) -> Self {
        let view = json!({"orderBy": list["orderBy"], "descending": list["descending"], "limit": list["pageSize"]});
        let request = json!({"collections": ["c"], "query": list["query"], "idPrefix": list["idPrefix"], "view": view});
        Self { frames: watch(api, &request).await, list, documents: BTreeMap::new() }
    }

    /// Reads events until it has exactly the first page that a scan finds.
    async fn catch_up(&mut self, caller: &mut Caller) {
        let mut request = without_index(&self.list);
        request["includeDocuments"] = true.into();
        let page = caller.ok("List", request).await;
        let content = |document: &Value| json!([document["docId"], document["jsonData"]]);
        let wanted = Vec::from_iter(page["documents"].as_array().into_iter().flatten().map(content));
        while !BTreeMap::from_iter(self.documents.values().cloned()).values().eq(&wanted) {
            let event = next(&mut self.frames).await;
            let id = event["docId"].as_str().unwrap_or_default().to_owned();
            match event["sortKey"].as_str() {
                Some(key) => self.documents.insert(id.clone(), (key.into(), content(&event))),
                None => self.documents.remove(&id),
            };
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn lists_and_views_are_the_same_with_and_without_an_index() {
    compare_with_and_without_an_index(1, &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn encrypted_lists_and_views_are_the_same_with_and_without_an_index() {
    compare_with_and_without_an_index(2, &["--encryption-key", OTHER_KEY]).await;
}

async fn compare_with_and_without_an_index(seed: u64, flags: &[&str]) {
    let (flags, rng) = ([&SHARED[..], flags].concat(), &mut StdRng::seed_from_u64(seed));
    let (mut api, other) = tokio::join!(Api::start(&flags), Api::start(&flags));
    let indexes: [&[&str]; 3] = [&["/with/a"], &["/with/b", "/with/c"], &["/with/c", "/with/a", "/with/b"]];
    set_indexes(&other, "c", &indexes).await;
    let (mut views, mut is_partial, mut indexed) = (Vec::new(), false, 0);
    for round in 0..8 {
        // Both nodes edit the same documents apart.
        api.call("StopSync", &json!({})).await;
        for node in [&other, &api].into_iter().take(if is_partial { 1 } else { 2 }) {
            write(node, (0..250).map(|_| random_edit(rng, round == 1)).collect()).await;
        }
        api.call("StartSync", &json!({})).await;
        connect(&api, &other).await;
        if round % 3 == 2 {
            // The documents of the other node are arriving.
            api.node.kill();
            is_partial = !is_partial;
            api.node.start(&[if is_partial { "--hold=c:a" } else { "--hold=*" }]).await;
            api.tcp = api.node.api_address();
            views.clear();
            connect(&api, &other).await;
        }
        let all = json!({"collection": "c", "pageSize": 1000, "idPrefix": if is_partial { "a:" } else { "" }});
        wait_until("the same documents, and none that expires", async || {
            let (ours, theirs) = (api.call("List", &all).await.1, other.call("List", &all).await.1);
            ours["documents"] == theirs["documents"] && !ids(&ours).iter().any(|id| id.ends_with('!'))
        })
        .await;
        wait_for_state(&api, "c", "READY").await;
        let mut caller = Caller::Json(JsonClient::unix(&api).await);
        for _ in 0..60 {
            let request = random_list(rng);
            let (documents, left_out, has_index) = answer(&mut caller, &request).await;
            assert_eq!((documents, left_out, false), answer(&mut caller, &without_index(&request)).await, "{request}");
            indexed += usize::from(has_index);
            let watched = json!({"collections": ["c"], "query": request["query"], "idPrefix": request["idPrefix"]});
            let scanned = snapshot(&mut watch(&api, &without_index(&watched)).await).await;
            assert_eq!(snapshot(&mut watch(&api, &watched).await).await, scanned, "{watched}");
        }
        for list in [(); 6].map(|()| random_list(rng)) {
            views.extend([View::open(&api, without_index(&list)).await, View::open(&api, list).await]);
        }
        for view in &mut views {
            view.catch_up(&mut caller).await;
        }
    }
    assert!(indexed > 240, "only {indexed} of 480 lists have used an index");
}

fn reading(n: usize, padding: usize) -> Value {
    let json = json!({"n": n, "site": n % 100, "tags": [n % 500], "text": format!("{n}{}", "x".repeat(padding))});
    json!({"collection": "c", "docId": format!("{n:05}"), "putJson": json.to_string()})
}

#[tokio::test(flavor = "multi_thread")]
async fn query_reads_about_as_much_as_its_result_also_after_writes_during_the_build() {
    let api = Api::start(&["--latest-collections=c"]).await;
    for start in (0..5000).step_by(1000) {
        write(&api, (start..start + 1000).map(|n| reading(n, 0)).collect()).await;
    }
    set_indexes(&api, "c", &[&["/n"], &["/site", "/n"], &["/tags"]]).await;
    let delete = |n: usize| json!({"collection": "c", "docId": format!("{n:05}"), "delete": {}});
    write(&api, (1..5000).step_by(10).map(delete).chain((5000..5500).map(|n| reading(n, 0))).collect()).await;
    wait_for_state(&api, "c", "READY").await;
    let clause = |name: &str, path: &str, value: u32| json!({name: {"path": path, "value": value.to_string()}});
    let newest = |query| json!({"query": query, "orderBy": "n", "descending": true, "pageSize": 3});
    for (mut request, wanted) in [
        (newest(json!(null)), json!(["/n", "4", "05499", "4997"])),
        (newest(clause("eq", "/site", 7)), json!(["/site,/n", "4", "05407", "52"])),
        (json!({"query": clause("contains", "/tags", 2)}), json!(["/tags", "11", "00002", null])),
        (json!({"query": clause("lt", "/n", 10)}), json!(["/n", "9", "00000", null])),
        (json!({"query": clause("eq", "/text", 1)}), json!([null, "5500", null, null])),
    ] {
        request["collection"] = "c".into();
        let page = api.call("List", &request).await.1;
        assert_eq!(json!([page["index"], page["scanned"], ids(&page).first(), page["leftOut"]]), wanted, "{request}");
    }
    let mut frames = watch(&api, &json!({"collections": ["c"], "query": clause("eq", "/n", 1)})).await;
    assert_eq!(next(&mut frames).await["index"], "/n");

    let mut frames = watch(&api, &json!({"collections": ["c"], "view": {"orderBy": "text", "limit": 2}})).await;
    assert_eq!(snapshot(&mut frames).await, ["00000", "00010"]);
    write(&api, vec![reading(9000, 0), delete(10)]).await;
    let events = [next(&mut frames).await, next(&mut frames).await].map(|it| json!([it["docId"], it["changeType"]]));
    assert_eq!(json!(events), json!([["00100", "CHANGE_TYPE_UPSERT"], ["00010", "CHANGE_TYPE_UNMATCHED"]]));
}

#[tokio::test(flavor = "multi_thread")]
async fn index_counts_in_the_disk_budget_and_gives_way_if_it_does_not_fit() {
    let api = Api::start(&["--latest-collections=c", "--disk-limit-bytes=24Mi"]).await;
    let used =
        async || api.call("Peers", &json!({})).await.1["diskUsedBytes"].as_str().unwrap().parse::<u64>().unwrap();
    // Each entry repeats the id.
    let document = |n: usize| {
        let json = json!({"few": Vec::from_iter(0..4), "many": Vec::from_iter(0..200)}).to_string();
        json!({"collection": "c", "docId": format!("{n:01000}"), "putJson": json})
    };
    // More would outgrow the share of the journal. The store would then compress them, and `used` would fall.
    write(&api, (0..300).map(document).collect()).await;
    let before = used().await;
    set_indexes(&api, "c", &[&["/few"]]).await;
    let bytes: u64 = wait_for_state(&api, "c", "READY").await["diskBytes"].as_str().unwrap().parse().unwrap();
    wait_until("the index in the budget", async || used().await > before + bytes / 2).await;

    set_indexes(&api, "c", &[&["/many"]]).await;
    wait_for_state(&api, "c", "NO_SPACE").await;
    let request = json!({"collection": "c", "pageSize": 1, "query": {"contains": {"path": "/many", "value": "150"}}});
    assert_eq!(ids(&api.call("List", &request).await.1), ["0".repeat(1000)]);
    write(&api, vec![document(300)]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn too_many_indexes_are_refused_or_shown_as_unused() {
    let api = Api::start(&[]).await;
    let paths = ["/a", "/b", "/c", "/d", "/e", "/f", "/g", "/h", "/i"].map(|path| [path]);
    let indexes = paths.each_ref().map(|paths| &paths[..]);
    let (status, answer) = set_indexes(&api, "c", &indexes).await;
    assert_eq!((status, &answer["message"]), (400, &json!("config.indexes: there are 9 indexes, over the limit of 8")));
    for number in 10..27 {
        set_indexes(&api, &format!("c{number}"), &indexes[..8]).await;
    }
    wait_for_state(&api, "c25", "READY").await;
    wait_for_state(&api, "c26", "OVER_LIMIT").await;
    set_indexes(&api, "c10", &[]).await;
    wait_for_state(&api, "c26", "READY").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn index_that_is_added_apart_undoes_no_other_setting() {
    let (one, other) = (Api::start(&SHARED).await, Api::start(&SHARED).await);
    let mut config = json!({"collection": "c", "deletionPolicy": "DELETION_POLICY_IMMUTABLE"});
    one.call("SetCollectionConfig", &json!({"config": config})).await;
    set_indexes(&other, "c", &[&["/n"]]).await;
    connect(&one, &other).await;
    config["indexes"] = json!([{"paths": ["/n"]}]);
    for api in [&one, &other] {
        let configs = async || api.call("ListCollectionConfigs", &json!({})).await.1["configs"].take();
        wait_until("both settings", async || configs().await == json!([config])).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn no_write_is_refused_while_an_index_has_space() {
    let api = Api::start(&["--latest-collections=c", "--disk-limit-bytes=24Mi"]).await;
    set_indexes(&api, "c", &[&["/many"]]).await;
    wait_for_state(&api, "c", "READY").await;
    let json = json!({"many": Vec::from_iter(0..50)}).to_string();
    let document = |n: usize| json!({"collection": "c", "docId": format!("{n:01000}"), "putJson": json});
    for first in (0..600).step_by(20) {
        write(&api, (first..first + 20).map(document).collect()).await;
    }
    wait_for_state(&api, "c", "NO_SPACE").await;
}
