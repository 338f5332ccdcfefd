//! `--command-issuers-file`: applications get only commands that an issuer has signed, whatever path they took.

use crate::Api;
use crate::support::JsonClient;
use crate::support::mesh::{SHARED, connect, wait_for_ids};
use peat_test_kit::node::{wait_for, wait_until};
use serde_json::{Value, json};
use tempfile::NamedTempFile;

/// A hub that may order `reboot`, and a site with the same file, connected through a carrier that has none.
async fn fleet() -> (NamedTempFile, [Api; 3]) {
    let file = NamedTempFile::new().unwrap();
    std::fs::write(&file, "# nobody\n").unwrap();
    let flags = [&SHARED[..], &["--command-issuers-file", file.path().to_str().unwrap()]].concat();
    let hub = Api::start(&flags).await;
    std::fs::write(&file, format!("harbour {} reboot\n", hub.node.id)).unwrap();
    let (carrier, site) = tokio::join!(Api::start(&SHARED), Api::start(&flags));
    connect(&hub, &carrier).await;
    connect(&site, &carrier).await;
    wait_until("the new file", async || hub.node.log().contains("issuers has changed")).await;
    (file, [hub, carrier, site])
}

async fn put_command(api: &Api, id: &str, command_type: &str, payload: &str) -> (u16, Value) {
    let command = json!({"id": id, "targetId": "aurora", "commandType": command_type, "payloadJson": payload});
    api.call("PutCommand", &json!({ "command": command })).await
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_of_others_are_withheld_from_every_kind_of_read() {
    let (file, [hub, carrier, site]) = fleet().await;
    let mut http = JsonClient::tcp(&site).await;
    let mut events = http.subscribe(&json!({"collections": ["commands"]})).await;
    let unsigned = json!({"collection": "commands", "docId": "other", "putJson": r#"{"command_type":"reboot"}"#});
    let (_, written) = carrier.call("Write", &json!({"edits": [unsigned], "concern": {"peers": 2}})).await;
    assert_eq!(written["results"][0]["concernMet"], true, "{written}");
    assert_eq!(put_command(&hub, "signed", "reboot", r#"{"delay":5}"#).await.0, 200);

    assert_eq!(events.next().await.unwrap().1["docId"], "signed");
    assert_eq!(site.node.list("commands").await, ["signed"]);
    assert_eq!(site.node.get("commands", "other").await, None);
    let query = json!({"exists": {"field": "command_type"}});
    for (method, request) in [
        ("GetCommands", json!({})),
        ("List", json!({"collection": "commands"})),
        ("List", json!({"collection": "commands", "query": query, "orderBy": "command_type"})),
    ] {
        let answer = site.call(method, &request).await.1.to_string();
        assert!(answer.contains("\"signed\"") && !answer.contains("\"other\""), "{method}: {answer}");
    }
    assert!(site.node.log().contains("withheld a command"));

    std::fs::write(&file, "# nobody any more\n").unwrap();
    wait_for_ids(&site.node, "commands", &[]).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn only_issuers_write_commands_and_agents_report_their_status() {
    let (_file, [hub, _carrier, site]) = fleet().await;
    for (api, command_type, payload, status, words) in [
        (&site, "reboot", "", 403, "issuer: missing"),
        (&hub, "wipe", "", 403, "may not order wipe"),
        (&hub, "reboot", "[]", 400, "must be a JSON object"),
        (&hub, "reboot", r#"{"n":123456789012345678901234567890}"#, 400, "payload_json: "),
    ] {
        let answer = put_command(api, "refused", command_type, payload).await;
        assert!(answer.0 == status && answer.1["message"].as_str().unwrap().contains(words), "{answer:?}");
    }
    assert_eq!(put_command(&hub, "one", "reboot", "").await.0, 200);
    wait_for_ids(&site.node, "commands", &["one"]).await;

    let mut command = site.call("GetCommands", &json!({})).await.1["commands"][0].clone();
    command["status"] = "COMMAND_STATUS_EXECUTING".into();
    assert_eq!(site.call("PutCommand", &json!({ "command": command })).await.0, 200);
    let edits = [r#"{"target_id":"*"}"#, r#"{"status":3}"#]
        .map(|patch| json!({"collection": "commands", "docId": "one", "mergeJson": patch}));
    let (_, written) = site.call("Write", &json!({ "edits": edits })).await;
    assert!(written["results"][0]["error"].to_string().contains("put the whole document"), "{written}");
    let element = json!({"path": "/steps", "keyJson": "1", "remove": {}});
    let edit = json!({"collection": "commands", "docId": "one", "element": element});
    let (_, written) = site.call("Write", &json!({"edits": [edit]})).await;
    assert_eq!(written["results"][0]["error"]["code"], "PERMISSION_DENIED", "{written}");
    let is_done = |json: &String| json.contains(r#""status":3"#);
    wait_for("the status at the hub", || async { hub.node.get("commands", "one").await.filter(is_done) }).await;
}
