//! `cargo xtask tools`: installs the tools that take minutes. Tests would install them too, and wait meanwhile.

use anyhow::Result;
use peat_cluster::{
    apt,
    argocd::ARGO_CD,
    binaries::{Binary, BinaryCache},
    debian, docker, earlier,
    flux::FLUX,
    local::KUBE_ROUTER,
    packages::{NATS, NFPM, RELAY},
    unless_unsupported,
};

/// Which tools to install.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Also install what only long tests need, such as Flux, Argo CD and earlier releases.
    #[arg(long)]
    long: bool,
}

/// Installs each tool that this machine can have.
pub(crate) async fn run(args: Args) -> Result<()> {
    let (debian, kubernetes, go, relay) = tokio::join!(from_debian(), kubernetes(), from_go(), RELAY.ensure());
    unless_unsupported("Debian's packages", debian)?;
    unless_unsupported("Kubernetes", kubernetes)?;
    unless_unsupported("programs in Go", go)?;
    unless_unsupported("the relay", relay)?;
    if args.long {
        let (releases, cluster) = tokio::join!(earlier_releases(), for_long_tests_as_root());
        releases?;
        unless_unsupported("the tools of long tests", cluster)?;
    }
    Ok(())
}

async fn earlier_releases() -> Result<()> {
    for release in [earlier::LAST, earlier::BEFORE_UPGRADES, earlier::FIRST_WITH_SITES] {
        release.sources().await?;
    }
    Ok(())
}

async fn for_long_tests_as_root() -> Result<()> {
    // This comes first, because it refuses a user who is not root.
    debian::guest().await?;
    for packages in [FLUX, ARGO_CD, KUBE_ROUTER] {
        packages.ensure().await?;
    }
    Ok(())
}

async fn from_debian() -> Result<()> {
    apt::install_missing(|_| true).await?;
    docker::path().await?;
    debian::machine().await.map(drop)
}

async fn kubernetes() -> Result<()> {
    BinaryCache::from_env()?.ensure(Binary::NODE).await.map(drop)
}

/// One after the other, because two builds at a time would each compile the packages that they share.
async fn from_go() -> Result<()> {
    NATS.ensure().await?;
    // The tests that use it need root.
    if nix::unistd::geteuid().is_root() {
        NFPM.ensure().await?;
    }
    Ok(())
}
