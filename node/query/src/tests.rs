//! Tests of the query language.

use super::parse::{MAX_CLAUSES, MAX_DEPTH};
use super::*;
use peat_node_core::docs::Document;
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde_json::{Value, json};

fn message(json: Value) -> proto::SubscriptionQuery {
    serde_json::from_value(json).unwrap()
}

fn query(json: Value) -> Result<Query, QueryError> {
    parse(Some(&message(json)), Strictness::Released)
}

fn matches(json: Value, document: Value) -> bool {
    let query = query(json).unwrap();
    let parsed = Document::parse(&document.to_string()).unwrap();
    // Blanks make its fields so long that they stay packed.
    let long = format!("{document:#}").replace('\n', &" ".repeat(40_000));
    for text in [format!("{document}"), format!("\n{document:#}"), long] {
        let part = Projection::new(query.paths()).read(&text);
        assert_eq!(query.matches(&part), query.matches(parsed.members()), "{document} in {} bytes", text.len());
    }
    query.matches(parsed.members())
}

fn eq(value: &str) -> Value {
    json!({"eq": {"field": "k", "value": value}})
}

fn lt(value: &str) -> Value {
    json!({"lt": {"field": "k", "value": value}})
}

fn gt(value: &str) -> Value {
    json!({"gt": {"field": "k", "value": value}})
}

#[test]
fn eq_compares_any_type_and_numbers_by_value() {
    for (value, found) in [
        ("\"vehicle\"", json!("vehicle")),
        ("42", json!(42)),
        ("1", json!(1.0)),
        ("1.0", json!(1)),
        ("true", json!(true)),
        ("null", json!(null)),
        ("[1,{\"a\":2.0}]", json!([1.0, {"a": 2}])),
        ("18446744073709551615", json!(u64::MAX)),
        ("-0.0", json!(0)),
    ] {
        assert!(matches(eq(value), json!({"k": found})), "{value} {found}");
    }
    for (value, found) in [
        ("\"1\"", json!(1)),
        ("9007199254740993", json!(9007199254740992.0)),
        ("18446744073709551615", json!(18446744073709551616.0)),
        ("null", json!(false)),
        ("[1]", json!([1, 2])),
        ("0", json!(0.5)),
        ("0", json!(-0.5)),
    ] {
        assert!(!matches(eq(value), json!({"k": found})), "{value} {found}");
    }
}

#[test]
fn missing_field_equals_nothing_not_even_null() {
    assert!(!matches(eq("null"), json!({})));
    assert!(matches(json!({"not": eq("1")}), json!({})));
}

#[test]
fn field_is_a_key_and_not_a_path() {
    let dotted = json!({"eq": {"field": "a.b", "value": "1"}});
    assert!(matches(dotted.clone(), json!({"a.b": 1})));
    assert!(!matches(dotted, json!({"a": {"b": 1}})));
}

#[test]
fn lt_and_gt_compare_numbers_and_strings_only() {
    assert!(matches(lt("2"), json!({"k": 1.5})) && !matches(lt("1"), json!({"k": 1})));
    assert!(matches(lt("-1"), json!({"k": -1.5})) && matches(gt("-2"), json!({"k": -1.5})));
    assert!(matches(gt("9223372036854775807"), json!({"k": 9223372036854775808_u64})));
    assert!(matches(gt("18446744073709551615"), json!({"k": 1e300})) && matches(lt("0"), json!({"k": -1e300})));
    assert!(matches(lt("\"b\""), json!({"k": "a"})) && matches(gt("\"Z\""), json!({"k": "a"})));
    for found in [json!(null), json!(true), json!("1"), json!([1]), json!({"a": 1})] {
        assert!(!matches(lt("2"), json!({"k": found})) && !matches(gt("0"), json!({"k": found})), "{found}");
    }
    assert!(!matches(lt("true"), json!({"k": false})) && !matches(gt("0"), json!({})));
}

