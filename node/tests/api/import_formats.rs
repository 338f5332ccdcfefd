//! `peat-node import` of files that are no export, and the size of documents with white space.

use crate::Api;
use crate::support::peat_node;
use serde_json::{Map, Value, json};
use std::io::Write as _;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};

struct Imported {
    code: i32,
    errors: String,
    /// By id.
    documents: Value,
}

/// Imports from a pipe into a new collection.
async fn import(api: &Api, bytes: impl AsRef<[u8]>, flags: &[&str]) -> Imported {
    static COUNT: AtomicUsize = AtomicUsize::new(0);
    let collection = format!("c{}", COUNT.fetch_add(1, Ordering::Relaxed));
    let mut command = peat_node(&[&["import", "--api", &api.node.api_url(), "-c", &collection], flags].concat());
    // As in a pod, which has no writable temporary directory.
    command.env("TMPDIR", api.node.dir().join("absent")).env("PEAT_NODE_DATA_DIR", api.node.data());
    let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().unwrap();
    child.stdin.take().unwrap().write_all(bytes.as_ref()).unwrap();
    let output = child.wait_with_output().unwrap();
    let mut documents = Map::new();
    for id in api.node.list(&collection).await {
        documents.insert(id.clone(), serde_json::from_str(&api.node.get(&collection, &id).await.unwrap()).unwrap());
    }
    let errors = String::from_utf8(output.stderr).unwrap();
    Imported { code: output.status.code().unwrap(), errors, documents: documents.into() }
}

async fn expect(api: &Api, bytes: impl AsRef<[u8]>, flags: &[&str], documents: &Value, note: &str) {
    let (found, text) = (import(api, &bytes, flags).await, String::from_utf8_lossy(bytes.as_ref()));
    assert_eq!((found.code, &found.documents), (0, documents), "{text}\n{}", found.errors);
    assert!(found.errors.contains(note), "{text}\n{}", found.errors);
}

