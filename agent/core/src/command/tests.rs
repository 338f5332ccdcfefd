use super::*;
use crate::progress::{CommandProgress, SUPERSEDED};
use crate::sequence::{Newest, Parsed};
use proto::ActualState;

const NOW: Time = Time(1_800_000_000_000);

fn command(command_type: &str, payload: &str) -> Command {
    let document = json!({
        "target_id": "aurora",
        "command_type": command_type,
        "created_at": 1_800_000_000,
        "payload_json": payload,
    });
    Command::read(COMMANDS, "one", &document.to_string()).unwrap()
}

fn desired(id: &str, document: &Value) -> Command {
    Command::read(DESIRED, id, &document.to_string()).unwrap()
}

fn apply(generation: u64, revision: &str) -> Value {
    json!({
        "workload_id": "web",
        "generation": generation,
        "revision_id": revision,
        "spec": { "container": { "image": "busybox" } },
    })
}

#[test]
fn targets_are_one_agent_all_or_a_label() {
    let labels = BTreeMap::from([("env".to_owned(), "harbour=1".to_owned())]);
    for (target, is_for) in [
        ("aurora", true),
        ("*", true),
        ("label:env=harbour=1", true),
        ("", false),
        ("Aurora", false),
        ("aurora2", false),
        ("label:env=harbour", false),
        ("label:env", false),
        ("label:=", false),
        ("env=harbour=1", false),
    ] {
        let command = Command { target: target.to_owned(), ..command("node.drain", "") };
        assert_eq!(command.is_for("aurora", &labels), is_for, "{target:?}");
    }
    assert!(!command("robot.move", "").is_for("aurora", &labels), "a command for another program");
    assert!(desired("aurora:web", &json!({})).is_for("aurora", &labels));
    assert!(!desired("other:web", &json!({})).is_for("aurora", &labels));
}

#[test]
fn only_orders_are_read() {
    let good = json!({ "target_id": "aurora", "command_type": "node.drain" }).to_string();
    assert!(Command::read(COMMANDS, "one", &good).is_some());
    assert!(Command::read("tracks", "one", &good).is_none());
    assert!(Command::read(COMMANDS, "one", "{}").is_none());
    assert!(Command::read(COMMANDS, "one", "ENC:v1:2:00000000:AAAA").is_none());
    assert!(Command::read(DESIRED, "web", "{}").is_none(), "no agent in the id");
}

#[test]
fn commands_expire_by_a_clock_that_was_set() {
    let seconds = NOW.seconds();
    for (expires_at, now, is_expired) in [
        (0, NOW, false),
        (-1, NOW, false),
        (seconds, NOW, false),
        (seconds - 300, NOW, false),
        (seconds - 301, NOW, true),
        ((seconds - 301) * 1000, NOW, true),
        (seconds + 24 * 3600, NOW, false),
        (seconds - 400, Time(0), false),
        (1, Time(MIN_VALID_TIME.0 - 1), false),
        (1, MIN_VALID_TIME, true),
        (i64::MAX, NOW, false),
    ] {
        let command = Command { expires_at, ..command("node.drain", "") };
        assert_eq!(command.is_expired(now), is_expired, "{expires_at} at {now:?}");
        assert_eq!(command.ttl_secs(now) > 0, expires_at > 0);
    }
}

#[test]
fn an_expired_command_is_refused_unless_its_order_is_stored() {
    let late = Command { expires_at: 1, ..command("workload.apply", &apply(7, "r1").to_string()) };
    let with_stored = |generation: &str| {
        let metadata = [("generation".to_owned(), generation.to_owned())].into_iter().collect();
        let status = proto::WorkloadStatus { metadata, ..Default::default() };
        late.parse_unexpired(NOW, |_| Some(status.clone()))
    };
    assert_eq!(["6", "7"].map(with_stored), [Err(CommandError::Expired), late.parse()]);
}

#[test]
fn a_command_is_ignored_if_it_failed_here_or_ended_elsewhere() {
    let is_ignored = |(status, result)| Command { status, ..command("node.drain", "") }.is_ignored(result);
    let cases = [(2, None), (3, None), (3, Some(CommandState::Completed)), (1, Some(CommandState::Failed))];
    assert_eq!(cases.map(is_ignored), [false, true, false, true]);
}

