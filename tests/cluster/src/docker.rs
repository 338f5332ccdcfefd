//! The programs of a Docker engine of version 26 or newer, for daemons that tests start.

use std::ffi::OsString;

use anyhow::{Context as _, Result, ensure};

use crate::Unsupported;
use crate::apt::{self, PROGRAM_DIRS};
use crate::command::Run;
use crate::files;

const OLDEST_MAJOR: u32 = 26;

/// Whether this is Debian 12, whose own packages are Docker 20.10 and docker-compose 1.29.
pub fn is_debian_12() -> bool {
    files::read("/etc/debian_version".as_ref()).is_ok_and(|version| version.starts_with("12."))
}

/// A `PATH` with `dockerd`, `docker` and their helpers. Installs them where possible.
pub async fn path() -> Result<OsString> {
    // Debian 12's package also brings runc, iptables and the init of containers.
    let version = Run::new(apt::tool("dockerd").await?).args(["--version"]).output().await?;
    let mut folders = Vec::new();
    if major(&version).with_context(|| format!("parse {version:?}"))? < OLDEST_MAJOR {
        let found = version.trim();
        ensure!(is_debian_12(), Unsupported(format!("needs Docker {OLDEST_MAJOR} or newer, and found {found}")));
        // Debian 13's engine runs here with this system's runc: its own needs a newer glibc.
        let unpacked = apt::unpack("docker", "trixie", &["docker.io", "docker-cli", "containerd"]).await?;
        folders.extend(["usr/bin", "usr/sbin"].map(|folder| unpacked.join(folder)));
    } else if apt::tool("docker").await.is_err() {
        // Debian 13 has the client in a package of its own.
        let _lock = apt::lock().await?;
        apt::install(&["docker-cli"]).await?;
    }
    folders.extend(PROGRAM_DIRS.map(Into::into));
    Ok(std::env::join_paths(folders)?)
}

/// The major version in the output of `dockerd --version`.
fn major(version: &str) -> Option<u32> {
    version.strip_prefix("Docker version ")?.split('.').next()?.parse().ok()
}
