//! Large documents: every shape fits into the default memory, and format 2 reaches only the nodes that take it.

use crate::merges::Mesh;
use crate::node::{TestNode, exchange, part, sync, sync_once};
use peat_node_core::docs::Document;
use peat_node_core::docs::format::FormatChoice;
use peat_node_core::event::{Condition, Edit, RequestError};
use peat_node_core::{Obstacle, Pending, Verdict};
use serde_json::{Value, json};
use std::time::Duration;

/// The largest document by default.
const LIMIT: usize = 3 << 19;

/// A document with more values has packed elements, and one with more operations has whole packed values.
const MOST_PARSED: usize = 4096;
const MOST_OPERATIONS: usize = 32_768;

/// A node with the default memory, less the share that the keys of very many documents take.
fn node(number: u8) -> TestNode {
    let mut node = TestNode::new(number);
    node.limit_memory(192);
    node
}

/// As many parts as fit into `bytes` between both `ends`.
fn filled(bytes: usize, ends: [&str; 2], part: impl Fn(usize) -> String) -> String {
    let mut json = ends[0].to_owned();
    for part in (0..).map(part) {
        if json.len() + part.len() + ends[1].len() > bytes {
            break;
        }
        json.push_str(&part);
        json.push(',');
    }
    json.pop();
    json + ends[1]
}

