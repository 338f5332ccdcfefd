//! Copies the folder of the content into a backup, and out of one. Its files stay as they are, encrypted or not.

use super::{Disk, KEEPS_ALL, OpenError, SEAL, VERSIONS, absent};
use crate::spec::Spec;
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode};
use peat_store::encryption::at_rest::{self, StoreKeys};
use std::fs::{self, File};
use std::io::{self, Read};
use std::path::{Path, PathBuf};

/// The folder of a node that may be running. Nothing in it is changed.
pub struct ContentFolder {
    disk: Disk,
    seal: Option<Vec<u8>>,
}

impl std::fmt::Debug for ContentFolder {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("ContentFolder").field(&self.disk.folder).finish()
    }
}

impl ContentFolder {
    /// Opens `folder`, which need not exist.
    ///
    /// # Errors
    /// [`OpenError`].
    pub fn open(folder: PathBuf, keys: &StoreKeys) -> Result<Self, OpenError> {
        let seal = fs::read(folder.join(SEAL)).map(Some).or_else(|error| absent(error).map(|()| None))?;
        let key = seal.as_deref().map(|seal| at_rest::data_key(keys, Some(seal))).transpose()?.flatten();
        let disk = Disk::new(folder, key.map(|(key, _)| key));
        Ok(Self { disk, seal })
    }

    /// Name and bytes of the file with the data key, if the content is encrypted.
    pub fn seal(&self) -> Option<(&'static str, &[u8])> {
        Some((SEAL, self.seal.as_deref()?))
    }

    /// The name, the bytes and the contents of each record of a complete version.
    ///
    /// # Errors
    /// Their folder cannot be read.
    pub fn versions(&self) -> io::Result<impl Iterator<Item = (String, Vec<u8>, Vec<Spec>)>> {
        let files = self.disk.version_files()?.into_iter().filter(|entry| entry.path().extension().is_none());
        // The node may remove one meanwhile.
        Ok(files.filter_map(|entry| {
            let bytes = fs::read(entry.path()).ok()?;
            let documents = self.disk.parse_version(bytes.clone()).ok()?;
            let contents = documents.iter().flat_map(|document| document.description.contents()).collect();
            Some((format!("{VERSIONS}{}", entry.file_name().to_str()?), bytes, contents))
        }))
    }

    /// The name and the file of a content, if all of it is there and has the right hash.
    ///
    /// # Errors
    /// The file exists, and cannot be opened.
    pub fn whole(&self, spec: &Spec) -> io::Result<Option<(String, File)>> {
        match self.disk.read_header(&self.disk.path(spec.id())) {
            Ok((blob, _)) => Ok(blob.has_hash().then(|| (spec.id().to_string(), blob.file))),
            Err(error) if error.kind() == io::ErrorKind::InvalidData => Ok(None),
            Err(error) => absent(error).map(|()| None),
        }
    }
}

/// Writes a file that [`ContentFolder`] has named into `folder`. The caller syncs the folder.
///
/// # Errors
/// Those of the file system and of `data`, and an invalid name.
pub fn restore_content(folder: &Path, name: &str, mut data: impl Read) -> io::Result<()> {
    if !name.bytes().all(|byte| byte.is_ascii_alphanumeric()) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a file has an invalid name"));
    }
    if !folder.exists() {
        // With this subfolder, it counts as in use.
        durable::create_folder(&folder.join(super::PUT), DEFAULT_FOLDER_MODE)?;
        // These may be the last copies, so none may give way before another node has confirmed it.
        File::create(folder.join(KEEPS_ALL))?;
    }
    if let Some(name) = name.strip_prefix(VERSIONS) {
        let mut bytes = Vec::new();
        data.read_to_end(&mut bytes)?;
        durable::create_folder(&folder.join(VERSIONS), DEFAULT_FOLDER_MODE)?;
        return Ok(durable::replace(&folder.join(VERSIONS).join(name), Mode::DEFAULT, &bytes)?);
    }
    let mut file = io::BufWriter::with_capacity(crate::spec::CHUNK_BYTES, File::create_new(folder.join(name))?);
    io::copy(&mut data, &mut file)?;
    file.into_inner()?.sync_all()
}
