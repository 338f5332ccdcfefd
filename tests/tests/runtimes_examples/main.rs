//! The compose files of `examples`, the README's installation, and the guides that need no cluster, by the commands that they show.
//!
//! With `PEAT_RELEASE`, the images of the compose files are those of that release.
#![allow(clippy::unwrap_used, reason = "a test suite")]

mod applications;
mod guide;
mod machines;

use std::net::TcpStream;
use std::path::Path;
use std::process::Command;

use peat_cluster::binaries::{Binary, BinaryCache};
use peat_cluster::image::{self, Image};
use peat_cluster::{Cluster, EnvtestOptions, apt, or_skip, packages};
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

/// Checks that the packages are in the build context, and puts the requested binaries where cargo would.
const MOCK_CARGO: &str = r#"#!/bin/sh -ex
test "$1 $2 $3" = "build --release --locked"
test -f Cargo.lock
shift 3
while test $# -gt 0; do
  case $1 in
    --package) grep -rqx --include=Cargo.toml "name = \"$2\"" . ;;
    --bin) install -D -t target/release "/built/$2" ;;
    *) exit 1 ;;
  esac
  shift 2
done
"#;

/// Writes a stand-in for the Dockerfile's base image to `base.tar`: this host's tools, and mocks of cargo and apt-get.
async fn write_base_image(folder: &Path) {
    let dockerfile = shell::read("Dockerfile");
    let name = dockerfile.lines().find_map(|line| line.strip_prefix("FROM ")?.strip_suffix(" AS source")).unwrap();
    std::fs::write(folder.join("cargo"), MOCK_CARGO).unwrap();
    let mut image = Image::new(name).root().file("/bin/cargo", &folder.join("cargo")).link("/bin/apt-get", "true");
    for tool in ["bash", "chmod", "cp", "grep", "install", "ldd", "mkdir", "rm", "sh", "true", "xargs"] {
        image = image.file(&format!("/bin/{tool}"), &apt::tool(tool).await.unwrap());
    }
    // The README's images must not wait for the agent or the bridge.
    for binary in ["kubectl-peat", "peat-node", "peat-operator"] {
        run(Command::new("strip").arg("-o").arg(folder.join(binary)).arg(program(binary)));
        image = image.file(&format!("/built/{binary}"), &folder.join(binary));
    }
    image.write(&folder.join("base.tar")).await.unwrap();
}

/// Docker, BuildKit, the registry, helm and the API server are real. The Rust base image is not, because tests pull no
/// images and a release build takes too long. Its `apt-get` does nothing, and its `cargo` copies this build's binaries.
/// So the compilation inside the image is untested.
#[tokio::test]
#[ignore = "long"]
async fn readme_builds_pushes_and_installs_images_that_start() {
    // The daemon pushes and pulls in a network of its own, so the port is free.
    const REGISTRY: &str = "127.0.0.1:5000";
    let Some(docker) = Docker::own().await else { return };
    let debian = apt::unpack("buildx-registry", "trixie", &["docker-buildx", "docker-registry"]).await;
    let Some(debian) = or_skip(debian) else { return };
    let (home, debian) = (docker.sandbox.folder(), debian.display());
    write_base_image(home).await;

    let config =
        format!(r#"{{version: 0.1, http: {{addr: "{REGISTRY}"}}, storage: {{filesystem: {{rootdirectory: .}}}}}}"#);
    let mut inside = Shell::start(docker.sandbox.command("bash").env("HOME", home));
    inside.run(&format!("cd && echo '{config}' > registry.yaml"));
    inside.run(&format!("{debian}/usr/bin/docker-registry serve registry.yaml &> registry.log &"));
    wait_for("the registry", async || docker.sandbox.in_network(|| TcpStream::connect(REGISTRY))).await;

    // The reader's shell is outside the sandbox, like the API server. It inherits no settings of docker or helm.
    let cluster = Cluster::envtest(EnvtestOptions::default()).await.unwrap();
    let helm = BinaryCache::from_env().unwrap().ensure(&[Binary::Helm]).await.unwrap().path(Binary::Helm);
    let mut bash = Command::new("bash");
    bash.env_clear().env("PATH", &docker.path).env("HOME", home).env("REGISTRY", REGISTRY);
    let mut shell = Shell::start(bash.env("DOCKER_HOST", docker.host()).env("KUBECONFIG", cluster.kubeconfig()));
    shell.run(&format!("mkdir ~/.docker && ln -s {debian}/usr/libexec/docker/cli-plugins ~/.docker"));
    shell.run(&format!("hash -p {} helm && docker load --input ~/base.tar && cd {EXAMPLES}/..", helm.display()));
    for step in shell::steps(&shell::read("README.md"), "## Install in a cluster") {
        shell.follow(&step).await;
    }

    let version = env!("CARGO_PKG_VERSION");
    let sidecar = r#"env[?(@.name=="PEAT_OPERATOR_SIDECAR_IMAGE")].value"#;
    for (name, field) in [("peat-operator", "image"), ("peat-node", sidecar)] {
        let output = format!("--output=jsonpath={{.spec.template.spec.containers[*].{field}}}");
        let get = ["get", "deployment/peat-operator", "--namespace=peat-system", &output];
        let image = cluster.kubectl(get).await.unwrap();
        assert_eq!(image, format!("{REGISTRY}/{name}:{version}"));
        shell.run(&format!("docker rmi {image} && docker pull {image}"));
        assert_eq!(shell.run(&format!("docker inspect --format '{{{{.Config.User}}}}' {image}")), "65532:65532\n");
        assert_eq!(shell.run(&format!("docker run --rm {image} --version")), format!("{name} {version}\n"));
    }
}
