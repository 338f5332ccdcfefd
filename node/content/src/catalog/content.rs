//! What a node knows of one content, and what follows from that.

use crate::description::Priority;
use crate::disk::Origin;
use crate::spec::{BinarySpec, Hash, Id, Spec};
use peat_node_core::event::FileCopy;
use peat_node_core::ids::{ConnId, FILE_COLLECTION, partition_of};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;
use std::time::Duration;

/// Which files a node fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Those that a caller or a neighbour asks for, and those that name it as a target.
    Wanted,
    /// All. It never drops one that is described.
    All,
}

/// How a content stays that needs no description for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Retention {
    /// Until space is short.
    Weak,
    /// Also then.
    Firm,
}

/// How much of a content is on disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Held {
    /// Unknown after a start or after damage. Ends with a check.
    Unchecked,
    /// These pieces are missing. When none is left, a check follows.
    Partial(BTreeSet<u32>),
    /// All of it, checked and durable.
    Whole,
}

/// Why a node does not fetch a content that it needs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Obstacle {
    /// Ends when it fits.
    Space,
    /// A write or a check failed. Ends at this time.
    Disk(Duration),
    /// Its chunks are right, and the hash of the whole is not. Never ends.
    Invalid,
}

/// How far the eviction of a put has come.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Eviction {
    /// A keeper is expected to verify its copy soon.
    Verifying,
    /// No keeper answers, so nobody should wait for this space.
    Unanswered,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct Content {
    #[serde(with = "BinarySpec")]
    pub(crate) spec: Spec,
    /// None: nothing on disk, and no space reserved.
    pub(crate) held: Option<Held>,
    pub(crate) origin: Origin,
    /// An earlier content that probably has most of this one.
    pub(crate) base: Option<Id>,
    /// Whether this node must read its whole copy again: a neighbour waits for that, or the scrub has failed.
    pub(crate) must_verify: bool,
    /// Whether this may be the only copy, because it needs a receipt and has none.
    pub(crate) is_unconfirmed: bool,
    /// Set if its space is needed, and a keeper must verify its copy first.
    pub(crate) eviction: Option<Eviction>,
    /// The present connection that has given a receipt. It is noted only while the copy here depends on that.
    pub(crate) confirmed_by: Option<ConnId>,
    /// What is reported to the engine.
    pub(crate) copy: FileCopy,
    /// The number of its descriptions that this node holds no longer.
    pub(crate) leftovers: u32,
    /// A caller or a neighbour has asked for it, and it is not whole yet.
    pub(crate) is_requested: bool,
    /// The leases that ask for it only as long as they last.
    pub(crate) waiters: u32,
    pub(crate) obstacle: Option<Obstacle>,
    /// Running puts, reads and writes. Leased content stays.
    pub(crate) leases: u32,
    /// How often it is retained, by [`Retention`].
    pub(super) retained: [u32; 2],
    /// When it was last used, or lost a description.
    pub(crate) touched: Duration,
    /// The number of its descriptions by priority, and of those that name this node.
    descriptions: [u32; Priority::ALL.len()],
    targeted: u32,
    /// The number of those that are not optional.
    required: u32,
    /// The number of those that are not transient.
    lasting: u32,
    /// The number of its descriptions by partition.
    partitions: Vec<(Box<str>, u32)>,
    /// The manifests of the artifacts whose [values](crate::values) it has. They outlast its descriptions.
    pub(crate) values_of: Vec<Hash>,
}

impl Content {
    /// One that is not here, and that nobody needs.
    pub(super) fn new(spec: Spec, now: Duration) -> Self {
        Self {
            spec,
            held: None,
            origin: Origin::Fetched,
            base: None,
            must_verify: false,
            is_unconfirmed: false,
            eviction: None,
            confirmed_by: None,
            copy: FileCopy::NotNeeded,
            leftovers: 0,
            is_requested: false,
            waiters: 0,
            obstacle: None,
            leases: 0,
            retained: [0; 2],
            touched: now,
            descriptions: Default::default(),
            targeted: 0,
            required: 0,
            lasting: 0,
            partitions: Vec::new(),
            values_of: Vec::new(),
        }
    }

    /// The highest priority of its descriptions. None if it has none.
    pub(crate) fn priority(&self) -> Option<Priority> {
        Priority::ALL.into_iter().rfind(|priority| self.descriptions[*priority as usize] > 0)
    }

    /// The partitions of its descriptions.
    pub(crate) fn partitions(&self) -> impl Iterator<Item = &str> {
        self.partitions.iter().map(|(name, _)| &**name)
    }

