//! The fields of a spec whose change a new definition does not carry out. Each takes effect here, or is refused.

use super::tool::{LONG_DEADLINE, run};
use super::{disk, files};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::spec::{CloudInit, DiskFormat, Vm};
use std::path::{Path, PathBuf};
use tokio::process::Command;

/// The file in a workload's folder with the sizes from which its disks have grown. A rollback may name them again.
pub(super) const SIZES: &str = "sizes";

/// A disk whose size differs between two specs. Sizes are in GiB.
struct Resized {
    path: PathBuf,
    format: &'static str,
    from: u64,
    to: u64,
}

fn resized(before: &Vm, vm: &Vm, folder: &Path) -> Vec<Resized> {
    let earlier = disk::sized(before, folder);
    let mut resized = Vec::new();
    for (path, format, to) in disk::sized(vm, folder) {
        let from = match earlier.iter().find(|(other, ..)| *other == path) {
            Some((.., from)) => *from,
            // The previous revision had this disk, but named no size.
            None if before.disks.iter().any(|disk| Path::new(&disk.path) == path) => 0,
            None => continue,
        };
        if from != to {
            resized.push(Resized { path, format, from, to });
        }
    }
    resized
}

/// The size of a disk for its guest, in bytes. None if it does not exist, or is not of this format.
async fn size_of(path: &Path, format: &str) -> Option<u64> {
    let mut command = Command::new("qemu-img");
    command.args(["info", "--force-share", "--output=json", "-f", format, "--"]).arg(path);
    let info = run(&mut command, "", LONG_DEADLINE).await.ok()?.checked().ok()?;
    serde_json::from_str::<serde_json::Value>(&info).ok()?["virtual-size"].as_u64()
}

async fn earlier_sizes(folder: &Path) -> String {
    tokio::fs::read_to_string(folder.join(SIZES)).await.unwrap_or_default()
}

/// Refuses an update that would have no effect, or would destroy data.
pub(super) async fn check(before: &Vm, vm: &Vm, folder: &Path) -> Result<(), Failure> {
    let refuse = |reason: String| Err(Failure::new(Cause::InvalidSpec, reason));
    for Resized { path, format, to, .. } in resized(before, vm, folder).into_iter().filter(|it| it.to < it.from) {
        let is_rollback = earlier_sizes(folder).await.lines().any(|line| line == format!("{to} {}", path.display()));
        if !is_rollback && size_of(&path, format).await > Some(to << 30) {
            return refuse(format!("size_gb: {} cannot shrink to {to} GiB: use a new disk", path.display()));
        }
    }
    for disk in vm.disks.iter().filter(|disk| disk.format == DiskFormat::Raw) {
        let was_qcow2 = before.disks.iter().any(|old| old.path == disk.path && old.format == DiskFormat::Qcow2);
        if was_qcow2 && size_of(Path::new(&disk.path), "qcow2").await.is_some() {
            return refuse(format!("format: {} is a qcow2 image: convert it with `qemu-img`", disk.path));
        }
    }
    if let Some((old, new)) = before.cloud_init.as_ref().zip(vm.cloud_init.as_ref())
        && (old != new && instance_id(old).is_some_and(|id| Some(id) == instance_id(new)))
        && boots_from_the_same_disks(before, vm)
    {
        let advice = "cloud-init runs once for each instance-id: change that too, or leave it out";
        return refuse(format!("cloud_init_config: {advice}"));
    }
    Ok(())
}

fn instance_id(data: &CloudInit) -> Option<serde_yaml::Value> {
    peat_agent_core::yaml::check(&data.meta_data).ok()?;
    serde_yaml::from_str::<serde_yaml::Mapping>(&data.meta_data).ok()?.remove("instance-id")
}

/// On a new disk, cloud-init runs in any case.
fn boots_from_the_same_disks(before: &Vm, vm: &Vm) -> bool {
    let disks = |vm: &Vm| Vec::from_iter(vm.disks.iter().filter(|disk| !disk.is_cdrom).map(|disk| disk.path.clone()));
    !disks(vm).is_empty() && disks(before) == disks(vm)
}

/// Enlarges the disks whose size has grown. The guest must be shut down.
pub(super) async fn grow_disks(before: &Vm, vm: &Vm, folder: &Path) -> Result<(), Failure> {
    for Resized { path, format, from, to } in resized(before, vm, folder).into_iter().filter(|it| it.to > it.from) {
        if size_of(&path, format).await.is_some_and(|size| size >= to << 30) {
            continue;
        }
        let sizes = format!("{}{from} {}\n", earlier_sizes(folder).await, path.display());
        files::write(&folder.join(SIZES), &sizes).await?;
        let mut command = Command::new("qemu-img");
        command.args(["resize", "-q", "-f", format, "--"]).arg(&path).arg(format!("{to}G"));
        run(&mut command, "", LONG_DEADLINE).await?.checked()?;
    }
    Ok(())
}
