//! Tools of the host's distribution that tests need. As root on Debian and its derivatives, missing ones are installed.

use std::fs::File;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::Unsupported;
use crate::command::Run;
use crate::files;
use crate::packages;
use crate::progress::report;

/// Folders that are searched for programs. A root shell's PATH often lacks the second half.
pub const PROGRAM_DIRS: [&str; 6] = ["/usr/local/bin", "/usr/bin", "/bin", "/usr/local/sbin", "/usr/sbin", "/sbin"];

/// Another apt-get may hold the lock for minutes.
const LOCK_TIMEOUT: &str = "DPkg::Lock::Timeout=300";

const KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Arguments: the keyring, a release of Debian, and packages. It uses none of the host's sources.
const UNPACK: &str = r#"
echo "deb [signed-by=$0] http://deb.debian.org/debian $1 main" > sources.list
shift
mkdir -p apt/lists/partial
apt() {
  apt-get --quiet -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- \
    -o Dir::State::Lists="$PWD/apt/lists" -o Dir::State::Status=/dev/null -o Dir::Cache="$PWD/apt" "$@"
}
apt update --error-on=any
apt download "$@"
for package in *.deb; do dpkg-deb --extract "$package" .; done
rm -r apt ./*.deb
"#;

/// Each Debian package that tests need, with its programs or libraries.
const PACKAGES: &[(&str, &[&str])] = &[
    ("busybox-static", &["busybox"]),
    ("chromium", &["chromium"]),
    ("conntrack", &["conntrack"]),
    ("containerd", &["containerd", "ctr", "containerd-shim-runc-v2"]),
    ("curl", &["curl"]),
    ("debian-archive-keyring", &[KEYRING]),
    ("docker-compose", &["docker-compose"]),
    ("docker.io", &["dockerd"]),
    ("gcc", &["gcc"]),
    ("genisoimage", &["genisoimage"]),
    ("iproute2", &["ip"]),
    ("ipset", &["ipset"]),
    ("iptables", &["iptables"]),
    ("jq", &["jq"]),
    ("libfaketime", &["faketime/libfaketimeMT.so.1"]),
    ("libvirt-clients", &["virsh"]),
    ("libvirt-daemon-system", &["libvirtd"]),
    ("mmdebstrap", &["mmdebstrap"]),
    ("mosquitto", &["mosquitto"]),
    ("mosquitto-clients", &["mosquitto_pub"]),
    ("nftables", &["nft"]),
    ("openssl", &["openssl"]),
    ("ovmf", &["/usr/share/OVMF/OVMF_CODE_4M.fd"]),
    ("podman", &["podman"]),
    ("postgresql", &["pg_ctlcluster"]),
    ("prometheus", &["promtool"]),
    ("python3", &["python3"]),
    ("qemu-system-x86", &["qemu-system-x86_64"]),
    ("qemu-utils", &["qemu-img"]),
    ("runc", &["runc"]),
    ("skopeo", &["skopeo"]),
    ("socat", &["socat"]),
    ("squid-openssl", &["squid", "/usr/lib/squid/security_file_certgen"]),
    ("strace", &["strace"]),
    ("systemd-container", &["systemd-nspawn"]),
];

/// The path of a program or library. If it is missing, installs it where possible.
///
/// # Errors
/// [`Unsupported`] if it is missing and this process cannot install packages.
pub async fn tool(name: &str) -> Result<PathBuf> {
    install_missing(|tool| tool == name).await?;
    let packages = PACKAGES.iter().filter(|(_, tools)| tools.contains(&name));
    let hint: String = packages.map(|(package, _)| format!(" (on Debian: apt-get install {package})")).collect();
    Ok(program(name).ok_or_else(|| Unsupported(format!("{name} is not installed{hint}")))?)
}

/// Installs at once, where possible, the packages of all tools that are wanted and missing.
pub async fn install_missing(is_wanted: impl Fn(&str) -> bool) -> Result<()> {
    // Also waits for an installation of another test, whose program may be there before its libraries are.
    let _lock = lock().await?;
    let missing = PACKAGES.iter().filter(|(_, tools)| tools.iter().any(|t| is_wanted(t) && program(t).is_none()));
    install(&missing.map(|(package, _)| *package).collect::<Vec<_>>()).await
}

/// Unpacks packages of a release of Debian into the user's cache, whatever the host runs. Returns their folder.
pub async fn unpack(name: &str, release: &str, wanted: &[&str]) -> Result<PathBuf> {
    tool(KEYRING).await?;
    // The host's hooks of `apt-get update` may delete the downloads of an installation.
    let _lock = lock().await?;
    let line = [&["sh", "-ec", UNPACK, KEYRING, release], wanted].concat();
    packages::install(&format!("{release}-{name}"), &[], &[&line]).await
}

/// A busybox that runs without libraries. That of the host may need some.
pub async fn static_busybox() -> Result<PathBuf> {
    let own = tool("busybox").await?;
    if Run::new("ldd").args([&own]).output().await.is_ok_and(|libraries| libraries.contains("=>")) {
        return Ok(unpack("busybox", "bookworm", &["busybox-static"]).await?.join("bin/busybox"));
    }
    Ok(own)
}

/// Excludes other tests and test programs from apt. `apt-get update` fails instead of waiting for another one.
pub async fn lock() -> Result<File> {
    files::lock(&files::cache_root()?.join(".apt.lock")).await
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
    install.args(["-o", &format!("DPkg::Path={}", path_without_services()?)]).output().await.map(drop)
}

/// A `PATH` in which the scripts of packages neither enable nor start services. Tests start their own daemons.
fn path_without_services() -> Result<String> {
    let stubs = files::cache_root()?.join("no-services");
    files::create_dir(&stubs)?;
    for name in ["systemctl", "invoke-rc.d"] {
        files::write_with_mode(&stubs.join(name), b"#!/bin/sh\n", 0o755)?;
    }
    Ok(format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", stubs.display()))
}

fn program(name: &str) -> Option<PathBuf> {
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

    #[tokio::test]
    async fn scripts_of_packages_do_not_reach_systemd() {
        let shell = Run::new("/bin/sh").env("PATH", path_without_services().unwrap());
        let found = shell.args(["-c", "command -v systemctl"]).output().await.unwrap();
        assert_eq!(files::read(Path::new(found.trim())).unwrap(), "#!/bin/sh\n");
    }
}
