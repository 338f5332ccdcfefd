//! The lists of tables of fjall's keyspaces.
//!
//! A keyspace has a file `v<number>`, which lists its tables, and a file `current`: that number (8 bytes, little
//! endian) and the XXH3-128 of the list (16 bytes). fjall writes the checksum and does not verify it. It asserts what
//! it finds in the list while it holds a lock, and the poisoned lock aborts the process in a destructor. Without
//! [`verify`], one bad byte would keep a node from ever starting.
//!
//! The section `tables` of a list has a count of levels (1 byte), for each a count of runs (1), for each a count of
//! tables (4), and for each its id (8), a zero, the XXH3-128 of its whole file (16) and a sequence number (8).

use super::sections::{self, take};
use super::{KEYSPACES, Space, damaged, is_complete, lock};
use crate::sectors::{SectorFile, read_if_exists};
use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

const CURRENT: &str = "current";
const TABLES: &str = "tables";

/// Most bytes of tables that a start reads.
const VERIFIED_AT_START: u64 = 128 << 20;

const BUFFER_BYTES: u64 = 256 * 1024;

/// A table as its list names it.
pub(super) struct ListedTable {
    pub(super) path: PathBuf,
    checksum: u128,
}

impl ListedTable {
    /// Reads the whole file.
    pub(super) fn is_intact(&self) -> io::Result<bool> {
        let file = match SectorFile::open(&self.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            file => file?,
        };
        let mut hash = Xxh3Default::new();
        for at in (0..file.length()).step_by(BUFFER_BYTES as usize) {
            hash.update(&file.read(at..at + BUFFER_BYTES)?);
        }
        Ok(hash.digest128() == self.checksum && !file.has_unreadable(0..file.length()))
    }
}

/// Compares every list with its checksum. A missing one is damage too: fjall would delete its keyspace.
pub(super) fn verify(folder: &Path) -> io::Result<()> {
    verify_with(folder, &mut |_| Ok(true))
}

/// Also compares tables with their checksums: fjall finds the damage of a block only when a read needs it. Of a large
/// store, most are left to the scrub, so that its start does not grow with it. But fjall allocates memory by a count in
/// the contents of a table before it checks that count, so those are always verified.
pub(crate) fn verify_tables(folder: &Path) -> io::Result<()> {
    let mut bytes_left = VERIFIED_AT_START;
    verify_with(folder, &mut |table| {
        let file = match SectorFile::open(&table.path) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(false),
            file => file?,
        };
        let Some(left) = bytes_left.checked_sub(file.length()) else { return Ok(!sections::read(&file)?.is_empty()) };
        bytes_left = left;
        table.is_intact()
    })
}

fn verify_with(folder: &Path, is_intact: &mut dyn FnMut(&ListedTable) -> io::Result<bool>) -> io::Result<()> {
    if !folder.join(KEYSPACES).exists() && !is_complete(folder) {
        return Ok(());
    }
    // Another process may be changing the lists; then fjall will report that the store is locked.
    let Some(_lock) = lock(folder)? else { return Ok(()) };
    for keyspace in keyspaces(folder)? {
        for table in listed_tables(&keyspace)?.ok_or_else(|| damaged(&keyspace.join(CURRENT)))? {
            if !is_intact(&table)? {
                return Err(damaged(&table.path));
            }
        }
    }
    Ok(())
}

/// The folders of all keyspaces of a store, with that of fjall itself.
pub(super) fn keyspaces(folder: &Path) -> io::Result<Vec<PathBuf>> {
    if !is_complete(folder) {
        return numbered_entries(&folder.join(KEYSPACES));
    }
    // Missing ones too: without its own, fjall would delete all others.
    Ok((0..=Space::ALL.len()).map(|number| folder.join(KEYSPACES).join(number.to_string())).collect())
}

/// The tables in the folder of a keyspace, listed or not.
pub(super) fn present_tables(keyspace: &Path) -> io::Result<Vec<PathBuf>> {
    numbered_entries(&keyspace.join(TABLES))
}

/// The tables of a keyspace. None if their list is damaged or missing.
pub(super) fn listed_tables(keyspace: &Path) -> io::Result<Option<Vec<ListedTable>>> {
    let current = read_if_exists(&keyspace.join(CURRENT))?.unwrap_or_default();
    let current = &mut &current[..];
    let Some(number) = take(current).map(u64::from_le_bytes) else { return Ok(None) };
    let Some(list) = read_if_exists(&keyspace.join(format!("v{number}")))? else { return Ok(None) };
    if take(current).map(u128::from_le_bytes) != Some(xxh3_128(&list)) {
        return Ok(None);
    }
    Ok(parse(&list, &keyspace.join(TABLES)))
}

fn parse(list: &[u8], folder: &Path) -> Option<Vec<ListedTable>> {
    let section = sections::parse(list, 0)?.remove(TABLES)?;
    let input = &mut list.get(section.start as usize..section.end as usize)?;
    let mut tables = Vec::new();
    for _level in 0..u8::from_le_bytes(take(input)?) {
        for _run in 0..u8::from_le_bytes(take(input)?) {
            for _table in 0..u32::from_le_bytes(take(input)?) {
                let id = u64::from_le_bytes(take(input)?);
                take::<1>(input)?;
                let checksum = u128::from_le_bytes(take(input)?);
                // Only bulk ingestion sets this number, and the store uses none.
                take::<8>(input)?;
                tables.push(ListedTable { path: folder.join(id.to_string()), checksum });
            }
        }
    }
    Some(tables)
}

fn numbered_entries(folder: &Path) -> io::Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries?.collect::<io::Result<Vec<_>>>()?,
    };
    let numbered = entries.iter().filter(|entry| entry.file_name().to_string_lossy().parse::<u64>().is_ok());
    Ok(numbered.map(fs::DirEntry::path).collect())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{DiskStore, FOLDER};

    #[test]
    fn every_changed_byte_of_a_list_is_detected() {
        let folder = tempfile::tempdir().unwrap();
        drop(DiskStore::open(folder.path()).unwrap());
        let store = folder.path().join(FOLDER);
        verify(&store).unwrap();
        let list = store.join(KEYSPACES).join("1").join("v0");
        let intact = fs::read(&list).unwrap();
        for place in 0..intact.len() {
            let mut damaged = intact.clone();
            damaged[place] ^= 1;
            fs::write(&list, damaged).unwrap();
            assert_eq!(verify(&store).unwrap_err().kind(), ErrorKind::InvalidData, "byte {place}");
        }
        drop(DiskStore::open(folder.path()).expect("a rebuilt store"));
        verify(&store).unwrap();
    }
}
