//! Compose projects from their folders, through `peat-agent apply` and a real agent.

use crate::docker::registry::{Fault, Registry};
use peat_cluster::{or_skip, packages};
use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::daemons::BUSYBOX;
use std::fs;
use std::process::Output;
use std::time::Duration;
use tokio::process::Command;

/// An agent, and the folder of the project `app` with its manifest.
pub struct Site(pub Machine);

impl Site {
    pub async fn start(flags: &[&str]) -> Option<Self> {
        let compose = or_skip(packages::compose().await)?;
        let site = Self(Machine::start("site", &[&["--compose-binary", &compose], flags].concat()).await?);
        site.write("app.yaml", "{id: app, compose: {file: compose.yaml}}");
        Some(site)
    }

    /// Writes a file of the project. `IMAGE` stands for an image, and `SERVE` for a script that runs until it is stopped.
    pub fn write(&self, name: &str, text: &str) {
        let path = self.0.path("project").join(name);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text.replace("IMAGE", BUSYBOX).replace("SERVE", SERVE)).unwrap();
    }

    /// Runs a command of `peat-agent` in the folder of the project.
    pub async fn try_run(&self, args: &str) -> Output {
        let mut command = Command::new(env!("CARGO_BIN_EXE_peat-agent"));
        command.env_clear().env("PEAT_AGENT_API", format!("unix://{}", self.0.path("agent.sock").display()));
        command.current_dir(self.0.path("project")).args(args.split(' ')).output().await.unwrap()
    }

    /// The same with `--wait`. It must succeed. Returns its standard error.
    pub async fn run(&self, args: &str) -> String {
        let output = self.try_run(&format!("{args} --wait --timeout=90s")).await;
        assert!(output.status.success(), "{args}: {output:?}");
        String::from_utf8(output.stderr).unwrap()
    }

    /// Applies manifests, and waits only until their workloads run.
    pub async fn start_without_health_check_period(&self, file: &str, ids: &[&str]) {
        assert!(self.try_run(&format!("apply -f {file}")).await.status.success());
        for id in ids {
            self.0.wait_until(id, |status| status.is_some_and(|it| it.metadata["reason"] == "running")).await;
        }
    }

    pub async fn docker(&self, args: &str) -> String {
        self.0.run("docker", &args.split(' ').collect::<Vec<_>>()).await.trim().to_owned()
    }

    /// Waits until a command of Docker prints this.
    pub async fn wait_for(&self, args: &str, expected: &str) {
        let check = async || Some(self.docker(args).await).filter(|seen| seen != expected).map_or(Ok(()), Err);
        peat_cluster::wait_for(Duration::from_secs(90), args, check).await.unwrap();
    }

    pub async fn shell(&self, container: &str, script: &str) -> String {
        self.0.run("docker", &["exec", container, "sh", "-c", script]).await.trim().replace('\n', " ")
    }
}

#[tokio::test]
async fn a_project_runs_as_in_its_folder_and_an_update_keeps_its_data() {
    let Some(site) = Site::start(&[]).await else { return };
    site.write(
        "compose.yaml",
        r#"
name: photos
services:
  web:
    image: IMAGE
    command: [sh, -c, "SERVE"]
    env_file: web.env
    environment: {A: $A}
    volumes: ["./site:/site:ro", "./web.conf:/web.conf:ro", "./data:/data"]
  other: {image: IMAGE, command: [sh, -c, "SERVE"]}
"#,
    );
    site.write("compose.override.yaml", "services: {web: {environment: {C: override}}}");
    for (name, text) in
        [(".env", "A=dot"), ("web.env", "B=file"), ("site/a", "a1"), ("web.conf", "c1"), ("data/db", "d1")]
    {
        site.write(name, &format!("{text}\n"));
    }
    site.run("apply -f .").await;
    let seen = async || site.shell("photos-web-1", "echo $A $B $C; cat /site/* /web.conf /data/db").await;
    assert_eq!(seen().await, "dot file override a1 c1 d1");
    let other = site.docker("inspect --format={{.Id}} photos-other-1").await;

    site.shell("photos-web-1", "echo written > /data/db").await;
    fs::remove_file(site.0.path("project/site/a")).unwrap();
    for (name, text) in [("site/b", "b2\n"), ("web.conf", "c2\n"), ("data/db", "d2\n")] {
        site.write(name, text);
    }
    assert!(site.run("apply -f .").await.contains("not replaced: data/db"));
    assert_eq!(seen().await, "dot file override b2 c2 written");
    assert_eq!(site.docker("inspect --format={{.Id}} photos-other-1").await, other);

    site.run("delete app").await;
    let left = fs::read_dir(site.0.path("agent/compose/app")).unwrap().map(|entry| entry.unwrap().file_name());
    assert_eq!(Vec::from_iter(left), ["data"]);

    // An earlier release ran the project under its id.
    site.docker("volume create --label=com.docker.compose.project=app app_db").await;
    site.run("apply -f .").await;
    assert_eq!(site.shell("app-web-1", "cat /data/db").await, "written");
}

