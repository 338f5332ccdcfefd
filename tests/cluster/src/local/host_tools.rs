//! Finds the host programs that a node needs, and installs missing ones where possible.

use std::path::{Path, PathBuf};

use anyhow::{Result, anyhow, bail};

use crate::Unsupported;
use crate::apt::{self, program};

/// Folders of the CNI plugins in different distributions.
const CNI_DIRS: [&str; 4] = ["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni", "/usr/local/lib/cni"];
/// The CNI plugins of the pod network.
const CNI_PLUGINS: [&str; 3] = ["ptp", "host-local", "portmap"];

/// Required programs, each with its Debian package.
const PROGRAMS: [(&str, &str); 17] = [
    ("containerd", "containerd"),
    ("ctr", "containerd"),
    ("containerd-shim-runc-v2", "containerd"),
    ("runc", "runc"),
    ("nft", "nftables"),
    ("iptables", "iptables"),
    ("conntrack", "conntrack"),
    ("socat", "socat"),
    ("busybox", "busybox-static"),
    ("ip", "iproute2"),
    ("nsenter", "util-linux"),
    ("unshare", "util-linux"),
    ("setsid", "util-linux"),
    ("mount", "mount"),
    ("bash", "bash"),
    ("getent", "libc-bin"),
    ("ldd", "libc-bin"),
];
const CNI_PACKAGE: &str = "containernetworking-plugins";

/// Paths of host tools for the configuration of a node.
#[derive(Debug, Clone)]
pub(crate) struct HostTools {
    /// Folder of the CNI plugins.
    pub(crate) cni_dir: PathBuf,
    /// A statically linked busybox for the images.
    pub(crate) busybox: PathBuf,
}

/// Fails unless this process may create a local cluster.
pub(crate) fn require_root() -> Result<()> {
    if cfg!(target_os = "linux") && nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    bail!(Unsupported("a local cluster needs root on Linux: run as root, or use the envtest flavor".to_owned()))
}

/// Finds the tools, after installing missing ones if possible.
pub(crate) async fn ensure() -> Result<HostTools> {
    require_root()?;
    let _lock = apt::lock().await?;
    let absent = missing();
    let mut packages: Vec<&str> = absent.iter().map(|&(_, package)| package).collect();
    packages.sort_unstable();
    packages.dedup();
    apt::install(&packages).await?;
    find().ok_or_else(|| {
        let missing: Vec<&str> = missing().iter().map(|&(what, _)| what).collect();
        let (missing, packages) = (missing.join(", "), packages.join(" "));
        anyhow!(Unsupported(format!("a local cluster needs {missing} (on Debian: apt-get install {packages})")))
    })
}

fn find() -> Option<HostTools> {
    if !missing().is_empty() {
        return None;
    }
    Some(HostTools { cni_dir: cni_dir()?, busybox: program("busybox")? })
}

/// Missing programs, each with its Debian package.
fn missing() -> Vec<(&'static str, &'static str)> {
    let mut missing: Vec<_> = PROGRAMS.into_iter().filter(|(name, _)| program(name).is_none()).collect();
    if cni_dir().is_none() {
        missing.push(("the CNI plugins ptp, host-local and portmap", CNI_PACKAGE));
    }
    missing
}

fn cni_dir() -> Option<PathBuf> {
    let complete = |dir: &&&str| CNI_PLUGINS.iter().all(|plugin| Path::new(dir).join(plugin).is_file());
    CNI_DIRS.iter().find(complete).map(PathBuf::from)
}
