//! What a node knows of its hub or its sites, and the file beside its key that keeps it.

use crate::{Identity, write_private_file};
use peat_federation::{Message as _, Signer, Standing};
use peat_node_core::access::{Border, Place};
use peat_proto::membership::{Collections, Federation};
use std::io;
use std::path::Path;

/// A `peat.membership.v1.Federation` behind [`MAGIC`].
pub const FILE: &str = "site";
const MAGIC: &[u8] = b"peat site 1\n";

/// The place of a node among a hub and its sites.
#[derive(Debug, Clone, PartialEq)]
pub struct SiteState {
    /// Hub, notice and certificate.
    pub standing: Standing,
    /// The collections that leave. None: all.
    pub send: Option<Collections>,
    /// The collections that enter. None: all.
    pub receive: Option<Collections>,
}

impl SiteState {
    /// None if the mesh is neither hub nor site.
    pub fn from_wire(Federation { standing, send, receive }: Federation) -> Option<Self> {
        let standing = Standing::decode(&standing[..]).ok().filter(|standing| standing.hub.lineage.is_valid())?;
        Some(Self { standing, send, receive })
    }

    /// The same facts in the form of the engine.
    pub fn border(&self) -> Border {
        let place = match self.standing.site() {
            Some(site) => Some(Place::Site(site.name.into())),
            None => self.standing.is_hub().then_some(Place::Hub),
        };
        let names = |list: &Option<Collections>| list.as_ref().map(|list| list.names.iter().cloned().collect());
        Border { place, send: names(&self.send), receive: names(&self.receive) }
    }

    /// None if `folder` has no such file.
    pub fn load(folder: &Path) -> io::Result<Option<Self>> {
        let bytes = match std::fs::read(folder.join(FILE)) {
            Err(error) if matches!(error.kind(), io::ErrorKind::NotFound | io::ErrorKind::NotADirectory) => {
                return Ok(None);
            }
            bytes => bytes?,
        };
        let state = bytes.strip_prefix(MAGIC).and_then(|rest| Self::from_wire(Federation::decode(rest).ok()?));
        state.map(Some).ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "it is damaged"))
    }

    /// Replaces or removes the file in `folder`.
    pub fn save(state: Option<&Self>, folder: &Path) -> io::Result<()> {
        let path = folder.join(FILE);
        let Some(Self { standing, send, receive }) = state.cloned() else { return std::fs::remove_file(path) };
        let wire = Federation { standing: standing.encode_to_vec(), send, receive };
        write_private_file(&path, &[MAGIC, &wire.encode_to_vec()].concat())
    }
}

impl Signer for Identity {
    fn key(&self) -> Vec<u8> {
        self.id().0.to_vec()
    }

    fn sign(&self, message: &[u8]) -> Vec<u8> {
        Self::sign(self, message).to_vec()
    }
}
