//! Writes the files of an order into the folder of its project, where containers keep data too.
//!
//! The agent keeps the hashes of the files that it wrote. A file with another content is data: it is never removed, and
//! is replaced only if the order says so.
//! Containers can put links into the folder, so no link is ever followed.

use nix::errno::Errno;
use nix::fcntl::{OFlag, openat};
use nix::sys::stat::{Mode, fchmod, mkdirat};
use nix::unistd::{UnlinkatFlags, geteuid, unlinkat};
use peat_agent_core::spec::{MAX_PROJECT_BYTES, Owner, ProjectFile};
use peat_files::durable::{self, NewFile};
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

pub(super) const HASHES_FILE: &str = ".peat-files.json";

/// The versions of each path that the agent may have written.
type WrittenFiles = BTreeMap<String, BTreeSet<Version>>;

/// The hash of a file or none for a folder, the mode, and the owner. Earlier releases wrote no owner.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
struct Version(Option<String>, u32, #[serde(default)] Owner);

/// A file or folder of the order.
struct Entry {
    /// None for a folder.
    content: Option<Content>,
    mode: u32,
    owner: Owner,
    /// Whether it replaces a file that has data.
    is_forced: bool,
}

impl Entry {
    fn version(&self) -> Version {
        Version(self.content.as_ref().map(|it| it.hash.clone()), self.mode, self.owner)
    }
}

/// What a path has.
enum Found {
    Nothing,
    File(String),
    Folder,
    /// A link or a special file.
    Other,
}

/// The content of a file of the order.
struct Content {
    hash: String,
    bytes: Vec<u8>,
    /// A file that has the bytes instead.
    file: Option<PathBuf>,
}

impl Content {
    /// None for a folder.
    fn of(file: &ProjectFile, mesh_files: &Path) -> Option<Self> {
        match &file.in_mesh {
            Some(it) => Some(Self { hash: it.sha256.clone(), bytes: Vec::new(), file: Some(mesh_files.join(it.id())) }),
            None => file.content().map(|bytes| Self { hash: hex::encode(Sha256::digest(&bytes)), bytes, file: None }),
        }
    }

    fn write(&self, folder: &File, name: &str, mode: u32, owner: Owner) -> io::Result<()> {
        match &self.file {
            Some(path) => write(folder, name, File::open(path)?, mode, owner),
            None => write(folder, name, &self.bytes[..], mode, owner),
        }
    }
}

/// Makes `files` the files of the order in `folder`, with their hashes in `state`. Returns the paths that keep data
/// instead of a changed file. `forced`: the paths that never do. `mesh_files`: the folder with the contents that have
/// come through the mesh.
pub(super) fn install(
    folder: &Path,
    state: &Path,
    files: &BTreeMap<String, ProjectFile>,
    forced: &[String],
    mesh_files: &Path,
) -> io::Result<Vec<String>> {
    let root = File::open(folder)?;
    let state = File::open(state)?;
    let old: WrittenFiles = match open(&state, HASHES_FILE, OFlag::empty()) {
        Ok(file) => serde_json::from_reader(io::BufReader::new(file)).unwrap_or_default(),
        Err(_) => WrittenFiles::new(),
    };
    let entry = |path, file: &ProjectFile| Entry {
        content: Content::of(file, mesh_files),
        mode: file.mode,
        owner: file.owner,
        is_forced: forced.contains(path),
    };
    let files: BTreeMap<_, _> = files.iter().map(|(path, file)| (path.clone(), entry(path, file))).collect();
    let mut new: WrittenFiles = files.iter().map(|(path, file)| (path.clone(), [file.version()].into())).collect();
    // After a crash, a file may have either version.
    let mut both = old.clone();
    for (path, versions) in &new {
        both.entry(path.clone()).or_default().extend(versions.clone());
    }
    if both != old {
        write(&state, HASHES_FILE, &serde_json::to_vec(&both)?[..], 0o600, Owner::default())?;
    }
    let limit = read_limit(mesh_files);

    // Backwards, so that a folder is empty when its turn comes.
    for path in old.keys().rev().filter(|path| *path != ".") {
        let Some((parent, name)) = parent(&root, path, false)? else { continue };
        match (find(&parent, name, limit)?, files.get(path)) {
            (Found::File(found), None | Some(Entry { content: None, .. })) if is_own(&both, path, &found) => {
                unlinkat(&parent, name, UnlinkatFlags::NoRemoveDir)?;
            }
            (Found::Folder, None) => _ = unlinkat(&parent, name, UnlinkatFlags::RemoveDir),
            _ => {}
        }
    }
    let mut kept = Vec::new();
    for (path, file) in &files {
        let is_changed = old.get(path) != new.get(path);
        if !place(&root, path, file, old.get(path), limit, |found| is_own(&both, path, found))?
            && (is_changed || file.is_forced)
        {
            // It stays changed, so that the next deployment reports it too.
            new.insert(path.clone(), old.get(path).cloned().unwrap_or_default());
            kept.push(path.clone());
        }
    }
    if new.is_empty() {
        _ = unlinkat(&state, HASHES_FILE, UnlinkatFlags::NoRemoveDir);
    } else if new != both {
        write(&state, HASHES_FILE, &serde_json::to_vec(&new)?[..], 0o600, Owner::default())?;
    }
    Ok(kept)
}

/// Whether the content at `path`, with the hash `found`, is a version that the agent wrote. Any other content is a
/// container's data.
fn is_own(written: &WrittenFiles, path: &str, found: &str) -> bool {
    written[path].iter().any(|Version(hash, ..)| hash.as_deref() == Some(found))
}

/// Creates or updates one file or folder. `old` has the versions that the agent wrote earlier. Returns false if data is in
/// its place.
fn place(
    root: &File,
    path: &str,
    entry: &Entry,
    old: Option<&BTreeSet<Version>>,
    limit: u64,
    is_own: impl Fn(&str) -> bool,
) -> io::Result<bool> {
    let Some((parent, name)) = parent(root, path, true)? else { return Ok(false) };
    let &Entry { mode, owner, is_forced, .. } = entry;
    let is_changed = old != Some(&[entry.version()].into());
    match (find(&parent, name, limit)?, &entry.content) {
        // Databases set the permissions of their folders.
        (Found::Folder, None) => {
            update_owner(&open(&parent, name, OFlag::O_DIRECTORY)?, owner, old)?;
            // The project's folder is private, unless a container is to read it.
            if path == "." {
                fchmod(root, Mode::from_bits_truncate(mode | 0o700))?;
            }
        }
        (Found::Nothing, None) => set_owner(&create_folder(&parent, name, mode)?, owner)?,
        (Found::File(found), Some(content)) if found == content.hash => {
            if is_changed {
                let file = open(&parent, name, OFlag::empty())?;
                update_owner(&file, owner, old)?;
                fchmod(file, Mode::from_bits_truncate(mode))?;
            }
        }
        (Found::File(found), Some(content)) if is_own(&found) => content.write(&parent, name, mode, owner)?,
        (Found::File(_) | Found::Other, Some(content)) if is_forced => content.write(&parent, name, mode, owner)?,
        (Found::Nothing, Some(content)) => content.write(&parent, name, mode, owner)?,
        // Docker has created an empty folder for a file that was missing.
        (Found::Folder, Some(content)) if unlinkat(&parent, name, UnlinkatFlags::RemoveDir).is_ok() => {
            content.write(&parent, name, mode, owner)?;
        }
        _ => return Ok(false),
    }
    Ok(true)
}

/// Gives an existing file the owner that the order names, if that has changed since the `old` versions. An owner that a
/// container has chosen stays.
fn update_owner(file: &File, owner: Owner, old: Option<&BTreeSet<Version>>) -> io::Result<()> {
    let present = file.metadata()?.uid();
    let earlier = || old.into_iter().flatten().map(|version| version.2);
    let is_new = earlier().any(|other| other != owner) || old.is_none() && owner != Owner::default();
    let is_ours = present == geteuid().as_raw() || earlier().any(|Owner(uid, _)| uid == present);
    if is_new && is_ours { set_owner(file, owner) } else { Ok(()) }
}

/// The folder that has a path, and its last name. None if a link or a file is on the way, or a folder is missing.
fn parent<'a>(root: &File, path: &'a str, creates: bool) -> io::Result<Option<(File, &'a str)>> {
    if path.split('/').any(|name| matches!(name, "" | "..")) {
        return Ok(None);
    }
    let mut folder = root.try_clone()?;
    let mut names = path.split('/');
    let last = names.next_back().unwrap_or_default();
    for name in names {
        folder = match open(&folder, name, OFlag::O_DIRECTORY) {
            Err(Errno::ENOENT) if creates => create_folder(&folder, name, 0o755)?,
            Err(Errno::ENOENT | Errno::ENOTDIR | Errno::ELOOP) => return Ok(None),
            opened => opened?,
        };
    }
    Ok(Some((folder, last)))
}

