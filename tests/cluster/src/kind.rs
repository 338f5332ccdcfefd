//! The `kind` flavor: three nodes in containers, of the user's Docker engine or of one that is started for them.

mod tools;

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};

pub use self::tools::kubernetes;
pub(crate) use self::tools::kubernetes_of;
use crate::command::Run;
use crate::files;
use crate::local::{self, docker};
use crate::progress::report;
use crate::state::StateDir;
use crate::wait::wait_for;

const CONFIG: &str = include_str!("kind/cluster.yaml");
/// In the state folder: the address at which the nodes reach this machine.
const MACHINE_ADDRESS: &str = "machine-address";
/// Wide, because the machine may be compiling.
const READY_TIMEOUT: Duration = Duration::from_secs(300);

/// Creates the cluster and returns the API server's URL.
pub(crate) async fn up(state: &StateDir) -> Result<String> {
    let official = format!("kindest/node:v{}", tools::version()?);
    state.prepare()?;
    let mut config = format!("{CONFIG}networking:\n");
    let link = match run_docker(state, ["version"]).await {
        Ok(_) => None,
        Err(_) => {
            local::require_root().context("no Docker engine answers, so kind needs one of its own")?;
            Some(docker::start(state).await?)
        }
    };
    config += &match &link {
        // The port is always free in the daemon's own network namespace.
        Some(link) => format!("  apiServerAddress: {}\n  apiServerPort: 6443\n", link.daemon),
        None => "  apiServerAddress: 127.0.0.1\n".to_owned(),
    };
    let has_official = link.is_none()
        && (run_docker(state, ["image", "inspect", &official]).await.is_ok()
            || run_docker(state, ["pull", &official]).await.is_ok());
    let image = if has_official {
        official
    } else {
        import_node_image(state).await.with_context(|| format!("{official} cannot be pulled; build a node image"))?
    };
    report(format_args!("creating three nodes from {image}"));
    let wait = format!("--wait={}s", READY_TIMEOUT.as_secs());
    let create = kind(state, ["create", "cluster"]).await?.args(["--config=-", "--retain", "--image", &image, &wait]);
    // Before the nodes exist, so that `down` removes those of a failed start.
    files::write(&state.path().join(MACHINE_ADDRESS), "")?;
    create.input(config).output().await?;
    let gateway = ["inspect", "--format={{.NetworkSettings.Networks.kind.Gateway}}", &control_plane(state)];
    let address = match link {
        Some(link) => {
            let node = ["inspect", "--format={{.NetworkSettings.Networks.kind.IPAddress}}", &control_plane(state)];
            docker::check_route(&link, run_docker(state, node).await?.trim()).await?;
            link.machine
        }
        None => run_docker(state, gateway).await?,
    };
    files::write(&state.path().join(MACHINE_ADDRESS), address.trim())?;
    let text = files::read(&state.kubeconfig())?;
    let server = text.lines().find_map(|line| line.trim().strip_prefix("server: ")).unwrap_or_default();
    Ok(server.to_owned())
}

/// Gives the engine the node image that this project builds, and returns its name.
async fn import_node_image(state: &StateDir) -> Result<String> {
    let root = tools::node_root().await?;
    let image = format!("peat.local/kind-node:v{}", tools::version()?);
    let settings = [r#"ENTRYPOINT ["/usr/local/bin/boot.sh"]"#, "ENV container=docker", "STOPSIGNAL SIGRTMIN+3"];
    let import = docker::client(state, "docker").await?.args(["import"]);
    import.args(settings.map(|line| format!("--change={line}"))).args([root]).args([&image]).output().await?;
    Ok(image)
}

/// The address at which the nodes reach this machine.
pub(crate) fn machine_address(state: &StateDir) -> Result<String> {
    files::read(&state.path().join(MACHINE_ADDRESS))
}

/// Loads a docker-archive into every node.
pub(crate) async fn load_image(state: &StateDir, archive: &Path) -> Result<()> {
    kind(state, ["load", "image-archive"]).await?.args([archive]).output().await.map(drop)
}

/// Cuts or restores the power of a node.
pub(crate) async fn set_power(state: &StateDir, node: &str, is_on: bool) -> Result<()> {
    run_docker(state, [if is_on { "start" } else { "kill" }, node]).await.map(drop)
}

/// Runs a script of the shell on a node.
pub(crate) async fn run_on(state: &StateDir, node: &str, script: &str) -> Result<String> {
    run_docker(state, ["exec", node, "sh", "-ec", script]).await
}

/// Power-cycles the node of the control plane. Returns when the API server is ready.
pub(crate) async fn restart_control_plane(state: &StateDir) -> Result<()> {
    let node = control_plane(state);
    run_docker(state, ["restart", "--signal=KILL", &node]).await?;
    let ready = ["exec", &node, "kubectl", "get", "--raw=/readyz"];
    wait_for(READY_TIMEOUT, "the API server", async || run_docker(state, ready).await).await.map(drop)
}

/// Deletes the nodes, if `state` has any in the user's engine. Those of its own engine end with that.
pub(crate) async fn down(state: &StateDir) -> Result<()> {
    if state.path().join(MACHINE_ADDRESS).exists() && !docker::is_own(state) {
        kind(state, ["delete", "cluster"]).await?.output().await?;
    }
    Ok(())
}

fn name(state: &StateDir) -> String {
    state.path().file_name().unwrap_or_default().display().to_string()
}

fn control_plane(state: &StateDir) -> String {
    format!("{}-control-plane", name(state))
}

async fn kind(state: &StateDir, command: [&str; 2]) -> Result<Run> {
    let kind = docker::client(state, tools::kind().await?).await?.env("KUBECONFIG", state.kubeconfig());
    Ok(kind.args(command).args(["--name", &name(state)]))
}

async fn run_docker<const N: usize>(state: &StateDir, args: [&str; N]) -> Result<String> {
    docker::client(state, "docker").await?.args(args).output().await
}