#[tokio::test(flavor = "multi_thread")]
async fn table_that_was_typed_by_hand_gives_the_documents_of_a_clean_one() {
    let api = Api::start(&[]).await;
    let documents =
        json!({"a1": {"id": "a1", "name": "Rope, red", "count": 3}, "a2": {"id": "a2", "name": " Lamp", "count": 14}});
    for table in [
        "id, name, count\na1, \"Rope, red\", 3\na2, \" Lamp\", 14\n",
        " id ;\tname      ; count\n\n a1 ;\tRope, red ;     3 \n a2\u{a0};\t\" Lamp\"\t;    14\n",
    ] {
        expect(&api, table, &[], &documents, "").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn table_that_is_drawn_with_bars_gives_only_its_rows() {
    let api = Api::start(&[]).await;
    let documents =
        json!({"a": {"id": "a", "name": "\"Big\" rope | line", "n": 3}, "b": {"id": "b", "name": "", "n": 14}});
    let (a, b) = (r#"a | "Big" rope \| line | 3"#, "b |  | 14");
    for (table, note) in [
        (format!("# Stock\r\n\r\n| id | name | n |\r\n|-|:-|-:|\r\n| {a} |\r\n| {b} |\r\n\r\nEnd.\r\n"), "line 8"),
        (format!("id | name | n\n|---|---|---|\n| {a} |\n{b}"), ""),
        (format!(" id | name | n\n----+------+---\n {a}\n {b}\n(2 rows)\n"), "line 5"),
        (format!("+--+--+--+\n| id | name | n |\n+--+--+--+\n| {a} |\n|--+--+--|\n| {b} |\n+--+--+--+\n"), ""),
        (format!("| id | name | n |\n|--|--|--|\n| {a} |\n\n| {b} |\n\n| x |\n|-|\n| 1 |\n"), "table in line 7"),
    ] {
        expect(&api, table, &[], &documents, note).await;
    }
    let text = "| x |\n|---|";
    expect(&api, format!("id,text\na,\"{text}\"\n"), &[], &json!({"a": {"id": "a", "text": text}}), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_way_to_save_a_sheet_gives_the_same_documents() {
    let api = Api::start(&[]).await;
    let csv = "ID,name,price\r\n007,\"Fähre \"\"A\"\"\nnorth\",12.50\r\n8,Tau €,\r\n";
    let documents = json!({
        "007": {"ID": "007", "name": "Fähre \"A\"\nnorth", "price": 12.5},
        "8": {"ID": "8", "name": "Tau €", "price": null},
    });
    let utf16 = |text: &str, bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect::<Vec<u8>>();
    let semicolons = csv.replace(',', ";").replace('.', ",");
    for (bytes, note) in [
        (csv.into(), "column `ID` stays text: line 2 has `007`"),
        (format!("\u{feff}{csv}").into(), "unless --text names them: `price`"),
        (csv.replace("\r\n", "\r").trim_end().into(), ""),
        (csv.replace("\r\n", ",,\n,,,,\n").into(), ""),
        (format!("Stock of May,,\r\n,,\r\n{csv}").into(), "line 3 names the columns"),
        (format!("{csv}\u{feff}{csv}").into(), "copies"),
        (format!("sep=;\r\n{semicolons}").into(), ""),
        (encoding_rs::WINDOWS_1252.encode(&semicolons).0.into_owned(), "read as Windows-1252"),
        (utf16(&format!("\u{feff}{}", csv.replace(',', "\t")), u16::to_le_bytes), ""),
        (utf16(csv, u16::to_be_bytes), ""),
    ] {
        expect(&api, bytes, &[], &documents, note).await;
    }
    let table = json!({"1": {"id": 1, "note": "see\na|b|c\n1|2|3\n4|5|6"}});
    expect(&api, "id,note\n1,\"see\na|b|c\n1|2|3\n4|5|6\"\n", &[], &table, "").await;
    expect(&api, format!("Account,7\r\nFrom,May\r\n{csv}"), &["--header-line", "3"], &documents, "").await;
    let cyrillic = json!({"1": {"id": 1, "name": "Паром"}});
    expect(&api, b"id:name\n1:\xcf\xe0\xf0\xee\xec", &["--encoding", "cp1251", "--delimiter", ":"], &cyrillic, "")
        .await;
    let unnamed = json!({"0:x": {"column_1": 0, "a": "x", "b": "1"}, "1:y": {"column_1": 1, "a": "y"}});
    let flags = ["--id-field", "column_1", "--id-field", "a", "--text", "b"];
    expect(&api, ",a,b\n0,x,1\n1,y\n", &flags, &unnamed, "line 3 are short").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn row_with_numbers_below_unnamed_columns_is_not_taken_for_the_header() {
    let api = Api::start(&[]).await;
    let table = "name,,\nann,1,2\n";
    let Imported { code, errors, .. } = import(&api, table, &["--numbered"]).await;
    assert!(code == 1 && errors.contains("line 1 or line 2"), "{errors}");
    let ann = json!({"00000001": {"name": "ann", "column_2": 1, "column_3": 2}});
    expect(&api, table, &["--numbered", "--header-line", "1"], &ann, "").await;
    for title in ["Sales\n", "sep=,\n"] {
        let north = json!({"00000001": {"region": "north", "2026": 7}});
        expect(&api, format!("{title}region,2026\nnorth,7\n"), &["--numbered"], &north, "line 2 names").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn column_has_numbers_only_if_no_cell_loses_by_it() {
    let api = Api::start(&[]).await;
    for (delimiter, cells, values) in [
        (',', ["-3", ".5"], Some(json!([-3, 0.5]))),
        (',', ["1.5e-05", "1E+20"], Some(json!([1.5e-5, 1e20]))),
        (',', ["4.90", "3"], Some(json!([4.9, 3]))),
        (',', ["32.35100", "32.3"], Some(json!([32.351, 32.3]))),
        (',', ["1.250E+01", "9.9E-01"], Some(json!([12.5, 0.99]))),
        (',', ["1,2", "3"], None),
        (',', ["TRUE", "false"], Some(json!([true, false]))),
        (';', ["1,234", "0,5"], Some(json!([1.234, 0.5]))),
        (',', ["12345", "01234"], None),
        (',', ["1.10", "1.2"], None),
        (',', ["+4712345678", "1"], None),
        (',', ["12E3", "1"], None),
        (',', ["4111111111111111", "1"], None),
        (',', ["0.12345678901234567891", "1"], None),
        (',', ["1e+999", "1"], None),
        (',', ["NaN", "1"], None),
        (',', ["1,234", "776"], None),
        (';', ["1.234", "776"], None),
        (';', ["1.5", "1,5"], None),
    ] {
        let text = format!("id{delimiter}v\na{delimiter}\"{}\"\nb{delimiter}\"{}\"\n", cells[0], cells[1]);
        let found = import(&api, &text, &[]).await.documents;
        assert_eq!(json!([found["a"]["v"], found["b"]["v"]]), values.unwrap_or_else(|| json!(cells)), "{text}");
    }
    expect(&api, "id\n1.50\n", &[], &json!({"1.50": {"id": "1.50"}}), "").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn json_is_found_in_lines_lists_and_dumps() {
    let api = Api::start(&[]).await;
    let (a, b) = (json!({"_id": "a", "big": u64::MAX, "text": "}  \"]\\"}), json!({"_id": 2, "rows": [{"n": 1.0}]}));
    let documents = json!({"a": a, "2": b});
    let revised = |document: &Value, revision: &str| {
        let mut document = document.clone();
        document["_rev"] = revision.into();
        document
    };
    let (old, new) = (json!({"_id": "a", "_rev": "9-z"}), revised(&a, "10-a"));
    let (deleted, design) = (json!({"_id": "c", "_rev": "11-a", "_deleted": true}), json!({"_id": "_design/x"}));
    for (text, note) in [
        (format!("{a}\r\n\n\u{feff}{b}"), ""),
        (format!("{a:#}\n{b:#}\n"), ""),
        (format!("{:#}", json!([a, b])), ""),
        (
            json!({"total_rows": 3, "rows": [{"doc": new}, {"doc": design}, {"doc": null}, {"doc": b}]}).to_string(),
            "design",
        ),
        (json!({"results": [{"doc": new}, {"doc": deleted}, {"doc": b}], "last_seq": 3}).to_string(), "deleted"),
        (format!("{}\n{}\n{}", json!({"name": "@cloudant/couchbackup"}), json!([old, new]), json!([b, old])), "losing"),
        (
            format!("{}\n{}\n{}", json!({"db_type": "", "db_info": {}}), json!({"docs": [new, b]}), json!({"seq": 2})),
            "_rev",
        ),
        (json!({"type": "FeatureCollection", "features": [a, b]}).to_string(), "`features`"),
        (json!({"resourceType": "Bundle", "entry": [{"resource": a}, {"resource": b}]}).to_string(), "`resource`"),
    ] {
        expect(&api, text, &[], &documents, note).await;
    }
    expect(&api, json!({"data": [a, b], "page": 1}).to_string(), &["--list-field", "data"], &documents, "").await;
    let keyed = json!({"-Nx1": {"id": 7, "key": "k"}, "rope": {}});
    expect(&api, keyed.to_string(), &["--keyed"], &keyed, "").await;
    expect(&api, json!({"a": 1, "stock": keyed}).to_string(), &["--keyed", "--list-field", "stock"], &keyed, "").await;
    expect(&api, r#"[{"n":1},{}]"#, &["--numbered"], &json!({"00000001": {"n": 1}, "00000002": {}}), "").await;
    expect(&api, r#"{"p":{"code":7}}"#, &["--id-field", "/p/code"], &json!({"7": {"p": {"code": 7}}}), "").await;

    let kept = json!([{"$numberDecimal": "0.10"}, {"$numberDouble": "NaN"}, {"$date": i64::MAX}]);
    let numbers = json!([{"$numberLong": "9007199254740993"}, {"$numberDouble": "-1.5"}]);
    let mongo = json!({"_id": {"$oid": "5ca4"}, "at": {"$date": {"$numberLong": "-1"}}, "n": numbers, "kept": kept});
    let plain =
        json!({"_id": "5ca4", "at": "1969-12-31T23:59:59.999Z", "n": [9007199254740993_u64, -1.5], "kept": kept});
    expect(&api, mongo.to_string(), &[], &json!({"5ca4": plain}), "become strings").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstone_of_couchdb_deletes_its_own_branch_only() {
    let api = Api::start(&[]).await;
    let live = |revision: &str| json!({"_id": "x", "_rev": revision, "v": revision});
    let winner = json!({"_id": "x", "_rev": "3-c", "_deleted": true});
    let mut leaf = winner.clone();
    leaf["_revisions"] = json!({"start": 3, "ids": ["c", "b", "a"]});
    for (records, survivor) in [
        (vec![live("1-a"), leaf.clone()], None),
        (vec![leaf.clone(), live("2-b")], None),
        (vec![live("2-b"), live("2-a"), leaf], Some("2-a")),
        (vec![live("2-b"), winner.clone()], None),
        (vec![live("2-b"), winner.clone(), live("4-d")], Some("4-d")),
        (vec![live("2-b"), winner, live("2-a")], Some("2-a")),
    ] {
        let documents = survivor.map_or_else(|| json!({}), |revision| json!({"x": {"_id": "x", "v": revision}}));
        let rows: Vec<_> = records.iter().map(|record| json!({"doc": record})).collect();
        for dump in [json!(records), json!({"results": rows, "last_seq": 3})] {
            expect(&api, dump.to_string(), &[], &documents, "earlier revisions").await;
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn file_that_cannot_be_imported_gets_one_refusal_and_leaves_nothing() {
    let api = Api::start(&[]).await;
    for (bytes, words) in [
        (&b"sku,name\na,b\n"[..], "no field `_id` or `id`, only `name`, `sku`"),
        (b"id,n\n1,a\n2,b\n1,c\n", "lines 2 and 4, have the id `1`"),
        (b"id,n,n\n1,2,3\n", "two columns `n`"),
        (b"Account,7\nid,a,b\n1,2,3\n", "--header-line"),
        (b"1,2\n3,4\n", "only numbers"),
        (b"id,n\n1,a\n2,\"b\n3,c\n", "line 3 is never closed"),
        (b"id,n\n1,\"12\" nail\"\n", "line 2 goes on after its closing quote"),
        (b"id,n\n1,\xc3\xa4\n2,\xe4\n", "line 3 is not UTF-8"),
        (b"id,n\n1,\xcf\xe0\xf0\xee\xec\n", "--encoding"),
        (b"\xff\xfei\0d\0\n\0\0\xd8\n\0", "line 2 is not UTF-16LE"),
        (b"[{\"id\":1},\n{\"id\":2", "ends within the JSON that begins in line 2"),
        (b"[{\"id\":1}\n{\"id\":2}]", "line 2 is not valid JSON"),
        (b"[1,2]", "not a number"),
        (br#"{"data":[{"id":1}]}"#, "--list-field"),
        (br#"{"-Nx1":{"n":1}}"#, "--keyed"),
        (br#"{"total_rows":1,"rows":[{"id":"a"}]}"#, "include_docs=true"),
        (br#"{"collection":"c","docId":"d","document":{}}"#, "leave out --collection"),
        (b"\x0c\0\0\0\x10a\0\x01\0\0\0\0", "bsondump"),
        (b"PK\x03\x04", "save the sheet as CSV"),
        (b"// exported\n[{\"id\":1}]", "line 1 is a comment"),
        (b"<?xml?>", "XML"),
    ] {
        let Imported { code, errors, documents } = import(&api, bytes, &[]).await;
        assert_eq!((code, errors.lines().count(), documents), (1, 1, json!({})), "{errors}");
        assert!(errors.contains(words), "{words}: {errors}");
    }
    let file = api.node.dir().join("stock.jsonl");
    std::fs::write(&file, "{\"_id\":1}\n".repeat(2000)).unwrap();
    let output = peat_node(&["import", "--api", &api.node.api_url(), file.to_str().unwrap()]).output().unwrap();
    let errors = String::from_utf8(output.stderr).unwrap();
    assert!(
        output.status.code() == Some(1) && errors.lines().count() == 1 && errors.contains("--collection"),
        "{errors}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn first_failed_records_are_reported_and_the_others_imported() {
    let api = Api::start(&[]).await;
    let start = "{\"id\":1}\n{\"id\":\"cut\n{\"id\":3,\"n\":1 2}\noops\n{\"id\":5,\"n\":1e400}\n{\"id\":6}\n";
    let Imported { code, errors, documents } = import(&api, start.to_owned() + &"{}\n".repeat(1000), &[]).await;
    assert_eq!((code, documents), (1, json!({"1": {"id": 1}, "6": {"id": 6}})), "{errors}");
    let lines: Vec<_> = errors.lines().map(|line| line.split(':').next().unwrap()).collect();
    assert_eq!(lines[..5], ["line 2", "line 3", "line 4", "line 5", "line 7"], "{errors}");
    assert_eq!(lines[20..], ["and 984 more", "peat-node"]);
    let Imported { code, errors, documents } = import(&api, "id,n\n1,a\n2,b,c\n,d\n3,e\n", &[]).await;
    assert_eq!((code, documents.as_object().unwrap().len()), (1, 2), "{errors}");
    assert!(errors.contains("line 3: the row has 3 cells") && errors.contains("line 4: `id` is `null`"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn limit_of_a_document_counts_its_canonical_json() {
    let api = Api::start(&["--max-document-bytes", "4096"]).await;
    let spaced = |blanks: usize| format!("{{\"id\":{}1}}", " ".repeat(blanks));
    let put = async |json: String| {
        api.call("PutDocument", &json!({"collection": "c", "docId": "a", "jsonData": json})).await.0
    };
    assert_eq!(put(spaced(8000)).await, 200);
    assert_eq!(put(format!("{{\"n\":[{}]}}", ["1e15"; 300].join(","))).await, 429, "short, but long as it is stored");
    // More than a request may have.
    let file = api.node.dir().join("indented.json");
    std::fs::write(&file, spaced(100_000)).unwrap();
    let put = ["doc", "put", "c", "b", &format!("@{}", file.display()), "--api", &api.node.api_url()];
    assert!(peat_node(&put).output().unwrap().status.success());
    expect(&api, spaced(100_000), &[], &json!({"1": {"id": 1}}), "").await;
}

#[test]
fn failed_import_reads_the_rest_of_its_input() {
    let mut child =
        peat_node(&["import", "-c", "no:name"]).stdin(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let written = child.stdin.take().unwrap().write_all(&b"1,a\n".repeat(100_000));
    assert_eq!((child.wait().unwrap().code(), written.ok()), (Some(1), Some(())));
}
