//! `cargo xtask tools`: installs the tools that take minutes. Tests would install them too, and wait meanwhile.

use anyhow::Result;
use peat_cluster::{
    apt,
    binaries::{Binary, BinaryCache},
    debian, docker,
    packages::{self, NATS, NFPM, RELAY},
    unless_unsupported,
};

/// Which tools to install.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Compile the earlier releases too, which only long tests need.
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
        packages::earlier_node().await?;
        packages::release_26ef62f5().await?;
        packages::last_release().await?;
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
