//! The format of a store, recorded in two places so that no single damaged file makes the store unreadable.
//!
//! The file `format` has one line, `format 4` and a checksum: see [`Format`] for the numbers. fjall records its own
//! version in the file `version` and takes a store without it for a new one. [`check`] compares both:
//!
//! | `format` | `version` | result |
//! |---|---|---|
//! | intact, unknown number | any | refused: another release wrote the store |
//! | intact, known number | damaged or missing | `version` is repaired |
//! | damaged or missing | not a version at all, or missing | `version` is repaired; fjall then tells if it can read the store |
//! | damaged or missing | another version of fjall | refused: nothing says that this is damage |
//!
//! A release with a new format must raise the number and [`record`] it before it changes anything else, so that older
//! releases refuse the store. It must not do that at its first start, because a site may revert the upgrade (ADR 53).

use crate::StoreError;
use crate::fjall_files::{self, FORMAT_FILE as FILE, Version, lock};
use crate::sectors::read_if_exists;
use peat_files::durable::{self, Mode};
use std::path::Path;
use tracing::warn;
use xxhash_rust::xxh3::xxh3_64;

/// The highest number that this release reads.
pub(crate) const LATEST: u32 = 9;

/// What a release must be able to do to read a store. The numbers are 2 for nothing of it, 3 for encrypted values, 4 for
/// compressed tables, and 5 for both. With document format 2, they are 6 to 9.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Format {
    pub(crate) is_encrypted: bool,
    /// Decided when a store is created, so that an earlier release can open its own store again after an upgrade.
    pub(crate) is_compressed: bool,
    /// Set before the first row with document format 2 is stored, and never cleared.
    pub(crate) has_format_2: bool,
}

impl Format {
    /// That of a new store.
    pub(crate) const NEW: Self = Self { is_encrypted: false, is_compressed: true, has_format_2: false };

    /// None unless this release reads it.
    pub(crate) fn of(number: u32) -> Option<Self> {
        if !(2..=LATEST).contains(&number) {
            return None;
        }
        let bits = number - 2;
        Some(Self { is_encrypted: bits & 1 != 0, is_compressed: bits & 2 != 0, has_format_2: bits & 4 != 0 })
    }

    /// Parses the number in the keyspace `meta` of the store in `folder`.
    pub(crate) fn parse(bytes: &[u8], folder: &Path) -> Result<Self, StoreError> {
        let found = bytes.iter().fold(0_u64, |number, byte| number << 8 | u64::from(*byte));
        let known = u32::try_from(found).ok().and_then(Self::of);
        known.ok_or_else(|| StoreError::Format { path: folder.to_owned(), found: found.to_string(), known: LATEST })
    }

    pub(crate) fn number(self) -> u32 {
        2 + u32::from(self.is_encrypted) + 2 * u32::from(self.is_compressed) + 4 * u32::from(self.has_format_2)
    }
}

/// Returns whether the file `version` of the store in `folder` has to be repaired.
///
/// # Errors
/// [`StoreError::Format`] if another release wrote the store.
pub(crate) fn check(folder: &Path) -> Result<bool, StoreError> {
    let failed = |source| StoreError::open(folder, source);
    let refused = |found| Err(StoreError::Format { path: folder.to_owned(), found, known: LATEST });
    let recorded = read_if_exists(&folder.join(FILE)).map_err(failed)?.and_then(|line| parse(&line));
    match (recorded, fjall_files::version(folder).map_err(failed)?) {
        (Some(format), _) if Format::of(format).is_none() => refused(format.to_string()),
        (_, Version::Known) => Ok(false),
        (None, Version::Other(version)) => refused(format!("{version} of the engine")),
        (Some(_), Version::Other(_)) | (_, Version::Damaged) => Ok(true),
    }
}

/// As [`check`], and repairs the file `version` unless another process has the store open.
pub(crate) fn check_and_repair(folder: &Path) -> Result<(), StoreError> {
    if !check(folder)? {
        return Ok(());
    }
    let failed = |source| StoreError::open(folder, source);
    let Some(_lock) = lock(folder).map_err(failed)? else { return Ok(()) };
    warn!("the file `version` of the store is damaged: writing it again");
    fjall_files::repair_version(folder).map_err(failed)
}

