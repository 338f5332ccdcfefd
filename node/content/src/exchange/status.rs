//! The state of a content, as callers see it.

use super::Exchange;
use crate::catalog::{Held, Obstacle};
use crate::spec::{CHUNK_BYTES, Spec};
use std::time::Duration;

/// Where a content is, seen from this node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum State {
    /// Whole on this node.
    Here,
    /// On its way, waiting for its turn, or being checked.
    Fetching,
    /// Wanted, and no node in reach has it.
    Searching,
    /// Not wanted.
    Elsewhere,
    /// Wanted, and it does not fit.
    NoSpace,
    /// Wanted, and the disk has failed.
    DiskError,
    /// It does not have the hash that its description names.
    Invalid,
}

/// The state of a content.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Status {
    /// Where it is.
    pub state: State,
    /// Its bytes on this node.
    pub bytes_here: u64,
    /// Whether this may be the only copy: no neighbour has confirmed it since a put or a drain.
    pub is_unconfirmed: bool,
}

impl Status {
    /// Of a content that the node neither has nor wants.
    pub const ELSEWHERE: Self = Self { state: State::Elsewhere, bytes_here: 0, is_unconfirmed: false };
}

impl Exchange {
    pub(crate) fn status(&self, spec: &Spec, now: Duration) -> Status {
        let id = spec.id();
        let Some(content) = self.catalog.get(id) else {
            return Status::ELSEWHERE;
        };
        let state = match content.obstacle {
            _ if content.is_whole() => State::Here,
            Some(Obstacle::Invalid) => State::Invalid,
            _ if !content.is_wanted(self.catalog.mode) && !content.is_asked_for() => State::Elsewhere,
            Some(Obstacle::Space) if self.catalog.will_fit(spec) => State::Fetching,
            Some(Obstacle::Space) => State::NoSpace,
            Some(Obstacle::Disk(_)) => State::DiskError,
            None if content.needs_check() || self.have(id).distance.is_some() => State::Fetching,
            None if self.neighbours.values().any(|other| other.have(id).pieces > content.first_pieces()) => {
                State::Fetching
            }
            None if !self.neighbours.is_empty() && self.needs.is_fresh(id, now) => State::Fetching,
            None => State::Searching,
        };
        let bytes_here = match &content.held {
            None | Some(Held::Unchecked) => 0,
            Some(Held::Whole) => spec.size,
            Some(Held::Partial(missing)) => {
                let chunks = u64::from(spec.pieces())
                    - missing.len() as u64
                    - u64::from(spec.has_list() && !missing.contains(&0));
                spec.size.min(chunks * CHUNK_BYTES as u64 + self.bytes_in_memory(id))
            }
        };
        Status { state, bytes_here, is_unconfirmed: content.is_unconfirmed }
    }
}
