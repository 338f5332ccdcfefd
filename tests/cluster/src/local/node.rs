//! containerd, kubelet and kube-proxy of a local cluster's node.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result};
use serde_json::json;

use crate::binaries::{Binaries, Binary};
use crate::command::Run;
use crate::control_plane::program;
use crate::files;
use crate::kubeconfig;
use crate::local::host_tools::HostTools;
use crate::local::images::PAUSE;
use crate::local::sandbox::{Mount, Sandbox};
use crate::local::slot::{NODE_DIRS, Slot};
use crate::pki::{PROXY, Pki};
use crate::process::Program;
use crate::state::StateDir;
use crate::wait::wait_for;

/// The node's name.
pub(crate) const NODE: &str = "node1";
/// Sandbox of the node.
pub(crate) const SANDBOX: &str = "node";
/// containerd's socket in the sandbox.
const CONTAINERD: &str = "/run/containerd/containerd.sock";
/// The DNS server's Service address.
pub(crate) const DNS_SERVICE: &str = "10.96.0.10";
const CONTAINERD_TIMEOUT: Duration = Duration::from_secs(60);
/// containerd logs this when its CRI service has recovered the containers of the last boot. It answers `ctr` before
/// that, but a kubelet would exit.
const CRI_IS_READY: &str = "Start streaming server";
/// The kubelet sets these for the whole machine, which would then reboot at a kernel oops. It gets copies instead.
const SYSCTLS: [&str; 6] = [
    "/proc/sys/vm/overcommit_memory",
    "/proc/sys/vm/panic_on_oom",
    "/proc/sys/kernel/panic",
    "/proc/sys/kernel/panic_on_oops",
    "/proc/sys/kernel/keys/root_maxkeys",
    "/proc/sys/kernel/keys/root_maxbytes",
];

/// Writes the certificates, kubeconfigs and configuration files of a new node.
pub(crate) fn prepare(state: &StateDir, pki: &Pki, server: &str, slot: Slot, tools: &HostTools) -> Result<()> {
    pki.kubelet(NODE, &slot.node_address())?;
    pki.client(PROXY)?;
    for user in ["kubelet", PROXY.file] {
        kubeconfig::write(&state.component_kubeconfig(user), server, &state.pki(), user)?;
    }
    files::create_dir(&cni_config_dir(state))?;
    files::write(&cni_config_dir(state).join("10-peat.conflist"), format!("{:#}", cni(slot)))?;
    files::write(&state.path().join("containerd.toml"), containerd(state, tools))?;
    files::write(&state.path().join("kubelet.yaml"), format!("{:#}", kubelet(state, slot)))?;
    files::write(&state.path().join("kube-proxy.yaml"), format!("{:#}", kube_proxy(state, slot)))
}

/// Starts the sandbox with containerd, and waits until containerd can serve a kubelet.
pub(crate) async fn start_runtime(state: &StateDir, slot: Slot) -> Result<Sandbox> {
    let kept = state.path().join("node");
    let mut mounts = vec![Mount::Memory("/run")];
    for dir in NODE_DIRS {
        let source = kept.join(dir.trim_start_matches('/'));
        files::create_dir(&source)?;
        mounts.push(Mount::Bind(source, dir));
    }
    for sysctl in SYSCTLS {
        let copy = kept.join(sysctl.replace('/', "_"));
        files::write(&copy, files::read(Path::new(sysctl))?)?;
        mounts.push(Mount::Bind(copy, sysctl));
    }
    let sandbox = Sandbox::start(state, SANDBOX, &slot.netns_path(), &mounts).await?;
    let line = vec![
        "containerd".to_owned(),
        "--config".to_owned(),
        state.path().join("containerd.toml").display().to_string(),
    ];
    let log = state.log("containerd");
    // The log of the last boot has that line too.
    files::remove(&log)?;
    let containerd = Program { name: "containerd", line, dir: state.path().to_owned(), log: log.clone() };
    let mut launcher = sandbox.launcher(state);
    launcher.start(containerd)?;
    let answers = wait_for(CONTAINERD_TIMEOUT, "containerd", async || match launcher.find_exited() {
        Some(exited) => Err(exited),
        None if !files::read(&log).is_ok_and(|text| text.contains(CRI_IS_READY)) => Err("no CRI yet".to_owned()),
        None => ctr(&sandbox).args(["version"]).output().await.map(drop).map_err(|error| error.to_string()),
    });
    answers.await.with_context(|| format!("logs are in {}", state.path().join("log").display()))?;
    Ok(sandbox)
}

/// Imports the image of a docker-archive.
pub(crate) async fn import(sandbox: &Sandbox, archive: &Path) -> Result<()> {
    let content = files::at("read", archive, std::fs::read(archive))?;
    ctr(sandbox).args(["--namespace=k8s.io", "images", "import", "-"]).input(content).output().await.map(drop)
}

/// Starts kubelet and kube-proxy. The API server must be up.
pub(crate) fn start_agents(state: &StateDir, binaries: &Binaries, sandbox: &Sandbox, slot: Slot) -> Result<()> {
    let mut launcher = sandbox.launcher(state);
    let kubelet = vec![
        format!("--config={}", state.path().join("kubelet.yaml").display()),
        format!("--kubeconfig={}", state.component_kubeconfig("kubelet").display()),
        format!("--hostname-override={NODE}"),
        format!("--node-ip={}", slot.node_address()),
    ];
    launcher.start(program(state, binaries, Binary::Kubelet, kubelet))?;
    let proxy = vec![
        format!("--config={}", state.path().join("kube-proxy.yaml").display()),
        format!("--hostname-override={NODE}"),
    ];
    launcher.start(program(state, binaries, Binary::KubeProxy, proxy))
}