/// More bytes than any file of an order has. A longer file is data of a container, and is not read to its end.
fn read_limit(mesh_files: &Path) -> u64 {
    let entries = std::fs::read_dir(mesh_files).into_iter().flatten().flatten();
    entries.flat_map(|entry| entry.metadata()).map(|file| file.len() + 1).fold(2 * MAX_PROJECT_BYTES as u64, u64::max)
}

fn find(folder: &File, name: &str, limit: u64) -> io::Result<Found> {
    // `O_PATH` opens no device.
    let kind = match open(folder, name, OFlag::O_PATH) {
        Err(Errno::ENOENT) => return Ok(Found::Nothing),
        opened => opened?.metadata()?.file_type(),
    };
    if !kind.is_file() {
        return Ok(if kind.is_dir() { Found::Folder } else { Found::Other });
    }
    let mut hash = Sha256::new();
    io::copy(&mut open(folder, name, OFlag::empty())?.take(limit), &mut hash)?;
    Ok(Found::File(hex::encode(hash.finalize())))
}

/// An agent that may not give files away keeps them.
fn set_owner(file: &File, Owner(uid, gid): Owner) -> io::Result<()> {
    let user = geteuid().as_raw();
    let group = nix::unistd::getegid().as_raw();
    match fchown(file, Some(if uid == 0 { user } else { uid }), Some(if gid == 0 { group } else { gid })) {
        Err(error) if matches!(error.kind(), io::ErrorKind::PermissionDenied | io::ErrorKind::InvalidInput) => {
            tracing::warn!(uid, gid, %error, "a file of a project cannot get its owner");
            Ok(())
        }
        result => result,
    }
}

