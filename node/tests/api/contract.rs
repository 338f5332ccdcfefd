//! Behaviour that existing clients rely on, over every protocol.

use crate::Api;
use crate::support::{Caller, JsonClient};
use peat_test_kit::node::OTHER_KEY;
use serde_json::{Value, json};
use std::os::unix::fs::{FileTypeExt as _, PermissionsExt as _};

#[tokio::test(flavor = "multi_thread")]
async fn status_has_node_id_and_endpoint_id() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let status = caller.ok("GetStatus", json!({})).await;
        assert_eq!(status["nodeId"], "aurora", "{transport}");
        assert_eq!(status["endpointAddr"], json!(api.node.id), "{transport}");
        assert_eq!((&status["phase"], &status["ready"]), (&json!("NODE_PHASE_SYNCING"), &json!(true)), "{transport}");
        let peers = caller.ok("ListPeers", json!({})).await;
        assert_eq!(peers, json!({}), "{transport}: no peers");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn document_round_trips_until_deleted() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        let at = |id: &str| json!({"collection": "papers", "docId": id});
        for json in [
            r#"{"hello":"world"}"#,
            r#"{"value":"plain"}"#,
            r#"{"inner":{"list":[1,2.5,null,{"a":true}],"value":"text"}}"#,
            r#"{"max":18446744073709551615,"min":-9223372036854775808,"one":1.0}"#,
            "{}",
        ] {
            let put = json!({"collection": "papers", "docId": "doc-1", "jsonData": json});
            caller.ok("PutDocument", put).await;
            assert_eq!(caller.ok("GetDocument", at("doc-1")).await, json!({"jsonData": json}), "{transport}");
        }
        let put = json!({"collection": "papers", "docId": "agent:a/b", "jsonData": r#"{ "b": [ 1 ], "a": 2 }"#});
        caller.ok("PutDocument", put).await;
        assert_eq!(caller.ok("GetDocument", at("agent:a/b")).await["jsonData"], r#"{"a":2,"b":[1]}"#, "{transport}");
        let list = caller.ok("ListDocuments", json!({"collection": "papers"})).await;
        assert_eq!(list, json!({"docIds": ["agent:a/b", "doc-1"]}), "{transport}");
        for id in ["doc-1", "agent:a/b", "never-there"] {
            caller.ok("DeleteDocument", at(id)).await;
            assert_eq!(caller.ok("GetDocument", at(id)).await, json!({}), "{transport}");
        }
        assert_eq!(caller.ok("ListDocuments", json!({"collection": "papers"})).await, json!({}), "{transport}");
    }
}

/// Numbers as written and as read.
const NUMBERS: [(&str, &str); 11] = [
    ("9223372036854775807", "9223372036854775807"),
    ("-9223372036854775808", "-9223372036854775808"),
    ("9223372036854775808", "9223372036854775808"),
    ("18446744073709551615", "18446744073709551615"),
    ("18446744073709551616", "18446744073709552000.0"),
    ("1.0", "1.0"),
    ("1", "1"),
    ("0.1", "0.1"),
    ("1e2", "100.0"),
    ("-0.0", "-0.0"),
    ("5e-324", "5e-324"),
];

#[tokio::test(flavor = "multi_thread")]
async fn numbers_keep_value_and_type_and_the_root_is_an_object() {
    for flags in [&[][..], &["--encryption-key", OTHER_KEY]] {
        let api = Api::start(flags).await;
        let mut http = JsonClient::tcp(&api).await;
        // `papers` merges by field, `tracks` by the last write.
        for collection in ["papers", "tracks"] {
            let at = json!({"collection": collection, "docId": "n"});
            let of = |json: &str| json!({"collection": collection, "docId": "n", "jsonData": json});
            for (written, read) in NUMBERS {
                // A put keeps the stored spelling of an equal number.
                assert_eq!(http.call("PutDocument", &of("{}")).await.0, 200);
                let put = http.call("PutDocument", &of(&format!("{{\"n\":{written}}}"))).await;
                assert_eq!(put, (200, json!({})), "{written} under {flags:?}");
                let stored = http.call("GetDocument", &at).await.1;
                assert_same_number(stored["jsonData"].as_str().unwrap(), read, &format!("{written} in {collection}"));
            }
            assert_eq!(http.call("PutDocument", &of(r#"{"a":1,"a":{"b":2}}"#)).await, (200, json!({})));
            let stored = (200, json!({"jsonData": r#"{"a":{"b":2}}"#}));
            assert_eq!(http.call("GetDocument", &at).await, stored, "the last of two equal keys is kept");
            for root in ["[1]", "7", "null", "true", r#""x""#] {
                let (status, answer) = http.call("PutDocument", &of(root)).await;
                assert_eq!((status, &answer["code"]), (400, &json!("invalid_argument")), "{root} under {flags:?}");
            }
            assert_eq!(http.call("GetDocument", &at).await, stored, "rejected writes change nothing");
        }
    }
}

/// Expects that `n` in the document `text` has the value of `read`, and is an integer if that is one.
fn assert_same_number(text: &str, read: &str, written: &str) {
    let number = text.strip_prefix("{\"n\":").and_then(|rest| rest.strip_suffix('}')).unwrap();
    let value = |text: &str| text.parse::<f64>().unwrap().to_bits();
    assert_eq!(value(number), value(read), "{written} became {text}");
    let is_integer = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit() || byte == b'-');
    assert_eq!(is_integer(number), is_integer(read), "{written} became {number}");
    if is_integer(read) {
        assert_eq!(number, read, "{written}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn sync_can_be_stopped_and_started() {
    let api = Api::start(&[]).await;
    for (transport, mut caller) in Caller::all(&api).await {
        caller.ok("StopSync", json!({})).await;
        let stats = caller.ok("GetSyncStats", json!({})).await;
        assert!(stats.get("syncActive").is_none() && stats.get("connectedPeers").is_none(), "{transport}: {stats}");
        assert_eq!(caller.ok("GetStatus", json!({})).await["phase"], "NODE_PHASE_READY", "{transport}");
        for _ in 0..2 {
            caller.ok("StartSync", json!({})).await;
            assert_eq!(caller.ok("GetSyncStats", json!({})).await["syncActive"], true, "{transport}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn typed_records_round_trip() {
    let api = Api::start(&[]).await;
    let node = json!({
        "id": "n", "nodeType": "ferry", "name": "Aurora", "status": "NODE_STATUS_READY", "latitude": 59.5,
        "longitude": -18.25, "altitudeM": 4.0, "readiness": 0.5, "capabilities": ["tow", "pump"], "unitId": "",
        "callsign": "AUR",
    });
    let cell = json!({
        "id": "c", "name": "north", "status": "CELL_STATUS_ACTIVE", "nodeCount": 4294967295_u32, "centerLatitude": 1.5,
        "centerLongitude": 2.5, "capabilities": ["tow"], "formationId": "f", "leaderId": "n",
    });
    let track = json!({
        "id": "t", "sourceNode": "n", "cellId": "c", "formationId": "f", "latitude": 0.125, "longitude": 1e-9,
        "altitudeM": 0.0, "cepM": 3.5, "headingDeg": 90.0, "speedMps": 7.25, "classification": "vehicle",
        "confidence": 0.75, "category": "TRACK_CATEGORY_VEHICLE",
    });
    let command = json!({
        "id": "k", "targetId": "n", "commandType": "return", "status": "COMMAND_STATUS_PENDING",
        "createdAt": "1700000000", "expiresAt": "9223372036854775807", "payloadJson": "{\"a\":1}",
    });
    for (transport, mut caller) in Caller::all(&api).await {
        for (put, field, get, list, message) in [
            ("PutNode", "node", "GetNodes", "nodes", &node),
            ("PutCell", "cell", "GetCells", "cells", &cell),
            ("PutTrack", "track", "GetTracks", "tracks", &track),
            ("PutCommand", "command", "GetCommands", "commands", &command),
        ] {
            caller.ok(put, json!({field: message})).await;
            assert_eq!(caller.ok(get, json!({})).await, json!({list: [message]}), "{transport}");
        }
    }
    let stored = api.call("GetDocument", &json!({"collection": "commands", "docId": "k"})).await;
    assert_eq!(
        stored.1["jsonData"],
        r#"{"command_type":"return","created_at":1700000000,"expires_at":9223372036854775807,"id":"k","payload_json":"{\"a\":1}","status":1,"target_id":"n"}"#
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn nodes_and_platforms_are_interchangeable() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let ok = |(status, body): (u16, Value)| {
        assert_eq!(status, 200, "{body}");
        body
    };
    let platform = json!({"platform": {"id": "p", "platform_type": "ferry", "status": "PLATFORM_STATUS_BUSY"}});
    ok(http.call("PutPlatform", &platform).await);
    ok(http.call("PutNode", &json!({"node": {"id": "n", "nodeType": "tug", "status": 3}})).await);
    ok(http.call("PutNode", &json!({"node": {"id": "both", "nodeType": "of nodes"}})).await);
    ok(http.call("PutPlatform", &json!({"platform": {"id": "both", "platformType": "of platforms"}})).await);
    let nodes = ok(http.call("GetNodes", &json!({})).await);
    assert_eq!(
        nodes,
        json!({"nodes": [
            {"id": "both", "nodeType": "of nodes"},
            {"id": "n", "nodeType": "tug", "status": "NODE_STATUS_DEGRADED"},
            {"id": "p", "nodeType": "ferry", "status": "NODE_STATUS_BUSY"},
        ]})
    );
    let platforms = ok(http.call("GetPlatforms", &json!({})).await);
    assert_eq!(
        platforms,
        json!({"platforms": [
            {"id": "both", "platformType": "of platforms"},
            {"id": "n", "platformType": "tug", "status": "PLATFORM_STATUS_DEGRADED"},
            {"id": "p", "platformType": "ferry", "status": "PLATFORM_STATUS_BUSY"},
        ]})
    );
    for (collection, ids) in [("nodes", json!(["both", "n"])), ("platforms", json!(["both", "p"]))] {
        let list = ok(http.call("ListDocuments", &json!({"collection": collection})).await);
        assert_eq!(list, json!({"docIds": ids}), "ListDocuments has the documents of {collection} only");
    }
    for (name, count) in [("platformCount", 1), ("platform_count", 2), ("nodeCount", 3), ("node_count", 4)] {
        ok(http.call("PutCell", &json!({"cell": {"id": "c", name: count}})).await);
        assert_eq!(ok(http.call("GetCells", &json!({})).await)["cells"][0]["nodeCount"], count, "{name}");
    }
    for name in ["sourcePlatform", "source_platform", "sourceNode", "source_node"] {
        ok(http.call("PutTrack", &json!({"track": {"id": "t", name: name}})).await);
        assert_eq!(ok(http.call("GetTracks", &json!({})).await)["tracks"][0]["sourceNode"], name);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn document_in_nodes_is_listed_as_a_node() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    let heartbeat =
        json!({"collection": "nodes", "docId": "h", "jsonData": "{\"node_type\":\"agent\",\"last_seen\":5}"});
    http.call("PutDocument", &heartbeat).await;
    let nodes = http.call("GetNodes", &json!({})).await.1;
    assert_eq!(nodes, json!({"nodes": [{"id": "h", "nodeType": "agent"}]}));
}

#[tokio::test(flavor = "multi_thread")]
async fn unix_socket_has_its_mode_and_is_removed_at_exit() {
    let mut api = Api::start(&["--socket-mode", "0640"]).await;
    let file = std::fs::metadata(api.socket()).unwrap();
    assert!(file.file_type().is_socket());
    assert_eq!(file.permissions().mode() & 0o777, 0o640);
    api.node.shut_down().await;
    assert!(!api.socket().exists());
}

#[tokio::test(flavor = "multi_thread")]
async fn health_and_reflection_are_served() {
    let api = Api::start(&[]).await;
    let mut http = JsonClient::tcp(&api).await;
    for (service, expected) in
        [("", 200), ("peat.sidecar.v1.PeatSidecar", 200), ("peat.node.v1.Node", 200), ("no.such.Service", 404)]
    {
        let body = json!({"service": service}).to_string();
        let (status, answer) = http.json("/grpc.health.v1.Health/Check", &[], body.as_bytes()).await;
        assert_eq!(status, expected, "{answer}");
        if expected == 200 {
            assert_eq!(answer, json!({"status": "SERVING"}));
        }
    }
    let path = "/grpc.reflection.v1.ServerReflection/ServerReflectionInfo";
    let (_, services) = http.open_stream(path, &json!({"listServices": ""})).await.next().await.unwrap();
    for service in ["peat.sidecar.v1.PeatSidecar", "peat.node.v1.Node", "grpc.health.v1.Health"] {
        assert!(services.to_string().contains(service), "{services}");
        let file = json!({"fileContainingSymbol": service});
        let mut http = JsonClient::tcp(&api).await;
        let (_, found) = http.open_stream(path, &file).await.next().await.unwrap();
        assert!(found["fileDescriptorResponse"].is_object(), "{found}");
    }
}
