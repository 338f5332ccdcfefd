use super::*;

const NOW: u64 = 1_800_000_000;

/// Answers in proto3 JSON, as the agent sends them.
const STRINGS: &[u8] = include_bytes!("strings.json");
/// The same answers with numbers, zeros and `snake_case`.
const NUMBERS: &[u8] = include_bytes!("numbers.json");
/// The same answers in a mix of both.
const MIXED: &[u8] = include_bytes!("mixed.json");

fn mapper() -> DocumentMapper {
    DocumentMapper::new("aurora", StatusCollection::Platforms, MAX_DOCUMENT).unwrap()
}

/// The documents as JSON, by `<collection>/<id>`.
fn to_json(desired: &DesiredDocuments) -> BTreeMap<String, Value> {
    let documents = desired.documents.iter();
    documents.map(|(key, document)| (format!("{key:?}"), document.to_map().into())).collect()
}

/// The documents that follow from a fixture: status, deployed and pulled packages.
fn map_fixture(fixture: &[u8]) -> [BTreeMap<String, Value>; 3] {
    let fixture: Value = serde_json::from_slice(fixture).unwrap();
    let body = |name: &str| fixture[name].to_string().into_bytes();
    let mapper = mapper();
    let mapped = [
        mapper.map_status(&body("status"), NOW),
        mapper.map_deployed(&body("packages"), NOW),
        mapper.map_pulled(&body("pulled"), NOW),
    ];
    mapped.map(|desired| {
        let desired = desired.unwrap();
        assert_eq!(desired.flaws, []);
        to_json(&desired)
    })
}

fn packages(packages: &Value) -> (Vec<Value>, Vec<Flaw>) {
    let desired = mapper().map_deployed(json!({"packages": packages}).to_string().as_bytes(), NOW).unwrap();
    (to_json(&desired).into_values().collect(), desired.flaws)
}

fn tags(tags: &Value) -> (Vec<Value>, Vec<Flaw>) {
    let body = json!({"registries": [{"host": "here", "packages": [{"packageName": "init", "tags": tags}]}]});
    let desired = mapper().map_pulled(body.to_string().as_bytes(), NOW).unwrap();
    (to_json(&desired).into_values().collect(), desired.flaws)
}

#[test]
fn all_encodings_give_the_same_documents() {
    let [status, deployments, pulled] = map_fixture(STRINGS);
    assert_eq!(map_fixture(NUMBERS), [status.clone(), deployments.clone(), pulled.clone()]);
    assert_eq!(map_fixture(MIXED), [status.clone(), deployments.clone(), pulled.clone()]);
    let platform = json!({
        "agent_id": "aurora", "platform_type": "uds-remote-agent", "version": "0.9.1", "architecture": "amd64",
        "classification": null, "k8s_version": "v1.31.2+k3s1", "k8s_node_status": "READY", "zarf_version": "v0.49.1",
        "run_mode": "systemd", "reachable": true, "last_seen": NOW,
    });
    assert_eq!(status, BTreeMap::from([("platforms/aurora".to_owned(), platform)]));
    let deployed = json!({
        "agent_id": "aurora", "package": "podinfo", "version": "6.4.0", "status": 2,
        "status_name": "DEPLOY_PACKAGE_STATUS_DEPLOYED", "flavor": "upstream", "namespace_override": null,
        "annotations": {"dev.uds.title": "Podinfo"}, "last_seen": NOW,
    });
    assert_eq!(deployments["deployments/aurora:podinfo"], deployed);
    assert_eq!(deployments["deployments/aurora:fresh"]["status"], 0, "an omitted status is zero");
    let large = json!({
        "agent_id": "aurora", "registry": "registry.example", "package": "core", "reference": "core:1.2.3",
        "arch": "arm64", "version": "1.2.3", "total_bytes": 123_456_789_012_345_678_i64, "pull_status": 3,
        "pull_status_name": "PULL_STATUS_PULLED", "last_seen": NOW,
    });
    assert_eq!(pulled["packages/aurora:core:1.2.3-arm64"], large);
    let ids: Vec<_> = pulled.keys().map(String::as_str).collect();
    assert_eq!(
        ids,
        [
            "packages/aurora:core:1.2.3-amd64",
            "packages/aurora:core:1.2.3-arm64",
            "packages/aurora:init:v0.49.1-unknown"
        ]
    );
}

#[test]
fn status_document_can_be_in_collection_nodes() {
    let mapper = DocumentMapper::new("aurora", StatusCollection::Nodes, MAX_DOCUMENT).unwrap();
    let desired = to_json(&mapper.map_status(b"{}", NOW).unwrap());
    assert_eq!(desired["nodes/aurora"]["node_type"], AGENT);
    assert_eq!(desired["nodes/aurora"]["version"], Value::Null);
    assert!(desired["nodes/aurora"].get("platform_type").is_none());
}

