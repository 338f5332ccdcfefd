//! `order --with-images`: from the Docker of a sender to that of an agent, with no registry.

use peat_cluster::{or_skip, packages};
use peat_test_kit::agent::{Machine, SERVE};
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::link::{Conditions, Link};
use peat_test_kit::node::{KEY, Node};
use peat_test_kit::shell::{self, Shell};
use peat_test_kit::{program, wait_for};
use std::process::Command;
use std::time::Duration;

/// A shell with `docker`, `peat-agent` and `peat-node`, which reach `docker` and `node`. It is in the folder of that node.
fn shell_at(docker: &Docker, node: &Node) -> Shell {
    let mut bash = Command::new("bash");
    bash.env_clear().env("PATH", &docker.path).env("DOCKER_HOST", docker.host()).env("PEAT_NODE_API", node.api_url());
    let mut bash = Shell::start(bash.env("HOME", node.dir()).current_dir(node.dir()));
    bash.run(&format!("PATH={}:~:$PATH && set -o pipefail", program("peat-node").with_file_name("").display()));
    bash
}

/// Makes the image `to` of `from` and a layer with `/version` and 200 random kB. It prints that version, and goes on running.
fn build(bash: &mut Shell, from: &str, to: &str) {
    let script = format!("echo {to} > /version && head -c 200000 /dev/urandom > /{}", to.replace(':', "-"));
    bash.run(&format!("docker run --name build --network none {from} sh -c '{script}'"));
    bash.run(&format!("docker commit --change \"CMD cat /version; {SERVE}\" build {to} && docker rm build"));
}

fn manifest(bash: &mut Shell, image: &str) {
    bash.run(&format!("echo '{{id: web, container: {{image: \"{image}\", stop_timeout_seconds: 1}}}}' > web.yaml"));
}

async fn node(flags: &[&str]) -> Node {
    Node::started(&[&["--shared-key", KEY, "--files", "wanted"], flags].concat()).await
}

async fn wait_for_agent(bash: &mut Shell) {
    wait_for("the agent", async || bash.try_run("peat-agent fleet | grep ready")).await;
}

async fn output(machine: &Machine) -> String {
    let container = machine.run("docker", &["ps", "--quiet", "--filter=label=peat.workload=web"]).await;
    machine.run("docker", &["logs", container.trim()]).await
}

