//! Changes a healthy cluster, and looks at its view as the page gets it.

use kube::CustomResourceExt;
use peat_crds::{PeatDelivery, PeatMesh, PeatPeer};
use serde_json::{Value, json};

use super::picture::MAX_SINGLE;
use super::text::MAX_CHARACTERS;
use super::*;
use crate::findings::tests::{NOW, healthy, parse, set};

const SECRET: &str = "hunter2";

fn condition(kind: &str, status: &str, reason: &str) -> Value {
    json!({"type": kind, "status": status, "reason": reason, "message": "", "lastTransitionTime": NOW})
}

/// A site that is connected, and has the delivery `web`.
fn site(name: &str) -> Value {
    json!({
        "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatPeer", "metadata": {"name": name, "namespace": "harbour"},
        "spec": {"type": "Site", "meshRef": {"namespace": "harbour", "name": "coast"}, "site": {}},
        "status": {
            "conditions": [condition("Ready", "True", "Certified"), condition("Connected", "True", "Connected")],
            "site": {"key": "", "certificateNotAfter": "2027-01-01T00:00:00Z"},
            "connection": {"gateway": "store", "lastSeen": NOW, "roundTripMilliseconds": 1, "backlog": 0},
            "health": {"version": "1", "disk": "Normal", "memory": "Normal", "damaged": false},
            "deliveries": [{"name": "web", "state": "Ready"}],
        },
    })
}

fn changed(mut object: Value, changes: &[(&str, Value)]) -> Value {
    for (pointer, value) in changes {
        set(&mut object, pointer, value.clone());
    }
    object
}

fn offline() -> (&'static str, Value) {
    ("/status/conditions/1", condition("Connected", "False", "Disconnected"))
}

fn with_sites(sites: impl IntoIterator<Item = Value>) -> Value {
    let mut cluster = healthy();
    for site in sites {
        set(&mut cluster, "/peers/-", site);
    }
    cluster
}

fn view_of(objects: Objects) -> Value {
    json!(View::new(objects, &Source::default(), NOW.parse().unwrap()))
}

fn view(cluster: &Value) -> Value {
    view_of(parse(cluster))
}

fn badge(tone: &str, text: &str) -> Value {
    json!({"tone": tone, "text": text})
}

fn column(list: &Value, field: &str) -> Vec<Value> {
    list.as_array().unwrap().iter().map(|item| item[field].clone()).collect()
}

#[test]
fn healthy_fleet_is_green() {
    let view = view(&with_sites([site("aurora")]));
    assert_eq!(column(&view["totals"], "tone"), ["good"; 3], "{view}");
    assert_eq!(view["doubts"], json!([]));
    let mesh = &view["meshes"][0];
    assert_eq!(mesh["pods"][0]["state"], badge("good", "Joined"));
    assert_eq!(mesh["sites"][0]["state"], badge("good", "Connected"));
    assert_eq!(mesh["sites"][0]["deliveries"][0]["state"], badge("good", "Ready"));
}

#[test]
fn absent_site_is_grey_whatever_it_has_reported() {
    for changes in [
        vec![offline()],
        vec![offline(), ("/status/health/damaged", json!(true))],
        vec![offline(), ("/status/connection", Value::Null)],
        vec![offline(), ("/status/conditions/0", condition("Ready", "False", "Revoked"))],
        vec![("/status/connection", Value::Null)],
        vec![("/status", Value::Null)],
    ] {
        let view = view(&with_sites([changed(site("aurora"), &changes)]));
        let mesh = &view["meshes"][0];
        assert_eq!(mesh["sites"][0]["state"]["tone"], "absent", "{changes:?}");
        assert!(!json!([mesh["sites"], mesh["picture"]["sites"]]).to_string().contains("good"), "{mesh}");
        assert_eq!(view["totals"][1], badge("absent", "0 of 1 sites connected"));
    }
}