#[test]
fn enum_names_and_numbers_convert_both_ways() {
    for (names, last) in [(&PACKAGE_STATUS, "DEPLOY_PACKAGE_STATUS_REMOVE_ERROR"), (&PULL_STATUS, "PULL_STATUS_ERROR")]
    {
        let all: Vec<_> = (0..).map_while(|number| names.name(number)).collect();
        assert_eq!(all.last().map(String::as_str), Some(last));
        assert!((0..).zip(&all).all(|(number, name)| names.number(name) == Some(number)));
    }
}

#[test]
fn unknown_status_keeps_the_sent_value_and_is_a_flaw() {
    for (sent, number, name) in [
        (json!("DEPLOY_PACKAGE_STATUS_PAUSED"), 0, json!("DEPLOY_PACKAGE_STATUS_PAUSED")),
        (json!("deployed"), 0, json!("deployed")),
        (json!(77), 77, Value::Null),
        (json!(-1), -1, Value::Null),
        (json!([2]), 0, Value::Null),
    ] {
        let (documents, flaws) = packages(&json!([{"name": "a", "status": sent}]));
        assert_eq!((&documents[0]["status"], &documents[0]["status_name"]), (&json!(number), &name), "{sent}");
        assert_eq!(flaws, [Flaw::Status], "{sent}");
    }
}

#[test]
fn invalid_size_is_null_and_a_flaw() {
    for (sent, size) in [
        (json!("9223372036854775807"), json!(i64::MAX)),
        (json!(i64::MAX), json!(i64::MAX)),
        (Value::Null, json!(0)),
        (json!("18446744073709551615"), Value::Null),
        (json!(u64::MAX), Value::Null),
        (json!(-1), Value::Null),
        (json!("many"), Value::Null),
        (json!(1.5), Value::Null),
    ] {
        let (documents, flaws) = tags(&json!([{"reference": "a", "totalBytes": sent}]));
        assert_eq!(documents[0]["total_bytes"], size, "{sent}");
        assert_eq!(flaws.is_empty(), !size.is_null(), "{sent}: {flaws:?}");
    }
}

#[test]
fn entry_without_name_is_skipped_and_last_duplicate_wins() {
    let (documents, flaws) = packages(&json!([
        {"version": "1"}, {"name": ""}, {"name": 7}, {"name": "n".repeat(1024)}, {"name": "a\u{0}b"},
        {"name": "a", "version": "1"}, {"name": "a", "version": "2"},
    ]));
    assert_eq!((documents.len(), &documents[0]["version"]), (1, &json!("2")));
    assert_eq!(flaws, [&[Flaw::Name; 5][..], &[Flaw::Duplicate]].concat());
    let (documents, flaws) = tags(&json!([{"arch": "amd64"}, {"reference": "a"}, {"reference": "a", "arch": "amd64"}]));
    assert_eq!((documents.len(), flaws), (2, vec![Flaw::Name]));
}

#[test]
fn package_that_is_deployed_in_several_namespaces_has_a_document_for_each() {
    let ids = |packages: Value| {
        let desired = mapper().map_deployed(json!({"packages": packages}).to_string().as_bytes(), NOW).unwrap();
        assert_eq!(desired.flaws, []);
        desired.documents.into_keys().map(|key| key.doc_id().to_owned()).collect::<Vec<_>>()
    };
    let (plain, east) = (json!({"name": "a"}), json!({"name": "a", "namespaceOverride": "east"}));
    let west = json!({"name": "a", "namespaceOverride": "west"});
    assert_eq!(ids(json!([east])), ["aurora:a"]);
    assert_eq!(ids(json!([plain, east])), ["aurora:a", "aurora:a:east"]);
    assert_eq!(ids(json!([east, west])), ["aurora:a:east", "aurora:a:west"]);
}

#[test]
fn large_annotations_are_omitted_and_large_documents_skipped() {
    let long = "x".repeat(5 << 20);
    for invalid in [json!({"note": long}), json!({long.as_str(): "x"}), json!({"n".repeat(501): "x"}), json!(["x"])] {
        let (documents, flaws) = packages(&json!([{"name": "a", "annotations": invalid}]));
        assert_eq!((&documents[0]["annotations"], &documents[0]["annotations_dropped"]), (&json!({}), &json!(true)));
        assert_eq!(flaws, [Flaw::Annotations]);
    }
    let (documents, flaws) = packages(&json!([{"name": "a", "version": long}, {"name": "b"}]));
    assert_eq!((documents.len(), flaws), (1, vec![Flaw::TooLarge]));
    let (documents, flaws) = packages(&json!([{"name": "a", "annotations": {"a": "", "b": 7, "c": "d"}}]));
    assert_eq!((&documents[0]["annotations"], flaws), (&json!({"a": "", "c": "d"}), vec![]));
    assert!(documents[0].get("annotations_dropped").is_none());
}

#[test]
fn node_id_with_colon_is_refused() {
    assert!(DocumentMapper::new("a:b", StatusCollection::Platforms, MAX_DOCUMENT).is_err());
    assert_eq!(mapper().id_prefix(), "aurora:");
}
