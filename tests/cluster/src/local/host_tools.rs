//! Finds the host programs that a node needs, and installs missing ones where possible.

use std::path::{Path, PathBuf};

use anyhow::{Result, bail};

use crate::Unsupported;
use crate::apt;

/// Folders of the CNI plugins in different distributions.
const CNI_DIRS: [&str; 4] = ["/usr/lib/cni", "/opt/cni/bin", "/usr/libexec/cni", "/usr/local/lib/cni"];
/// The CNI plugins of the pod network.
const CNI_PLUGINS: [&str; 3] = ["ptp", "host-local", "portmap"];

/// Required programs.
const PROGRAMS: &str = "containerd ctr containerd-shim-runc-v2 runc nft iptables conntrack socat busybox ip nsenter \
    unshare setsid mount bash getent ldd";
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
    apt::install_missing(|tool| PROGRAMS.split(' ').any(|name| name == tool)).await?;
    for name in PROGRAMS.split(' ') {
        apt::tool(name).await?;
    }
    if cni_dir().is_none() {
        let _lock = apt::lock().await?;
        apt::install(&[CNI_PACKAGE]).await?;
    }
    let missing =
        || Unsupported(format!("the CNI plugins are not installed (on Debian: apt-get install {CNI_PACKAGE})"));
    Ok(HostTools { cni_dir: cni_dir().ok_or_else(missing)?, busybox: apt::tool("busybox").await? })
}

fn cni_dir() -> Option<PathBuf> {
    let complete = |dir: &&&str| CNI_PLUGINS.iter().all(|plugin| Path::new(dir).join(plugin).is_file());
    CNI_DIRS.iter().find(complete).map(PathBuf::from)
}
