//! The files of this machine that `order --with-images` sends through the mesh, or `apply` ahead of its order.

use super::FileError;
use crate::runtime::mesh::packing;
use peat_agent_core::spec::MeshFile;
use peat_proto::agent::persys::agent::v1::{DiskConfig, SystemSpec, VMSpec};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

/// Where the things are that workloads name.
#[derive(Debug, Default)]
pub(in crate::cli) struct Sources {
    pub(in crate::cli) files: BTreeMap<MeshFile, PathBuf>,
    /// The compose file of each workload that has one.
    pub(in crate::cli) projects: BTreeMap<String, PathBuf>,
    /// Whether they are for `apply`, which sends no images or disks, and only the files of a project that is too large.
    pub(super) is_direct: bool,
    /// For `deploy`: the only workloads whose images and files are sent. The binaries of Peat itself always are.
    only_for: Option<BTreeSet<String>>,
}

impl Sources {
    /// For `apply`.
    pub(in crate::cli) fn direct() -> Self {
        Self { is_direct: true, ..Self::default() }
    }

    /// For `deploy` without `--with-images`.
    pub(in crate::cli) fn only_for(workloads: BTreeSet<String>) -> Self {
        Self { only_for: Some(workloads), ..Self::default() }
    }

    /// Whether the images and files of a workload are sent.
    pub(in crate::cli) fn includes(&self, workload: &str) -> bool {
        self.only_for.as_ref().is_none_or(|workloads| workloads.contains(workload))
    }

    /// Adds the binaries of Peat. Relative paths begin in `folder`.
    pub(super) fn add_binaries(&mut self, system: &mut SystemSpec, folder: &Path) -> Result<(), FileError> {
        for text in [&mut system.agent, &mut system.node] {
            if !text.is_empty() && MeshFile::parse(text).is_none() {
                let path = folder.join(&text);
                *text = self.add(&path).map_err(|error| FileError { path, reason: error.to_string() })?;
            }
        }
        Ok(())
    }

    /// Returns the name of the file in a spec.
    pub(super) fn add(&mut self, path: &Path) -> io::Result<String> {
        let file = packing::describe(path)?;
        let name = file.to_string();
        self.files.insert(file, path.to_owned());
        Ok(name)
    }

    /// Adds the disks, kernel and initrd with relative paths, which begin in `folder`.
    pub(super) fn add_disks(&mut self, vm: &mut VMSpec, folder: &Path) -> Result<(), FileError> {
        if let Some(disk) = vm.disks.iter().find(|disk| is_empty_with_relative_path(disk, folder)) {
            let reason =
                "there is no such file to send. An empty disk of size_gb needs an absolute path on the machine";
            return Err(FileError { path: folder.join(&disk.path), reason: reason.to_owned() });
        }
        let boot = vm.metadata.iter_mut().filter(|(key, _)| ["boot.kernel", "boot.initrd"].contains(&key.as_str()));
        for text in vm.disks.iter_mut().map(|disk| &mut disk.path).chain(boot.map(|(_, path)| path)) {
            if is_relative(text) {
                let path = folder.join(&text);
                let added = check_disk(&path).and_then(|()| self.add(&path));
                *text = added.map_err(|error| FileError { path, reason: error.to_string() })?;
            }
        }
        Ok(())
    }
}

/// Whether a path names a file to send. An absolute path is one on the agent's machine, and a file of the mesh has been
/// sent already.
fn is_relative(path: &str) -> bool {
    !path.is_empty() && !path.starts_with('/') && MeshFile::parse(path).is_none()
}

/// Whether a disk is meant to be created empty, but has a relative path, which names a file to send.
fn is_empty_with_relative_path(disk: &DiskConfig, folder: &Path) -> bool {
    disk.size_gb > 0 && is_relative(&disk.path) && !folder.join(&disk.path).exists()
}

/// In the header of qcow2, the bytes 8 to 15 are the place of the name of a backing file.
fn check_disk(path: &Path) -> io::Result<()> {
    let mut header = Vec::new();
    File::open(path)?.take(16).read_to_end(&mut header)?;
    if header.starts_with(b"QFI\xfb") && header.iter().skip(8).any(|byte| *byte != 0) {
        return Err(io::Error::other("it has a backing file: make one disk of both by `qemu-img convert -O qcow2`"));
    }
    Ok(())
}