#[test]
fn types_become_orders() {
    let web = |desired, generation| {
        let order = Order::new(WorkloadId::parse("web").unwrap(), desired);
        Operation::Order(Order { generation: Some(generation), ..order }.into(), None)
    };
    for (command_type, expected) in [
        ("node.drain", Operation::Drain(true)),
        ("node.undrain", Operation::Drain(false)),
        ("workload.delete", web(Desired::Deleted, NOW.0)),
        ("workload.stop", web(Desired::Stopped, NOW.0)),
        ("workload.start", web(Desired::Running, NOW.0)),
    ] {
        let order = command(command_type, r#"{"workload_id":"web"}"#).parse().unwrap();
        assert_eq!(order, expected, "{command_type}");
    }
    let deleted = desired("aurora:web", &json!({ "deleted": true, "generation": 7 })).parse().unwrap();
    assert_eq!(deleted, web(Desired::Deleted, 7));
}

#[test]
fn apply_has_the_fields_of_the_api() {
    let mut payload = apply(7, "r1");
    payload["type"] = "WORKLOAD_TYPE_CONTAINER".into();
    payload["desired_state"] = "DESIRED_STATE_STOPPED".into();
    let expected = command("workload.apply", &payload.to_string()).parse().unwrap();
    let Operation::Order(order, None) = &expected else { panic!("{expected:?}") };
    assert_eq!(
        (order.id.as_str(), order.desired, &*order.revision, order.generation),
        ("web", Desired::Stopped, "r1", Some(7))
    );
    assert!(matches!(&order.spec, Some(Spec::Container(container)) if container.image == "busybox"), "{order:?}");

    // The same as numbers, in a document of its own, and as one text.
    (payload["type"], payload["desired_state"]) = (1.into(), 2.into());
    assert_eq!(desired("aurora:web", &payload).parse().unwrap(), expected);
    let text = json!({ "payload_json": payload.to_string() });
    assert_eq!(desired("aurora:web", &text).parse().unwrap(), expected);
}

#[test]
fn unusable_orders_are_refused_with_the_field() {
    let with = |changes: Value| {
        let mut payload = apply(7, "r1");
        for (name, value) in changes.as_object().unwrap() {
            payload[name] = value.clone();
        }
        payload.to_string()
    };
    for (command_type, payload, start) in [
        ("workload.apply", "no JSON".to_owned(), "payload_json: "),
        ("workload.apply", with(json!({ "generation": -1 })), "payload_json: "),
        ("workload.apply", with(json!({ "workload_id": "../../etc" })), "workload_id: "),
        ("workload.apply", with(json!({ "workload_id": null })), "workload_id: "),
        ("workload.delete", "{}".to_owned(), "workload_id: "),
        ("workload.apply", with(json!({ "revision_id": "" })), "revision_id: "),
        ("workload.apply", with(json!({ "spec": null })), "spec: "),
        ("workload.apply", with(json!({ "spec": {} })), "spec: "),
        ("workload.apply", with(json!({ "spec": { "container": {} } })), "container.image: "),
        ("image.remove", with(json!({})), "command_type: this agent does not support \"image.remove\""),
    ] {
        let error = command(command_type, &payload).parse().unwrap_err().to_string();
        assert!(error.starts_with(start), "{payload}: {error}");
    }
    let without_generation = desired("aurora:web", &json!({ "deleted": true })).parse();
    assert_eq!(without_generation, Err(CommandError::Generation));
    let other = desired("aurora:web", &json!({ "deleted": true, "generation": 1, "workload_id": "db" })).parse();
    assert_eq!(other, Err(CommandError::OtherWorkload("db".to_owned())));
}

#[test]
fn errors_do_not_show_the_payload() {
    let error = command("workload.apply", r#"{"spec":{"container":{"env":"s3cret"}}}"#).parse().unwrap_err();
    assert!(!format!("{error} {error:?}").contains("s3cret"), "{error:?}");
}

#[test]
fn spec_in_another_document_must_have_its_hash() {
    let json = r#"{"container":{"image":"busybox"}}"#;
    let mut payload = apply(7, "r1");
    let sha256 = hex::encode(Sha256::digest(json));
    payload["spec_ref"] = json!({ "collection": "specs", "doc": "web", "sha256": sha256 });
    let order = command("workload.apply", &payload.to_string()).parse().unwrap();
    let Operation::Order(order, Some(document)) = order else { panic!("{order:?}") };
    assert_eq!((document.collection.as_str(), document.id.as_str()), ("specs", "web"));
    assert!(matches!(document.parse(&order.id, json), Ok(Some(Spec::Container(_)))));
    assert_eq!(document.parse(&order.id, r#"{"container":{"image":"other"}}"#), Ok(None));
}

#[test]
fn digest_is_of_the_content_and_not_of_the_status() {
    let first = command("node.drain", "{}");
    assert_eq!(first.digest(), Command { status: 3, ..first.clone() }.digest());
    for other in [
        Command { target: "*".to_owned(), ..first.clone() },
        Command { command_type: "node.undrain".to_owned(), ..first.clone() },
        Command { created_at: 1, ..first.clone() },
        Command { expires_at: 1, ..first.clone() },
        Command { payload: r#"{"generation":1}"#.to_owned(), ..first.clone() },
    ] {
        assert_ne!(first.digest(), other.digest(), "{other:?}");
    }
}

#[test]
fn document_is_read_as_it_was_written() {
    let command = Command { expires_at: 5, status: 1, ..command("node.drain", r#"{"generation":7}"#) };
    assert_eq!(Command::read(COMMANDS, "one", &command.document().to_string()), Some(command));
    let desired = desired("aurora:web", &json!({ "deleted": true, "generation": 7 }));
    assert_eq!(Command::read(DESIRED, "aurora:web", &desired.document().to_string()), Some(desired));
}

#[test]
fn newest_order_of_a_workload_holds_in_any_sequence() {
    let command = |id: &str, created_at, command_type: &str, workload: &str, generation| {
        let payload = json!({ "workload_id": workload, "generation": generation }).to_string();
        Command { id: id.to_owned(), created_at, ..command(command_type, &payload) }
    };
    // From the oldest to the newest: by generation, then by time, then by id.
    let commands = [
        command("z", 9, "workload.start", "web", 1),
        command("y", 1, "workload.stop", "web", 2),
        command("x", 2, "workload.start", "web", 2),
        command("y", 2, "workload.stop", "web", 2),
    ];
    let others = [command("a", 1, "workload.stop", "db", 1), command("a", 1, "node.drain", "", 1)];
    for first in 0..commands.len() {
        for second in 0..commands.len() {
            let mut newest = Newest::default();
            let mut add = |command: &Command| {
                let parsed =
                    Parsed { key: String::new(), command: command.clone(), operation: command.parse().unwrap() };
                newest.add(&parsed);
                !newest.supersedes(&parsed)
            };
            assert!(add(&commands[first]));
            assert_eq!(add(&commands[second]), second >= first, "{second} after {first}");
            assert!(others.iter().all(&mut add), "other subjects");
        }
    }
}

#[test]
fn a_command_waits_for_disk_space_and_not_for_memory() {
    use crate::order::Refusal;
    let state = |refusal| CommandProgress::of_refusal(&refusal, &command("workload.apply", "")).0;
    let refusals = [Refusal::Disk(String::new()), Refusal::Capacity(String::new())];
    assert_eq!(refusals.map(state), [CommandState::Pending, CommandState::Failed]);
}

#[test]
fn progress_follows_the_state_of_the_workload() {
    let status = |state: ActualState, generation: u64, metadata: &[(&str, &str)]| {
        let generation = ("generation", &*generation.to_string());
        let metadata = metadata.iter().copied().chain([generation]);
        Some(proto::WorkloadStatus {
            actual_state: state.into(),
            message: "exit code 1".to_owned(),
            metadata: metadata.map(|(name, value)| (name.to_owned(), value.to_owned())).collect(),
            ..Default::default()
        })
    };
    let old = [("target_revision", "r2"), ("failure_message", "no such image")];
    let executing = |reason: &str| CommandProgress(CommandState::Executing, reason.to_owned());
    for (desired, status, expected) in [
        (Desired::Running, None, CommandProgress::superseded()),
        (Desired::Deleted, None, CommandProgress::COMPLETED),
        (Desired::Running, status(ActualState::Pending, 7, &[]), executing("")),
        (Desired::Running, status(ActualState::Unknown, 7, &[]), executing("")),
        (Desired::Running, status(ActualState::Running, 7, &[("reason", "running")]), CommandProgress::COMPLETED),
        (Desired::Running, status(ActualState::Running, 7, &[("reason", "paused")]), executing("exit code 1")),
        (Desired::Running, status(ActualState::Running, 7, &old), executing("no such image")),
        (Desired::Running, status(ActualState::Running, 6, &[]), executing("")),
        (
            Desired::Running,
            status(ActualState::Running, 8, &[]),
            CommandProgress(CommandState::Cancelled, SUPERSEDED.to_owned()),
        ),
        (Desired::Running, status(ActualState::Stopped, 7, &[("reason", "finished")]), CommandProgress::COMPLETED),
        (Desired::Running, status(ActualState::Stopped, 7, &[("reason", "drained")]), executing("exit code 1")),
        (Desired::Stopped, status(ActualState::Running, 7, &[]), executing("")),
        (Desired::Stopped, status(ActualState::Stopped, 7, &[]), CommandProgress::COMPLETED),
        (Desired::Deleted, status(ActualState::Stopped, 7, &[]), executing("")),
        (Desired::Running, status(ActualState::Failed, 6, &[]), executing("")),
        (
            Desired::Running,
            status(ActualState::Failed, 7, &[]),
            CommandProgress(CommandState::Failed, "exit code 1".to_owned()),
        ),
    ] {
        let order = Order { generation: Some(7), ..Order::new(WorkloadId::parse("web").unwrap(), desired) };
        assert_eq!(CommandProgress::of_order(&order, status.as_ref()), expected, "{desired:?} {status:?}");
    }
    assert_eq!(CommandProgress::of_drain(true, false, &[]), CommandProgress::superseded(), "undrained on the machine");
}
