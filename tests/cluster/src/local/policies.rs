//! Enforces the NetworkPolicies of a local cluster with kube-router, whose controller is also that of k3s.
//!
//! `sigs.k8s.io/kube-network-policies` needs the queue of nftables, which not every kernel has.

use std::fs::File;

use anyhow::{Context as _, Result};
use tokio::process::{Child, Command};

use super::node::NODE;
use super::slot::Slot;
use crate::apt;
use crate::control_plane::SERVICE_RANGE;
use crate::packages::{GO_ENV, Packages};
use crate::state::StateDir;

/// The program `kube-router`.
pub const KUBE_ROUTER: Packages = Packages {
    name: "go-kube-router",
    files: &[],
    install: &[&[
        "env",
        GO_ENV[0],
        GO_ENV[1],
        GO_ENV[2],
        GO_ENV[3],
        "sh",
        "-ec",
        "GOBIN=$PWD go install github.com/cloudnativelabs/kube-router/v2/cmd/kube-router@v2.1.0",
    ]],
};

/// See [`Cluster::enforce_network_policies`](crate::Cluster::enforce_network_policies).
pub(crate) async fn enforce(state: &StateDir) -> Result<Child> {
    apt::tool("ipset").await?;
    let program = KUBE_ROUTER.ensure().await?.join("kube-router");
    let slot = Slot::find(state.path())?.context("the cluster is not up")?;
    let log = File::create(state.log("kube-router")).context("create the log of kube-router")?;
    let mut router = Command::new("ip");
    router.env("PATH", apt::PROGRAM_DIRS.join(":")).args(["netns", "exec", &slot.netns()]).arg(program);
    router.args(["--run-router=false", "--run-service-proxy=false", "--hostname-override", NODE]);
    router.args(["--service-cluster-ip-range", SERVICE_RANGE, "--kubeconfig"]).arg(state.kubeconfig());
    router.stderr(log).kill_on_drop(true).spawn().context("start kube-router")
}
