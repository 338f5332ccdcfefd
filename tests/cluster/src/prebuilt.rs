//! Kubernetes programs from conda-forge, which spare a cold machine twenty processor minutes of compiling.

use std::path::PathBuf;

use tokio::sync::OnceCell;

use crate::packages::{self, CONDA_KUBERNETES};
use crate::progress::report;

/// The folder of the programs, which are installed if they are missing. `None` if conda-forge cannot be reached.
pub(crate) async fn folder() -> Option<PathBuf> {
    static FOLDER: OnceCell<Option<PathBuf>> = OnceCell::const_new();
    FOLDER.get_or_init(install).await.clone()
}

async fn install() -> Option<PathBuf> {
    let server = format!("kubernetes-server={CONDA_KUBERNETES}");
    let client = format!("kubernetes-client={CONDA_KUBERNETES}");
    let wanted = [&server, &client, "kubernetes-helm=4.2.0", "etcd=3.4.16", "coredns=1.8.4"];
    let folder = packages::conda("conda-local-cluster", &wanted).await;
    let explain = |error: &_| report(format_args!("Kubernetes is compiled: micromamba cannot install it: {error:#}"));
    folder.inspect_err(explain).ok()
}