#[test]
fn connection_turns_grey_when_the_operator_should_have_ended_it() {
    for (last_seen, tone, state) in
        [("2026-01-01T00:34:59Z", "good", "Connected"), ("2026-01-01T00:34:58Z", "absent", "Unconfirmed")]
    {
        let view = view(&with_sites([changed(site("aurora"), &[("/status/connection/lastSeen", json!(last_seen))])]));
        assert_eq!(view["meshes"][0]["sites"][0]["state"], badge(tone, state));
        assert_eq!(view["totals"][0]["text"] == "nothing wrong", tone == "good");
        assert_eq!(view["doubts"] == json!([]), tone == "good");
        assert_eq!(view["remarks"] == json!([]), tone == "good", "check must not say that nothing is wrong");
    }
}

#[test]
fn site_with_a_failed_delivery_needs_attention() {
    for state in ["Failed", "NoSpace", "Blocked"] {
        let view = view(&with_sites([changed(site("aurora"), &[("/status/deliveries/0/state", json!(state))])]));
        assert_eq!(view["totals"][0], badge("busy", "no finding, but a release fails"));
        assert_eq!(view["totals"][2], badge("bad", "1 site needs attention"));
        assert_eq!(view["meshes"][0]["picture"]["sites"][0]["state"], badge("busy", "Connected"));
        assert_eq!(view["meshes"][0]["sites"][0]["problem"]["text"], format!("delivery web: {state}"));
    }
}

#[test]
fn namespace_without_a_mesh_is_not_green() {
    let cluster = changed(healthy(), &[("/pods", json!([])), ("/peers", json!([]))]);
    let view = view_of(Objects { scope: Some("default".to_owned()), ..parse(&cluster) });
    assert_eq!(view["totals"], json!([badge("absent", "no finding, and no mesh")]));
}

#[test]
fn release_with_refused_images_is_not_green() {
    let view = view(&with_sites([changed(site("aurora"), &[("/status/deliveries/0/refusedImages", json!(["db:1"]))])]));
    let delivery = &view["meshes"][0]["sites"][0]["deliveries"][0];
    assert_eq!(delivery["state"], badge("busy", "Ready"));
    assert_eq!(delivery["message"], "its registry has refused db:1");
}

#[test]
fn sites_come_worst_first() {
    let seen = |time: &str| ("/status/connection/lastSeen", json!(time));
    let worst_first = [
        ("full", vec![("/status/health/disk", json!("Full"))]),
        ("silent", vec![offline(), seen("2025-12-01T00:00:00Z")]),
        ("failed", vec![("/status/deliveries/0/state", json!("Failed"))]),
        ("nearly-full", vec![("/status/health/disk", json!("NearlyFull"))]),
        ("long-away", vec![offline(), seen("2026-01-01T00:00:00Z")]),
        ("away", vec![offline()]),
        ("behind", vec![("/status/connection/backlog", json!(48_000))]),
        ("fetching", vec![("/status/deliveries/0/state", json!("Fetching"))]),
        ("fine", vec![]),
    ];
    let view = view(&with_sites(worst_first.iter().rev().map(|(name, changes)| changed(site(name), changes))));
    assert_eq!(column(&view["meshes"][0]["sites"], "name"), worst_first.map(|(name, _)| name));
    assert_eq!(view["totals"][2], badge("bad", "4 sites need attention"));
}

#[test]
fn sites_and_pods_are_grouped_above_the_limit() {
    for (count, boxes) in [(MAX_SINGLE, MAX_SINGLE), (MAX_SINGLE + 1, 2), (10 * MAX_SINGLE, 2)] {
        let others = (1..count).map(|index| site(&format!("ship-{index}")));
        let mut cluster = with_sites(others.chain([changed(site("aurora"), &[offline()])]));
        for index in 1..count {
            let pod = changed(cluster["pods"][0].clone(), &[("/metadata/uid", json!(index.to_string()))]);
            set(&mut cluster, "/pods/-", pod);
        }
        let picture = &view(&cluster)["meshes"][0]["picture"];
        for (kind, noun, single) in [("sites", "sites", "aurora"), ("pods", "pods", "ferry")] {
            let labels = column(&picture[kind], "label");
            assert_eq!(labels.len(), boxes, "{count} {kind}");
            assert!(labels.contains(&json!(single)), "a group of one keeps its name");
            assert_eq!(labels.contains(&json!(format!("{} {noun}", count - 1))), count > MAX_SINGLE);
        }
    }
}

