//! Containers on Podman's socket.

use crate::projects::Site;
use peat_test_kit::agent::Machine;
use peat_test_kit::daemons::Docker;

#[tokio::test]
async fn a_container_is_left_alone_rolled_back_repaired_and_deleted() {
    let Some(podman) = Docker::podman().await else { return };
    // Without regular lists, only Podman's events can cause the repair.
    let flags = ["--compose-enabled=false", "--trial-time=10s", "--reconcile-enabled=false"];
    let site = Site(Machine::beside(podman, "site", &flags).await);
    let write = |mark: &str, script: &str| {
        let [starts, project] = ["starts", "project"].map(|name| site.0.path(name).display().to_string());
        let volumes = format!(r#"volumes: ["{starts}:/starts", "{project}:/project:ro"], ports: ["0:80"]"#);
        let command = format!(r#"command: [sh, -c, "echo {mark} >> /starts; {script}"]"#);
        site.write(
            "app.yaml",
            &format!(r#"{{id: app, container: {{image: "IMAGE", {command}, {volumes}, deadline_seconds: 13}}}}"#),
        );
    };
    write("good", "SERVE");
    site.run("apply -f app.yaml").await;
    assert_eq!(site.0.starts(), ["good"], "what Podman adds to a container is no drift");

    write("bad", "exit 7");
    assert_eq!(site.try_run("apply -f app.yaml --wait").await.status.code(), Some(1));
    site.0.wait_until("app", |status| status.is_some_and(|it| it.metadata["reason"] == "rolled_back")).await;
    site.docker("rm --force app").await;
    site.wait_for("ps --format={{.Names}}", "app").await;
    assert_eq!(site.shell("app", "tail -n 1 /starts").await, "good");
    site.run("delete app").await;
    assert_eq!(site.docker("ps --all --quiet").await, "");
}