fn open(folder: &File, name: &str, flags: OFlag) -> nix::Result<File> {
    let flags = flags | OFlag::O_NOFOLLOW | OFlag::O_NONBLOCK | OFlag::O_CLOEXEC;
    openat(folder, name, flags, Mode::S_IRUSR | Mode::S_IWUSR).map(File::from)
}

fn create_folder(parent: &File, name: &str, mode: u32) -> io::Result<File> {
    mkdirat(parent, name, Mode::S_IRWXU)?;
    let folder = open(parent, name, OFlag::O_DIRECTORY)?;
    fchmod(&folder, Mode::from_bits_truncate(mode | 0o700))?;
    parent.sync_all()?;
    Ok(folder)
}

/// Replaces a file durably. After a crash it has the old or the new content.
fn write(folder: &File, name: &str, mut content: impl Read, mode: u32, owner: Owner) -> io::Result<()> {
    // It is private until it has its owner, since `mode` is meant for that user and group.
    let mut new = NewFile::begin_in(folder.try_clone()?, Path::new(name), durable::Mode::PRIVATE)?;
    io::copy(&mut content, new.file())?;
    set_owner(new.file(), owner)?;
    fchmod(new.file(), Mode::from_bits_truncate(mode))?;
    Ok(new.replace()?)
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_agent_core::spec::MeshFile;
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, symlink};

    fn install_texts([folder, state]: [&Path; 2], files: &[(&str, &str)]) -> Vec<String> {
        let file = |(path, text): &(&str, &str)| ((*path).to_owned(), ProjectFile::new(0o750, Some(text.as_bytes())));
        install(folder, state, &files.iter().map(file).collect(), &[], Path::new("")).unwrap()
    }

    #[test]
    fn own_files_are_replaced_and_removed_and_data_is_not() {
        let [folder, state] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let (root, read) = (folder.path(), |path| fs::read_to_string(folder.path().join(path)).ok());
        fs::create_dir(root.join("conf")).unwrap();
        let first = [("conf", "1"), ("old", "1"), ("data/db", "1"), ("data/seed", "1"), ("data/log", "1")];
        assert_eq!(install_texts([root, state.path()], &first), [""; 0]);
        assert_eq!(root.join("conf").metadata().unwrap().permissions().mode() & 0o777, 0o750);
        for path in ["data/db", "data/seed", "data/log", "data/new"] {
            fs::write(root.join(path), "data").unwrap();
        }
        let second = [("conf", "2"), ("data/db", "2"), ("data/seed", "1"), ("data/new", "2")];
        for _ in 0..2 {
            assert_eq!(install_texts([root, state.path()], &second), ["data/db", "data/new"]);
        }
        assert_eq!((read("conf").as_deref(), read("old")), (Some("2"), None));
        install_texts([root, state.path()], &[]);
        assert_eq!(["data/db", "data/seed", "data/log", "data/new"].map(|path| read(path).unwrap()), ["data"; 4]);
        assert_eq!(fs::read_dir(root).unwrap().count(), 1);
    }

    #[test]
    fn large_file_of_the_mesh_is_removed_unless_it_has_grown_which_is_seen_without_reading_it_all() {
        let [folder, state, mesh] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let content = vec![1; 3 * MAX_PROJECT_BYTES];
        let file = MeshFile { sha256: hex::encode(Sha256::digest(&content)), size: content.len() as u64 };
        fs::write(mesh.path().join(file.id()), content).unwrap();
        let files = ["own", "grown"].map(|path| (path.to_owned(), ProjectFile::of_mesh(0o644, file.clone())));
        install(folder.path(), state.path(), &files.into(), &[], mesh.path()).unwrap();
        // A hole, which would take an hour to read.
        File::options().write(true).open(folder.path().join("grown")).unwrap().set_len(1 << 42).unwrap();
        install(folder.path(), state.path(), &BTreeMap::new(), &[], mesh.path()).unwrap();
        assert_eq!(["own", "grown"].map(|path| folder.path().join(path).exists()), [false, true]);
    }

    #[test]
    fn no_link_leads_out_of_the_folder() {
        let [folder, state, outside] = [(); 3].map(|()| tempfile::tempdir().unwrap());
        let (root, victim) = (folder.path(), outside.path().join("file"));
        fs::write(&victim, "1").unwrap();
        install_texts([root, state.path()], &[("a/file", "1"), ("b", "1")]);
        fs::remove_dir_all(root.join("a")).unwrap();
        fs::remove_file(root.join("b")).unwrap();
        symlink(outside.path(), root.join("a")).unwrap();
        for name in ["b", ".peat-new.0"] {
            symlink(&victim, root.join(name)).unwrap();
        }
        assert_eq!(
            install_texts([root, state.path()], &[("a/file", "2"), ("a/new", "2"), ("b", "2"), ("c", "2")]),
            ["a/file", "a/new", "b"]
        );
        install_texts([root, state.path()], &[]);
        assert_eq!(
            (fs::read_to_string(victim).unwrap(), fs::read_dir(outside.path()).unwrap().count()),
            ("1".into(), 1)
        );
    }
}
