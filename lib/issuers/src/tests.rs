use super::*;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ring::signature::{Ed25519KeyPair, KeyPair as _};
use serde_json::{Map, Value, json};

fn key(seed: u8) -> Ed25519KeyPair {
    Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
}

/// `harbour` has the key 1, `pilot` the key 2.
fn issuers() -> Issuers {
    let (harbour, pilot) = (hex::encode(key(1).public_key()), BASE64.encode(key(2).public_key()));
    Issuers::parse(&format!("# hubs\n\n harbour {harbour} # all\r\npilot\t{pilot}  workload.apply, node.drain\n"))
        .unwrap()
}

fn command(payload: &str) -> Value {
    json!({
        "target_id": "aurora", "command_type": "workload.stop", "payload_json": payload,
        "created_at": 1_800_000_000, "expires_at": 1_800_003_600,
    })
}

fn signed(collection: &str, id: &str, document: &Value, issuer: &str, seed: u8) -> Map<String, Value> {
    let command = CommandFields::read(collection, id, document.as_object().unwrap()).unwrap();
    command.sign(issuer, |text| Ok::<_, ()>(key(seed).sign(text).as_ref().to_vec())).unwrap()
}

#[test]
fn invalid_lines_are_named_without_their_content() {
    let key = BASE64.encode([7; 32]);
    for text in ["\nharbour", "\nharbour AAAA", &format!("a {key}\na {key}"), &format!("\n# hubs\ra {key}")] {
        let error = Issuers::parse(text).unwrap_err();
        assert!(error.starts_with("has a line 2 ") && !error.contains("AAAA"), "{error}");
    }
}

#[test]
fn signed_text_is_the_same_on_every_machine() {
    let text = |collection, id, document: Value| {
        CommandFields::read(collection, id, document.as_object().unwrap()).unwrap().signed_text()
    };
    let stop = command(r#"{"workload_id":"wéb", "sig":"x", "generation":7, "a":{"c":1,"b":"\n\u001f"}}"#);
    let expected = r#"["peat-agent order 1","commands","one","aurora","workload.stop",1800000000,1800003600,{"a":{"b":"\n\u001f","c":1},"generation":7,"workload_id":"wéb"}]"#;
    assert_eq!(text("commands", "one", stop), expected);
    let expected = r#"["peat-agent order 1","desired","aurora:web","aurora","workload.delete",0,0,{"deleted":true}]"#;
    assert_eq!(text("desired", "aurora:web", json!({ "deleted": true })), expected);
    assert_eq!(text("desired", "aurora:web", json!({ "payload_json": r#"{"deleted":true}"# })), expected);
}

#[test]
fn only_the_status_of_a_signed_command_can_change() {
    let original = signed("commands", "one", &command(r#"{"name":"web","text":"\\\":\u003a\\"}"#), "harbour", 1);
    let payload = original["payload_json"].as_str().unwrap();
    let check = |name: &str, value: Value| {
        let mut changed = original.clone();
        changed.insert(name.to_owned(), value);
        issuers().check("commands", "one", &changed)
    };
    assert_eq!(check("status", json!(3)), Ok(()));
    let wrong = Refusal::Signature("harbour".to_owned());
    assert_eq!(issuers().check("commands", "two", &original), Err(wrong.clone()));
    for (name, value, refusal) in [
        ("target_id", json!("*"), wrong.clone()),
        ("command_type", json!("workload.delete"), wrong.clone()),
        ("created_at", json!(1), wrong.clone()),
        ("expires_at", json!(0), wrong.clone()),
        ("payload_json", json!(payload.replace("web", "db")), wrong),
        ("payload_json", json!(payload.replace('{', r#"{"name":"db","#)), FormatError::Payload.into()),
        ("payload_json", json!(""), Refusal::Unsigned),
        ("id", json!("two"), FormatError::Field("id".to_owned()).into()),
        ("Target_ID", json!("*"), FormatError::Field("Target_ID".to_owned()).into()),
    ] {
        assert_eq!(check(name, value), Err(refusal), "{name}");
    }
}

#[test]
fn issuers_need_their_key_and_the_type() {
    for (issuer, seed, is_deleted, expected) in [
        ("harbour", 1, true, Ok(())),
        ("pilot", 2, false, Ok(())),
        ("pilot", 2, true, Err(Refusal::Type("pilot".to_owned(), "workload.delete".to_owned()))),
        ("harbour", 2, false, Err(Refusal::Signature("harbour".to_owned()))),
        ("ferry", 1, false, Err(Refusal::Unknown("ferry".to_owned()))),
    ] {
        let document = signed("desired", "aurora:web", &json!({ "deleted": is_deleted }), issuer, seed);
        assert_eq!(issuers().check("desired", "aurora:web", &document), expected);
    }
}