fn ctr(sandbox: &Sandbox) -> Run {
    let line = sandbox.enter(Path::new("/"));
    Run::new(&line[0]).args(&line[1..]).args(["ctr", "--address", CONTAINERD])
}

/// Removes an image, with the layers that no other has.
pub(crate) async fn remove_image(sandbox: &Sandbox, name: &str) -> Result<()> {
    let ctr = |args: &[&str]| ctr(sandbox).args(["--namespace", "k8s.io", "images"]).args(args).output();
    // The kubelet has it under its name, its digest and its id.
    let listed = ctr(&["list"]).await?;
    let rows: Vec<Vec<_>> = listed.lines().map(|line| line.split_whitespace().take(3).collect()).collect();
    let digest = rows.iter().find(|row| row.first() == Some(&name)).and_then(|row| row.last());
    let names = rows.iter().filter(|row| row.last() == digest).flat_map(|row| row.first().copied());
    ctr(&Vec::from_iter(["remove", "--sync"].into_iter().chain(names))).await.map(drop)
}

/// containerd's `config_path`.
pub(crate) fn registries_dir(state: &StateDir) -> std::path::PathBuf {
    state.path().join("certs.d")
}

fn cni_config_dir(state: &StateDir) -> std::path::PathBuf {
    state.path().join("cni")
}

/// One routed link per pod. A bridge would need bridge filtering in the kernel for Services between pods of one node.
/// Pod addresses are not translated: the host has a route to them.
fn cni(slot: Slot) -> serde_json::Value {
    json!({
        "cniVersion": "0.4.0",
        "name": "peat",
        "plugins": [
            {
                "type": "ptp",
                "ipMasq": false,
                "ipam": {
                    "type": "host-local",
                    "dataDir": "/run/cni-addresses", // in memory: a reboot releases all addresses
                    "ranges": [[{"subnet": slot.pod_range()}]],
                    "routes": [{"dst": "0.0.0.0/0"}],
                },
            },
            {"type": "portmap", "capabilities": {"portMappings": true}},
        ],
    })
}

/// Version 2 of the format is read by containerd 1.6 to 2.x.
fn containerd(state: &StateDir, tools: &HostTools) -> String {
    let cni_bin = tools.cni_dir.display();
    let cni_conf = cni_config_dir(state);
    let cni_conf = cni_conf.display();
    let registries = registries_dir(state);
    let registries = registries.display();
    format!(
        r#"version = 2
root = "/var/lib/containerd"
state = "/run/containerd"
[grpc]
  address = "{CONTAINERD}"
[plugins."io.containerd.internal.v1.opt"]
  path = "/var/lib/containerd/opt"
[plugins."io.containerd.grpc.v1.cri"]
  # Without CAP_SYS_RESOURCE, lowering an OOM score fails, and with it every pod.
  restrict_oom_score_adj = true
  sandbox_image = "{PAUSE}"
  [plugins."io.containerd.grpc.v1.cri".registry]
    config_path = "{registries}"
  [plugins."io.containerd.grpc.v1.cri".cni]
    bin_dir = "{cni_bin}"
    conf_dir = "{cni_conf}"
  [plugins."io.containerd.grpc.v1.cri".containerd]
    snapshotter = "overlayfs"
    [plugins."io.containerd.grpc.v1.cri".containerd.runtimes.runc]
      runtime_type = "io.containerd.runc.v2"
"#
    )
}

/// <https://kubernetes.io/docs/reference/config-api/kubelet-config.v1beta1/>.
fn kubelet(state: &StateDir, slot: Slot) -> serde_json::Value {
    let pki = |file: &str| state.pki().join(file).display().to_string();
    json!({
        "apiVersion": "kubelet.config.k8s.io/v1beta1",
        "kind": "KubeletConfiguration",
        "failCgroupV1": false,
        "cgroupDriver": "cgroupfs",
        "cgroupRoot": format!("/{}", slot.cgroup()),
        "failSwapOn": false,
        "authentication": {
            "anonymous": {"enabled": false},
            "webhook": {"enabled": true},
            "x509": {"clientCAFile": pki("ca.crt")},
        },
        "authorization": {"mode": "Webhook"},
        "tlsCertFile": pki("kubelet.crt"),
        "tlsPrivateKeyFile": pki("kubelet.key"),
        "clusterDNS": [DNS_SERVICE],
        "clusterDomain": "cluster.local",
        "resolvConf": "/dev/null", // nothing outside the cluster is resolved
        "volumePluginDir": "/var/lib/kubelet/volume-plugins", // the default is a folder of the host
        "containerRuntimeEndpoint": format!("unix://{CONTAINERD}"),
        // Images cannot be pulled again, so evict only when the developer's disk is almost full.
        "evictionHard": {"memory.available": "100Mi", "nodefs.available": "1%", "imagefs.available": "1%"},
        "imageGCHighThresholdPercent": 100,
    })
}

/// <https://kubernetes.io/docs/reference/config-api/kube-proxy-config.v1alpha1/>.
fn kube_proxy(state: &StateDir, slot: Slot) -> serde_json::Value {
    json!({
        "apiVersion": "kubeproxy.config.k8s.io/v1alpha1",
        "kind": "KubeProxyConfiguration",
        "mode": "nftables",
        "clusterCIDR": slot.pod_range(),
        "clientConnection": {"kubeconfig": state.component_kubeconfig(PROXY.file)},
        "conntrack": {"maxPerCore": 0}, // the limit is the host's to set
    })
}
