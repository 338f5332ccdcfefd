//! Kubernetes programs from conda-forge, which spare the demo and clusters for work by hand minutes of compiling.

use anyhow::Result;

use crate::binaries::{Binary, BinaryCache};
use crate::packages::{self, CONDA_KUBERNETES};
use crate::progress::report;

/// Makes the clusters of this process use conda-forge's programs, unless the pinned ones are compiled already or
/// conda-forge cannot be reached. Tests do not call this: their version is newer.
pub(crate) async fn prefer_prebuilt() -> Result<()> {
    if BinaryCache::from_env()?.missing(Binary::NODE).is_empty() {
        return Ok(());
    }
    let server = format!("kubernetes-server={CONDA_KUBERNETES}");
    let client = format!("kubernetes-client={CONDA_KUBERNETES}");
    let wanted = [&server, &client, "kubernetes-helm=4.2.0", "etcd=3.4.16", "coredns=1.8.4"];
    match packages::conda("conda-local-cluster", &wanted).await {
        Ok(folder) => BinaryCache::set_default_assets(folder),
        Err(error) => report(format_args!("Kubernetes is compiled, because micromamba cannot install it: {error:#}")),
    }
    Ok(())
}
