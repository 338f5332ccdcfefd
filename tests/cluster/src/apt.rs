//! Tools of the host's distribution that tests need. As root on Debian and its derivatives, missing ones are installed.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::Unsupported;
use crate::binaries::cache_root;
use crate::command::Run;
use crate::files;
use crate::progress::report;

/// Folders that are searched for programs. A root shell's PATH often lacks the second half.
pub const PROGRAM_DIRS: [&str; 6] = ["/usr/local/bin", "/usr/bin", "/bin", "/usr/local/sbin", "/usr/sbin", "/sbin"];

/// Another apt-get may hold the lock for minutes.
const LOCK_TIMEOUT: &str = "DPkg::Lock::Timeout=300";

/// Each program or library that tests ask [`tool`] for, and its Debian package.
const TOOLS: [(&str, &str); 18] = [
    ("busybox", "busybox-static"),
    ("chromium", "chromium"),
    ("curl", "curl"),
    ("docker-compose", "docker-compose"),
    ("dockerd", "docker.io"),
    ("faketime/libfaketimeMT.so.1", "libfaketime"),
    ("gcc", "gcc"),
    ("genisoimage", "genisoimage"),
    ("ip", "iproute2"),
    ("libvirtd", "libvirt-daemon-system"),
    ("nft", "nftables"),
    ("openssl", "openssl"),
    ("promtool", "prometheus"),
    ("python3", "python3"),
    ("qemu-img", "qemu-utils"),
    ("qemu-system-x86_64", "qemu-system-x86"),
    ("strace", "strace"),
    ("virsh", "libvirt-clients"),
];

/// The path of a program or library. If it is missing, installs it where possible.
///
/// # Errors
/// [`Unsupported`] if it is missing and this process cannot install packages.
pub async fn tool(name: &str) -> Result<PathBuf> {
    let wanted = TOOLS.into_iter().filter(|(tool, _)| *tool == name);
    install_missing(wanted.clone()).await?;
    let hints: String = wanted.map(|(_, package)| format!(" (on Debian: apt-get install {package})")).collect();
    Ok(program(name).ok_or_else(|| Unsupported(format!("{name} is not installed{hints}")))?)
}

/// Installs every missing tool at once, where possible.
pub async fn install_tools() -> Result<()> {
    install_missing(TOOLS).await
}

async fn install_missing(tools: impl IntoIterator<Item = (&str, &str)>) -> Result<()> {
    // Also waits for an installation of another test, whose program may be there before its libraries are.
    let _lock = lock().await?;
    let missing = tools.into_iter().filter(|(name, _)| program(name).is_none());
    install(&missing.map(|(_, package)| package).collect::<Vec<_>>()).await
}

/// Excludes other tests and test programs from apt. `apt-get update` fails instead of waiting for another one.
pub async fn lock() -> Result<File> {
    files::lock(&cache_root()?.join(".apt.lock")).await
}

/// Installs `packages` if this process can. The caller holds the [`lock`].
pub(crate) async fn install(packages: &[&str]) -> Result<()> {
    let is_debian = Path::new("/etc/debian_version").exists() && program("apt-get").is_some();
    if packages.is_empty() || !is_debian || !nix::unistd::geteuid().is_root() {
        return Ok(());
    }
    report(format_args!("installing {}", packages.join(" ")));
    let apt = || Run::new("apt-get").env("DEBIAN_FRONTEND", "noninteractive").args(["-o", LOCK_TIMEOUT]);
    apt().args(["update", "--quiet"]).output().await?;
    let install = apt().args(["install", "--yes", "--quiet", "--no-install-recommends"]).args(packages);
    install.output().await.map(drop)
}

pub(crate) fn program(name: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    let libraries = format!("/usr/lib/{}-linux-gnu", std::env::consts::ARCH).into();
    let folders = PROGRAM_DIRS.iter().map(PathBuf::from).chain(std::env::split_paths(&path)).chain([libraries]);
    folders.map(|folder| folder.join(name)).find(|path| path.is_file())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn missing_tool_is_unsupported() {
        assert!(tool("sh").await.unwrap().ends_with("sh"));
        assert!(tool("no-such-program").await.unwrap_err().is::<Unsupported>());
    }
}
