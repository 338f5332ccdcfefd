//! The kernel enforces the limits of a container, on either version of cgroups. `make test-cgroup2` runs this on v2.

use crate::projects::Site;
use peat_cluster::local::CgroupVersion;
use peat_test_kit::agent::Machine;

#[tokio::test]
async fn cgroup_has_the_limits_and_a_container_that_exceeds_its_memory_is_killed() {
    let Some(machine) = Machine::start("site", &["--compose-enabled=false"]).await else { return };
    let site = Site(machine);
    let resources = "{memory_bytes: 33554432, memory_swap_bytes: 33554432, cpu_millicores: 500}";
    let command =
        r#"[sh, -c, "until [ -e /tmp/grow ]; do sleep 0.2; done; exec dd if=/dev/zero of=/dev/null bs=64M count=1"]"#;
    let container = format!(r#"{{image: "IMAGE", command: {command}, resources: {resources}, restart: "no"}}"#);
    site.write("app.yaml", &format!("{{id: app, container: {container}}}"));
    site.run("apply -f app.yaml").await;

    let files = match CgroupVersion::detect() {
        CgroupVersion::V1 => "memory/memory.limit_in_bytes cpu/cpu.cfs_quota_us cpu/cpu.cfs_period_us",
        CgroupVersion::V2 => "memory.max cpu.max",
    };
    assert_eq!(site.shell("app", &format!("cd /sys/fs/cgroup && cat {files}")).await, "33554432 50000 100000");

    site.docker("exec --detach app touch /tmp/grow").await;
    site.0.wait_until("app", |status| status.is_some_and(|it| it.message.contains("out of memory"))).await;
}
