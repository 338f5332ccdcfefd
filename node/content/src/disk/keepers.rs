//! The file with the keepers that have confirmed puts: [`MAGIC`], and then their endpoint IDs.

use super::{Disk, KEEPERS};
use peat_files::durable::{self, Mode};
use peat_node_core::ids::PeerId;
use std::{fs, io};

/// The last byte is the number of the format.
const MAGIC: &[u8] = b"PEATKEEP\x01";

impl Disk {
    /// A file that is missing or damaged names none. No eviction depends on it.
    pub(crate) fn keepers(&self) -> Vec<PeerId> {
        let bytes = fs::read(self.folder.join(KEEPERS)).unwrap_or_default();
        let (ids, _) = bytes.strip_prefix(MAGIC).unwrap_or_default().as_chunks();
        ids.iter().copied().map(PeerId).collect()
    }

    pub(crate) fn save_keepers(&self, peers: &[PeerId]) -> io::Result<()> {
        let mut bytes = MAGIC.to_vec();
        bytes.extend(peers.iter().flat_map(|peer| peer.0));
        Ok(durable::replace(&self.folder.join(KEEPERS), Mode::DEFAULT, &bytes)?)
    }
}
