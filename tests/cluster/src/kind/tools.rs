//! What a kind cluster is made of, installed once into the user's cache: kind, Kubernetes, and a node image.

use std::path::PathBuf;

use anyhow::{Result, ensure};

use crate::binaries::{Binary, BinaryCache};
use crate::packages::{self, CONDA_KUBERNETES, Packages};
use crate::{apt, local};

/// The program, and in `files` what it expects in a node.
const KIND: Packages = Packages {
    name: "go-kind",
    files: &[],
    install: &[&[
        "sh",
        "-ec",
        r#"module=sigs.k8s.io/kind@v0.33.0
           CGO_ENABLED=0 GOFLAGS= GOBIN=$PWD go install -trimpath '-gcflags=all=-dwarf=false -l' -gcflags=std=-dwarf=false $module
           cp -R "$(go env GOMODCACHE)/$module/images/base/files" .
           chmod -R u+w files"#,
    ]],
};

/// The system of a node.
const DEBIAN: Packages = Packages {
    name: "debian-kind-node",
    files: &[],
    install: &[&[
        "mmdebstrap",
        "--quiet",
        "--variant=essential",
        "--include=systemd,systemd-sysv,containerd,runc,containernetworking-plugins,conntrack,iptables,nftables",
        "--include=iproute2,mount,procps,jq,busybox-static",
        "--dpkgopt=force-unsafe-io",
        "trixie",
        "debian.tar",
        "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian trixie main",
    ]],
};

const SCRIPTS: [(&str, &str); 3] = [
    ("build-image.sh", include_str!("build-image.sh")),
    ("boot.sh", include_str!("boot.sh")),
    ("pod-network.sh", include_str!("pod-network.sh")),
];

/// The Kubernetes version of kind clusters, from `PEAT_KIND_VERSION`.
pub(super) fn version() -> Result<String> {
    let chosen = std::env::var("PEAT_KIND_VERSION").ok().filter(|version| !version.is_empty());
    let version = chosen.unwrap_or_else(|| CONDA_KUBERNETES.to_owned());
    let is_complete = version.split('.').map(|part| part.parse::<u16>().is_ok()).eq([true; 3]);
    ensure!(is_complete, "PEAT_KIND_VERSION is {version:?}, and must have three numbers, as in {CONDA_KUBERNETES}");
    Ok(version)
}

/// The program `kind`.
pub(super) async fn kind() -> Result<PathBuf> {
    Ok(KIND.ensure().await?.join("kind"))
}

/// A folder with conda-forge's Kubernetes programs in the version of kind clusters.
pub async fn kubernetes() -> Result<PathBuf> {
    kubernetes_of(&version()?).await
}

/// A folder with conda-forge's Kubernetes programs in this version.
pub(crate) async fn kubernetes_of(version: &str) -> Result<PathBuf> {
    let [server, client] = ["server", "client"].map(|part| format!("kubernetes-{part}={version}"));
    packages::conda(&format!("conda-kubernetes-{version}"), &[&server, &client, "coredns=1.8.4"]).await
}

/// A tar file with the file system of a node.
pub(super) async fn node_root() -> Result<PathBuf> {
    local::require_root()?;
    apt::tool("mmdebstrap").await?;
    let etcd = async { Ok(BinaryCache::from_env()?.compiled().ensure(&[Binary::Etcd]).await?.path(Binary::Etcd)) };
    let (kind, debian, kubernetes, etcd) = tokio::try_join!(KIND.ensure(), DEBIAN.ensure(), kubernetes(), etcd)?;
    let inputs = [
        ("KIND_FILES", kind.join("files")),
        ("DEBIAN", debian.join("debian.tar")),
        ("KUBERNETES", kubernetes),
        ("ETCD", etcd),
    ];
    let [a, b, c, d] = inputs.map(|(name, path)| format!("{name}={}", path.display()));
    // So that another kind or Debian gives another image.
    let versions = format!("VERSIONS={}{}", KIND.fingerprint(), DEBIAN.fingerprint());
    let line = [&a, &b, &c, &d, &versions, "bash", "build-image.sh"];
    let name = format!("kind-node-{}", version()?);
    Ok(packages::install(&name, &SCRIPTS, &[&line]).await?.join("root.tar"))
}
