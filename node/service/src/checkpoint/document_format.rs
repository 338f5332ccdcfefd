//! Decides at the start whether the node uses document format 2, and keeps that choice for the next process.
//!
//! The file `document-format` has one line: `v1` and a word of [`WORDS`]. It is beside the database, so it outlasts
//! repairs and encryption, and only complete backups have it.

use peat_files::durable::{self, DEFAULT_FOLDER_MODE, Mode};
use peat_node_core::docs::format::FormatChoice;
use std::fs;
use std::io;
use std::path::Path;
use tracing::warn;

const FILE: &str = "document-format";

const WORDS: [(FormatChoice, &str); 4] = [
    (FormatChoice::Off, "off"),
    (FormatChoice::Waiting, "waiting"),
    (FormatChoice::New, "new"),
    (FormatChoice::On, "on"),
];

/// Call this before the store is opened. Afterwards, a new store looks like one of an earlier release.
pub fn mark_new_store(data_dir: &Path) {
    if peat_store::exists(data_dir) || read(data_dir).is_some() {
        return;
    }
    // A disk that refuses this refuses the store too, which reports the cause.
    if durable::create_folder(data_dir, DEFAULT_FOLDER_MODE).is_ok() {
        let _ = record(data_dir, FormatChoice::New);
    }
}

/// The choice of this process. `flag`: what `--document-format` says. `has_format_2`: whether the store has it.
pub fn choose(data_dir: &Path, flag: Option<FormatChoice>, has_format_2: bool) -> FormatChoice {
    // Without a record, the store is from an earlier release or from a backup of the database alone.
    let mut choice = flag.or_else(|| read(data_dir)).unwrap_or(FormatChoice::Off);
    if choice == FormatChoice::Off && has_format_2 {
        if flag.is_some() {
            warn!(
                "--document-format is 1, but the store already has documents of format 2, so no earlier release can \
                 open it. The node keeps syncing such documents, and converts no others"
            );
        }
        choice = FormatChoice::Waiting;
    }
    // A node must start on a read-only disk. Each checkpoint tries again.
    if let Err(error) = record(data_dir, choice) {
        warn!(%error, "the document format could not be recorded for the next start");
    }
    choice
}

/// Writes the file, unless the next process would come to this choice anyway.
pub(super) fn record(data_dir: &Path, choice: FormatChoice) -> io::Result<()> {
    if read(data_dir).unwrap_or(FormatChoice::Off) == choice {
        return Ok(());
    }
    let word = WORDS.iter().find(|(known, _)| *known == choice).map_or("off", |(_, word)| word);
    Ok(durable::replace(&data_dir.join(FILE), Mode::PRIVATE, format!("v1 {word}\n").as_bytes())?)
}

/// None if the file is missing, damaged or of a later release.
fn read(data_dir: &Path) -> Option<FormatChoice> {
    let text = fs::read_to_string(data_dir.join(FILE)).ok()?;
    let word = text.strip_prefix("v1 ")?.trim_end();
    WORDS.iter().find(|(_, known)| *known == word).map(|(choice, _)| *choice)
}

#[cfg(test)]
mod tests {
    use super::FormatChoice::{New, Off, On, Waiting};
    use super::*;

    /// Starts a node on `data`, whose store then exists.
    fn start(data: &Path, flag: Option<FormatChoice>, has_format_2: bool) -> FormatChoice {
        mark_new_store(data);
        fs::create_dir_all(data.join(peat_store::FOLDER).join("keyspaces")).unwrap();
        choose(data, flag, has_format_2)
    }

    #[test]
    fn each_choice_outlasts_a_restart_without_the_flag() {
        let folder = tempfile::tempdir().unwrap();
        let data = &folder.path().join("data");
        assert_eq!([start(data, None, false), start(data, None, true)], [New, New]);
        record(data, Waiting).unwrap();
        assert_eq!(start(data, None, false), Waiting);
        assert_eq!([start(data, Some(On), false), start(data, None, false)], [On, On]);
        assert_eq!([start(data, Some(Off), false), start(data, None, false)], [Off, Off]);
        assert_eq!([start(data, Some(Off), true), start(data, None, true)], [Waiting, Waiting]);
    }

    #[test]
    fn earlier_store_is_off_also_in_the_middle_of_a_repair() {
        for name in ["store", "store.ready"] {
            let data = tempfile::tempdir().unwrap();
            fs::create_dir_all(data.path().join(name).join("keyspaces")).unwrap();
            assert_eq!(start(data.path(), None, false), Off, "{name}");
            assert!(!data.path().join(FILE).exists(), "{name}");
        }
    }

    #[test]
    fn empty_folder_is_no_earlier_store() {
        let data = tempfile::tempdir().unwrap();
        fs::create_dir(data.path().join(peat_store::FOLDER)).unwrap();
        assert_eq!(start(data.path(), None, false), New);
    }

    #[test]
    fn unreadable_record_switches_nothing_on() {
        let data = tempfile::tempdir().unwrap();
        start(data.path(), Some(On), false);
        for text in ["", "v1 oo\n", "v2 on\n"] {
            fs::write(data.path().join(FILE), text).unwrap();
            assert_eq!([start(data.path(), None, false), start(data.path(), None, true)], [Off, Waiting], "{text}");
        }
    }
}
