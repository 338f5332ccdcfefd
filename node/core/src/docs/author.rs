//! Names the node that wrote a change in its actor, which costs no byte.
//!
//! An actor is a tag, the beginning of the node's id, and eight random bytes. Actors of rebased changes, of corrections
//! and of earlier releases have no tag.

use super::chunk;
use crate::base::ids::PeerId;
use automerge::ActorId;

const TAG: &[u8] = b"pt1";

/// The first bytes of a node's id.
pub type Author = [u8; 5];

/// An actor of `node`, as unique as the second half of `random`.
pub(crate) fn actor(node: PeerId, random: [u8; 16]) -> [u8; 16] {
    let mut actor = random;
    let prefix = TAG.iter().chain(&node.0[..size_of::<Author>()]);
    actor.iter_mut().zip(prefix).for_each(|(byte, named)| *byte = *named);
    actor
}

/// The node that `actor` belongs to.
pub(super) fn of(actor: &ActorId) -> Option<Author> {
    in_actor(actor.to_bytes())
}

/// A process of a node. Unlike those of a node, which may be restored from a backup, its changes follow each other.
pub(super) type Process = u64;

/// The process that `actor` belongs to, and its node.
pub(super) fn with_process(actor: &ActorId) -> Option<(Author, Process)> {
    Some((of(actor)?, Process::from_be_bytes(*actor.to_bytes().last_chunk()?)))
}

/// The node that wrote an encoded change.
pub(crate) fn of_change(change: &[u8]) -> Option<Author> {
    in_actor(&chunk::actor_start::<{ TAG.len() + size_of::<Author>() }>(change)?)
}

fn in_actor(actor: &[u8]) -> Option<Author> {
    actor.strip_prefix(TAG)?.first_chunk().copied()
}
