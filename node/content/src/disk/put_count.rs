//! Counts the puts, inside the folder of the content and beside it. An older copy of the folder has the lower count.
//!
//! Neither file is synced, so a power cut can leave the inner count behind too. The outer file therefore also names the
//! content of the last put, which was durable before it was counted. The folder is outdated only if it lacks both.

use super::PUT;
use crate::spec::Id;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};

/// The file in the data directory that exists once the folder of the content is in use. It is empty until the first put.
pub const HAS_FILES_FILE: &str = "has-files";

/// The inner file. It is among the marks, because earlier releases ignore an unknown name there.
const COUNT_FILE: &str = "count";

/// What both files have: the count as 8 bytes, big endian, and the id of the content.
#[derive(Debug, Clone, Copy)]
struct LastPut {
    count: u64,
    content: Id,
}

impl LastPut {
    fn read(path: &Path) -> Option<Self> {
        let bytes = fs::read(path).ok()?;
        let (count, content) = bytes.split_first_chunk()?;
        Some(Self { count: u64::from_be_bytes(*count), content: Id(content.try_into().ok()?) })
    }

    fn write(self, file: &File) -> io::Result<()> {
        file.write_all_at(&[&self.count.to_be_bytes()[..], &self.content.0].concat(), 0)
    }
}

/// The count of one folder.
#[derive(Debug, Default)]
pub(super) struct PutCount(Mutex<u64>);

impl PutCount {
    /// Continues from the higher count, so that one that a power cut has left behind catches up.
    pub(super) fn read(folder: &Path) -> Self {
        let count = count_in(&inner(folder)).max(count_in(&outer(folder)));
        Self(Mutex::new(count))
    }

    /// Call this when `content` is durable. The count only adds a report, so errors are ignored.
    pub(super) fn add(&self, folder: &Path, content: Id) {
        let mut count = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        // Somebody has replaced the folder under this process. A new count would hide that from the next start.
        if is_outdated(folder) {
            return;
        }
        *count = count.saturating_add(1);
        let _ = record(folder, LastPut { count: *count, content });
    }
}

/// Writes the inner file first, so that a failed write never leaves the outer one ahead.
fn record(folder: &Path, put: LastPut) -> io::Result<()> {
    put.write(&File::options().write(true).create(true).truncate(false).open(inner(folder))?)?;
    // The node creates the outer file, and removes it when the user gives the files up.
    put.write(&File::options().write(true).open(outer(folder))?)
}

/// Whether `folder` is a copy from before the last put. Changes nothing.
pub fn is_outdated(folder: &Path) -> bool {
    let Some(last) = LastPut::read(&outer(folder)) else { return false };
    let lacks_content = matches!(folder.join(last.content.to_string()).try_exists(), Ok(false));
    lacks_content && count_in(&inner(folder)) < last.count
}

fn count_in(path: &Path) -> u64 {
    LastPut::read(path).map_or(0, |put| put.count)
}

fn inner(folder: &Path) -> PathBuf {
    folder.join(PUT).join(COUNT_FILE)
}

fn outer(folder: &Path) -> PathBuf {
    folder.with_file_name(HAS_FILES_FILE)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn folder_is_outdated_only_if_it_lacks_both_the_count_and_the_content() {
        for (has_count, has_content) in [(true, true), (true, false), (false, true), (false, false)] {
            let data = tempfile::tempdir().unwrap();
            let folder = data.path().join("files");
            fs::create_dir_all(folder.join(PUT)).unwrap();
            File::create(outer(&folder)).unwrap();
            assert!(!is_outdated(&folder));
            PutCount::read(&folder).add(&folder, Id([1; 16]));
            let before = fs::read(inner(&folder)).unwrap();
            // By a later process.
            PutCount::read(&folder).add(&folder, Id([2; 16]));
            if !has_count {
                fs::write(inner(&folder), before).unwrap();
            }
            if has_content {
                File::create(folder.join(Id([2; 16]).to_string())).unwrap();
            }
            assert_eq!(is_outdated(&folder), !has_count && !has_content, "{has_count} {has_content}");
            PutCount::read(&folder).add(&folder, Id([3; 16]));
            assert_eq!(is_outdated(&folder), !has_count && !has_content, "after a further put");
        }
    }
}
