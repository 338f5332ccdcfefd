//! The file with the keepers that have confirmed puts: [`MAGIC`], the number of the format, and then their endpoint IDs.
//! In format 2, the losses of its disk follow each ID (4 bytes, big endian).

use super::{Disk, KEEPERS};
use peat_files::durable::{self, Mode};
use peat_node_core::ids::PeerId;
use std::{fs, io};

const MAGIC: &[u8] = b"PEATKEEP";

/// A neighbour that has confirmed puts while it kept all files.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Keeper {
    pub(crate) peer: PeerId,
    /// How often its disk had lost data by then.
    pub(crate) disk_losses: u32,
}

impl Disk {
    /// A file that is missing or damaged names none. No eviction depends on it.
    pub(crate) fn keepers(&self) -> Vec<Keeper> {
        decode(&fs::read(self.folder.join(KEEPERS)).unwrap_or_default()).unwrap_or_default()
    }

    pub(crate) fn save_keepers(&self, keepers: &[Keeper]) -> io::Result<()> {
        Ok(durable::replace(&self.folder.join(KEEPERS), Mode::DEFAULT, &encode(keepers))?)
    }
}

/// Takes format 1 where that is enough, because earlier releases read it.
fn encode(keepers: &[Keeper]) -> Vec<u8> {
    let has_losses = keepers.iter().any(|keeper| keeper.disk_losses > 0);
    let mut bytes = MAGIC.to_vec();
    bytes.push(if has_losses { 2 } else { 1 });
    for keeper in keepers {
        bytes.extend(keeper.peer.0);
        if has_losses {
            bytes.extend(keeper.disk_losses.to_be_bytes());
        }
    }
    bytes
}

fn decode(bytes: &[u8]) -> Option<Vec<Keeper>> {
    let (record_bytes, records) = match bytes.strip_prefix(MAGIC)? {
        [1, records @ ..] => (32, records),
        [2, records @ ..] => (36, records),
        _ => return None,
    };
    let keeper = |record: &[u8]| {
        let (id, losses) = record.split_first_chunk()?;
        Some(Keeper { peer: PeerId(*id), disk_losses: losses.try_into().map_or(0, u32::from_be_bytes) })
    };
    records.chunks_exact(record_bytes).map(keeper).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_formats_are_read_back() {
        for (disk_losses, format) in [(0, 1), (1, 2)] {
            let keepers =
                vec![Keeper { peer: PeerId([1; 32]), disk_losses: 0 }, Keeper { peer: PeerId([2; 32]), disk_losses }];
            let bytes = encode(&keepers);
            assert_eq!((bytes[MAGIC.len()], decode(&bytes)), (format, Some(keepers)));
        }
    }
}