#[test]
fn and_or_combine_clauses_and_may_be_empty() {
    assert!(matches(json!({"and": {}}), json!({})));
    assert!(!matches(json!({"or": {}}), json!({})));
    assert!(matches(json!({"all": {}}), json!({})));
    let both = json!({"and": {"clauses": [gt("1"), lt("5")]}});
    assert!(matches(both.clone(), json!({"k": 3})) && !matches(both, json!({"k": 5})));
    let either = json!({"or": {"clauses": [eq("1"), eq("5")]}});
    assert!(matches(either.clone(), json!({"k": 5})) && !matches(either, json!({"k": 3})));
}

#[test]
fn error_names_the_clause() {
    let text = |json| query(json).unwrap_err().to_string();
    assert_eq!(text(json!({})), "query has none of eq, lt, le, gt, ge, in, contains, exists, and, or, not, all");
    assert_eq!(
        text(json!({"and": {"clauses": [eq("1"), {"eq": {"value": "1"}}]}})),
        "query.and.clauses[1].eq.field is empty, and so is its path"
    );
    assert!(text(json!({"or": {"clauses": [{}]}})).starts_with("query.or.clauses[0] has none"));
    let value = text(json!({"not": gt("vehicle")}));
    assert!(value.starts_with("query.not.gt.value is not valid JSON: ") && value.contains("column"), "{value}");
    assert!(text(eq("")).contains("value is not valid JSON"));
}

#[test]
fn nesting_is_limited_to_16() {
    let nested = |nodes: usize| (1..nodes).fold(eq("1"), |inner, _| json!({"not": inner}));
    assert!(query(nested(MAX_DEPTH)).is_ok());
    assert_eq!(query(nested(MAX_DEPTH + 1)).unwrap_err().to_string(), "query is nested deeper than 16");
}

#[test]
fn path_is_a_json_pointer() {
    let document = json!({"a": {"b/c": {"~": 1}, "0": 2, "n": null}, "list": [3, {"x": 4}], "é\"": 5, "": 6});
    for (path, value) in [("/a/b~1c/~0", 1), ("/a/0", 2), ("/list/0", 3), ("/list/1/x", 4), ("/é\"", 5), ("/", 6)] {
        assert!(matches(json!({"eq": {"path": path, "value": value.to_string()}}), document.clone()), "{path}");
    }
    let exists = |path: &str| json!({"exists": {"path": path}});
    assert!(matches(exists("/a/n"), document.clone()));
    for path in ["/a/n/x", "/a/b/c", "/list/00", "/list/+1", "/list/-", "/list/2", "/list/x", "/x"] {
        assert!(!matches(exists(path), document.clone()), "{path}");
    }
    let whole = json!({"eq": {"field": "a", "value": document["a"].to_string()}});
    assert!(matches(json!({"and": {"clauses": [exists("/a/0"), whole]}}), document), "an object and its member");
}

#[test]
fn likely_mistakes_are_refused_unless_a_release_accepted_them() {
    let strict = |json| parse(Some(&message(json)), Strictness::Strict).unwrap_err().to_string();
    for (released, words) in [
        (json!({"eq": {"field": "a.b", "value": "1"}}), "query.eq.field is the name of a top-level field"),
        (json!({"gt": {"field": "/a", "value": "1"}}), "looks like a path"),
        (lt("true"), "query.lt.value is neither a number nor a string"),
        (eq("123456789012345678901234567890"), "query.eq.value has more digits"),
        (json!({"or": {"clauses": vec![eq("1"); MAX_CLAUSES]}}), "more than 1000 clauses"),
    ] {
        assert!(query(released.clone()).is_ok() && strict(released).contains(words), "{words}");
    }
    for (invalid, words) in [
        (json!({"exists": {"field": "a.b"}}), "looks like a path"),
        (json!({"le": {"field": "a", "value": "null"}}), "neither a number nor a string"),
        (json!({"lt": {"path": "/a", "value": "[1]"}}), "neither a number nor a string"),
        (json!({"in": {"field": "a", "values": ["1", "open"]}}), "query.in.values[1] is not valid JSON"),
        (json!({"exists": {"path": "a/b"}}), "query.exists.path does not begin with a slash"),
        (json!({"exists": {"path": "/a~b"}}), "has a ~"),
        (json!({"exists": {"path": "/a".repeat(128)}}), "deeper than a document"),
        (json!({"exists": {"field": "a", "path": "/a"}}), "both set"),
    ] {
        assert!(query(invalid).unwrap_err().to_string().contains(words), "{words}");
    }
    for order_by in ["a.b", "-price", "price DESC", "price:asc", "a,b", "/~"] {
        assert!(parse_order_by(order_by).is_err(), "{order_by}");
    }
}

