//! The last complete versions of names: one file for each, in the folder `versions`.
//!
//! A file has [`MAGIC`], a byte that says whether it is encrypted, a salt of 16 bytes, and the descriptions as JSON.

use super::{Disk, VERSIONS, absent, damaged, nonce, postpone};
use crate::description::Record;
use crate::encryption::{aead, failed};
use crate::spec::Hash;
use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode};
use ring::aead::Aad;
use std::fs;
use std::io;
use tracing::warn;

/// Begins each file. The last byte is the number of the format.
const MAGIC: &[u8] = b"PEATVERS\x01";

impl Disk {
    /// All saved versions. Plain ones are encrypted now if there is a key.
    pub(crate) fn versions(&self) -> io::Result<Vec<Vec<Record>>> {
        let mut all = Vec::new();
        for entry in self.version_files()? {
            let path = entry.path();
            match fs::read(&path).and_then(|bytes| self.parse_version(bytes)) {
                // A crash has left it unfinished.
                _ if path.extension().is_some() => fs::remove_file(path).or_else(postpone)?,
                Ok(version) => {
                    if let Some(head) =
                        version.first().filter(|head| *self.version_file(&head.name) != entry.file_name())
                    {
                        self.save_version(&head.name, Some(&version))?;
                        fs::remove_file(path)?;
                    }
                    all.push(version);
                }
                Err(error) => warn!(path = %path.display(), %error, "skipped an unreadable earlier version of a file"),
            }
        }
        Ok(all)
    }

    /// Saves the complete version of a name durably, or removes it.
    pub(crate) fn save_version(&self, name: &str, version: Option<&[Record]>) -> io::Result<()> {
        let folder = self.folder.join(VERSIONS);
        let file = self.version_file(name);
        let Some(version) = version else { return fs::remove_file(folder.join(file)).or_else(absent) };
        let mut json = serde_json::to_vec(version)?;
        let salt: [u8; 16] = rand::random();
        if let Some(key) = &self.key {
            aead(key, &salt)?.seal_in_place_append_tag(nonce(0), Aad::empty(), &mut json).map_err(failed)?;
        }
        let bytes = [MAGIC, &[self.key.is_some().into()], &salt, &json].concat();
        durable::create_folder(&folder, DEFAULT_FOLDER_MODE)?;
        Ok(durable::replace(&folder.join(file), Mode::DEFAULT, &bytes)?)
    }

    pub(super) fn version_files(&self) -> io::Result<Vec<fs::DirEntry>> {
        let entries = fs::read_dir(self.folder.join(VERSIONS)).and_then(Iterator::collect);
        entries.or_else(|error| absent(error).map(|()| Vec::new()))
    }

    pub(super) fn parse_version(&self, mut bytes: Vec<u8>) -> io::Result<Vec<Record>> {
        let (header, json) = bytes.split_at_mut_checked(MAGIC.len() + 17).ok_or_else(damaged)?;
        let json = match header.strip_prefix(MAGIC).ok_or_else(damaged)? {
            [0, ..] => json,
            [_, salt @ ..] => aead(&self.key.ok_or_else(damaged)?, salt)?
                .open_in_place(nonce(0), Aad::empty(), json)
                .map_err(failed)?,
            [] => return Err(damaged()),
        };
        Ok(serde_json::from_slice(json)?)
    }

    /// With a key, the name of the file does not give the name away.
    fn version_file(&self, name: &str) -> String {
        Hash::of(&[self.key.as_ref().map_or(&[][..], |key| key), name.as_bytes()].concat()).to_string()
    }
}