/// Writes the file `format` if it is missing or wrong. The store works without it, so a failure is only logged.
pub(crate) fn record(folder: &Path, format: u32) {
    if recorded(folder) != Some(format)
        && let Err(error) = write(folder, format)
    {
        let error: &dyn std::error::Error = &error;
        warn!(error, "the file `format` of the store could not be written");
    }
}

/// Replaces the file `format` durably.
pub(crate) fn write(folder: &Path, format: u32) -> std::io::Result<()> {
    Ok(durable::replace(&folder.join(FILE), Mode::DEFAULT, line(format).as_bytes())?)
}

/// The number in the file `format`, if that can be read.
pub(crate) fn recorded(folder: &Path) -> Option<u32> {
    parse(&read_if_exists(&folder.join(FILE)).ok()??)
}

fn line(format: u32) -> String {
    format!("format {format} {:016x}\n", xxh3_64(&format.to_be_bytes()))
}

/// The number in the file `format`, if the line is intact.
fn parse(line: &[u8]) -> Option<u32> {
    let line = str::from_utf8(line).ok()?.strip_suffix('\n')?;
    let (number, sum) = line.strip_prefix("format ")?.split_once(' ')?;
    let number: u32 = number.parse().ok()?;
    (u64::from_str_radix(sum, 16).ok()? == xxh3_64(&number.to_be_bytes())).then_some(number)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::tests::{commit, empty_store, put};
    use crate::encryption::at_rest::StoreKeys;
    use crate::{DiskStore, FOLDER, Position, Store as _};
    use peat_node_core::event::History;
    use std::fs;
    use tempfile::TempDir;

    const VERSION: [u8; 4] = *b"FJL\x03";

    /// A data folder with a store of one document.
    fn data_with_store() -> TempDir {
        let (data, store) = empty_store();
        commit(&store, "a");
        data
    }

    fn assert_opens_complete(data: &TempDir, case: &str) {
        let store = DiskStore::open(data.path()).unwrap_or_else(|error| panic!("{case}: {error}"));
        assert_eq!(store.page(&Position::first()).unwrap().0.len(), 1, "{case}");
        assert_eq!(store.quarantined().stores, 0, "{case}");
        drop(store);
        let folder = data.path().join(FOLDER);
        assert_eq!(fs::read(folder.join("version")).unwrap(), VERSION, "{case}");
        assert_eq!(parse(&fs::read(folder.join(FILE)).unwrap()), Some(4), "{case}");
    }

    fn open_error(data: &TempDir) -> String {
        DiskStore::open(data.path()).unwrap_err().to_string()
    }

    #[test]
    fn damaged_version_file_is_repaired() {
        let data = data_with_store();
        let version = data.path().join(FOLDER).join("version");
        fs::remove_file(&version).unwrap();
        assert_opens_complete(&data, "missing");
        for length in 0..4 {
            fs::write(&version, &VERSION[..length]).unwrap();
            assert_opens_complete(&data, &format!("cut to {length}"));
        }
        for bit in 0..32 {
            let mut flipped = VERSION;
            flipped[bit / 8] ^= 1 << (bit % 8);
            fs::write(&version, flipped).unwrap();
            assert_opens_complete(&data, &format!("bit {bit}"));
        }
        for garbage in [&[0_u8; 4][..], &[0xff; 4], b"FJL\x03 and more", &[7; 600]] {
            fs::write(&version, garbage).unwrap();
            assert_opens_complete(&data, &format!("{garbage:?}"));
        }
    }

    #[test]
    fn damaged_format_file_is_rewritten() {
        let data = data_with_store();
        let folder = data.path().join(FOLDER);
        for damaged in [&b""[..], b"format", b"format 2 0000000000000000\n", b"format 4 beef\n", &[0xff; 40]] {
            fs::write(folder.join(FILE), damaged).unwrap();
            assert_opens_complete(&data, &format!("{damaged:?}"));
        }
        fs::remove_file(folder.join(FILE)).unwrap();
        fs::write(folder.join("version"), b"????").unwrap();
        assert_opens_complete(&data, "both");
    }

    #[test]
    fn each_number_is_one_format() {
        for number in 2..=LATEST {
            let format = Format::of(number).unwrap();
            assert_eq!(format.number(), number);
            assert_eq!(format.has_format_2, number > 5, "release 753cf511 reads up to 5");
        }
    }

    #[test]
    fn first_row_with_document_format_2_raises_the_number_for_good() {
        let data = data_with_store();
        let folder = data.path().join(FOLDER);
        let store = DiskStore::open(data.path()).unwrap();
        assert!(!store.has_format_2());
        commit_format_2(&store);
        assert_eq!((store.has_format_2(), recorded(&folder)), (true, Some(8)));
        commit(&store, "large");
        drop(store);
        fs::remove_file(folder.join(FILE)).unwrap();
        assert!(DiskStore::open(data.path()).unwrap().has_format_2());
        assert_eq!(recorded(&folder), Some(8));
    }

    /// The file is raised first, then the number in the database, and then the row is written.
    #[test]
    fn power_cut_while_the_number_is_raised_loses_nothing() {
        for (in_database, afterwards) in [(4, 4), (8, 8)] {
            let data = data_with_store();
            let folder = data.path().join(FOLDER);
            crate::db::FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap().set_format(in_database);
            write(&folder, 8).unwrap();
            let store = DiskStore::open(data.path()).unwrap();
            assert_eq!((store.page(&Position::first()).unwrap().0.len(), recorded(&folder)), (1, Some(afterwards)));
            commit_format_2(&store);
            assert_eq!((store.has_format_2(), recorded(&folder)), (true, Some(8)));
        }
    }

    #[test]
    fn repair_keeps_the_number() {
        for has_format_2 in [false, true] {
            let (data, store) = empty_store();
            let folder = data.path().join(FOLDER);
            commit(&store, "a");
            if has_format_2 {
                commit_format_2(&store);
            }
            drop(store);
            let repaired = crate::rebuild::rebuild(&folder, &StoreKeys::default()).unwrap();
            assert_eq!(repaired.format().has_format_2, has_format_2);
            assert_eq!(recorded(&folder), Some(if has_format_2 { 8 } else { 4 }));
        }
    }

    #[test]
    fn repair_finds_the_rows_if_both_records_of_the_number_are_lost() {
        let (data, store) = empty_store();
        let folder = data.path().join(FOLDER);
        commit_format_2(&store);
        drop(store);
        crate::db::FjallStore::open(&folder, &StoreKeys::default()).ok().unwrap().set_format(4);
        fs::remove_file(folder.join(FILE)).unwrap();
        crate::rebuild::rebuild(&folder, &StoreKeys::default()).unwrap();
        assert_eq!(recorded(&folder), Some(8));
    }

    /// The store looks only at the first byte of a row.
    fn commit_format_2(store: &DiskStore) {
        put(store, "large", &[5], History::Append { number: 0, record: b"history".to_vec() });
    }

    #[test]
    fn store_of_newer_release_is_refused_unchanged() {
        let data = data_with_store();
        let folder = data.path().join(FOLDER);
        let newer = LATEST + 1;
        fs::write(folder.join(FILE), line(newer)).unwrap();
        let text = open_error(&data);
        assert!(text.ends_with(&format!("has format {newer}, this release reads {LATEST}")), "{text}");
        fs::remove_file(folder.join(FILE)).unwrap();
        fs::write(folder.join("version"), b"FJL\x04").unwrap();
        let text = open_error(&data);
        assert!(text.contains("has format 4 of the engine"), "{text}");
        assert_eq!(fs::read(folder.join("version")).unwrap(), b"FJL\x04");
        assert_eq!(crate::disk::tests::beside_high_water(data.path()).len(), 1);
    }
}
