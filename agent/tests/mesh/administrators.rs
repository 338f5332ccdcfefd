//! Several people with keys of their own change one deployment, also at the same time.

use super::deployments::{machine, manifest, runs};
use peat_test_kit::fleet::pair;
use peat_test_kit::headquarters::Headquarters;
use serde_json::json;
use std::fs;

#[tokio::test(flavor = "multi_thread")]
async fn any_trusted_signer_continues_a_deployment_also_after_the_first_key_is_lost() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    let spare = headquarters.run("issuer-key spare.key").await.unwrap();
    let first = fs::read_to_string(headquarters.path("issuers")).unwrap();
    fs::write(headquarters.path("issuers"), first + &spare).unwrap();
    let config = |key| {
        format!("{{node-api: '{}', order-key: {key}, order-agent-keys: agents.keys, mesh-issuers: issuers}}", hub.url())
    };
    fs::write(headquarters.path("config.yaml"), config("hq.key")).unwrap();
    headquarters.start_controller();
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
    headquarters.deploy(&manifest("r2"), "--key=spare.key --wait").await.unwrap();
    runs(&aurora, Some("r2")).await;

    headquarters.run("issuer-key stranger.key").await.unwrap();
    fs::write(headquarters.path("nobody"), "").unwrap();
    let refusal =
        headquarters.deploy(&manifest("r3"), "--to=aurora --key=stranger.key --signers=nobody").await.unwrap_err();
    assert!(refusal.contains("no trusted signer has signed"), "{refusal}");
    fs::copy(headquarters.path("spare.key"), headquarters.path("renamed.key")).unwrap();
    for (key, advice) in [("stranger", "does not list this key"), ("renamed", "call its file spare.key")] {
        let refusal = headquarters.deploy(&manifest("r3"), &format!("--key={key}.key")).await.unwrap_err();
        assert!(refusal.contains(advice), "{refusal}");
    }

    headquarters.stop_controller();
    fs::remove_file(headquarters.path("hq.key")).unwrap();
    fs::write(headquarters.path("config.yaml"), config("spare.key")).unwrap();
    headquarters.start_controller();
    headquarters.run("rollout undo web --wait").await.unwrap();
    runs(&aurora, Some("r1")).await;
    assert!(headquarters.run("rollout undo web").await.unwrap_err().contains("already returned"));

    // The undo has signed all revisions again, so the history outlives the trust in the lost key.
    fs::write(headquarters.path("issuers"), spare).unwrap();
    headquarters.run("rollout undo web --to-revision=r2 --wait").await.unwrap();
    runs(&aurora, Some("r2")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn revision_that_forgets_the_signers_does_not_bring_back_a_removed_one() {
    let (hub, _) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let spare = headquarters.run("issuer-key spare.key").await.unwrap();
    let manifest = |system| json!({ "id": "peat-system", "system": system });
    headquarters.deploy(&manifest(json!({ "signers": [spare.trim()] })), "--to=aurora").await.unwrap();
    let settings = manifest(json!({ "agent_settings": { "log-level": "info" } }));
    assert!(headquarters.deploy(&settings, "--to=aurora").await.unwrap_err().contains("leaves out signers"));
    headquarters.deploy(&settings, "--allow-removal").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn concurrent_commands_both_take_effect_or_one_fails() {
    let (hub, _) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    headquarters.deploy(&manifest("r0"), "--to=aurora").await.unwrap();
    for revision in (1..=5).map(|round| format!("r{round}")) {
        let manifest = manifest(&revision);
        let (deployed, paused) =
            tokio::join!(headquarters.deploy(&manifest, "--soak=0s"), headquarters.run("rollout pause web"));
        let status = headquarters.run("deployment get").await.unwrap();
        let effects = [status.contains(&format!(" {revision} ")), status.contains(" paused ")];
        assert_eq!([deployed.is_ok(), paused.is_ok()], effects, "{deployed:?} {paused:?} {status}");
        assert!(effects.contains(&true));
        headquarters.run("rollout resume web").await.unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deploy_that_waits_fails_when_another_revision_takes_its_place() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let aurora = machine("aurora", &edge, &headquarters);
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
    let undo = async {
        runs(&aurora, Some("r2")).await;
        headquarters.run("rollout undo web --wait").await.unwrap();
    };
    let second = manifest("r2");
    let (deployed, ()) = tokio::join!(headquarters.deploy(&second, "--soak=1h --wait"), undo);
    assert!(deployed.unwrap_err().contains("another command has made r1 its revision"));
}

#[tokio::test(flavor = "multi_thread")]
async fn machine_that_joins_a_label_gets_no_revision_that_stages_have_replaced() {
    let (hub, edge) = pair();
    let headquarters = Headquarters::new(&hub).await;
    let _aurora = machine("aurora", &edge, &headquarters);
    headquarters.sees("fleet", "aurora").await;
    for (revision, flag) in [("r1", "--wait"), ("r2", "--stages=1")] {
        fs::write(headquarters.path("web.json"), manifest(revision).to_string()).unwrap();
        headquarters.run(&format!("order -f web.json --to=label:env=test {flag}")).await.unwrap();
    }
    let boreas = machine("boreas", &hub, &headquarters);
    headquarters.sees("fleet", "boreas").await;
    assert!(headquarters.run("order start web --to=boreas --wait").await.unwrap_err().contains("not found"));
    assert_eq!(boreas.container("web"), None);
}

#[tokio::test(flavor = "multi_thread")]
async fn signer_is_not_removed_from_machines_while_headquarters_passes_its_deployments_on() {
    let (hub, _) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let own = fs::read_to_string(headquarters.path("issuers")).unwrap();
    let lost = headquarters.run("issuer-key lost.key").await.unwrap();
    fs::write(headquarters.path("both"), format!("{own}{lost}")).unwrap();
    let manifest = json!({ "id": "peat-system", "system": { "signers": [own.trim()] } });
    let refusal = headquarters.deploy(&manifest, "--to=aurora --signers=both").await.unwrap_err();
    assert!(refusal.contains("still trusts lost"), "{refusal}");
    headquarters.deploy(&manifest, "--to=aurora --signers=issuers").await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn revision_of_the_earlier_of_two_changes_at_nodes_that_are_apart_is_not_lost() {
    let (hub, edge) = pair();
    let mut headquarters = Headquarters::new(&hub).await;
    headquarters.start_controller();
    let aurora = machine("aurora", &hub, &headquarters);
    headquarters.deploy(&manifest("r1"), "--to=aurora --soak=0s --wait").await.unwrap();
    let at_edge = format!("--node={}", edge.url());
    headquarters.sees(&format!("deployment describe web {at_edge}"), "complete").await;

    edge.set_sync(false).await;
    headquarters.deploy(&manifest("earlier"), &at_edge).await.unwrap();
    headquarters.deploy(&manifest("later"), "--wait").await.unwrap();
    edge.set_sync(true).await;
    headquarters.sees("rollout history web", "replaced by a change at another node").await;
    runs(&aurora, Some("later")).await;
    headquarters.run("rollout undo web --to-revision=earlier --wait").await.unwrap();
    runs(&aurora, Some("earlier")).await;
    assert!(!headquarters.run("rollout history web").await.unwrap().contains("replaced"));
}