#[tokio::test(flavor = "multi_thread")]
async fn one_order_crosses_a_satellite_and_a_ship_and_a_second_version_moves_its_layer() {
    let Some(docker) = Docker::own().await else { return };
    let ship = node(&["--mesh-listen", "::1"]).await;
    let tablet = node(&["--mesh-listen", "::1", "--peer", &format!("{}@[::1]:{}", ship.id, ship.port)]).await;
    let mut shore = Node::prepare(&["--shared-key", KEY, "--files", "wanted", "--mesh-listen", "127.0.0.1"]);
    let link = std::sync::Arc::new(Link::join(shore.port, ship.port, 1).await);
    shore.start(&["--peer", &format!("{}@{}", ship.id, link.near)]).await;
    let mut bash = shell_at(&docker, &shore);
    bash.run("peat-agent issuer-key harbour.pem > issuers");
    let issuers = format!("--mesh-issuers={}/issuers", shore.dir().display());
    let flags = ["--compose-enabled=false", "--node-api", &tablet.api_url(), &issuers];
    let Some(machine) = Machine::start("aurora", &flags).await else { return };
    wait_for_agent(&mut bash).await;
    bash.run(&format!("docker save {BUSYBOX} | DOCKER_HOST={} docker load", machine.docker.host()));
    build(&mut bash, BUSYBOX, "app:1.2");
    build(&mut bash, "app:1.2", "app:1.3");

    let satellite = Conditions { delay: Duration::from_millis(300), loss: 2, rate: Some(32_000), ..Conditions::GOOD };
    let weather = std::sync::Arc::clone(&link);
    let _outages = tokio_util::task::AbortOnDropHandle::new(tokio::spawn(async move {
        let mut phases = tokio::time::interval(Duration::from_secs(3));
        for conditions in [satellite, satellite, Conditions::CUT, satellite, satellite].into_iter().cycle() {
            phases.tick().await;
            weather.set(conditions);
        }
    }));
    let order = &shell::steps(&shell::read("docs/workloads/images.md"), "## Send images with")[0].command;
    for image in ["app:1.2", "app:1.3"] {
        let before = link.there.delivered();
        manifest(&mut bash, image);
        let said = tokio::task::block_in_place(|| bash.run(order));
        assert!(said.ends_with("aurora: COMPLETED web\n"), "{said}");
        assert_eq!(output(&machine).await, format!("{image}\n"));
        // The machine has busybox from elsewhere.
        let bytes = link.there.delivered() - before;
        assert!((200_000..300_000).contains(&bytes), "{bytes} bytes for {image}");
    }
    assert_eq!(std::fs::read_dir(machine.path("agent/mesh/web")).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn status_names_a_missing_layer_or_platform_and_a_digest_of_the_mesh_needs_no_docker() {
    let (Some(docker), Some(podman)) = tokio::join!(Docker::own(), Docker::podman()) else { return };
    let node = node(&[]).await;
    let machine = Machine::beside(podman, "aurora", &["--compose-enabled=false", "--node-api", &node.api_url()]).await;
    let mut bash = shell_at(&docker, &node);
    wait_for_agent(&mut bash).await;
    build(&mut bash, BUSYBOX, "app:1");
    let order = "peat-agent order -f web.yaml --to aurora --with-images";
    manifest(&mut bash, "127.0.0.1:1/none");
    assert!(bash.try_run(order).unwrap_err().contains("127.0.0.1:1/none: nothing was sent"));

    bash.run("tar -c web.yaml | docker import --platform linux/s390x - other");
    manifest(&mut bash, "other");
    let refusal = bash.try_run(&format!("{order} --wait")).unwrap_err();
    assert!(refusal.contains("other:latest: it is for linux/s390x, and this machine needs linux/"), "{refusal}");

    let digest = bash.run("docker save app:1 | peat-node image put - | grep -o 'sha256:.*'");
    let layer = bash.run("peat-node file list images/app@ | awk '$3 == \"kB\" && $2 > 199 && $2 < 210 { print $1 }'");
    bash.run(&format!("peat-node file get {0} layer && peat-node file delete {0}", layer.trim()));
    manifest(&mut bash, &format!("app@{}", digest.trim()));
    bash.run(&format!("DOCKER_HOST=unix:///none {order}"));
    let missing = format!("the mesh has no layer {:.12} yet", layer.rsplit('/').next().unwrap());
    machine.wait_until("web", |status| status.is_some_and(|status| status.message.contains(&missing))).await;
    wait_for("the report", async || bash.try_run(&format!("peat-agent fleet | grep '{missing}'"))).await;

    bash.run(&format!("peat-node file put web.yaml {}", layer.trim()));
    let is_refused = |status: &peat_proto::agent::persys::agent::v1::WorkloadStatus| {
        format!("{status:?}").contains("not the content")
    };
    machine.wait_until("web", |status| status.is_some_and(is_refused)).await;
    bash.run(&format!("peat-node file put layer {}", layer.trim()));
    machine.wait_until("web", |status| status.is_some_and(|status| status.metadata["reason"] == "running")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn order_waits_for_space_on_the_node() {
    let Some(docker) = Docker::own().await else { return };
    let shore = node(&[]).await;
    let mut ship = Node::prepare(&["--shared-key", KEY, "--files", "wanted", "--peer", &shore.address()]);
    ship.start(&["--files-max-bytes=100000"]).await;
    let flags = ["--compose-enabled=false", "--node-api", &ship.api_url()];
    let Some(machine) = Machine::start("aurora", &flags).await else { return };
    let mut bash = shell_at(&docker, &shore);
    wait_for_agent(&mut bash).await;
    build(&mut bash, BUSYBOX, "app:1");
    manifest(&mut bash, "app:1");
    let order = "peat-agent order -f web.yaml --to aurora --with-images";
    let refusal = bash.try_run(&format!("DOCKER_HOST=unix:///none {order}")).unwrap_err();
    assert!(refusal.contains("its daemon does not answer"), "{refusal}");
    bash.run(order);
    wait_for("the report", async || bash.try_run("peat-agent fleet | grep 'the node has no space for'")).await;
    assert!(!bash.run("peat-agent fleet").contains("failed"));
    ship.shut_down().await;
    ship.start(&[]).await;
    wait_for("the container", async || bash.try_run("peat-agent fleet | grep running")).await;
    assert_eq!(output(&machine).await, "app:1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn project_comes_with_its_built_image_and_a_large_folder_and_rolls_back_without_them() {
    let (Some(docker), Some(compose)) = (Docker::own().await, or_skip(packages::compose().await)) else { return };
    let node = node(&[]).await;
    let Some(machine) = Machine::start("aurora", &["--compose-binary", &compose, "--node-api", &node.api_url()]).await
    else {
        return;
    };
    machine.run("docker", &["rmi", BUSYBOX]).await;
    let mut bash = shell_at(&docker, &node);
    bash.run(&format!("printf '#!/bin/sh\\nexec {compose} \"$@\"' > docker-compose && chmod +x docker-compose"));
    wait_for_agent(&mut bash).await;
    build(&mut bash, BUSYBOX, "app:1");
    bash.run(&format!(
        "mkdir -p project/{{code,site}} && cd project && echo TAG=1 > .env && echo '{{id: web, compose: {{file: compose.yaml}}}}' > web.yaml
         printf 'FROM app:1\\nCOPY built /\\n' > code/Dockerfile && echo one > code/built
         head -c 2000000 /dev/urandom > site/large && yes private-word | head -c 3000000 > site/text; seq 30000 | split -l 100 - site/page
         echo 'services:
           plain: {{image: \"app:${{TAG}}\", pull_policy: always, network_mode: none, volumes: [./site:/site]}}
           built: {{build: code, network_mode: none}}' > compose.yaml
         cp {} keys",
        machine.path("agent/seal.pub").display()
    ));
    let order = "peat-agent order -f web.yaml --to aurora --agent-keys keys --wait";
    assert!(bash.try_run(order).unwrap_err().contains("--with-images"));
    let digest = "cat site/* | sha256sum";
    let seen = async || {
        let site = machine.run("docker", &["exec", "web-plain-1", "sh", "-c", digest]).await;
        (site, machine.run("docker", &["exec", "web-built-1", "cat", "/built"]).await)
    };
    bash.run(&format!("{order} --with-images"));
    let first = seen().await;
    assert_eq!(first, (bash.run(digest), "one\n".to_owned()));
    assert!(bash.try_run("grep -rq private-word ~/data").is_err(), "no node can read a sealed project");

    let count = |bash: &mut Shell| bash.run("peat-node file list workloads/ | wc -l").trim().parse::<u32>().unwrap();
    let before = count(&mut bash);
    bash.run(&format!("echo two > code/built && echo more >> site/text && {order} --with-images"));
    assert_eq!((seen().await, count(&mut bash)), ((bash.run(digest), "two\n".to_owned()), before + 1));

    // A context may be anywhere, and without files nothing needs a seal.
    bash.run(
        "mkdir deploy && echo '{id: job, compose: {file: compose.yaml}}' > deploy/job.yaml
         echo 'services: {built: {build: ../code, network_mode: none}}' > deploy/compose.yaml",
    );
    bash.run("peat-agent order -f deploy/job.yaml --to aurora --with-images --wait");
    assert_eq!(machine.run("docker", &["exec", "job-built-1", "cat", "/built"]).await, "two\n");
    bash.run("peat-agent order delete job --to aurora --wait && echo 'COPY absent /' >> code/Dockerfile");
    let failure = bash.try_run("peat-agent order -f deploy/job.yaml --to aurora --with-images").unwrap_err();
    assert!(failure.contains("COPY absent") && failure.contains("the build has failed"), "{failure}");

    bash.run("peat-node doc list peat.files | xargs peat-node file delete");
    bash.run("peat-agent order rollback web --to aurora --wait");
    assert_eq!(seen().await, first);
    bash.run("peat-agent order delete web --to aurora --wait");
    assert!(!machine.path("agent/mesh/web").exists() && !machine.path("agent/compose/web").exists());
    assert_eq!(machine.run("docker", &["images", "--quiet"]).await, "");
}
