//! Credentials reach every pull, and no secret reaches the mesh or the log.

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
    site.start_without_trial("update.yaml", &["update"]).await;
    for (id, more) in [("update", ""), ("job", "restart: no")] {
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
