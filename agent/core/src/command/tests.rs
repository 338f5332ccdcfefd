use super::*;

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
        (1, Time(EARLIEST.0 - 1), false),
        (1, EARLIEST, true),
        (i64::MAX, NOW, false),
    ] {
        let command = Command { expires_at, ..command("node.drain", "") };
        assert_eq!(command.is_expired(now), is_expired, "{expires_at} at {now:?}");
        assert_eq!(command.seconds_kept(now) > 0, expires_at > 0);
    }
}

#[test]
fn types_become_orders() {
    let web = |desired| {
        let (id, revision) = (WorkloadId::parse("web").unwrap(), String::new());
        Action::Workload { id, desired, revision, spec: None }
    };
    for (command_type, action) in [
        ("node.drain", Action::Drain(true)),
        ("node.undrain", Action::Drain(false)),
        ("workload.delete", web(Desired::Deleted)),
        ("workload.stop", web(Desired::Stopped)),
        ("workload.start", web(Desired::Running)),
    ] {
        let order = command(command_type, r#"{"workload_id":"web"}"#).order().unwrap();
        assert_eq!(order, Order { generation: 1_800_000_000_000, action }, "{command_type}");
    }
    let deleted = desired("aurora:web", &json!({ "deleted": true, "generation": 7 })).order().unwrap();
    assert_eq!(deleted, Order { generation: 7, action: web(Desired::Deleted) });
}

#[test]
fn apply_has_the_fields_of_the_api() {
    let mut payload = apply(7, "r1");
    payload["type"] = "WORKLOAD_TYPE_CONTAINER".into();
    payload["desired_state"] = "DESIRED_STATE_STOPPED".into();
    let expected = command("workload.apply", &payload.to_string()).order().unwrap();
    let Action::Workload { id, desired: state, revision, spec: Some(SpecSource::Inline(spec)) } = &expected.action
    else {
        panic!("{expected:?}")
    };
    assert_eq!((id.as_str(), *state, revision.as_str(), expected.generation), ("web", Desired::Stopped, "r1", 7));
    assert!(matches!(&**spec, Spec::Container(container) if container.image == "busybox"), "{spec:?}");

    // The same as numbers, in a document of its own, and as one text.
    (payload["type"], payload["desired_state"]) = (1.into(), 2.into());
    assert_eq!(desired("aurora:web", &payload).order().unwrap(), expected);
    let text = json!({ "payload_json": payload.to_string() });
    assert_eq!(desired("aurora:web", &text).order().unwrap(), expected);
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
        let error = command(command_type, &payload).order().unwrap_err().to_string();
        assert!(error.starts_with(start), "{payload}: {error}");
    }
    let without_generation = desired("aurora:web", &json!({ "deleted": true })).order();
    assert_eq!(without_generation, Err(CommandError::Generation));
    let other = desired("aurora:web", &json!({ "deleted": true, "generation": 1, "workload_id": "db" })).order();
    assert_eq!(other, Err(CommandError::OtherWorkload("db".to_owned())));
}

#[test]
fn errors_do_not_show_the_payload() {
    let error = command("workload.apply", r#"{"spec":{"container":{"env":"s3cret"}}}"#).order().unwrap_err();
    assert!(!format!("{error} {error:?}").contains("s3cret"), "{error:?}");
}

#[test]
fn spec_in_another_document_must_have_its_hash() {
    let json = r#"{"container":{"image":"busybox"}}"#;
    let mut payload = apply(7, "r1");
    let sha256 = hex::encode(Sha256::digest(json));
    payload["spec_ref"] = json!({ "collection": "specs", "doc": "web", "sha256": sha256 });
    let order = command("workload.apply", &payload.to_string()).order().unwrap();
    let Action::Workload { id, spec: Some(SpecSource::Document(document)), .. } = order.action else {
        panic!("{order:?}")
    };
    assert_eq!((document.collection.as_str(), document.id.as_str()), ("specs", "web"));
    assert!(matches!(document.parse(&id, json), Ok(Some(Spec::Container(_)))));
    assert_eq!(document.parse(&id, r#"{"container":{"image":"other"}}"#), Ok(None));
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
        command("y", 2, "workload.delete", "web", 2),
    ];
    let others = [command("a", 1, "workload.stop", "db", 1), command("a", 1, "node.drain", "", 1)];
    for first in 0..commands.len() {
        for second in 0..commands.len() {
            let mut newest = Newest::default();
            let mut add = |command: &Command| newest.add(command, &command.order().unwrap());
            assert!(add(&commands[first]));
            assert_eq!(add(&commands[second]), second >= first, "{second} after {first}");
            assert!(others.iter().all(&mut add), "other subjects");
        }
    }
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
    let executing = |reason: &str| (State::Executing, reason.to_owned());
    let done = || (State::Completed, String::new());
    for (desired, status, expected) in [
        (Desired::Running, None, executing("")),
        (Desired::Deleted, None, done()),
        (Desired::Running, status(ActualState::Pending, 7, &[]), executing("")),
        (Desired::Running, status(ActualState::Unknown, 7, &[]), executing("")),
        (Desired::Running, status(ActualState::Running, 7, &[]), done()),
        (Desired::Running, status(ActualState::Running, 7, &old), executing("no such image")),
        (Desired::Running, status(ActualState::Running, 6, &[]), executing("")),
        (Desired::Running, status(ActualState::Running, 8, &[]), (State::Cancelled, SUPERSEDED.to_owned())),
        (Desired::Running, status(ActualState::Stopped, 7, &[("reason", "finished")]), done()),
        (Desired::Running, status(ActualState::Stopped, 7, &[("reason", "drained")]), executing("")),
        (Desired::Stopped, status(ActualState::Running, 7, &[]), executing("")),
        (Desired::Stopped, status(ActualState::Stopped, 7, &[]), done()),
        (Desired::Deleted, status(ActualState::Stopped, 7, &[]), executing("")),
        (Desired::Running, status(ActualState::Failed, 6, &[]), executing("")),
        (Desired::Running, status(ActualState::Failed, 7, &[]), (State::Failed, "exit code 1".to_owned())),
    ] {
        assert_eq!(progress(desired, 7, status.as_ref()), expected, "{desired:?} {status:?}");
    }
}
