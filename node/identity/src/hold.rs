//! The file `hold` in the data folder: the part that the last process held. A node that never had one held everything.
//!
//! Its first line is a random epoch, and each further line an entry. Those of an invitation follow after an empty line.
//! Earlier builds wrote ` invitation` behind the epoch instead, if the entries came from one.

use crate::spare::SparedFile;
use peat_node_core::hold::Hold;
use std::io;
use std::path::Path;

/// Name of the file.
pub const FILE: &str = peat_store::backup::PART_FILE;

/// The part that a node holds.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Part {
    /// What it holds.
    pub hold: Hold,
    /// What it holds without `--hold`: the part that its invitation named, whose file may be deleted.
    pub invited: Hold,
}

/// Changes with the part, and with it all tokens of watches: their readers would miss documents, or keep dropped ones.
pub type Epoch = u128;

/// None if the file cannot be read.
pub fn read(data_dir: &Path) -> Option<(Part, Epoch)> {
    match file(data_dir).read().ok()? {
        Some(bytes) => parse(&bytes),
        None => Some(Default::default()),
    }
}

pub(crate) fn file(data_dir: &Path) -> SparedFile {
    SparedFile { path: data_dir.join(FILE), is_valid: |bytes| parse(bytes).is_some() }
}

fn parse(bytes: &[u8]) -> Option<(Part, Epoch)> {
    let text = str::from_utf8(bytes).ok()?;
    let (own, invited) = text.split_once("\n\n").unwrap_or((text, ""));
    let mut own = own.lines();
    let first = own.next()?;
    let hold = Hold::parse(own).ok()?;
    let (epoch, invited) = match first.strip_suffix(" invitation") {
        Some(epoch) => (epoch, hold.clone()),
        None => (first, Hold::parse(invited.lines()).ok()?),
    };
    Some((Part { hold, invited }, Epoch::from_str_radix(epoch, 16).ok()?))
}

/// Records the part of this process. Before that it calls `on_more` if the node may lack documents that it holds now.
pub fn record(data_dir: &Path, part: &Part, on_more: impl FnOnce() -> io::Result<()>) -> io::Result<Epoch> {
    let epoch = match read(data_dir) {
        Some((before, epoch)) if before == *part => return Ok(epoch),
        Some((before, epoch)) if before.hold == part.hold => epoch,
        Some((before, _)) if before.hold.covers(&part.hold) => rand::random(),
        Some(_) | None => on_more().map(|()| rand::random())?,
    };
    file(data_dir).replace(text(part, epoch).as_bytes())?;
    Ok(epoch)
}

/// The content of the file. A backup has it too.
pub fn text(part: &Part, epoch: Epoch) -> String {
    let lines = |hold: &Hold| hold.entries().into_iter().map(|entry| entry + "\n").collect::<String>();
    format!("{epoch:x}\n{}\n{}", lines(&part.hold), lines(&part.invited))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_of_an_earlier_build_keeps_the_part_of_its_invitation() {
        let (folder, hold) = (tempfile::tempdir().unwrap(), Hold::parse(["*:a"]).unwrap());
        for (text, invited) in [("2a invitation\n*:a\n", hold.clone()), ("2a\n*:a\n", Hold::ALL)] {
            std::fs::write(folder.path().join(FILE), text).unwrap();
            assert_eq!(read(folder.path()), Some((Part { hold: hold.clone(), invited }, 42)));
        }
    }

    #[test]
    fn each_change_is_a_new_epoch_and_only_more_needs_a_first_sync() {
        let (folder, mut epochs) = (tempfile::tempdir().unwrap(), Vec::new());
        for (entries, is_more) in [("", false), ("*:a *:b", false), ("*:a *:b", false), ("*:a", false), ("", true)] {
            let invited = Hold::parse((entries == "*:a" || is_more).then_some("*:c")).unwrap();
            let part = Part { hold: Hold::parse(entries.split_whitespace()).unwrap(), invited };
            let mut was_called = false;
            epochs.push(record(folder.path(), &part, || Ok(()).inspect(|()| was_called = true)).unwrap());
            assert_eq!((was_called, read(folder.path()).unwrap().0), (is_more, part));
        }
        assert!(epochs[0] == 0 && epochs[1] == epochs[2], "{epochs:?}");
        assert_eq!(epochs.iter().collect::<std::collections::BTreeSet<_>>().len(), 4);
    }
}
