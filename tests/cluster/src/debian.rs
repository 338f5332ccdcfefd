//! Installations of Debian 12 with systemd, for tests that boot a machine. Only root can create them.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::{Unsupported, apt, packages};

/// Installs Debian into the folder `root`, with the further packages `$0`.
const BOOTSTRAP: &str = r#"
mmdebstrap --quiet --variant=essential --dpkgopt=force-unsafe-io --keyring=/usr/share/keyrings \
  --include="systemd,systemd-sysv,$0" bookworm root http://deb.debian.org/debian
"#;

const GUEST_PACKAGES: &str =
    "procps,udev,dbus,linux-image-cloud-amd64,initramfs-tools,cloud-init,qemu-guest-agent,iproute2,busybox";

const WRITE_DISK: &str = "
cp -L root/vmlinuz root/initrd.img .
PATH=$PATH:/usr/sbin mkfs.ext4 -q -d root guest.raw 1G
rm -rf root
";

/// The root folder of a machine for `systemd-nspawn`.
pub async fn machine() -> Result<PathBuf> {
    Ok(install("debian-machine", &[&["sh", "-ec", BOOTSTRAP, "procps"]]).await?.join("root"))
}

/// The folder with `vmlinuz`, `initrd.img` and the disk `guest.raw`, which has cloud-init and the QEMU guest agent.
pub async fn guest() -> Result<PathBuf> {
    install("debian-guest", &[&["sh", "-ec", BOOTSTRAP, GUEST_PACKAGES], &["sh", "-ec", WRITE_DISK]]).await
}

async fn install(name: &str, lines: &[&[&str]]) -> Result<PathBuf> {
    ensure!(nix::unistd::geteuid().is_root(), Unsupported("installing Debian needs root".to_owned()));
    apt::tool("mmdebstrap").await?;
    packages::install(name, &[], lines).await
}
