//! New revisions that fail their trial.

use crate::projects::Site;
use peat_test_kit::fleet::pair;
use serde_json::json;

/// Writes the project `app` and the container `one`, which leave a mark at each start and then run a script.
fn write(site: &Site, mark: &str, script: &str) {
    let starts = site.0.path("starts").display().to_string();
    let container = format!(
        r#"{{image: IMAGE, restart: always, command: [sh, -c, "echo {mark} >> /starts; {script}"], volumes: ["{starts}:/starts"]}}"#
    );
    site.write("compose.yaml", &format!("services: {{web: {container}}}"));
    let times = "deadline_seconds: 65";
    site.write("app.yaml", &format!("{{id: app, compose: {{file: compose.yaml, {times}}}}}"));
    site.write("one.yaml", &format!("{{id: one, container: {}}}", container.replacen('{', &format!("{{{times}, "), 1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_revision_that_crashes_late_is_rolled_back_once() {
    let (_, edge) = pair();
    let Some(mut site) = Site::start(&["--trial-time=60s", "--node-api", &edge.url()]).await else { return };
    write(&site, "good", "SERVE");
    site.start_without_health_check_period(".", &["app", "one"]).await;
    write(&site, "bad", "sleep 4; exit 7");
    let order = format!("order -f one.yaml --to site --output=json --node {}", edge.url());
    let (sent, applied) = tokio::join!(site.try_run(&order), site.try_run("apply -f app.yaml --wait"));
    let said = String::from_utf8_lossy(&applied.stderr);
    assert!(applied.status.code() == Some(1) && said.contains("service web ended with exit code 7"), "{applied:?}");
    let id = serde_json::from_slice::<serde_json::Value>(&sent.stdout).unwrap()["id"].as_str().unwrap().to_owned();
    let result = edge.wait_for("command_results", &format!("site:{id}"), json!({ "state": "FAILED" })).await;
    assert!(result["reason"].as_str().unwrap().contains("ended with exit code 7"), "{result}");

    // Neither a restart of the agent nor maintenance is a new order.
    let bad_starts = |site: &Site| site.0.starts().iter().filter(|mark| *mark == "bad").count();
    let before = bad_starts(&site);
    site.0.restart().await;
    site.run("drain").await;
    site.try_run("undrain").await;
    site.wait_for("ps --format={{.State}}", "running\nrunning").await;
    for id in ["app", "one"] {
        site.0.wait_until(id, |status| status.is_some_and(|it| it.metadata["reason"] == "rolled_back")).await;
        assert_eq!(site.0.status(id).await.unwrap().metadata["retry_terminal"], "true");
    }
    assert_eq!(bad_starts(&site), before);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_first_revision_that_keeps_crashing_fails_its_order() {
    let (_, edge) = pair();
    let Some(site) = Site::start(&["--trial-time=60s", "--node-api", &edge.url()]).await else { return };
    write(&site, "bad", "sleep 1; exit 7");
    let order = format!("order -f one.yaml --to site --wait --node {}", edge.url());
    let (sent, applied) = tokio::join!(site.try_run(&order), site.try_run("apply -f app.yaml --wait"));
    for output in [sent, applied] {
        let said = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
        assert!(output.status.code() == Some(1) && said.contains("exit code 7"), "{said}");
    }
}

#[tokio::test]
async fn an_update_of_a_stopped_workload_has_a_way_back_and_a_failed_pull_holds_nothing_up() {
    let Some(site) = Site::start(&["--trial-time=60s"]).await else { return };
    write(&site, "good", "SERVE");
    site.start_without_health_check_period(".", &["app", "one"]).await;
    for id in ["app", "one"] {
        site.run(&format!("stop {id}")).await;
        let pulled = site.try_run(&format!("pull {id} --wait")).await;
        assert!(String::from_utf8_lossy(&pulled.stderr).contains("keeps its images"), "{pulled:?}");
    }
    write(&site, "bad", "exit 7");
    let applied = site.try_run("apply -f . --wait").await;
    assert_eq!(applied.status.code(), Some(1));
    assert!(String::from_utf8_lossy(&applied.stderr).contains("one was stopped, and this starts it"), "{applied:?}");
    for id in ["app", "one"] {
        site.0.wait_until(id, |status| status.is_some_and(|it| it.metadata["reason"] == "rolled_back")).await;
    }
    assert!(String::from_utf8_lossy(&site.try_run("actions --limit 1").await.stderr).contains("--limit 0"));
}
