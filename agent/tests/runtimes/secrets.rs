//! Credentials reach every pull, and no secret reaches the mesh, the log, a label or the state file.

use crate::docker::registry::{Fault, Registry};
use crate::projects::Site;
use base64::Engine as _;
use peat_test_kit::fleet::pair;
use serde_json::json;
use std::fs;

#[tokio::test]
async fn compose_pulls_with_the_credentials_of_the_agent() {
    let Some(site) = Site::start(&[]).await else { return };
    let image = Registry::start(&site.0.docker.sandbox, Fault::Locked).image;
    let auth = base64::prelude::BASE64_STANDARD.encode(format!("peat:{}", Registry::PASSWORD));
    let config = json!({ "auths": { image.split('/').next().unwrap(): { "auth": auth } } });
    fs::write(site.0.path("config.json"), config.to_string()).unwrap();
    site.write("compose.yaml", &format!("services: {{web: {{image: '{image}', command: [none]}}}}"));
    site.write("app.yaml", "{id: app, desired: stopped, compose: {file: compose.yaml}}");
    site.run("apply -f app.yaml").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn output_of_containers_stays_on_the_machine() {
    let (_, edge) = pair();
    let Some(site) = Site::start(&["--trial-time=60s", "--node-api", &edge.url()]).await else { return };
    let write = |id: &str, more: &str, script: &str| {
        let container =
            format!(r#"{{image: "IMAGE", env: {{PASSWORD: known-word}}, command: [sh, -c, "{script}"], {more}}}"#);
        site.write(&format!("{id}.yaml"), &format!("{{id: {id}, container: {container}}}"));
    };
    write("update", "", "SERVE");
    site.start_without_health_check_period("update.yaml", &["update"]).await;
    for (id, more) in [("update", "deadline_seconds: 61"), ("job", "restart: no")] {
        write(id, more, "echo $PASSWORD other-word >&2; exit 1");
        let said = site.try_run(&format!("apply -f {id}.yaml")).await;
        assert!(said.status.success(), "{said:?}");
        site.0
            .wait_until(id, |status| status.is_some_and(|it| it.message.contains("output: ${PASSWORD} other-word")))
            .await;
        let reported = async || {
            let report = edge.get("deployments", &format!("site:{id}")).await.to_string();
            if report.contains("ended with exit code") { Ok(report) } else { Err(report) }
        };
        let report = peat_test_kit::wait_for("the report", reported).await;
        assert!(!report.contains("-word"), "{report}");
    }
    assert!(!fs::read_to_string(site.0.path("agent.log")).unwrap().contains("-word"));
}

/// The files below the agent's folder that have one of these texts.
fn files_with(site: &Site, texts: &[&str]) -> String {
    let mut grep = std::process::Command::new("grep");
    grep.arg("-rlaF").args(texts.iter().flat_map(|text| ["-e", text])).arg(".").current_dir(site.0.path("agent"));
    String::from_utf8(grep.output().unwrap().stdout).unwrap()
}

#[tokio::test]
async fn secrets_are_in_no_label_or_record_and_a_container_is_adopted_without_the_folder_of_the_agent() {
    let Some(mut site) = Site::start(&[]).await else { return };
    let fields = r#"image: "IMAGE", command: [sh, -c, "SERVE"]"#;
    let files = "[{container_path: /key, text: quince-file}]";
    site.write("one.yaml", &format!("{{id: one, container: {{{fields}, env: {{A: quince-env}}, files: {files}}}}}"));
    site.write("compose.yaml", &format!("services: {{web: {{{fields}, environment: {{A: $A, B: quince-text}}}}}}"));
    site.write("app.yaml", "{id: app, compose: {file: compose.yaml, env: {A: quince-env}}}");
    site.run("apply -f .").await;
    let encoded = base64::prelude::BASE64_STANDARD.encode("quince-file");
    let labels = site.docker("ps --no-trunc --format={{.Labels}}").await;
    let values = labels
        .split([',', '\n', ':'])
        .map(|label| label.split_once('=').filter(|it| it.0.contains('.')).map_or(label, |it| it.1));
    let decoded: Vec<u8> = values.flat_map(|value| base64::prelude::BASE64_STANDARD.decode(value)).flatten().collect();
    let text = labels.clone() + &String::from_utf8_lossy(&decoded);
    assert!(!text.contains("quince") && !text.contains(&encoded), "{text}");
    assert_eq!(files_with(&site, &["quince-env", &encoded]), "");
    assert_eq!(files_with(&site, &["quince-text"]), "./compose/app/compose.yaml\n");

    let before = site.docker("ps --quiet").await;
    site.0.agent.kill().await.unwrap();
    fs::remove_file(site.0.path("agent/state.db")).unwrap();
    site.0.restart().await;
    for id in ["app", "one"] {
        site.0.wait_until(id, |status| status.is_some_and(|it| it.message == "it runs")).await;
    }
    assert_eq!(site.docker("ps --quiet").await, before);
    site.run("delete app").await;
    assert_eq!(files_with(&site, &["quince-env", "quince-text"]), "");

    site.0.agent.kill().await.unwrap();
    fs::remove_dir_all(site.0.path("agent")).unwrap();
    site.0.restart().await;
    site.0.wait_until("one", |status| status.is_some_and(|it| it.message == "it runs")).await;
    site.run("restart one").await;
    assert_eq!(site.shell("one", "echo $A; cat /key").await, "quince-env quince-file");
    site.run("delete one").await;
    assert_eq!(files_with(&site, &["quince"]), "");
    assert_eq!(fs::read_dir(site.0.path("agent/state.db.keys")).unwrap().count(), 0);
}