#[test]
fn pod_is_green_only_while_it_runs_and_has_a_link() {
    for (pointer, value, tone, state) in [
        ("/peers/0/status/conditions", json!([condition("Linked", "False", "NoConnection")]), "bad", "NoConnection"),
        ("/peers/0/status/conditions", json!([condition("Synced", "False", "InitialSync")]), "busy", "InitialSync"),
        ("/peers/0/status/conditions", json!([condition("WritesAccepted", "False", "Refused")]), "busy", "Joined"),
        ("/peers/0/status", Value::Null, "bad", "PeerNotRegistered"),
        ("/pods/0/status/initContainerStatuses/0/ready", json!(false), "busy", "NotReady"),
        ("/pods/0/status/conditions", json!([{"type": "Ready", "status": "False"}]), "busy", "NotReady"),
    ] {
        let view = view(&changed(healthy(), &[(pointer, value)]));
        assert_eq!(view["meshes"][0]["picture"]["pods"][0]["state"], badge(tone, state), "{pointer}");
    }
}

#[test]
fn site_of_a_missing_mesh_is_still_shown() {
    let view = view(&with_sites([changed(site("aurora"), &[("/spec/meshRef/name", json!("bygone"))])]));
    assert_eq!(view["meshes"][0]["state"], badge("bad", "NoMesh"));
    assert_eq!(column(&view["meshes"][0]["sites"], "name"), ["aurora"]);
}

#[test]
fn forbidden_list_is_never_a_green_verdict() {
    for field in healthy().as_object().unwrap().keys() {
        let mut objects = parse(&changed(healthy(), &[(&format!("/{field}"), json!([]))]));
        objects.unreadable.insert(field.clone().leak());
        let is_in_scope = !objects.unreadable_in_scope().is_empty();
        let view = view_of(objects);
        assert_ne!(view["totals"][0]["tone"], "good", "{field}");
        assert_eq!(view["doubts"] != json!([]), is_in_scope, "{field}");
        assert!(view["remarks"].to_string().contains(&field.replace('_', " ")), "{field}");
    }
}

#[test]
fn states_are_doubtful_only_without_any_ready_operator() {
    for (ready, is_doubtful) in [(0, true), (1, false)] {
        let changes = [("/operators/0/spec/replicas", json!(2)), ("/operators/0/status/readyReplicas", json!(ready))];
        assert_eq!(view(&changed(healthy(), &changes))["doubts"] != json!([]), is_doubtful);
    }
}

#[test]
fn name_from_a_hub_stays_one_word_of_its_command() {
    let deliveries = json!([{"name": "it's $(web)", "state": "Held"}, {"name": "db", "state": "Ready"}]);
    let changes =
        [("/meshes/0/spec/join", json!({"invitationSecretName": "hub"})), ("/meshes/0/status/deliveries", deliveries)];
    let hub = &view(&changed(healthy(), &changes))["meshes"][0]["hub"];
    let approval = r"kubectl peat updates approve 'it'\''s $(web)' --mesh harbour/coast";
    assert_eq!(column(&hub["deliveries"], "approval"), [json!(approval), Value::Null]);
    assert_eq!(hub["link"], badge("absent", "Unknown"));
}

#[test]
fn texts_are_cut_above_the_limit_and_lose_the_secrets_of_urls() {
    let longest = "x".repeat(MAX_CHARACTERS);
    assert_eq!(Text::new(&longest).as_str(), longest);
    assert_eq!(Text::new(&format!("{longest}x")).as_str(), format!("{longest}…"));
    for (text, shown) in [
        ("at https://relay.example/a now", "at https://relay.example/a now"),
        ("at https://a:hunter2@relay.example now", "at https://(removed)@relay.example now"),
        ("https://relay.example/?token=hunter2 now", "https://relay.example/?(removed) now"),
        ("http://a:hun?ter2@proxy", "http://(removed)?(removed)"),
    ] {
        assert_eq!(Text::new(text).as_str(), shown);
    }
    assert_eq!([999, 1_000, 1_002_003].map(number), ["999", "1,000", "1,002,003"]);
}

