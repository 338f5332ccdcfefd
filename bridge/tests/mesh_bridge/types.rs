//! Each built-in type of PostgreSQL, as its catalog lists them, crosses in both directions.

use crate::harness::{Bridge, node, wait_for_equal};
use crate::servers::Postgres;
use std::collections::BTreeSet;

const TYPES: &str = "SELECT typname FROM pg_type AS t WHERE typnamespace = 'pg_catalog'::regnamespace
    AND typtype IN ('b', 'r', 'm') AND NOT EXISTS (SELECT FROM pg_type WHERE typarray = t.oid)";

/// No statement can write a value of these.
const INTERNAL: &str = "gtsvector pg_brin_bloom_summary pg_brin_minmax_multi_summary pg_dependencies pg_mcv_list \
    pg_ndistinct pg_node_tree";

/// Types, their extremes, and whether they refuse the text `?`.
const VALUES: &[(&str, &[&str], bool)] = &[
    ("aclitem", &["postgres=r/postgres"], true),
    ("bit varbit", &["0", "1"], true),
    ("bool", &["t", "f"], true),
    ("box lseg", &["(1e308,1),(-1e-308,0)"], true),
    ("bpchar name refcursor text varchar", &["", "it's \"ü\" \\ \u{1}\n\u{10ffff}", "1.23456789012345678901"], false),
    ("bytea", &["", "\\x00ff"], false),
    ("char", &["a"], false),
    ("cid xid oid", &["0", "4294967295"], false),
    ("cidr inet", &["0.0.0.0/0", "ffff::/16"], true),
    ("circle", &["<(0,0),1e308>"], true),
    ("date timestamp timestamptz", &["4713-01-01 BC", "294276-12-31", "infinity", "-infinity"], true),
    ("daterange tsrange tstzrange", &["empty", "(,)", "[4713-01-01 BC,infinity)"], true),
    ("datemultirange tsmultirange tstzmultirange", &["{}", "{(,2027-01-01)}"], true),
    ("float4", &["3.4028235e38", "1e-45", "NaN", "-Infinity"], true),
    ("float8", &["1.7976931348623157e308", "5e-324", "0.30000000000000004", "NaN", "Infinity"], true),
    ("int2", &["-32768", "32767"], true),
    ("int2vector oidvector", &["1 2"], true),
    ("int4", &["-2147483648", "2147483647"], true),
    ("int4range int8range numrange", &["empty", "[-2147483648,)"], true),
    ("int4multirange int8multirange nummultirange", &["{}", "{[1,2),[5,)}"], true),
    ("int8", &["-9223372036854775808", "9223372036854775807"], true),
    ("interval", &["178000000 years", "-1 mon 1 day -00:00:00.000001"], true),
    ("json jsonb", &["{}", "1", "\"a\"", "{\"\":{\"a\":[null]}}"], false),
    ("jsonpath", &["$.a[*]"], true),
    ("line", &["{1,-1e308,0}"], true),
    ("macaddr macaddr8", &["ff:ff:ff:ff:ff:ff"], true),
    ("money", &["-92233720368547758.07", "92233720368547758.07"], true),
    ("numeric", &["1e1000", "-0.12345678901234567890123", "NaN", "Infinity"], true),
    ("path polygon", &["((0,0),(1,1e308))"], true),
    ("pg_lsn", &["FFFFFFFF/FFFFFFFF"], true),
    ("pg_snapshot txid_snapshot", &["10:20:10,14"], true),
    ("point tid", &["(0,1)", "(4294967295,65535)"], true),
    (
        "regclass regcollation regconfig regdatabase regdictionary regnamespace regoperator regproc regprocedure regrole regtype",
        &["1"],
        true,
    ),
    ("regoper", &["1"], false),
    ("time timetz", &["00:00:00", "24:00:00"], true),
    ("tsquery tsvector", &["", "'ü'"], false),
    ("uuid", &["ffffffff-ffff-ffff-ffff-ffffffffffff"], true),
    ("xid8", &["18446744073709551615"], false),
    ("xml", &["", "<a b=\"&lt;\">ü</a>"], false),
];

