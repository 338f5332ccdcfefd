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

/// Writes `layout`, with an index of three platforms. The variables `amd64`, `arm64`, `s390x` and `index` get the hashes.
const LAYOUT: &str = r#"
mkdir -p layout/blobs/sha256 && echo '{"imageLayoutVersion":"1.0.0"}' > layout/oci-layout
blob() {
  hash=$(sha256sum < blob | cut -c1-64) && cp blob layout/blobs/sha256/$hash
  fields='"mediaType":"application/vnd.oci.image.'$1'","digest":"sha256:'$hash'","size":'$(wc -c < blob)
}
for arch in amd64 arm64 s390x; do
  platform='"os":"linux","architecture":"'$arch'"'
  echo $arch > arch && tar -cf blob arch && blob layer.v1.tar && layer=$fields
  echo '{'$platform',"rootfs":{"type":"layers","diff_ids":["sha256:'$hash'"]}}' > blob && blob config.v1+json
  echo '{"schemaVersion":2,"config":{'$fields'},"layers":[{'$layer'}]}' > blob && blob manifest.v1+json
  declare $arch=$hash && entries+=',{'$fields',"platform":{'$platform'}}'
done
echo '{"schemaVersion":2,"manifests":['${entries#,}']}' > blob && blob index.v1+json && index=$hash
name='"annotations":{"io.containerd.image.name":"127.0.0.1:1/multi:1"}'
echo '{"schemaVersion":2,"manifests":[{'$fields,$name'}]}' > layout/index.json"#;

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
    let mut controller = tokio::process::Command::new(program("peat-agent"));
    controller.args(["rollout", "run", "--key=harbour.pem", "--known-agents=keys", "--node", &shore.api_url()]);
    let _controller = controller.current_dir(shore.dir()).kill_on_drop(true).spawn().unwrap();
    let deploy = &shell::steps(&shell::read("docs/workloads/images.md"), "## Send images with")[0].command;
    let order = &format!("{deploy} --key harbour.pem --soak 0s");
    for image in ["app:1.2", "app:1.3"] {
        let before = link.there.delivered();
        manifest(&mut bash, image);
        let said = tokio::task::block_in_place(|| bash.run(order));
        assert!(said.ends_with("complete: 1 healthy\n"), "{said}");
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

    // An engine saves an index with only the platforms that it has pulled.
    bash.run(LAYOUT);
    bash.run("rm layout/blobs/sha256/{$amd64,$arm64} && peat-node image put layout multi:1");
    let index = bash.run("echo $index");
    manifest(&mut bash, &format!("multi@sha256:{}", index.trim()));
    let refusal = bash.try_run(&format!("{order} --wait --timeout 60s")).unwrap_err();
    assert!(refusal.contains("FAILED") && refusal.contains("without its manifest for linux/"), "{refusal}");

    // Earlier releases describe each blob on its own, so that a description can be missing.
    bash.run("mkdir saved && docker save app:1 | tar -xC saved");
    let digest = bash.run("grep -o 'sha256:[0-9a-f]*' saved/index.json");
    let folder = format!("images/app@{}", digest.trim().trim_start_matches("sha256:"));
    let layer = format!("{folder}/{}", bash.run("find saved/blobs -size +190k -size -220k -printf %f"));
    bash.run(&format!("mv saved/blobs/sha256/$(basename {layer}) layer"));
    // Only the type of the manifest matters.
    let put = "peat-node file put --content-type application/vnd.oci.image.manifest.v1+json";
    bash.run(&format!("ls saved/blobs/sha256 | xargs -I% {put} saved/blobs/sha256/% {folder}/%"));
    manifest(&mut bash, &format!("app@{}", digest.trim()));
    bash.run(&format!("DOCKER_HOST=unix:///none {order}"));
    let missing = format!("the mesh has no layer {:.12} yet", layer.rsplit('/').next().unwrap());
    machine.wait_until("web", |status| status.is_some_and(|status| status.message.contains(&missing))).await;
    wait_for("the report", async || bash.try_run(&format!("peat-agent fleet | grep '{missing}'"))).await;

    bash.run(&format!("peat-node file put web.yaml {layer}"));
    let is_refused = |status: &peat_proto::agent::persys::agent::v1::WorkloadStatus| {
        format!("{status:?}").contains("not the content")
    };
    machine.wait_until("web", |status| status.is_some_and(is_refused)).await;
    bash.run(&format!("peat-node file put layer {layer}"));
    machine.wait_until("web", |status| status.is_some_and(|status| status.metadata["reason"] == "running")).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn order_takes_one_platform_of_the_containerd_store() {
    let Some(mut docker) = Docker::own().await else { return };
    let settings = r#"{"features": {"containerd-snapshotter": true}}"#;
    std::fs::write(docker.sandbox.folder().join("daemon.json"), settings).unwrap();
    docker.signal("TERM");
    docker.restart().await;
    let node = node(&[]).await;
    let mut bash = shell_at(&docker, &node);
    bash.run(LAYOUT);
    bash.run("docker info | grep io.containerd.snapshotter && tar -cC layout . | docker load");
    manifest(&mut bash, "127.0.0.1:1/multi:1");
    bash.run("DOCKER_DEFAULT_PLATFORM=linux/arm64 peat-agent order -f web.yaml --to aurora --with-images");
    let (images, arm64) = (bash.run("peat-node image list -o json"), bash.run("echo $arm64"));
    assert!(images.lines().count() == 1 && images.contains(arm64.trim()), "{images}");
    assert_eq!(bash.run("ls data/files | grep -cE '^[0-9a-f]{32}'"), "3\n", "a manifest, a configuration and a layer");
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
