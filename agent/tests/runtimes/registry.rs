//! Container engines push images to a node, and pull them from another.

use peat_cluster::apt;
use peat_test_kit::daemons::{BUSYBOX, Docker};
use peat_test_kit::node::KEY;
use peat_test_kit::shell::{self, Shell};
use peat_test_kit::{program, wait_for};

/// The network belongs to the test, so the ports are free.
const HARBOUR: &str = "http://127.0.0.1:50052";

/// A shell beside `docker`, with a node in the harbour, and one on the ship at the default address.
async fn start(docker: &Docker, ship_flags: &str) -> Shell {
    let mut bash = docker.sandbox.command("bash");
    let folder = docker.sandbox.folder();
    bash.env("PATH", &docker.path).env("DOCKER_HOST", docker.host()).env("HOME", folder);
    let mut bash = Shell::start(bash.env("PEAT_NODE_SHARED_KEY", KEY).env("PEAT_NODE_FILES", "wanted"));
    bash.run(&format!("cd && PATH={}:$PATH && set -o pipefail", program("peat-node").with_file_name("").display()));
    bash.run("echo 0123456789abcdef0123456789abcdef > token && HARBOUR=$(peat-node id --data-dir harbour)");
    let harbour = "--data-dir harbour --listen tcp://127.0.0.1:50052 --iroh-udp-port 11204 --registry-push";
    bash.run(&format!("peat-node {harbour} &> harbour.log &"));
    let ship = "--data-dir ship --peer $HARBOUR@127.0.0.1:11204 --admin-listen 127.0.0.1:11205 --registry";
    bash.run(&format!("peat-node {ship} {ship_flags} &> ship.log &"));
    wait_for("the nodes", async || bash.try_run(&format!("peat-node peers --api {HARBOUR} | grep ."))).await;
    bash
}

/// Makes the image `to` of `from` and a layer with `/version` and a random MB.
fn build(bash: &mut Shell, from: &str, to: &str) {
    let script = format!("echo {to} > /version && head -c 1000000 /dev/urandom > /{}", to.replace(':', "-"));
    bash.run(&format!("docker run --name build --network none {from} sh -c '{script}'"));
    bash.run(&format!("docker commit --change 'CMD cat /version' build {to} && docker rm build"));
}

/// Waits until the ship has all descriptions of the harbour.
async fn wait_for_sync(bash: &mut Shell) {
    let compare = format!("diff <(peat-node doc list peat.files) <(peat-node doc list peat.files --api {HARBOUR})");
    wait_for("all files", async || bash.try_run(&compare)).await;
}

fn received(bash: &mut Shell) -> u64 {
    let metric = "curl -sS http://127.0.0.1:11205/metrics | sed -n 's/^peat_node_files_received_bytes_total //p'";
    bash.run(metric).trim().parse().unwrap()
}

#[tokio::test]
async fn docker_runs_an_image_by_tag_and_digest_and_a_second_version_moves_one_layer() {
    let Some(docker) = Docker::own().await else { return };
    apt::tool("curl").await.unwrap();
    let mut bash = start(&docker, "").await;
    build(&mut bash, BUSYBOX, "app:1.2");
    build(&mut bash, "app:1.2", "app:1.3");
    let page = shell::read("docs/workloads/images.md");
    bash.run(&format!("export PEAT_NODE_API={HARBOUR}"));
    bash.follow(&shell::steps(&page, "## Put an image")[0]).await;
    let digest = bash.run("docker save app:1.3 | gzip | peat-node image put - | grep -o 'sha256:.*'");
    bash.run("unset PEAT_NODE_API && docker image prune --all --force");
    wait_for_sync(&mut bash).await;
    assert_eq!(received(&mut bash), 0);

    let pulled: Vec<_> = shell::steps(&page, "--registry`:").iter().map(|step| bash.run(&step.command)).collect();
    assert!(pulled[0].contains("app:1.3") && pulled[1].ends_with("app:1.2\n"), "{pulled:?}");
    let first = received(&mut bash);
    bash.run("docker container prune --force && docker image prune --all --force");
    assert!(bash.run(&format!("docker run --rm 127.0.0.1:50051/app@{}", digest.trim())).ends_with("app:1.3\n"));
    let second = received(&mut bash) - first;
    assert!(first > 1_500_000 && (1_000_000..1_020_000).contains(&second), "{first} and {second} bytes");

    let refusal = |bash: &mut Shell, command| bash.try_run(command).unwrap_err();
    bash.run("peat-node image delete app:1.2");
    assert!(refusal(&mut bash, "docker pull 127.0.0.1:50051/app:1.2").contains("the mesh has no app:1.2"));
    bash.run("docker image prune --all --force && docker pull 127.0.0.1:50051/app:1.3");
    assert!(refusal(&mut bash, "docker push 127.0.0.1:50051/app:1.3").contains("--registry-push"));
    let said = bash.run("peat-node image list | awk '$1 == \"app:1.3\" { print $2 }' | xargs peat-node image delete");
    assert!(said.contains("are deleted too: app:1.3"), "{said}");
    assert!(!bash.run("peat-node image list").contains("app:1.3"));

    bash.run("mkdir temporary && mkfifo input && { TMPDIR=temporary peat-node image put - <> input & }");
    peat_test_kit::wait_for("the unpacking", async || bash.try_run("ls -d temporary/.tmp*/.tmp*")).await;
    assert_eq!(bash.run("kill $!; wait $!; ls -A temporary"), "peat-node: interrupted\n");
}