#[test]
fn marks_of_json_in_skipped_values_hide_no_field() {
    for skipped in
        [json!("\\"), json!("\",\"k\":2}"), json!([{"k": 2}, "]", []]), json!({"k": {}, "é": "{"}), json!("")]
    {
        assert!(matches(eq("1"), json!({"a": skipped, "b\\": 2, "k": 1, "z": skipped})), "{skipped}");
        assert!(matches(eq(&skipped.to_string()), json!({"k": skipped})), "{skipped}");
        assert!(!matches(json!({"exists": {"field": "k"}}), json!({"a": skipped})), "{skipped}");
    }
}

#[test]
fn times_compare_by_their_instant_and_with_days() {
    let noon = ["2026-05-01T12:00:00Z", "2026-05-01t12:00:00.000z", "2026-05-01 14:00+02", "2026-05-02T01:45:00+1345"];
    let groups = [
        &["2026-04-30T23:59:60Z", "2026-05-01T00:59:60+01:00"][..],
        &["2026-05"],
        &["2026-05-01", "2026-05-01T00:00:00Z", "2026-04-30T19:00:00-05:00"],
        &noon,
        &["2026-05-01T12:00:00.000000000001Z"],
        &["2026-05-01T12:00:00.5Z", "2026-05-01T12:00:00,500"],
        &["2026-05-01T08:00:00-05:00", "2026-05-01 09:00:00 -0400", "2026-05-01 13:00:00 UTC"],
        // These are no times.
        &["2026-05-01T25:00:00Z"],
        &["2026-05-01Tea"],
        &["2026-05-32T00:00:00+01:00"],
        &["9999-12-31T23:00:00-05:00"],
    ];
    let all =
        || groups.iter().enumerate().flat_map(|(group, texts)| texts.iter().map(move |text| (group, json!(text))));
    for ((one, value), (other, found)) in all().flat_map(|one| all().map(move |other| (one.clone(), other))) {
        let seen = [lt, eq, gt].map(|clause| matches(clause(&value.to_string()), json!({"k": found})));
        assert_eq!(seen, [other < one, other == one, other > one], "{found} against {value}");
    }
}

#[test]
fn contains_looks_only_at_the_elements_of_a_list() {
    let contains = |found| matches(json!({"contains": {"path": "/k", "value": "1"}}), json!({"k": found}));
    assert!(contains(json!(["a", 1.0])));
    assert!(![json!(1), json!("1"), json!(["1"]), json!([[1]]), json!({"1": 1}), json!([])].into_iter().any(contains));
}

#[test]
fn indexes_that_cannot_work_are_refused() {
    let list = |indexes: &[&[&str]]| {
        let indexes = indexes.iter().map(|paths| paths.iter().map(|path| (*path).to_owned()).collect());
        Index::list(indexes.collect()).map(drop).unwrap_err().to_string()
    };
    assert_eq!(list(&[&["/a"][..]; 9]), "there are 9 indexes, over the limit of 8");
    assert_eq!(list(&[&["/a"], &["a.b"]]), "index 1: a path does not begin with a slash, as /position/lat does");
    for paths in [&[][..], &["/a", "/a"], &["/a", "/b", "/c", "/d", "/e"]] {
        assert_eq!(list(&[paths]), "index 0: it needs one to four different paths");
    }
    assert!(list(&[&["/crew/*/name"]]).contains("has a *"));
}
