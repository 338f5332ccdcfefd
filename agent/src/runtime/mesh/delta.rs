//! Deltas between two versions of a binary: the new one, compressed by Zstandard with the old one as its prefix.
//!
//! The deltas of the mesh find equal blocks of some kilobytes, and a binary that was compiled again has hardly any.
//! No signature covers a delta, but the spec has the hash of its result.

use super::{FILES, MeshSource, Wanted, download, packing, refused, save, storage, write_checked};
use crate::runtime::OnProgress;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::MeshFile;
use peat_client::Client;
use peat_client::files::FileInfo;
use std::fs::{self, File};
use std::io::{self, BufReader, Write as _};
use std::path::{Path, PathBuf};
use tracing::{info, warn};

/// The beginning of the names of all deltas in the mesh.
pub(crate) const DELTAS: &str = "workloads/deltas/";

/// Higher levels take minutes for a binary, and save little more.
const LEVEL: i32 = 12;

/// The largest window that Zstandard has on all architectures.
const MAX_WINDOW_LOG: u32 = 30;

/// The directory in the mesh for the delta between two files. The name of the delta is its SHA-256.
pub(crate) fn directory(base: &MeshFile, new: &MeshFile) -> String {
    format!("{DELTAS}{:.16}-{:.16}/", base.id(), new.id())
}

pub(crate) fn encode(base: &[u8], new: &[u8]) -> io::Result<Vec<u8>> {
    let mut encoder = zstd::Encoder::with_ref_prefix(Vec::new(), LEVEL, base)?;
    encoder.set_pledged_src_size(Some(new.len() as u64))?;
    encoder.window_log((base.len() + new.len()).next_power_of_two().ilog2().clamp(10, MAX_WINDOW_LOG))?;
    encoder.long_distance_matching(true)?;
    encoder.write_all(new)?;
    encoder.finish()
}

fn decode(base: &Path, delta: &Path, new: MeshFile, path: &Path) -> io::Result<()> {
    let base = fs::read(base)?;
    let mut decoder = zstd::Decoder::with_ref_prefix(BufReader::new(File::open(delta)?), &base)?;
    decoder.window_log_max(MAX_WINDOW_LOG)?;
    write_checked(decoder, new, path)
}

/// Copies a file of a workload into `folder`, if the node has it now. Returns its path.
pub(crate) async fn copy_if_here(client: &Client, file: &MeshFile, folder: &Path) -> Result<Option<PathBuf>, Failure> {
    let name = format!("{FILES}{}", file.id());
    if !client.list_files(&name).await.map_err(refused)?.iter().any(|listed| listed.state == "here") {
        return Ok(None);
    }
    let Some(download) = download(client, &name).await? else { return Ok(None) };
    save(download, Wanted { id: file.id(), label: "an earlier binary".to_owned(), content: file.clone() }, folder)
        .await?;
    Ok(Some(folder.join(file.id())))
}

impl MeshSource {
    /// Makes a file of a workload from one of `bases`, if that is equal or the mesh has a delta for it. Otherwise
    /// [`Self::fetch_files`] fetches the whole file.
    pub(in crate::runtime) async fn derive(
        &self,
        id: &WorkloadId,
        (label, new): (&str, &MeshFile),
        bases: &[PathBuf],
        progress: OnProgress<'_>,
    ) -> Result<(), Failure> {
        let folder = self.folder(id);
        let path = folder.join(new.id());
        if path.exists() {
            return Ok(());
        }
        let failed = |error: io::Error| storage::failure(label, &error);
        storage::create_folder(&folder, 0o711).await.map_err(failed)?;
        let mut known = Vec::new();
        for base in bases.iter().filter(|base| base.exists()).cloned() {
            let new = new.clone();
            let path = path.clone();
            let compare = move || copy_if_equal(base, new, &path);
            known.push(storage::blocking(compare).await.map_err(failed)?);
        }
        if path.exists() {
            return Ok(());
        }

        // The sender puts the deltas before the whole file.
        let client = self.client()?;
        while client.list_files(&format!("{FILES}{}", new.id())).await.map_err(refused)?.is_empty() {
            progress(format!("the mesh has no {label} yet"));
            tokio::time::sleep(super::POLL_INTERVAL).await;
        }
        for (base, described) in known {
            let directory = directory(&described, new);
            let listed = client.list_files(&directory).await.map_err(refused)?;
            let Some(delta) = listed.into_iter().find(|file| is_usable_delta(file, &directory, new)) else { continue };
            let content = MeshFile { sha256: delta.sha256.clone(), size: delta.size };
            let wanted = Wanted { id: delta.sha256.clone(), label: format!("delta of {label}"), content };
            let progress = |text| progress(format!("fetching a delta of {label}: {text}"));
            self.fetch(&directory, vec![wanted], &folder, &progress).await?;
            let saved = folder.join(&delta.sha256);
            let new = new.clone();
            let path = path.clone();
            let apply = move || {
                let decoded = decode(&base, &saved, new, &path);
                fs::remove_file(saved).and(decoded)
            };
            match storage::blocking(apply).await {
                Ok(()) => info!(file = label, bytes = delta.size, "made a binary from a delta"),
                Err(error) => warn!(file = label, %error, "a delta cannot be used, so the whole file is fetched"),
            }
            break;
        }
        Ok(())
    }
}

/// Describes the file `base`. If it has the content of `new`, it is copied to `path`, and nothing needs fetching.
fn copy_if_equal(base: PathBuf, new: MeshFile, path: &Path) -> io::Result<(PathBuf, MeshFile)> {
    let described = packing::describe(&base)?;
    if described == new {
        write_checked(File::open(&base)?, new, path)?;
    }
    Ok((base, described))
}

/// Whether a file in `directory` is a delta worth fetching: it is smaller than the `new` file, and has its SHA-256 as
/// its name.
fn is_usable_delta(file: &FileInfo, directory: &str, new: &MeshFile) -> bool {
    file.size < new.size && file.name == format!("{directory}{}", file.sha256) && !file.sha256.is_empty()
}

#[cfg(test)]
mod tests {
    use super::*;
    use rand::{RngCore as _, SeedableRng as _};

    #[test]
    fn delta_is_small_although_every_block_changes_and_needs_its_base() {
        let mut old = vec![0; 4 << 20];
        rand::rngs::SmallRng::seed_from_u64(1).fill_bytes(&mut old);
        let new: Vec<u8> = old.chunks(1000).flat_map(|chunk| [chunk, b"x"].concat()).collect();
        let delta = encode(&old, &new).unwrap();
        assert!(delta.len() < new.len() / 50, "{}", delta.len());
        let folder = tempfile::tempdir().unwrap();
        let path = |name| folder.path().join(name);
        [("old", &old), ("new", &new), ("delta", &delta)]
            .iter()
            .for_each(|(name, it)| fs::write(path(*name), it).unwrap());
        let described = packing::describe(&path("new")).unwrap();
        decode(&path("new"), &path("delta"), described.clone(), &path("made")).unwrap_err();
        decode(&path("old"), &path("delta"), described, &path("made")).unwrap();
        assert!(fs::read(path("made")).unwrap() == new);
    }
}
