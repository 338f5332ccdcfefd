//! The `envtest` flavor: a control plane on loopback, without nodes and without root.
//!
//! Pods are created but do not run. The API server dials neither pods nor Services, so register webhooks by URL.

use std::net::{Ipv4Addr, TcpListener};
use std::path::PathBuf;

use anyhow::{Context as _, Result};

use crate::binaries::{Binaries, Binary, BinaryCache};
use crate::control_plane::{self, Endpoint, Settings};
use crate::files;
use crate::launcher::Launcher;
use crate::state::{ClusterRecord, Flavor, StateDir, TempStateDir, default_root};

/// Another process may take the chosen port before the API server binds it.
const PORT_ATTEMPTS: usize = 5;

/// Sends the API server's connections to Services, pods and nodes to a socket that does not exist. Without nodes, their
/// addresses would take this machine's default route.
const EGRESS: &str = "\
apiVersion: apiserver.k8s.io/v1beta1
kind: EgressSelectorConfiguration
egressSelections:
  - name: cluster
    connection: {proxyProtocol: HTTPConnect, transport: {uds: {udsName: this-cluster-has-no-nodes}}}
";

/// Options of an envtest control plane.
#[derive(Debug, Clone)]
pub struct EnvtestOptions {
    /// Extra flags of kube-apiserver, such as `--feature-gates=…`.
    pub api_server_flags: Vec<String>,
    /// The parent of the state folder.
    pub root: PathBuf,
}

impl Default for EnvtestOptions {
    fn default() -> Self {
        Self { api_server_flags: Vec::new(), root: default_root() }
    }
}

/// A control plane that stops when this value is dropped. Fields drop in order: first the processes, then their folder.
#[derive(Debug)]
pub(crate) struct EphemeralControlPlane {
    _launcher: Launcher,
    pub(crate) dir: TempStateDir,
    pub(crate) server: String,
}

/// Starts a control plane that stops with this process.
pub(crate) async fn start_ephemeral(cache: &BinaryCache, options: &EnvtestOptions) -> Result<EphemeralControlPlane> {
    let binaries = cache.ensure(Binary::CONTROL_PLANE).await?;
    let dir = TempStateDir::create(&options.root).await?;
    let mut launcher = Launcher::attached();
    let server = start(&dir.state, &binaries, options, &mut launcher).await?;
    dir.state.write_record(&ClusterRecord { flavor: Flavor::Envtest, server: server.clone() })?;
    Ok(EphemeralControlPlane { _launcher: launcher, dir, server })
}

/// Starts a control plane in `state` and returns the API server's URL.
pub(crate) async fn start(
    state: &StateDir,
    binaries: &Binaries,
    options: &EnvtestOptions,
    launcher: &mut Launcher,
) -> Result<String> {
    let egress = state.path().join("egress.yaml");
    files::write(&egress, EGRESS)?;
    let mut api_server_flags = vec![format!("--egress-selector-config-file={}", egress.display())];
    api_server_flags.extend(options.api_server_flags.iter().cloned());
    let settings = Settings { api_server_flags, pod_range: None };
    let mut attempt = 1;
    loop {
        let endpoint = loopback().context("find a free port on 127.0.0.1")?;
        control_plane::prepare(state, &endpoint)?;
        match control_plane::start(state, binaries, &endpoint, &settings, launcher).await {
            Ok(()) => return Ok(endpoint.url()),
            Err(error) if attempt < PORT_ATTEMPTS && error.to_string().contains("address already in use") => {
                attempt += 1;
                launcher.stop();
                reset(state)?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Removes the data and logs of a failed attempt.
fn reset(state: &StateDir) -> Result<()> {
    files::remove_tree(&state.path().join("etcd"))?;
    files::remove_tree(&state.path().join("log"))?;
    state.prepare()
}

fn loopback() -> std::io::Result<Endpoint> {
    let address = Ipv4Addr::LOCALHOST.to_string();
    let port = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?.port();
    Ok(Endpoint { bind: address.clone(), port, address })
}
