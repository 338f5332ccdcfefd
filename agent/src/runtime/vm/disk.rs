//! The disks of a virtual machine: which there are, and the files of those that the agent creates.

use super::files::{self, exists, remove, rename, write};
use super::tool::{LONG_DEADLINE, run};
use peat_agent_core::failure::{Cause, Failure};
use peat_agent_core::spec::{DiskFormat, MeshFile, Vm, Volume};
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use tokio::fs;
use tokio::process::Command;

/// Beside each disk that the agent has created there is a file with this ending. It holds [`DELETE`] or [`KEEP`].
const MARK: &str = ".persys-managed";
const DELETE: &str = "delete with workload\n";
const KEEP: &str = "keep\n";

const VOLUME_FORMAT: &str = "qcow2";

/// A disk as the domain has it.
#[derive(Debug, Default)]
pub(super) struct Drive {
    pub(super) path: PathBuf,
    pub(super) device: String,
    /// QEMU's name of the format.
    pub(super) format: &'static str,
    pub(super) is_cdrom: bool,
    pub(super) is_read_only: bool,
    /// The place among the disks that the guest tries to boot from.
    pub(super) boot_order: Option<usize>,
    /// By it the guest finds a volume, at `/dev/disk/by-id/virtio-<serial>`.
    pub(super) serial: String,
}

/// Replaces the files of the mesh by their copies in `folder`.
pub(super) fn with_local_paths(mut vm: Vm, folder: &Path) -> Vm {
    let boot = vm.kernel.iter_mut().flat_map(|kernel| [&mut kernel.image, &mut kernel.initrd]);
    for path in boot.chain(vm.disks.iter_mut().map(|disk| &mut disk.path)) {
        if let Some(file) = MeshFile::parse(path) {
            *path = folder.join(file.id()).display().to_string();
        }
    }
    vm
}

/// The disks of the request, then the volumes, then the seed image.
pub(super) fn drives(vm: &Vm, folder: &Path, seed: Option<&Path>) -> Result<Vec<Drive>, Failure> {
    let mut boot_orders = 1..;
    let mut devices = ('a'..='z').map(|letter| format!("vd{letter}"));
    let mut free = || {
        let device = devices.find(|device| vm.disks.iter().all(|disk| disk.device != *device));
        device.ok_or_else(|| Failure::new(Cause::InvalidSpec, "there are too many disks and volumes: use at most 25"))
    };
    let mut drives: Vec<Drive> = Vec::new();
    for disk in &vm.disks {
        drives.push(Drive {
            path: PathBuf::from(&disk.path),
            device: disk.device.clone(),
            format: format_name(disk.format),
            is_cdrom: disk.is_cdrom,
            is_read_only: disk.is_cdrom,
            boot_order: if disk.is_boot { boot_orders.next() } else { None },
            serial: String::new(),
        });
    }
    for volume in &vm.volumes {
        if volume.size_gb == 0 || volume.driver != "local" {
            let message = format!("volume {}: a virtual machine needs driver local and a size_gb", volume.name);
            return Err(Failure::new(Cause::InvalidSpec, message));
        }
        drives.push(Drive {
            path: volume_path(folder, volume),
            device: free()?,
            format: VOLUME_FORMAT,
            is_read_only: volume.read_only,
            // virtio has room for 20 bytes.
            serial: volume.name.chars().take(20).collect(),
            ..Drive::default()
        });
    }
    if let Some(path) = seed {
        // A CD would need drivers that images for clouds lack.
        let path = path.to_owned();
        let device = free()?;
        drives.push(Drive { path, device, format: "raw", is_read_only: true, ..Drive::default() });
    }
    Ok(drives)
}

const fn format_name(format: DiskFormat) -> &'static str {
    match format {
        DiskFormat::Qcow2 => "qcow2",
        DiskFormat::Raw => "raw",
    }
}

