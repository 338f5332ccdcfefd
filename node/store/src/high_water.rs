//! The last sequence number that was acknowledged, outside of the journal.
//!
//! A journal that has lost its end looks like one that was never longer, or like a write during a power cut. The file
//! `high-water` tells them apart. It has the number and its XXH3-64, both big endian. It is written after the commit and
//! never synced, so it may be too low, but never too high.
//!
//! The data directory has a second such file. It stays when somebody replaces the store by an older copy.

use crate::Seq;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use xxhash_rust::xxh3::xxh3_64;

/// The name of the file, in the store and in the data directory.
pub const FILE: &str = "high-water";

pub(crate) fn write(folder: &Path, last: Seq) -> io::Result<()> {
    write_to(&open(folder)?, last)
}

fn open(folder: &Path) -> io::Result<File> {
    File::options().write(true).create(true).truncate(false).open(folder.join(FILE))
}

fn write_to(file: &File, last: Seq) -> io::Result<()> {
    let number = last.to_be_bytes();
    file.write_all_at(&[number, xxh3_64(&number).to_be_bytes()].concat(), 0)
}

/// The file in the data directory. Unlike the store's own, no repair moves it, so it can stay open from its first write.
pub(crate) struct InDataDir {
    data_dir: PathBuf,
    file: OnceLock<File>,
}

impl InDataDir {
    pub(crate) fn new(data_dir: &Path) -> Self {
        Self { data_dir: data_dir.to_owned(), file: OnceLock::new() }
    }

    /// The store works without the file, so errors are ignored.
    pub(crate) fn write(&self, last: Seq) {
        if self.file.get().is_none()
            && let Ok(file) = open(&self.data_dir)
        {
            let _ = self.file.set(file);
        }
        if let Some(file) = self.file.get() {
            let _ = write_to(file, last);
        }
    }
}

/// 0 if the file is missing or damaged.
pub fn read(folder: &Path) -> Seq {
    match fs::read(folder.join(FILE)).unwrap_or_default().as_chunks() {
        ([number, checksum], []) if xxh3_64(number).to_be_bytes() == *checksum => Seq::from_be_bytes(*number),
        _ => 0,
    }
}
