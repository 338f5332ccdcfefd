//! The compose files of `examples` and the README's two nodes, by the commands that they show.
//!
//! With `PEAT_RELEASE`, the images are those of that release.
#![allow(clippy::unwrap_used, reason = "a test suite")]

use std::path::Path;
use std::process::Command;

use peat_cluster::image::{self, Image};
use peat_cluster::{apt, or_skip, packages};
use peat_test_kit::daemons::{BUSYBOX, Docker, Sandbox};
use peat_test_kit::shell::{self, Shell};
use peat_test_kit::{program, run, wait_for};

const EXAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../examples");

/// Starts a shell in `examples`, whose Docker has the image `name`. Without a release, `adapt` completes that image.
async fn shell_with_image(docker: &Docker, name: &str, adapt: fn(Image) -> Image) -> Option<Shell> {
    let folder = docker.sandbox.folder();
    let (tag, archive) = (format!("{name}:{}", env!("CARGO_PKG_VERSION")), folder.join("image.tar"));
    if let Some(released) = image::of_release(name) {
        image::copy_as(&released, &tag, &archive).unwrap();
    } else {
        run(Command::new("strip").arg("-o").arg(folder.join(name)).arg(program(name)));
        let path = format!("/usr/bin/{name}");
        adapt(Image::new(&tag).file(&path, &folder.join(name)).entrypoint([path])).write(&archive).await.unwrap();
    }
    let compose = or_skip(packages::compose().await)?;
    let mut bash = docker.sandbox.command("bash");
    let mut shell = Shell::start(bash.env("DOCKER_HOST", docker.host()));
    if Path::new(&compose).is_absolute() {
        shell.run(&format!("export DOCKER_CONFIG={}; mkdir $DOCKER_CONFIG/cli-plugins", folder.display()));
        shell.run(&format!("ln -s {compose} $DOCKER_CONFIG/cli-plugins"));
    }
    shell.run(&format!("docker load --input {} && cd {EXAMPLES}", archive.display()));
    Some(shell)
}

#[tokio::test]
async fn nodes_of_the_compose_file_share_a_document_and_keep_it() {
    let Some(docker) = Docker::own().await else { return };
    let Some(mut shell) = shell_with_image(&docker, "peat-node", |image| image.data("/data/peat-node")).await else {
        return;
    };
    let mut steps = shell::commented_steps(&shell::read("examples/compose.yaml"));
    let [_, _, merge, get] = &mut steps[..] else { unreachable!("{steps:?}") };
    merge.output.push("merged".to_owned());
    get.output.push("Aurora".to_owned());
    for step in &steps {
        shell.follow(step).await;
    }
    shell.run("docker compose down && docker compose up --detach b");
    shell.follow(&steps[3]).await;
}

#[tokio::test]
async fn agent_of_the_compose_file_runs_a_container_beside_itself() {
    let Some(docker) = Docker::own().await else { return };
    let Some(mut shell) = shell_with_image(&docker, "peat-agent", |image| image.root().link("/var/run", "/run")).await
    else {
        return;
    };
    // The example uses /etc, /var/lib and /run of its host, which is the sandbox.
    shell.run(&format!(
        "(cd {} && mkdir upper work && mount -n -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work overlay /etc &&
         mount -n -t tmpfs tmpfs /var/lib && ln -s $PWD/docker.sock /run/docker.sock)",
        docker.sandbox.folder().display()
    ));
    let steps = shell::commented_steps(&shell::read("examples/peat-agent.compose.yaml"));
    let [build, certificates, up, ps] = &steps[..] else { unreachable!("{steps:?}") };
    assert!(build.command.starts_with("docker build"), "the loaded image stands in for it");
    shell.follow(certificates).await;
    shell.follow(up).await;
    wait_for("the agent", async || shell.try_run(&ps.command)).await;
    let apply = ps.command.replace(" ps", " apply --wait -f -");
    shell.run(&format!("echo '{{id: idle, container: {{image: \"{BUSYBOX}\", command: [sleep, 1d]}}}}' | {apply}"));
    assert!(shell.run("docker ps --filter name=idle").contains(" Up "));
    if image::of_release("peat-agent").is_some() {
        let tools =
            ["docker compose version", "docker buildx version", "virsh -v", "qemu-img -V", "genisoimage -version"];
        tools.iter().for_each(|tool| drop(shell.run(&ps.command.replace("peat-agent ps", tool))));
    }
}

#[tokio::test]
async fn two_nodes_share_a_document_and_take_the_request_of_the_readme() {
    let Some(sandbox) = or_skip(apt::tool("curl").await.and(Sandbox::new().await)) else { return };
    let mut shell = Shell::start(&mut sandbox.command("bash"));
    let readme = shell::read("README.md");
    let steps = shell::steps(&shell::read("docs/two-nodes.md"), "## Start the nodes");
    assert!(steps[0].command.starts_with("cargo build"), "this build stands in for it");
    let programs = program("peat-node").with_file_name("");
    shell.run(&format!("cd {} && PATH={}:$PATH", sandbox.folder().display(), programs.display()));
    for step in &steps[1..] {
        shell.follow(step).await;
    }
    let request = &shell::steps(&readme, "The application finds its node")[0];
    // The version differs from run to run.
    let start = request.output[0].split_inclusive("\":\"").next().unwrap();
    assert!(shell.run(&request.command).contains(start));
    assert!(shell.run("peat-node doc get sightings aurora").contains("59.9"));
}
