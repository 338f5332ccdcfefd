//! Sidecar injection on a real kubelet with cgroup v2. `make test-cgroup2` runs it in a virtual machine.

use std::path::Path;

use anyhow::{Result, ensure};
use peat_cluster::{cluster_for_pods, local::CgroupVersion};
use peat_tests::e2e::{Release, mesh::Mesh};

/// Where `cargo xtask image` writes its archives.
const IMAGES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../target/images");

#[tokio::test]
async fn injected_sidecars_share_a_document_within_their_limits() -> Result<()> {
    ensure!(CgroupVersion::detect() == CgroupVersion::V2, "this machine has cgroup v1: run `make test-cgroup2`");
    let cluster = cluster_for_pods().await?;
    for archive in ["peat-operator.tar", "peat-node.tar"] {
        cluster.load_image(&Path::new(IMAGES).join(archive)).await?;
    }
    let (release, _guard) = Release::shared().await?;
    let mesh = Mesh::create(release, "cgroup2").await?;
    let members = mesh.deploy(mesh.namespace.name(), "buoy", 2).await?;
    members[0].put("soundings", "first", r#"{"depth":12}"#).await?;
    assert_eq!(members[1].wait_for_document("soundings", "first").await?, r#"{"depth":12}"#);
    for member in &members {
        let limits = member.run_script("cd /proc/$SIDECAR/root/sys/fs/cgroup && cat memory.max cpu.max").await?;
        assert_eq!(limits, format!("{}\n100000 100000", 256 << 20), "the default limits are 256Mi and one CPU");
        assert_eq!(member.restart_count().await?, 0);
    }
    Ok(())
}
