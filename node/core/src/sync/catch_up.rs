//! Finds out when this node has everything that a neighbour had: the proof of a first sync.
//!
//! Equal roots would prove that, but never occur while documents keep changing. So each bucket counts by itself, from
//! the moment at which the neighbour names a digest that this node has too, or lists keys that then all arrive. Rows only
//! grow, so a bucket is never in doubt again.
//!
//! A neighbour says nothing about equal buckets. To make it speak, this node sends wrong digests of those that are open.
//! That needs no new frame, so it works with earlier releases.

use super::digest::{Bucket, DEPTH, Digest, FAN_OUT};
use crate::base::ids::Key;
use crate::connection::link::Link;
use peat_backoff::Backoff;
use std::collections::BTreeSet;
use std::time::Duration;

/// On a fast link, a transfer counts as over after this time without a frame.
const PAUSE: Duration = Duration::from_millis(50);

/// While no awaited document comes, rounds get as far apart as this many intervals of comparisons.
const MAX_STALLED: u32 = 64;

/// On a fast link, that wait stops doubling earlier.
const MAX_DOUBLINGS: u32 = 16;

/// Most keys to wait for. Further buckets stay open.
const MAX_AWAITED: usize = 1 << 16;

/// What this node may still lack of one neighbour's shared documents.
#[derive(Debug)]
pub(crate) struct CatchUp {
    open: BTreeSet<Bucket>,
    /// Keys that the neighbour has listed with another version, and has not sent since.
    awaited: BTreeSet<Key>,
    /// A list that takes several frames, and its last key so far.
    listing: Option<(Bucket, Key)>,
    /// When this node asked last, and when the neighbour last sent a part of a comparison.
    asked: Duration,
    last_received: Duration,
    /// Rounds of questions since a bucket was closed.
    fruitless: u32,
    /// Rounds since one of the awaited documents came. A full disk, for one, keeps them all away.
    stalled: u32,
    /// Rounds take turns: the root is cheap, and often enough.
    asks_for_root: bool,
}

impl CatchUp {
    pub(crate) fn new(uptime: Duration) -> Self {
        let open = BTreeSet::from([Bucket::ROOT]);
        let awaited = BTreeSet::new();
        Self {
            open,
            awaited,
            listing: None,
            asked: uptime,
            last_received: uptime,
            fruitless: 0,
            stalled: 0,
            asks_for_root: true,
        }
    }

    pub(crate) fn is_complete(&self) -> bool {
        self.open.is_empty() && self.awaited.is_empty()
    }

    /// The root to send in place of `ours`.
    pub(crate) fn root_to_send(&self, ours: Digest) -> Digest {
        ours ^ Digest::from(!self.is_complete())
    }

    /// The digests to send in place of `ours`, which are those of the children of `bucket`.
    pub(crate) fn children_to_send(&self, bucket: Bucket, mut ours: [u64; FAN_OUT]) -> [u64; FAN_OUT] {
        ours.iter_mut()
            .zip(bucket.children())
            .for_each(|(digest, child)| *digest ^= u64::from(self.open.contains(&child)));
        ours
    }

    /// When to ask again. `bulk`: when new documents last arrived in bulk. Asking meanwhile would cause duplicates.
    pub(crate) fn deadline(&self, link: &Link, bulk: Duration) -> Duration {
        let pause = PAUSE + link.delay() * 2 + link.answer_delay();
        let longest = link.comparison_interval() * 2;
        let after_quiet = self.last_received.max(bulk) + pause;
        let after_backoff = self.asked + Backoff::new(pause, longest).delay_after(self.fruitless);
        let due = after_quiet.max(after_backoff).min(self.asked + longest);
        // A stalled catch-up may wait longer than that. Without a stall, this adds nothing.
        let longest_stalled = link.comparison_interval() * MAX_STALLED;
        let stalled = Backoff::new(pause, longest_stalled + pause)
            .delay_after(self.stalled.min(MAX_DOUBLINGS))
            .saturating_sub(pause);
        due.max(self.asked + stalled)
    }

    /// Begins a round of questions. Returns the buckets whose children to ask about; none: ask about the root.
    pub(crate) fn ask(&mut self, uptime: Duration) -> Option<BTreeSet<Bucket>> {
        self.stalled = self.stalled.saturating_add((!self.awaited.is_empty()).into());
        self.open.extend(std::mem::take(&mut self.awaited).iter().map(|key| Bucket::of(key.leaf(), DEPTH)));
        let asks_for_root = self.asks_for_root || self.open.contains(&Bucket::ROOT);
        self.asked = uptime;
        self.fruitless = self.fruitless.saturating_add(1);
        self.asks_for_root = !asks_for_root;
        (self.open.is_empty() || !asks_for_root).then(|| self.open.iter().map(|open| open.parent()).collect())
    }

    /// The neighbour has the same rows as this node.
    pub(crate) fn on_equal_roots(&mut self) {
        self.stalled = 0;
        self.open.clear();
        self.awaited.clear();
    }

    /// The neighbour has sent the digests of the children of `bucket`.
    pub(crate) fn on_children(&mut self, bucket: Bucket, are_equal: [bool; FAN_OUT], uptime: Duration) {
        self.last_received = uptime;
        if bucket.level < DEPTH && self.open.remove(&bucket) {
            self.open.extend(bucket.children());
            self.fruitless = 0;
        }
        bucket.children().zip(are_equal).filter(|(_, is_equal)| *is_equal).for_each(|(child, _)| self.close(child));
    }

    /// The neighbour has listed its rows in `bucket`, from behind `after` up to `upto`. `differing` are not here.
    pub(crate) fn on_keys<'a>(
        &mut self,
        bucket: Bucket,
        (after, upto): (Option<&Key>, Option<&Key>),
        differing: impl Iterator<Item = &'a Key>,
        uptime: Duration,
    ) {
        self.last_received = uptime;
        let listing = self.listing.take();
        let has_gap = after.is_some_and(|after| listing != Some((bucket, after.clone())));
        if has_gap || self.awaited.len() >= MAX_AWAITED {
            return;
        }
        let is_in_doubt = |key: &&Key| (0..=DEPTH).any(|level| self.open.contains(&Bucket::of(key.leaf(), level)));
        self.awaited.extend(differing.filter(is_in_doubt).cloned());
        match upto {
            Some(last) => self.listing = Some((bucket, last.clone())),
            None => self.close(bucket),
        }
    }

    /// All that the neighbour has of `key` is here.
    pub(crate) fn on_document(&mut self, key: &Key) {
        if self.awaited.remove(key) {
            self.stalled = 0;
        }
    }

    /// Closes `bucket` and all below it.
    fn close(&mut self, bucket: Bucket) {
        let (first, last) = bucket.leaves();
        for level in bucket.level..=DEPTH {
            let closed: Vec<Bucket> =
                self.open.range(Bucket::of(first, level)..=Bucket::of(last, level)).copied().collect();
            for bucket in closed {
                self.open.remove(&bucket);
                self.fruitless = 0;
            }
        }
    }
}