    /// The file `name` has got this content (1), or lost it (-1).
    pub(super) fn count(&mut self, name: &str, described: Described, change: i32) {
        let add = |count: &mut u32, counts: bool| *count = count.saturating_add_signed(change * i32::from(counts));
        add(&mut self.descriptions[described.priority as usize], true);
        add(&mut self.targeted, described.is_target);
        add(&mut self.required, !described.is_optional);
        add(&mut self.lasting, !described.is_transient);
        add(&mut self.leftovers, described.is_leftover);
        let partition = partition_of(FILE_COLLECTION, name);
        match self.partitions.binary_search_by(|(other, _)| (**other).cmp(partition)) {
            Ok(at) if self.partitions[at].1 == 1 && change < 0 => drop(self.partitions.remove(at)),
            Ok(at) => self.partitions[at].1 = self.partitions[at].1.saturating_add_signed(change),
            Err(at) => self.partitions.insert(at, (partition.into(), 1)),
        }
    }

    /// Whether any file has this content.
    pub(crate) fn is_described(&self) -> bool {
        self.priority().is_some()
    }

    pub(super) fn is_orphan(&self) -> bool {
        !self.is_described() && self.retained == [0; 2]
    }

    /// A put has stored it.
    pub(crate) fn set_put(&mut self) {
        self.held = Some(Held::Whole);
        self.must_verify = false;
        self.set_origin(Origin::Put);
    }

    /// Earlier receipts do not count for the new origin.
    pub(crate) fn set_origin(&mut self, origin: Origin) {
        self.origin = origin;
        self.is_unconfirmed = origin == Origin::Put;
        self.confirmed_by = None;
        self.eviction = None;
    }

    pub(crate) fn is_whole(&self) -> bool {
        self.held == Some(Held::Whole)
    }

    /// Whether it is whole, or may turn out to be.
    pub(crate) const fn is_stored(&self) -> bool {
        matches!(self.held, Some(Held::Whole | Held::Unchecked))
    }

    /// Whether other nodes count on this copy.
    pub(crate) fn is_relied_on(&self, mode: Mode) -> bool {
        mode == Mode::All || self.origin != Origin::Fetched
    }

    /// The number of pieces from the first on that are on disk.
    pub(crate) fn first_pieces(&self) -> u32 {
        match &self.held {
            None | Some(Held::Unchecked) => 0,
            Some(Held::Partial(missing)) => missing.first().copied().unwrap_or_else(|| self.spec.pieces()),
            Some(Held::Whole) => self.spec.pieces(),
        }
    }

    pub(crate) fn needs_check(&self) -> bool {
        self.must_verify || self.obstacle.is_none() && self.held.as_ref().is_some_and(awaits_check)
    }

    pub(crate) const fn is_asked_for(&self) -> bool {
        self.is_requested || self.waiters > 0
    }

    pub(crate) fn is_wanted(&self, mode: Mode) -> bool {
        self.is_described() && (mode == Mode::All && self.required > 0 || self.targeted > 0 || self.is_asked_for())
    }

    /// Whether this node keeps all files, but fetches this content only on demand. Its neighbours do not know that.
    pub(crate) fn is_skipped(&self, mode: Mode) -> bool {
        mode == Mode::All && self.required == 0
    }

    pub(super) fn is_kept(&self, mode: Mode) -> bool {
        self.retained[Retention::Firm as usize] > 0
            || self.is_described()
                && (mode == Mode::All && self.lasting > 0 || self.targeted > 0 || self.is_unconfirmed)
    }

    pub(crate) fn may_give_way(&self, mode: Mode) -> bool {
        self.held.is_some() && self.leases == 0 && !self.is_wanted(mode) && !self.is_kept(mode)
    }

    /// Whether only an old receipt says that this is not the last copy.
    pub(super) fn needs_verified_copy(&self) -> bool {
        self.origin == Origin::Confirmed && self.is_described() && self.is_stored()
    }

    /// Whether it stays because no keeper can verify a copy now.
    pub(super) fn lacks_keeper(&self, has_keeper: bool) -> bool {
        self.needs_verified_copy() && (!has_keeper || self.eviction == Some(Eviction::Unanswered))
    }

    /// Whether its space can be had now, or soon.
    pub(super) fn is_freeable(&self, mode: Mode, has_keeper: bool) -> bool {
        self.may_give_way(mode) && !self.lacks_keeper(has_keeper)
    }
}

/// Whether the bytes on disk must be checked before use: their state is unknown, or the last piece has just arrived.
fn awaits_check(held: &Held) -> bool {
    *held == Held::Unchecked || *held == Held::Partial(BTreeSet::new())
}

/// A [`ContentRef`](super::ContentRef) without the size and hashes of its content.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Described {
    pub(super) id: Id,
    pub(super) priority: Priority,
    pub(super) is_target: bool,
    pub(super) is_leftover: bool,
    pub(super) is_optional: bool,
    pub(super) is_transient: bool,
}

/// What a content takes on disk: with its chunk list, the tags of encryption, and a block for its header.
pub(crate) const fn disk_bytes(size: u64) -> u64 {
    size + (size >> 12) + 4096
}
