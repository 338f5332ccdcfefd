//! `peat-agent deploy`, `rollout` and `fleet` with a real controller, real nodes, and workloads in memory.

use super::*;
use peat_test_kit::fleet::signed_heartbeat;
use peat_test_kit::headquarters::Headquarters;

pub(crate) fn manifest(revision: &str) -> Value {
    json!({ "id": "web", "revision": revision, "container": { "image": format!("web:{revision}"), "env": { "TOKEN": "s3cret" } } })
}

pub(crate) fn machine(name: &str, node: &Node, headquarters: &Headquarters) -> Machine {
    Machine::named(name, node.options(), Some(headquarters.path("issuers")))
}

pub(crate) async fn runs(machine: &Machine, revision: Option<&str>) {
    let expected = revision.map(|revision| (revision.to_owned(), true));
    let check = async || match machine.container("web") {
        found if found == expected => Ok(()),
        found => Err(format!("{found:?}")),
    };
    wait_for("the revision", check).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn machines_that_join_leave_return_or_get_a_new_disk_converge() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    let mut aurora = machine("aurora", &edge, &headquarters);
    let said = headquarters.deploy(&manifest("r1"), "--to=label:env=test --soak=0s").await.unwrap();
    assert!(said.contains("no controller"), "{said}");
    headquarters.start_controller();
    assert!(headquarters.run("rollout status web").await.unwrap().ends_with("web r1: complete: 1 healthy\n"));
    let mut boreas = machine("boreas", &edge, &headquarters);
    runs(&boreas, Some("r1")).await;
    for id in ["aurora:web", "peat.deployment:web"] {
        assert!(!hub.get("desired", id).await.to_string().contains("s3cret"));
    }

    // It leaves the group and returns while it is cut off.
    edge.set_sync(false).await;
    aurora.relabel("other").await;
    runs(&aurora, None).await;
    aurora.relabel("test").await;
    runs(&aurora, Some("r1")).await;
    edge.set_sync(true).await;

    boreas.stop().await;
    for revision in ["r2", "r3"] {
        headquarters.deploy(&manifest(revision), "--waves=100%").await.unwrap();
    }
    let assignment = hub.get("desired", "boreas:web").await;
    edge.wait_for("desired", "boreas:web", assignment).await;
    boreas.restart().await;
    headquarters.run("rollout status web").await.unwrap();
    assert_eq!(boreas.deployed(), ["deploy web r1", "deploy web r3"]);

    boreas.stop().await;
    let replaced = machine("boreas", &edge, &headquarters);
    runs(&replaced, Some("r3")).await;
    headquarters.sees("fleet boreas", "web unverified - r3 its key has changed").await;
    assert!(headquarters.run("forget boreas").await.unwrap().contains("earlier key"));
    headquarters.sees("fleet boreas", "web running r3 r3").await;

    // A missing document deletes nothing, and a new selector does.
    hub.delete("desired", "aurora:web").await;
    let refusal = headquarters.deploy(&manifest("r3"), "--to=aurora").await.unwrap_err();
    assert!(refusal.contains("remove the workload from boreas."), "{refusal}");
    headquarters.deploy(&manifest("r3"), "--to=aurora --allow-removal --wait").await.unwrap();
    runs(&replaced, None).await;
    assert_eq!(aurora.steps().iter().filter(|step| *step == "remove web").count(), 1);

    // A machine that was forgotten still removes the workload when it returns.
    aurora.stop().await;
    hub.wait_for("platforms", "aurora", edge.get("platforms", "aurora").await).await;
    headquarters.run("rollout delete web").await.unwrap();
    headquarters.sees("rollout status web --watch=false", "aurora - removing").await;
    headquarters.run("forget aurora").await.unwrap();
    assert!(!headquarters.run("fleet").await.unwrap().contains("aurora"));
    assert!(headquarters.run("rollout status web").await.unwrap().contains("deleted"));
    aurora.restart().await;
    runs(&aurora, None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn verbs_and_selectors_of_kubectl_do_what_the_earlier_ones_do() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.sees("fleet env=test", "aurora").await;
    for revision in ["r1", "r2"] {
        headquarters.deploy(&manifest(revision), "--to=env=test --waves=env=test --soak=0s --wait").await.unwrap();
    }
    let output = headquarters.deploy(&manifest("r2"), "--to=env=test --to=boraes --wait").await.unwrap();
    assert!(output.contains("knows no machine for --to boraes") && !output.contains("--to label:env"), "{output}");
    headquarters.deploy(&manifest("r2"), "--to=env=test --wait").await.unwrap();
    for (new, old, text) in [
        ("deployment get", "rollout status", "web r2 label:env=test complete"),
        ("deployment get web", "rollout status", "web r2 label:env=test complete"),
        ("deployment describe web", "rollout status web --watch=false", "MACHINE WAVE STATE"),
    ] {
        let output = headquarters.run(new).await.unwrap();
        assert!(output.contains(text), "{new}: {output}");
        assert_eq!(output, headquarters.run(old).await.unwrap());
    }
    assert!(headquarters.run("deployment get db").await.unwrap_err().contains("`peat-agent deployment get` lists"));

    headquarters.run("rollout undo web --to-revision=r1 --wait").await.unwrap();
    assert_eq!(aurora.container("web"), Some(("r1".to_owned(), true)));
    headquarters.run("deployment delete web --wait").await.unwrap();
    assert_eq!(aurora.container("web"), None);
    assert!(!headquarters.run("deployment get").await.unwrap().contains("web"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollout_pauses_halts_for_an_earlier_wave_and_is_undone_only_where_it_was() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [a, b, c] = ["a1", "b1", "c1"].map(|name| machine(name, &edge, &headquarters));
    headquarters.deploy(&manifest("r1"), "--to=* --waves=100% --soak=0s").await.unwrap();
    headquarters.sees("rollout status", "complete - 3 healthy").await;

    headquarters.run("rollout pause web").await.unwrap();
    assert!(headquarters.deploy(&manifest("r2"), "--waves=1,1 --soak=1h").await.unwrap().contains("is paused"));
    headquarters.sees("rollout status", "paused 1/3 3 waiting").await;
    headquarters.run("rollout resume web").await.unwrap();
    headquarters.sees("rollout status web --watch=false", "rolling in wave 1 of 3: 1 soaking, 2 waiting").await;
    b.stall_pulls(true);
    headquarters.deploy(&manifest("r2"), "--soak=1s").await.unwrap();
    headquarters.sees("rollout status", "rolling 2/3 1 healthy, 1 installing, 1 waiting").await;
    a.make_unhealthy("web");
    let halted = headquarters.run("rollout status web").await.unwrap_err();
    assert!(halted.contains("halted in wave 2 of 3") && halted.contains("a1: its health check fails"), "{halted}");
    b.stall_pulls(false);
    headquarters.sees("fleet b1", "web running r2 r2").await;

    let spared = hub.get("desired", "c1:web").await;
    assert!(headquarters.run("rollout undo web").await.unwrap().contains("returns to revision r1"));
    assert!(headquarters.run("rollout status web").await.unwrap().ends_with("web r1: complete: 3 healthy\n"));
    assert_eq!((c.deployed(), hub.get("desired", "c1:web").await), (vec!["deploy web r1".to_owned()], spared));

    // An order wins until `resume`.
    headquarters.run("order delete web --to=c1 --wait").await.unwrap();
    headquarters.sees("rollout status web --watch=false", "overridden a newer order has deleted it").await;
    let overridden = hub.get("desired", "c1:web").await;
    headquarters.deploy(&manifest("r1"), "--to=*,label:env=other --wait").await.unwrap();
    assert_eq!(hub.get("desired", "c1:web").await, overridden);
    headquarters.run("rollout resume web").await.unwrap();
    runs(&c, Some("r1")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn forged_and_outdated_reports_are_not_shown_as_current_and_the_agent_corrects_them() {
    let (hub, _) = pair();
    let headquarters = Headquarters::new(&hub).await;
    let mut machine = Machine::start(hub.options());
    hub.put("commands", "one", &apply(1, "r1")).await;
    let running = hub.wait_for("deployments", "aurora:web", json!({ "health": "healthy" })).await;
    hub.put("commands", "two", &order("workload.stop", &json!({ "workload_id": "web", "generation": 2 }))).await;
    let mut result = hub.wait_for("command_results", "aurora:two", json!({ "state": "COMPLETED" })).await;
    headquarters.sees("fleet", "web stopped r1").await;
    hub.put("deployments", "aurora:web", &running).await;
    hub.wait_for("deployments", "aurora:web", json!({ "actual": "stopped" })).await;

    machine.stop().await;
    hub.put("deployments", "aurora:web", &running).await;
    hub.put("deployments", "aurora:ghost", &running).await;
    result["state"] = "FAILED".into();
    hub.put("command_results", "aurora:two", &result).await;
    let table = headquarters.run("fleet").await.unwrap();
    assert!(table.contains("web outdated") && table.lines().count() == 2, "{table}");
    let mut heartbeat = hub.get("platforms", AGENT).await;
    heartbeat["labels"]["env"] = "forged".into();
    hub.put("platforms", AGENT, &heartbeat).await;
    assert!(headquarters.run("fleet").await.unwrap().contains("aurora unverified"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_rollback_for_a_group_spares_machines_without_the_last_revision() {
    let (hub, edge) = pair();
    let headquarters = Headquarters::new(&hub).await;
    let [a, b] = ["a1", "b1"].map(|name| machine(name, &edge, &headquarters));
    for name in ["a1", "b1"] {
        hub.wait_for("platforms", name, json!({ "agent_id": name })).await;
    }
    for (revision, target) in [("r0", "*"), ("r1", "*"), ("r2", "a1")] {
        std::fs::write(headquarters.path("web.json"), manifest(revision).to_string()).unwrap();
        headquarters.run(&format!("order -f web.json --to={target} --wait")).await.unwrap();
    }
    let said = headquarters.run("order rollback web --to=* --wait").await.unwrap();
    assert!(said.contains("b1: COMPLETED web: it does not have revision r2"), "{said}");
    assert_eq!([a, b].map(|machine| machine.container("web").unwrap().0), ["r1", "r1"]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long"]
async fn a_site_gets_no_more_for_a_deployment_to_1000_machines_than_for_one_to_itself() {
    let hub = Node::alone();
    let site = hub.neighbour_holding("*:aurora,*:all");
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let others =
        (1..1000).map(|number| format!("ship-{number}")).map(|name| (name.clone(), signed_heartbeat(&name, &[])));
    let others: Vec<_> = others.collect();
    hub.put_all("platforms", &others).await;
    let mut machine = machine(AGENT, &site, &headquarters);
    machine.beat_as_usual().await;
    hub.wait_for("platforms", AGENT, json!({ "agent_id": AGENT })).await;
    let all = Vec::from_iter(others.iter().map(|(name, _)| name.as_str()).chain([AGENT])).join(",");
    // Keep-alives and comparisons go on meanwhile, so the cheapest round counts.
    let (mut least, mut count) = ([u64::MAX; 2], 0);
    for (round, (target, machines)) in [(AGENT, 1), (&all, 1000)].repeat(3).into_iter().enumerate() {
        let (id, before) = (format!("web{round}"), site.link_bytes().await);
        let manifest = json!({ "id": id, "container": { "image": "web:1" } });
        headquarters.deploy(&manifest, &format!("--to={target} --waves=100% --soak=0s")).await.unwrap();
        count += machines + 3;
        let has_all = async || Some(hub.count("desired").await).filter(|it| *it != count).map_or(Ok(()), Err);
        wait_for("the assignments", has_all).await;
        hub.wait_for("deployments", &format!("{AGENT}:{id}"), json!({ "health": "soaked" })).await;
        least[round % 2] = least[round % 2].min(site.link_bytes().await - before);
    }
    println!("bytes on the link for one machine and for 1,000: {least:?}");
    assert!(least[1] * 10 <= least[0] * 12 && site.count("desired").await == 6, "{least:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_at_an_empty_headquarters_removes_nothing_that_it_has_not_seen() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let [aurora, boreas] = ["aurora", "boreas"].map(|name| machine(name, &edge, &headquarters));
    headquarters.deploy(&manifest("r1"), "--to=aurora,boreas --soak=0s --wait").await.unwrap();

    let mut empty = Node::alone();
    empty.count("desired").await;
    let flags = format!("--to=aurora --soak=0s --node={}", empty.url());
    assert!(headquarters.deploy(&manifest("r2"), &flags).await.unwrap().contains("no peer"));
    empty.join(&hub);
    runs(&aurora, Some("r2")).await;
    headquarters.sees("rollout status web --watch=false", "boreas - excluded --to no longer selects it").await;
    assert_eq!(boreas.steps(), ["deploy web r1", "start web"]);
    headquarters.deploy(&manifest("r2"), "--allow-removal").await.unwrap();
    runs(&boreas, None).await;
}
