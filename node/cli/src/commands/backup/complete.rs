//! A complete backup: the store, the content of files, and the identity of the node, as an archive.
//!
//! The store comes through the API, which gives the state of one moment. The rest is read from the disk, so that no
//! caller of the API can get the node's key.

use super::{key_dir, keys_of_store};
use crate::commands::{CommandError, connect, data_dir};
use crate::{ClientArgs, DataArgs};
use bytes::{Buf as _, Bytes};
use peat_archive::{Key, Reader, Summary, Writer, part};
use peat_client::{Backup, Client};
use peat_content::{ContentFolder, Description, HAS_FILES_FILE, Spec, restore_content};
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode};
use peat_node_core::ids::{FILE_COLLECTION, is_reserved};
use peat_node_identity::{Identity, IdentityError, KEY_FILE, NODE_ID_FILE, site_state};
use peat_proto::sidecar::peat::sidecar::v1::GetStatusRequest;
use peat_store::backup::{self, BackupError, RestoreError};
use peat_store::encryption::at_rest::StoreKeys;
use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};
use tokio::runtime::Handle;

/// The folder in the data folder that is filled first. A node ignores it.
const STAGING: &str = "restore.unfinished";

/// The running node to back up.
#[derive(Clone)]
pub(super) struct Source {
    client: Client,
    data_dir: PathBuf,
    key_dir: PathBuf,
    keys: StoreKeys,
}

impl Source {
    pub(super) fn new(node: &DataArgs, api: &ClientArgs) -> Result<Self, CommandError> {
        let data_dir = data_dir(node.data_dir.as_deref());
        let key_dir = key_dir(node);
        Ok(Self { client: connect(api)?, data_dir, key_dir, keys: keys_of_store(node)? })
    }

    /// Writes the archive. Blocks.
    pub(super) fn write(&self, out: impl Write, key: Option<&Key>) -> Result<Summary, CommandError> {
        self.check_folders()?;
        let failed = |source| CommandError::Failed(format!("write the backup: {source}"));
        let contents = ContentFolder::open(self.data_dir.join(peat_content::FOLDER), &self.keys);
        let contents = contents.map_err(|error| self.unreadable(io::Error::other(error)))?;
        let mut archive = Writer::new(out, key).map_err(failed)?;
        let (mut summary, mut described) = self.write_store(&mut archive)?;
        if let Some((name, seal)) = contents.seal() {
            archive.append(&format!("{}{name}", part::FILES), seal).map_err(failed)?;
        }
        // A node may still serve a version that no description names.
        for (name, bytes, specs) in contents.versions().map_err(|error| self.unreadable(error))? {
            archive.append(&format!("{}{name}", part::FILES), &bytes[..]).map_err(failed)?;
            specs.into_iter().for_each(|spec| add(&mut described, spec, 0));
        }
        for (spec, files) in described.into_values() {
            let Some((name, file)) = contents.whole(&spec).map_err(|error| self.unreadable(error))? else {
                summary.files_missing += files;
                continue;
            };
            archive.append(&format!("{}{name}", part::FILES), file).map_err(failed)?;
            summary.files += files;
        }
        for (name, folder) in identity_files(&self.data_dir, &self.key_dir) {
            if let Some(file) = self.open_if_present(&folder.join(name))? {
                archive.append(&format!("{}{name}", part::IDENTITY), file).map_err(failed)?;
            }
        }
        // Without it, the restored node would count as one of an earlier release, and hold its peers back at format 1.
        if let Some(file) = self.open_if_present(&self.data_dir.join(part::DOCUMENT_FORMAT))? {
            archive.append(part::DOCUMENT_FORMAT, file).map_err(failed)?;
        }
        archive.append(part::SUMMARY, json_of(summary).as_bytes()).and_then(|()| archive.finish()).map_err(failed)?;
        Ok(summary)
    }

    /// Checks that the folders are those of the node that answers. One with a derived identity has no key file.
    fn check_folders(&self) -> Result<(), CommandError> {
        let client = &self.client;
        let status = client.sidecar.get_status_with_options(GetStatusRequest::default(), client.deadline());
        let running = Handle::current().block_on(client.call(status))?.into_owned().endpoint_addr;
        let is_same = match Identity::load(&self.key_dir) {
            Err(IdentityError::Missing { .. }) => true,
            loaded => {
                loaded.map_err(|source| CommandError::Key { flag: "key-dir", source })?.id().to_string() == running
            }
        };
        if is_same && self.data_dir.join(peat_store::FOLDER).is_dir() {
            return Ok(());
        }
        let advice = "--complete reads files and key from the disk, so run it where the node runs, with its --data-dir";
        Err(CommandError::Usage(format!(
            "{} is not the data directory of this node: {advice}",
            self.data_dir.display()
        )))
    }

    /// Also returns the contents that the rows describe, each with the number of its files.
    fn write_store(&self, archive: &mut Writer<impl Write>) -> Result<(Summary, Described), CommandError> {
        let backup = Handle::current().block_on(self.client.backup())?;
        let mut documents = 0;
        let mut described = Described::new();
        let counts = backup::read_rows(Tee { backup, archive, piece: Bytes::new() }, &self.keys, |key, view| {
            documents += u64::from(view.is_live() && !is_reserved(key.collection()));
            let text = if key.collection() == FILE_COLLECTION { view.text() } else { None };
            let description = text.and_then(|text| Description::parse(text).ok());
            for (index, content) in description.iter().flat_map(Description::contents).enumerate() {
                add(&mut described, content, u64::from(index == 0));
            }
            Ok(())
        })?;
        Ok((
            Summary { documents, left_out: counts.left_out, partial: counts.is_partial, ..Summary::default() },
            described,
        ))
    }