/// Canonical documents of about `bytes`. Those of two editions differ everywhere.
fn shapes(bytes: usize, edition: usize) -> Vec<(&'static str, String)> {
    let list = [r#"{"a":["#, "]}"];
    let point = |n: usize| format!("[10.{}1,59.{}1]", n * 7919 % 9973, (n + edition) * 104_729 % 9973);
    let ring = |n: usize| Vec::from_iter((0..50).map(|at| point(50 * n + at))).join(",");
    let chain = format!("{}{edition}{}", r#"{"":"#.repeat(100), "}".repeat(100));
    let long_name = format!(r#"{{"{}":{{"#, "n".repeat(1000));
    vec![
        ("digits", filled(bytes, list, |n| ((n + edition) % 10).to_string())),
        ("tiny objects", filled(bytes, list, |_| format!(r#"{{"":{edition}}}"#))),
        ("a line", filled(bytes, list, point)),
        ("features", filled(bytes, list, |n| format!(r#"{{"geometry":{{"at":[[{}]]}},"id":{n}}}"#, ring(n)))),
        (
            "readings",
            filled(bytes, list, |n| format!(r#"{{"at":17000{n:05},"sensor":"of edition {edition} aft deck"}}"#)),
        ),
        ("a wide document", filled(bytes, ["{", "}"], |n| format!(r#""{n:05x}":{edition}"#))),
        (
            "a map of records",
            filled(bytes, [r#"{"a":{"#, "}}"], |n| {
                format!(r#""{n:05}":{{"name":"the part {n} of many others","v":{edition},"w":2}}"#)
            }),
        ),
        ("chains", filled(bytes, ["{", "}"], |n| format!(r#""{n:05}":{chain}"#))),
        ("long paths", filled(bytes, [&long_name, "}}"], |n| format!(r#""{n:05x}":{edition}"#))),
    ]
}

#[test]
fn every_shape_up_to_the_limit_is_replaced_merged_and_sent_to_a_new_peer() {
    let bytes = LIMIT - 16;
    for ((name, first), (_, second)) in shapes(bytes, 1).into_iter().zip(shapes(bytes, 2)) {
        let [mut writer, mut peer] = [1, 2].map(node);
        writer.put("a", &first);
        sync_once(&mut writer, &mut peer);
        assert!(peer.read("a") == Some(first), "{name}");
        writer.put("a", &second);
        assert!(writer.read("a") == Some(second), "{name}");
        peer.merge("a", r#"{"z":1}"#);
        sync_once(&mut writer, &mut peer);
        let mut new = node(3);
        sync(&mut peer, &mut new);
        assert!(new.read("a") == writer.read("a") && new.oversized().is_empty(), "{name}");
    }
}

fn numbered(prefix: &str, count: usize) -> Value {
    (0..count).map(|n| (format!("{prefix}{n}"), 0)).collect()
}

#[test]
fn only_a_document_with_many_values_gets_format_2() {
    for (values, is_large) in [(MOST_PARSED, false), (MOST_PARSED + 1, true)] {
        let mut node = TestNode::new(1);
        node.put("a", &json!({ "a": [vec![0; values - 2]] }).to_string());
        assert_eq!(node.has_format_2("a"), is_large);
    }
}

#[test]
fn widest_object_merges_whole_beyond_the_limit_of_operations_and_the_loser_is_a_conflict() {
    for (members, absence) in [(MOST_OPERATIONS - 4, [0, 0]), (MOST_OPERATIONS, [0, 0]), (MOST_OPERATIONS, [2, 1])] {
        let mut mesh = Mesh::new(2, &json!({ "map": numbered("m", members), "small": { "a": 0 } }));
        mesh.patch(0, &json!({ "map": { "m0": "earlier" }, "small": { "a": 1 } }));
        let earlier = mesh.read(0)["map"].clone();
        mesh.patch(1, &json!({ "map": { "m1": "later" }, "small": { "b": 1 } }));
        (0..2).for_each(|node| mesh.keep_busy(node, absence[node]));
        let merged = mesh.converge();
        assert_eq!((&merged["small"], &merged["map"]["m1"]), (&json!({ "a": 1, "b": 1 }), &json!("later")));
        if members < MOST_OPERATIONS {
            assert_eq!((&merged["map"]["m0"], mesh.conflicts().len()), (&json!("earlier"), 0));
            continue;
        }
        mesh.keep_busy(0, 1);
        mesh.converge();
        assert!(mesh.conflicts() == [("/map".to_owned(), Some(earlier))], "{absence:?}");

        // A node that has only missed writes causes none.
        mesh.patch(1, &json!({ "map": { "m1": "settled" } }));
        mesh.keep_busy(1, 2);
        mesh.converge();
        assert_eq!(mesh.conflicts().len(), 0, "{absence:?}");
    }
}

#[test]
fn edit_of_a_document_that_another_node_has_packed_whole_hides_nothing_silently() {
    for is_small_edit_later in [false, true] {
        let mut mesh = Mesh::new(2, &json!({ "first": 1 }));
        let mut patches = [(0, json!({ "small": 1 })), (1, numbered("m", MOST_OPERATIONS))];
        patches.rotate_left(usize::from(is_small_edit_later));
        patches.iter().for_each(|(node, patch)| mesh.patch(*node, patch));
        let mut sides = [mesh.read(0), mesh.read(1)];
        sides.rotate_left(usize::from(is_small_edit_later));
        let [earlier, later] = sides;
        assert!(mesh.converge() == later, "{is_small_edit_later}");
        let conflicts = mesh.conflicts();
        assert!(
            conflicts == [(String::new(), Some(earlier))],
            "{is_small_edit_later}: {:.200}",
            json!(conflicts).to_string()
        );
    }
}

#[test]
fn document_that_merges_have_grown_still_reaches_a_new_peer_and_takes_patches() {
    let mut hub = node(1);
    hub.put("a", "{}");
    for number in 2..5 {
        let mut ship = node(number);
        ship.put("a", &json!({ format!("from {number}"): Vec::from_iter(0..30_000) }).to_string());
        sync_once(&mut hub, &mut ship);
    }
    let mut new = node(9);
    sync_once(&mut hub, &mut new);
    let merged: Value = serde_json::from_str(&new.read("a").unwrap()).unwrap();
    assert!((2..5).all(|number| merged[format!("from {number}")] == json!(Vec::from_iter(0..30_000))));
    for round in 0..4 {
        new.merge("a", &json!({ "from 2": vec![round; 30_000] }).to_string());
    }
    sync(&mut hub, &mut new);
}

fn map(edition: usize) -> String {
    shapes(100_000, edition).swap_remove(3).1
}

/// Connects two nodes that may stay different, for several comparisons.
fn meet(a: &mut TestNode, b: &mut TestNode) {
    for _ in 0..6 {
        a.advance(Duration::from_secs(40));
        b.advance(Duration::from_secs(40));
        exchange(a, b, 60);
    }
}

#[test]
fn format_2_is_withheld_from_an_earlier_release_and_quarantined_by_a_node_that_may_go_back() {
    for is_earlier_release in [true, false] {
        let [mut hub, mut ship] = [1, 2].map(TestNode::new);
        hub.set_format(FormatChoice::On);
        ship.set_format(FormatChoice::Off);
        ship.knows_only_format_1 = is_earlier_release;
        hub.put("a", r#"{"name":"map"}"#);
        sync(&mut hub, &mut ship);
        hub.merge("a", &map(1));
        hub.put("small", "{}");
        meet(&mut hub, &mut ship);
        assert_eq!((ship.read("a").unwrap().as_str(), ship.read("small").is_some()), (r#"{"name":"map"}"#, true));
        assert_eq!(ship.oversized().len(), usize::from(!is_earlier_release));
        assert_eq!((hub.stats().unsent.documents, hub.stats().unsent.obstacle), (1, Obstacle::EarlierRelease));

        ship.merge("a", r#"{"owner":"Ann"}"#);
        meet(&mut hub, &mut ship);
        assert!(hub.read("a").unwrap().contains("Ann") && ship.stats().unsent.documents == 0);
        let sent = hub.sent + ship.sent;
        meet(&mut hub, &mut ship);
        assert!(hub.sent + ship.sent - sent < 5_000, "{} bytes", hub.sent + ship.sent - sent);
        hub.await_peers(true);
        meet(&mut hub, &mut ship);
        assert_eq!(hub.verdict(), Verdict::Wait(Pending::EarlierRelease), "{is_earlier_release}");

        part(&mut hub, &mut ship);
        ship.knows_only_format_1 = false;
        ship.set_format(FormatChoice::On);
        sync(&mut hub, &mut ship);
        assert!(ship.read("a") == hub.read("a") && ship.oversized().is_empty());
    }
}

#[test]
fn delete_of_a_withheld_document_reaches_an_earlier_release() {
    let [mut hub, mut ship] = [1, 2].map(TestNode::new);
    hub.set_format(FormatChoice::On);
    ship.set_format(FormatChoice::Off);
    ship.knows_only_format_1 = true;
    hub.put("a", r#"{"name":"map"}"#);
    sync(&mut hub, &mut ship);
    hub.merge("a", &map(1));
    hub.write("a", Edit::Delete, Condition::Always).unwrap();
    hub.await_peers(true);
    meet(&mut hub, &mut ship);
    assert_eq!((ship.read("a"), ship.oversized().len()), (None, 0));
    assert!(hub.sent < map(1).len() / 10, "{} bytes", hub.sent);
}

#[test]
fn new_nodes_keep_format_1_in_a_mesh_that_may_go_back() {
    for is_earlier_release in [true, false] {
        let [mut upgraded, mut new, mut behind] = [1, 2, 3].map(TestNode::new);
        upgraded.set_format(FormatChoice::Off);
        upgraded.knows_only_format_1 = is_earlier_release;
        assert!(new.stats().writes_format_2);
        sync_once(&mut upgraded, &mut new);
        sync_once(&mut new, &mut behind);
        assert_eq!(behind.stats().format, FormatChoice::Waiting);
        behind.put("a", &map(1));
        sync_once(&mut behind, &mut upgraded);
        assert!(!behind.has_format_2("a") && upgraded.read("a") == Some(map(1)));
    }
}

#[test]
fn document_that_format_1_cannot_hold_names_the_setting_and_goes_over_with_its_next_edit() {
    let [mut node, mut peer] = [1, 2].map(node);
    node.set_format(FormatChoice::Off);
    let put = |json: &str| Edit::Put(Document::parse(json).unwrap());
    let refused = node.write("a", put(&shapes(LIMIT, 1)[3].1), Condition::Always).unwrap_err();
    assert!(matches!(refused, RequestError::Oversized(_)) && refused.to_string().contains("--document-format 2"));

    node.put("a", &shapes(250_000, 1)[3].1);
    node.set_format(FormatChoice::On);
    sync_once(&mut node, &mut peer);
    peer.merge("a", r#"{"owner":"Ann"}"#);
    node.merge("a", r#"{"name":"map"}"#);
    assert!(node.has_format_2("a"));
    sync(&mut node, &mut peer);
    assert!(peer.read("a").unwrap().ends_with(r#""name":"map","owner":"Ann"}"#));
}

#[test]
fn large_default_and_damaged_history_stay_within_the_memory() {
    let [mut node, mut peer] = [1, 2].map(node);
    let tiny_objects = shapes(LIMIT - 16, 1).swap_remove(1).1;
    node.write("a", Edit::Put(Document::parse(&tiny_objects).unwrap()), Condition::AsDefault).unwrap();
    node.merge("a", r#"{"b":1}"#);
    node.lose_history("a");
    node.merge("a", r#"{"c":1}"#);
    sync(&mut node, &mut peer);
    assert!(peer.read("a").unwrap().ends_with(r#"{"":1}],"b":1,"c":1}"#));
}

/// A list and fields of 700 KB each. `mark` says what the record with a number holds.
fn records(mark: impl Fn(usize) -> &'static str) -> Value {
    let text = |n: usize| format!("{n:04} {} {}", mark(n), "x".repeat(330));
    let fields = serde_json::Map::from_iter((0..2000).map(|n| (format!("{n:04}"), json!(text(n)))));
    json!({"fields": fields, "list": Vec::from_iter((0..2000).map(text))})
}

/// Such edits make the node divide the buffers of a loaded document, by a transaction that it rolls back.
#[test]
fn scattered_edits_of_a_loaded_document_merge() {
    let [mut hub, mut ship] = [1, 2].map(node);
    hub.put("a", &records(|_| "old").to_string());
    sync_once(&mut hub, &mut ship);
    hub.restart();
    ship.restart();
    hub.put("a", &records(|n| if n % 4 == 0 { "hub" } else { "old" }).to_string());
    ship.put("a", &records(|n| if n % 4 == 2 { "ship" } else { "old" }).to_string());
    sync_once(&mut hub, &mut ship);
    hub.restart();
    let merged = records(|n| ["hub", "old", "ship", "old"][n % 4]).to_string();
    assert!(hub.read("a").as_ref() == Some(&merged));
    assert!(ship.read("a") == Some(merged));
    assert_eq!(hub.conflicts("a"), []);
}

/// Features of a kilobyte each. The first `changed` have the numbers of `edition`.
fn features(count: usize, changed: usize, edition: usize) -> Value {
    let feature = |code: usize| {
        let edition = if code < changed { edition } else { 0 };
        let points = (0..125).map(|point| (code * 125 + point + edition * 7919) * 7_368_787 % 9_000_000 + 1_000_000);
        json!({ "code": code, "points": Vec::from_iter(points) })
    };
    json!({ "items": Vec::from_iter((0..count).map(feature)) })
}

/// The write must have over 256 KiB, and three quarters of the document.
#[test]
fn peer_that_missed_replacements_of_a_large_document_gets_only_the_last() {
    for (count, changed, compacts) in [(400, 400, true), (400, 320, true), (400, 280, false), (240, 240, false)] {
        let [mut hub, mut ship] = [1, 2].map(node);
        hub.put("a", &features(count, 0, 0).to_string());
        sync_once(&mut hub, &mut ship);
        let for_one_edition = std::mem::take(&mut hub.sent);
        (1..=3).for_each(|edition| hub.put("a", &features(count, changed, edition).to_string()));
        sync_once(&mut hub, &mut ship);
        assert!(ship.read("a") == hub.read("a"));
        assert_eq!(hub.compaction("a"), if compacts { 3 } else { 0 }, "{changed} of {count}");
        assert_eq!(hub.sent < for_one_edition * 5 / 4, compacts, "{} after {for_one_edition}", hub.sent);
    }
}

#[test]
fn edits_during_the_replacement_of_a_large_document_stay_or_are_conflicts() {
    let mut mesh = Mesh::new(2, &features(400, 0, 0));
    mesh.edit(1, |items| {
        items[399]["name"] = "kept".into();
        items[1]["name"] = "disputed".into();
        items.remove(398);
    });
    let disputed = mesh.items(1).swap_remove(1);
    mesh.at(0).put("one", &features(400, 390, 1).to_string());
    assert_eq!(mesh.nodes[0].compaction("one"), 1);
    let merged = mesh.converge_after([0, 0]);
    let place = merged.iter().position(|item| *item == disputed).unwrap();
    assert_eq!((merged.len(), &merged[399]["name"], &merged[398]["code"]), (400, &json!("kept"), &json!(397)));
    assert!(mesh.conflicts() == [(format!("/items/{place}"), Some(disputed))]);
}