#[tokio::test]
async fn docker_pushes_to_one_node_and_runs_the_same_digest_from_another() {
    let Some(docker) = Docker::own().await else { return };
    apt::tool("curl").await.unwrap();
    let mut bash = start(&docker, "--node-id aurora").await;
    build(&mut bash, BUSYBOX, "app:1");
    let mut push = |name: &str| bash.run(&format!("docker tag app:1 {name} && docker push {name}"));
    let (first, second) = (push("127.0.0.1:50052/app:1"), push("127.0.0.1:50052/team/app:1"));
    assert_eq!(second.matches("Mounted from app").count(), 2, "{second}");
    let digest = first.split_whitespace().find(|word| word.starts_with("sha256:")).unwrap();
    bash.run("docker image prune --all --force");
    wait_for_sync(&mut bash).await;
    let ran = bash.run("docker run --rm --network none 127.0.0.1:50051/team/app:1");
    assert!(ran.contains(digest) && ran.ends_with("app:1\n"), "{ran}");

    let before = received(&mut bash);
    build(&mut bash, "127.0.0.1:50051/team/app:1", "app:1.2");
    bash.run(&format!("export PEAT_NODE_API={HARBOUR}"));
    let page = shell::read("docs/workloads/images.md").replace("127.0.0.1:50051", "127.0.0.1:50052");
    for step in shell::steps(&page, "## Push with") {
        bash.follow(&step).await;
    }
    wait_for("the new layer, without a pull", async || {
        let bytes = received(&mut bash) - before;
        if bytes > 1_000_000 { Ok(()) } else { Err(bytes) }
    })
    .await;
}

#[tokio::test]
async fn containerd_pulls_through_a_mirror_and_skopeo_keeps_a_digest() {
    let Some(docker) = Docker::own().await else { return };
    apt::tool("skopeo").await.unwrap();
    let mut bash = start(&docker, "").await;
    bash.run(&format!("docker save {BUSYBOX} > saved.tar && skopeo copy docker-archive:saved.tar oci:layout:1"));
    assert!(bash.try_run("peat-node image put layout").unwrap_err().contains("add a NAME"));
    bash.run(&format!("peat-node image put layout registry.example/tools/box:1 --api {HARBOUR}"));
    wait_for_sync(&mut bash).await;
    let inspect = "skopeo inspect --tls-verify=false --format '{{.Digest}}'";
    let pulled = bash.run(&format!("{inspect} docker://127.0.0.1:50051/registry.example/tools/box:1"));
    assert_eq!(pulled, bash.run(&format!("{inspect} oci:layout:1")));

    let page = shell::read("docs/workloads/images.md");
    bash.run(&format!(
        "mkdir -p hosts/_default && echo '{}' > hosts/_default/hosts.toml",
        shell::block(&page, "mirror", "toml")
    ));
    let ctr = "ctr --address $HOME/exec/containerd/containerd.sock --namespace test images";
    bash.run(&format!("{ctr} pull --hosts-dir hosts --snapshotter native registry.example/tools/box:1"));
    assert!(bash.run(&format!("{ctr} check --snapshotter native")).contains("complete (2/2)"));

    // A file that only has the name of a blob is not served as that.
    let hash = "a".repeat(64);
    bash.run(&format!("peat-node file put token images/box@{hash}/{hash}"));
    assert!(bash.run(&format!("curl -sS http://127.0.0.1:50051/v2/box/blobs/sha256:{hash}")).contains("BLOB_UNKNOWN"));
}

#[tokio::test]
async fn older_docker_logs_in_with_a_token() {
    let Some(docker) = Docker::older().await else { return };
    let mut bash = start(docker, "--api-auth all --api-token-file token").await;
    bash.run(&format!("docker save {BUSYBOX} | peat-node image put - box:1 --api-token-file token"));
    assert!(bash.try_run("docker pull 127.0.0.1:50051/box:1").unwrap_err().contains("no basic auth"));
    bash.run("docker login --username ship --password-stdin 127.0.0.1:50051 < token");
    assert!(bash.run("docker run --rm --network none 127.0.0.1:50051/box:1 echo ahoy").ends_with("ahoy\n"));
    bash.run("docker rmi 127.0.0.1:50051/box:1 && kill %1 %2");
}