/// Turns each exported document into a row of the first table's type.
const TYPED_COPY: &str = r#"
    CREATE TABLE typed (LIKE samples);
    CREATE FUNCTION type_it() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO typed SELECT * FROM jsonb_populate_record(NULL::typed, NEW.doc || jsonb_build_object(
            'bytea', decode(NEW.doc->>'bytea', 'base64')));
        RETURN NEW; END $$;
    CREATE TRIGGER type_it AFTER INSERT ON copy FOR EACH ROW EXECUTE FUNCTION type_it()"#;

#[tokio::test(flavor = "multi_thread")]
async fn each_type_returns_unchanged_and_a_refused_value_is_named() {
    let Some(postgres) = Postgres::start().await else { return };
    let mut samples = Vec::new();
    for name in postgres.sql(TYPES).await.into_iter().filter(|name| !INTERNAL.split(' ').any(|it| it == name)) {
        let found = VALUES.iter().find(|(names, ..)| names.split(' ').any(|it| it == name));
        let (_, values, is_strict) = found.unwrap_or_else(|| panic!("add values of the type {name}"));
        samples.push((name, *values, *is_strict));
    }
    let columns =
        String::from_iter(samples.iter().map(|(name, ..)| format!(r#", "{name}" "{name}", "{name}s" "{name}"[]"#)));
    postgres.sql(&format!("CREATE TABLE samples (id text PRIMARY KEY{columns})")).await;
    let node = node(None, &[]).await;
    let section = |route: &str| format!("postgres: {{url: '{}', {route}}}", postgres.url());
    let _export = Bridge::ready(&node, &section("export: [{collection: samples, table: copy}]")).await;
    postgres.sql(TYPED_COPY).await;
    let _import = Bridge::ready(&node, &section("import: [{table: samples, collection: samples, id: '{id}'}]")).await;

    let mut statements = Vec::new();
    for (name, values, _) in &samples {
        for (index, value) in values.iter().enumerate() {
            let value = format!(r#"'{}'::"{name}""#, value.replace('\'', "''"));
            // An array of vectors has two dimensions in JSON, and PostgreSQL does not read that back.
            let list = if name.ends_with("vector") && name != "tsvector" {
                "NULL".to_owned()
            } else {
                format!("ARRAY[{value}, NULL]")
            };
            statements.push(format!(
                r#"INSERT INTO samples (id, "{name}", "{name}s") VALUES ('{name} {index}', {value}, {list})"#
            ));
        }
    }
    let count = statements.len();
    // What a document cannot hold, or a table cannot take back.
    let deep = format!("{}{}", "[".repeat(200), "]".repeat(200));
    let mut refused = BTreeSet::new();
    for (id, column, value) in [("deep", "jsonb", &*deep), ("huge", "json", "1e400"), ("nul", "json", r#""\u0000""#)] {
        statements.push(format!("INSERT INTO samples (id, {column}) VALUES ('{id}', '{value}')"));
        refused.insert(id.to_owned());
    }
    postgres.sql(&statements.join(";")).await;
    let other = Bridge::ready(&node, &section("export: [{collection: wrong, table: wrong}]")).await;
    postgres.sql("CREATE TRIGGER type_it AFTER INSERT ON wrong FOR EACH ROW EXECUTE FUNCTION type_it()").await;
    for (name, ..) in samples.iter().filter(|(.., is_strict)| *is_strict) {
        node.put("wrong", name, &format!(r#"{{"id":"wrong","{name}":"?"}}"#)).await;
        refused.insert(name.clone());
    }
    let rejects = async || postgres.sql("SELECT id FROM peat_rejects ORDER BY id").await;
    wait_for_equal("the rejects", Vec::from_iter(refused), rejects).await;
    wait_for_equal("all others", [count.to_string()], async || postgres.sql("SELECT count(*) FROM typed").await).await;
    other.wait_until_ready().await;

    for (name, ..) in &samples {
        let text = |table: &str, column: &str| match name.as_str() {
            "json" => format!(r#"to_jsonb({table}."{column}")::text"#),
            _ => format!(r#"{table}."{column}"::text"#),
        };
        for column in [name.clone(), format!("{name}s")] {
            let [sent, returned] = ["samples", "typed"].map(|table| text(table, &column));
            let query = format!(
                "SELECT {sent}, {returned} FROM samples JOIN typed USING (id) WHERE {sent} IS DISTINCT FROM {returned}"
            );
            assert_eq!(postgres.sql(&query).await, [""; 0], "{column}");
        }
    }
}