fn volume_path(folder: &Path, volume: &Volume) -> PathBuf {
    folder.join(format!("{}.{VOLUME_FORMAT}", volume.name))
}

fn with_ending(path: &Path, ending: &str) -> PathBuf {
    let mut text = OsString::from(path);
    text.push(ending);
    text.into()
}

/// The disks and volumes that have a size: the path, the format and the size in GiB of each.
pub(super) fn sized(vm: &Vm, folder: &Path) -> Vec<(PathBuf, &'static str, u64)> {
    let disks = vm.disks.iter().map(|disk| (PathBuf::from(&disk.path), format_name(disk.format), disk.size_gb));
    let volumes = vm.volumes.iter().map(|volume| (volume_path(folder, volume), VOLUME_FORMAT, volume.size_gb));
    disks.chain(volumes).filter(|(.., size_gb)| *size_gb > 0).collect()
}

/// Creates the disks and volumes that are missing, and leaves the others as they are.
pub(super) async fn create_missing(vm: &Vm, folder: &Path) -> Result<(), Failure> {
    let kernel = vm.kernel.iter().flat_map(|kernel| [&kernel.image, &kernel.initrd]).filter(|path| !path.is_empty());
    let needed = vm.disks.iter().filter(|disk| disk.size_gb == 0).map(|disk| &disk.path);
    for path in kernel.chain(needed) {
        if !exists(Path::new(path)).await? {
            return Err(Failure::new(Cause::ImageMissing, format!("{path} does not exist")));
        }
    }
    for disk in vm.disks.iter().filter(|disk| disk.size_gb > 0) {
        create(Path::new(&disk.path), format_name(disk.format), disk.size_gb, KEEP).await?;
    }
    for volume in &vm.volumes {
        let path = volume_path(folder, volume);
        let text = if volume.delete_with_workload { DELETE } else { KEEP };
        create(&path, VOLUME_FORMAT, volume.size_gb, text).await?;
        if !volume.delete_with_workload {
            retain(&path).await?;
        }
    }
    // A disk may be the volume of another workload.
    for disk in &vm.disks {
        retain(Path::new(&disk.path)).await?;
    }
    Ok(())
}

/// Keeps a volume that was created for deletion. No later revision can undo that.
async fn retain(path: &Path) -> Result<(), Failure> {
    // The mark is beside the target of a symlink.
    let target = fs::canonicalize(path).await.unwrap_or_else(|_| path.to_owned());
    for disk in [path, &target] {
        let mark = with_ending(disk, MARK);
        if fs::read_to_string(&mark).await.is_ok_and(|text| text == DELETE) {
            write(&mark, KEEP).await?;
            tracing::info!(path = %disk.display(), "the volume will outlive its workload: it is shared or retained");
        }
    }
    Ok(())
}

async fn create(path: &Path, format: &str, size_gb: u64, mark: &str) -> Result<(), Failure> {
    if exists(path).await? {
        return Ok(());
    }
    // The disk gets its name when it is complete. qemu-img leaves the permissions of the file.
    let partial = with_ending(path, ".partial");
    write(&partial, "").await?;
    let mut command = Command::new("qemu-img");
    command.args(["create", "-q", "-f", format, "--"]).arg(&partial).arg(format!("{size_gb}G"));
    run(&mut command, "", LONG_DEADLINE).await?.checked()?;
    write(&with_ending(path, MARK), mark).await?;
    rename(&partial, path).await
}

/// Removes the volumes in a workload's folder that are deleted with it, also those that only earlier revisions had.
pub(super) async fn remove_volumes(folder: &Path) -> Result<(), Failure> {
    for mark in files::list(folder).await? {
        let Some(disk) = mark.to_str().and_then(|path| path.strip_suffix(MARK)) else { continue };
        if fs::read_to_string(&mark).await.is_ok_and(|text| text == DELETE) {
            remove(Path::new(disk)).await?;
            remove(&mark).await?;
        }
    }
    Ok(())
}