#[tokio::test]
async fn a_large_file_is_sent_and_a_rewritten_one_is_replaced_on_request() {
    let Some(site) = Site::start(&[]).await else { return };
    // The program writes its configuration when it stops.
    let script = "trap 'echo rewritten > /conf; exit 0' TERM; sleep 1000 & wait";
    let volumes = r#"["./conf:/conf", "./large:/large:ro"]"#;
    site.write(
        "compose.yaml",
        &format!(r#"services: {{web: {{image: IMAGE, command: [sh, -c, "{script}"], volumes: {volumes}}}}}"#),
    );
    site.write("large", &"a line\n".repeat(400_000));
    site.write("conf", "first\n");
    site.run("apply -f app.yaml").await;
    site.run("restart app").await;
    site.write("conf", "second\n");
    assert!(site.run("apply -f app.yaml").await.contains("not replaced: conf"));
    site.write("app.yaml", "{id: app, compose: {file: compose.yaml, overwrite: [./conf]}}");
    assert!(!site.run("apply -f app.yaml").await.contains("not replaced"));
    let seen = async || site.shell("app-web-1", "cat /conf; grep -c 'a line' /large").await;
    assert_eq!(seen().await, "second 400000");
    site.run("restart app").await;
    assert_eq!(seen().await, "rewritten 400000", "only a new revision overwrites");
    site.run("delete app").await;
    assert!(!site.0.path("agent/mesh/app").exists() && !site.0.path("agent/compose/app/large").exists());
}

#[tokio::test]
async fn configs_and_builds_that_change_are_replaced_and_can_be_rolled_back() {
    let Some(site) = Site::start(&[]).await else { return };
    let write = |release: &str| {
        let yaml = r#"
services:
  built: {build: {context: ., args: {RELEASE: "NUMBER"}}, command: [sh, -c, "SERVE"]}
  configured: {image: IMAGE, command: [sh, -c, "SERVE"], configs: [{source: main, target: /conf}]}
configs: {main: {content: "NUMBER"}}
"#;
        site.write("compose.yaml", &yaml.replace("NUMBER", release));
    };
    site.write("Dockerfile", "FROM IMAGE\nARG RELEASE\nENV RELEASE=$RELEASE\nCOPY . /source\n");
    let seen =
        async || [site.shell("app-built-1", "echo $RELEASE").await, site.shell("app-configured-1", "cat /conf").await];
    for release in ["1", "2"] {
        write(release);
        site.run("apply -f app.yaml").await;
        assert_eq!(seen().await, [release; 2]);
    }
    assert_eq!(site.shell("app-built-1", "ls -A /source").await, "Dockerfile app.yaml compose.yaml");
    site.run("rollback app").await;
    assert_eq!(seen().await, ["1"; 2]);
}

#[tokio::test]
async fn a_tag_that_has_moved_runs_after_a_new_revision_and_pull_asks_the_registry() {
    let Some(site) = Site::start(&[]).await else { return };
    let registry = Registry::start(&site.0.docker.sandbox, Fault::None);
    let manifests = |revision: &str, image: &str, desired: &str| {
        let container = format!("{{image: '{image}', command: [sh, -c, \"SERVE\"]}}");
        site.write("compose.yaml", &format!("services: {{web: {container}}}"));
        let head = format!("revision: {revision}\ndesired: {desired}\n");
        site.write(
            "app.yaml",
            &format!("{head}id: app\ncompose: {{file: compose.yaml}}\n---\n{head}id: one\ncontainer: {container}"),
        );
    };
    site.docker(&format!("create --name=base {BUSYBOX} true")).await;
    let publish = async |release: &str, image: &str| {
        site.0.run("docker", &["commit", "-c", &format!("ENV RELEASE={release}"), "base", image]).await
    };
    for release in ["1", "2"] {
        publish(release, &registry.image).await;
        manifests(release, &registry.image, "running");
        site.run("apply -f app.yaml").await;
        for container in ["one", "app-web-1"] {
            assert_eq!(site.shell(container, "echo $RELEASE").await, release, "{container}");
        }
    }
    for (id, container) in [("one", "one"), ("app", "app-web-1")] {
        let run =
            async || site.docker(&format!("inspect --format={{{{.Id}}}},{{{{.State.StartedAt}}}} {container}")).await;
        let before = run().await;
        site.run(&format!("restart {id}")).await;
        let after = run().await;
        assert!(before != after && before[..64] == after[..64], "the same container runs again: {before}, {after}");

        // The registry's image has no program, so the workload is stopped.
        site.run(&format!("stop {id}")).await;
        let local = publish("3", &registry.image).await;
        site.run(&format!("pull {id}")).await;
        let pulled = site.docker(&format!("inspect --format={{{{.Id}}}} {}", registry.image)).await;
        assert_ne!(pulled, local.trim());
        assert_eq!(
            site.docker(&format!("inspect --format={{{{.Image}}}},{{{{.State.Running}}}} {container}")).await,
            format!("{pulled},false")
        );
    }
}

#[tokio::test]
async fn a_replacement_that_was_interrupted_gets_its_name() {
    let Some(mut site) = Site::start(&[]).await else { return };
    site.write("compose.yaml", r#"services: {db: {image: IMAGE, container_name: db, command: [sh, -c, "SERVE"]}}"#);
    site.run("apply -f app.yaml").await;
    // What agent and compose leave if they die before the last step.
    site.0.agent.kill().await.unwrap();
    site.docker("rename db 0123456789ab_db").await;
    let path = site.0.path("agent/compose/.state/app/record.json");
    let mut saved: serde_json::Value = serde_json::from_slice(&fs::read(&path).unwrap()).unwrap();
    saved["unfinished"] = saved["record"].clone();
    fs::write(path, saved.to_string()).unwrap();
    site.0.restart().await;
    site.wait_for("ps --format={{.Names}}", "db").await;
}
