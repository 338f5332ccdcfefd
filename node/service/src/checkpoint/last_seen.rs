//! The names of peers, and when each was last seen, for the next process.
//!
//! Format of the file `last-seen`: a line for each peer, with endpoint id, seconds since the Unix epoch, and name.
//! A node that has lost its database keeps a copy, [`AWAITED_PEERS_FILE`], until its first sync is done.

use peat_files::durable::{self, Mode};
use peat_node_core::ids::PeerId;
use peat_node_identity::AWAITED_PEERS_FILE;
use peat_node_messages::Contact;
use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

const FILE: &str = "last-seen";

/// A peer that was not seen for this long before the last checkpoint is forgotten at the next start.
const KEPT: Duration = Duration::from_secs(90 * 24 * 3600);

/// The lines that can be read. `reached`: the time of the checkpoint, because the wall clock is not judged yet.
pub fn read(data_dir: &Path, reached: Duration) -> Vec<(PeerId, Contact)> {
    let text = fs::read_to_string(data_dir.join(FILE)).unwrap_or_default();
    let now = UNIX_EPOCH + reached;
    text.lines().filter_map(|line| parse(line, now)).collect()
}

/// Whether a process has written the file.
pub(super) fn exists(data_dir: &Path) -> bool {
    data_dir.join(FILE).exists()
}

/// The node has lost its store. Its next first sync then waits for one of the peers that it had met.
///
/// # Errors
/// The disk takes no writes.
pub fn await_known_peers(data_dir: &Path) -> io::Result<()> {
    let awaited = data_dir.join(AWAITED_PEERS_FILE);
    if !awaited.exists()
        && let Ok(peers) = fs::read(data_dir.join(FILE))
    {
        durable::replace(&awaited, Mode::DEFAULT, &peers)?;
    }
    Ok(())
}

/// The peers that the node had met before it lost its store.
pub fn awaited(data_dir: &Path) -> BTreeSet<PeerId> {
    let text = fs::read_to_string(data_dir.join(AWAITED_PEERS_FILE)).unwrap_or_default();
    text.lines().filter_map(|line| parse(line, UNIX_EPOCH)).map(|(id, _)| id).collect()
}

fn parse(line: &str, now: SystemTime) -> Option<(PeerId, Contact)> {
    let (id, rest) = line.split_once(' ')?;
    let (seconds, name) = rest.split_once(' ')?;
    let last_seen = UNIX_EPOCH.checked_add(Duration::from_secs(seconds.parse().ok()?))?;
    let is_recent = now.duration_since(last_seen).unwrap_or_default() < KEPT;
    let contact = Contact { name: name.to_owned(), last_seen: Some(last_seen) };
    if is_recent { Some((PeerId::parse(id).ok()?, contact)) } else { None }
}

pub(super) fn write(data_dir: &Path, peers: &[(PeerId, Contact)]) -> io::Result<()> {
    let line = |(id, contact): &(PeerId, Contact)| {
        Some(format!("{id} {} {}\n", contact.last_seen?.duration_since(UNIX_EPOCH).ok()?.as_secs(), contact.name))
    };
    let unfinished = data_dir.join(FILE).with_extension("new");
    fs::write(&unfinished, peers.iter().filter_map(line).collect::<String>())?;
    fs::rename(unfinished, data_dir.join(FILE))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn old_and_damaged_lines_are_skipped() {
        let (id, now) = (PeerId([7; 32]), UNIX_EPOCH + KEPT + Duration::from_secs(5));
        assert_eq!(parse(&format!("{id} 6 MS Aurora"), now).unwrap().1.name, "MS Aurora");
        for line in
            [format!("{id} 5 old"), format!("{id} {} far", u64::MAX), format!("{id} 6"), "07 6 short".to_owned()]
        {
            assert_eq!(parse(&line, now), None, "{line}");
        }
    }
}