    fn open_if_present(&self, path: &Path) -> Result<Option<File>, CommandError> {
        match File::open(path) {
            Ok(file) => Ok(Some(file)),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            Err(error) => Err(self.unreadable(error)),
        }
    }

    fn unreadable(&self, source: io::Error) -> CommandError {
        CommandError::Read { from: format!("{} (--data-dir)", self.data_dir.display()), source }
    }
}

type Described = BTreeMap<([u8; 32], [u8; 32], u64), (Spec, u64)>;

fn add(described: &mut Described, content: Spec, files: u64) {
    described.entry((content.sha256.0, content.root.0, content.size)).or_insert((content, 0)).1 += files;
}

fn json_of(summary: Summary) -> String {
    serde_json::json!(summary).to_string()
}

/// The files of the identity, each with its folder.
fn identity_files<'a>(data_dir: &'a Path, key_dir: &'a Path) -> [(&'static str, &'a Path); 3] {
    [(KEY_FILE, key_dir), (site_state::FILE, key_dir), (NODE_ID_FILE, data_dir)]
}

/// Reads the backup of the store, and appends it to the archive on the way.
struct Tee<'a, W> {
    backup: Backup,
    archive: &'a mut Writer<W>,
    piece: Bytes,
}

impl<W: Write> Read for Tee<'_, W> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.piece.is_empty() {
            let Some(piece) = Handle::current().block_on(self.backup.next()).map_err(io::Error::other)? else { break };
            self.archive.append(part::STORE, &piece[..])?;
            self.piece = piece;
        }
        (&mut self.piece).reader().read(buffer)
    }
}

/// Fills an empty data folder. Nothing is left behind if the archive is damaged.
pub(super) fn restore(archive: Reader<impl Read>, data_dir: &Path, key_dir: &Path) -> Result<Summary, RestoreError> {
    let failed = |source| RestoreError::DataDir { path: data_dir.to_owned(), source };
    let is_new = !data_dir.exists();
    let staging = data_dir.join(STAGING);
    durable::create_folder(data_dir, DEFAULT_FOLDER_MODE)?;
    let mut entries = fs::read_dir(data_dir).map_err(failed)?.flatten();
    if entries.any(|entry| entry.file_name() != "lost+found" && entry.path() != staging) {
        return Err(RestoreError::NotEmpty { path: data_dir.to_owned() });
    }
    if key_dir.join(KEY_FILE).exists() {
        return Err(RestoreError::NotEmpty { path: key_dir.to_owned() });
    }
    // A killed process may have left it.
    let _ = fs::remove_dir_all(&staging);
    let restored = unpack(archive, &staging);
    let restored = restored.and_then(|summary| publish(&staging, data_dir, key_dir).map(|()| summary).map_err(failed));
    let _ = fs::remove_dir_all(&staging);
    if restored.is_err() && is_new {
        let _ = fs::remove_dir(data_dir);
    }
    restored
}

fn unpack(mut archive: Reader<impl Read>, staging: &Path) -> Result<Summary, RestoreError> {
    archive.find(part::STORE).map_err(BackupError::Read)?;
    backup::restore_stream(&mut archive, staging)?;
    unpack_after_store(archive, staging).map_err(|source| match source.kind() {
        io::ErrorKind::InvalidData => BackupError::Read(source).into(),
        _ => RestoreError::DataDir { path: staging.to_owned(), source },
    })
}

/// Restores the parts that follow the store. Of the identity it writes only the files that it knows, so that an archive
/// cannot name another path.
fn unpack_after_store(mut archive: Reader<impl Read>, staging: &Path) -> io::Result<Summary> {
    let files = staging.join(peat_content::FOLDER);
    let known = identity_files(staging, staging).map(|(name, _)| name);
    while let Some(name) = archive.next_part()?.filter(|name| name != part::SUMMARY) {
        if let Some(name) = name.strip_prefix(part::FILES) {
            restore_content(&files, name, &mut archive)?;
        } else if let Some(name) = name.strip_prefix(part::IDENTITY).filter(|name| known.contains(name)) {
            unpack_file(&mut archive, &staging.join(name))?;
        } else if name == part::DOCUMENT_FORMAT {
            unpack_file(&mut archive, &staging.join(part::DOCUMENT_FORMAT))?;
        }
    }
    if files.exists() {
        durable::sync_folder(&files)?;
        // The first start then notices if the folder has disappeared.
        durable::replace(&staging.join(HAS_FILES_FILE), Mode::DEFAULT, &[])?;
    }
    archive.finish()
}

/// Writes the current part of the archive to a file that only its owner can read.
fn unpack_file(archive: &mut Reader<impl Read>, path: &Path) -> io::Result<()> {
    let mut bytes = Vec::new();
    archive.read_to_end(&mut bytes)?;
    Ok(durable::replace(path, Mode::PRIVATE, &bytes)?)
}

/// Moves everything to its place. The store comes last, so a node never finds it without its files.
fn publish(staging: &Path, data_dir: &Path, key_dir: &Path) -> io::Result<()> {
    for (name, folder) in identity_files(data_dir, key_dir) {
        if staging.join(name).exists() {
            // The folder of the key may be on another file system.
            durable::create_folder(folder, DEFAULT_FOLDER_MODE)?;
            durable::replace(&folder.join(name), Mode::PRIVATE, &fs::read(staging.join(name))?)?;
        }
    }
    let beside_store =
        [peat_content::FOLDER, HAS_FILES_FILE, part::DOCUMENT_FORMAT, backup::PART_FILE, backup::RESTORED_FILE];
    for name in beside_store.into_iter().chain([peat_store::FOLDER]) {
        if staging.join(name).exists() {
            durable::rename(&staging.join(name), &data_dir.join(name))?;
        }
    }
    Ok(())
}
