//! How far a node is with making contents of their bases, and what it therefore asks for.

use super::{Exchange, Neighbour};
use crate::catalog::{Content, Held};
use crate::delta::{self, Base, Known, Patch};
use crate::spec::{Id, Spec};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// What a get asks of a piece.
#[derive(Debug, Clone)]
pub(crate) enum Request {
    Whole,
    Outline(Arc<Base>),
    /// The cells that the patch does not find in this base.
    Rest(Id, Arc<Patch>),
}

impl Request {
    pub(super) fn known(&self) -> Known {
        if let Self::Rest(_, patch) = self { patch.known } else { Known::default() }
    }
}

/// For the shell: see [`Disk::prepare`](crate::disk::Disk::prepare).
#[derive(Debug)]
pub(crate) struct Preparation {
    pub(crate) spec: Spec,
    pub(crate) missing: BTreeSet<u32>,
    pub(crate) base: Id,
}

#[derive(Debug)]
pub(super) enum Delta {
    Preparing,
    /// With the patches of the pieces that have had their outline.
    Ready(Arc<Base>, BTreeMap<u32, Arc<Patch>>),
    Failed,
}

impl Exchange {
    /// None if the base has to be read first.
    pub(super) fn request(&mut self, id: Id, piece: u32, neighbour: &Neighbour) -> Option<Request> {
        let content = self.catalog.get(id)?;
        let spec = content.spec;
        let base = content.base.filter(|base| self.catalog.is(*base, Content::is_whole));
        let base = if spec.size >= delta::MIN_BYTES && spec.chunk_of(piece).is_some() { base } else { None };
        // A get shows which blocks of an outline the base has, so a neighbour could spell out a base that it may not read.
        let described = base.and_then(|base| self.catalog.get(base)).filter(|base| base.is_described());
        let has_deltas =
            neighbour.has_deltas && described.iter().chain([&content]).all(|it| neighbour.may_read(Some(it)));
        Some(match (base, self.deltas.get(&id).filter(|delta| !is_outdated(delta, base)), &content.held) {
            (Some(base), None, Some(Held::Partial(missing))) => {
                self.preparations.push(Preparation { spec, missing: missing.clone(), base });
                self.deltas.insert(id, Delta::Preparing);
                return None;
            }
            (Some(_), Some(Delta::Ready(base, patches)), _) if has_deltas => match patches.get(&piece) {
                None => Request::Outline(Arc::clone(base)),
                Some(patch) if patch.known == Known::default() => Request::Whole,
                Some(patch) => Request::Rest(base.id, Arc::clone(patch)),
            },
            _ => Request::Whole,
        })
    }

    /// A [`Preparation`] has copied these pieces, or has failed.
    pub(crate) fn prepared(&mut self, id: Id, result: Option<(Vec<u32>, Base)>) {
        let (copied, base) = result.unzip();
        self.deltas.insert(id, base.map_or(Delta::Failed, |base| Delta::Ready(base.into(), BTreeMap::new())));
        self.catalog.update(id, |content| {
            if let Some(Held::Partial(missing)) = &mut content.held {
                copied.iter().flatten().for_each(|piece| _ = missing.remove(piece));
            }
        });
    }

    /// A piece has got a patch, or needs none any more.
    pub(crate) fn set_patch(&mut self, id: Id, piece: u32, patch: Option<Patch>) {
        let Some(Delta::Ready(_, patches)) = self.deltas.get_mut(&id) else { return };
        match patch {
            Some(patch) => patches.insert(piece, patch.into()),
            None => patches.remove(&piece),
        };
    }

    pub(super) fn is_preparing(&self, id: Id) -> bool {
        matches!(self.deltas.get(&id), Some(Delta::Preparing))
    }
}

/// Whether `delta` was prepared from another base than the content has now.
fn is_outdated(delta: &Delta, base: Option<Id>) -> bool {
    matches!(delta, Delta::Ready(old, _) if Some(old.id) != base)
}