/// A value with every field of `schema`. Adds the pointers to its free texts to `texts`.
fn filled(schema: &Value, pointer: &str, texts: &mut Vec<String>) -> Value {
    match schema["type"].as_str().unwrap() {
        "object" => {
            let fields = schema["properties"].as_object().unwrap().iter();
            fields.map(|(name, field)| (name, filled(field, &format!("{pointer}/{name}"), texts))).collect()
        }
        "array" => json!([filled(&schema["items"], &format!("{pointer}/0"), texts)]),
        "integer" => json!(1),
        "boolean" => json!(false),
        "string" if schema["enum"].is_array() => schema["enum"][0].clone(),
        "string" if schema["format"] == "date-time" => json!(NOW),
        "string" => {
            texts.push(pointer.to_owned());
            json!("text")
        }
        other => panic!("say how to fill {pointer}, which is of type {other}"),
    }
}

/// The same for the status of a kind, with a condition that is not met.
fn filled_status<K: CustomResourceExt>(object: &str, condition: &str, texts: &mut Vec<String>) -> Value {
    let schema = &json!(K::crd().spec.versions[0].schema)["openAPIV3Schema"]["properties"]["status"];
    let status = filled(schema, &format!("{object}/status"), texts);
    changed(status, &[("/conditions/0/type", json!(condition)), ("/conditions/0/status", json!("False"))])
}

#[test]
fn hostile_text_in_any_field_of_a_status_is_harmless() {
    let hostile = format!("</script><!--\u{202e}\u{1b} https://a:{SECRET}@b/?{SECRET} {}", "x".repeat(MAX_CHARACTERS));
    let mut texts = Vec::new();
    let delivery = json!({
        "apiVersion": "peat.mesh/v1alpha1", "kind": "PeatDelivery",
        "metadata": {"name": "web", "namespace": "harbour", "generation": 1},
        "spec": {"meshRef": {"name": "coast"}, "artifact": "web:1", "sites": {}},
        "status": filled_status::<PeatDelivery>("/deliveries/0", "Ready", &mut texts),
    });
    let changes = [
        ("/deliveries/-", delivery),
        ("/peers/0/status", filled_status::<PeatPeer>("/peers/0", "Linked", &mut texts)),
        ("/peers/2/status", filled_status::<PeatPeer>("/peers/2", "Ready", &mut texts)),
        ("/meshes/0/status", filled_status::<PeatMesh>("/meshes/0", "HubConnected", &mut texts)),
        ("/meshes/0/spec/join", json!({"invitationSecretName": "hub"})),
        // Checking them would take most of the time.
        ("/definitions", json!([])),
    ];
    let cluster = changed(with_sites([site("aurora")]), &changes);
    let mut shown = 0;
    for pointer in &texts {
        let mut objects = parse(&changed(cluster.clone(), &[(pointer, json!(hostile))]));
        objects.unreadable.insert("definitions");
        let view = View::new(objects, &Source::default(), NOW.parse().unwrap());
        let data = json!(view).to_string();
        shown += usize::from(data.contains("</script>"));
        for harmful in [SECRET, "\u{202e}", "\\u001b", &"x".repeat(MAX_CHARACTERS)] {
            assert!(!data.contains(harmful), "{pointer} shows {harmful}");
        }
        let document = crate::dashboard::document::snapshot(&view, Timestamp::UNIX_EPOCH).unwrap();
        assert_eq!(document.matches("</script").count(), 2, "{pointer}");
        assert!(!document.contains("<!--"), "{pointer}");
    }
    assert!(shown >= 15, "only {shown} of {} texts reach the page, so this test has lost its subject", texts.len());
}
