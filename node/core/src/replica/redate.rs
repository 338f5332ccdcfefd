//! Corrects the rows that were written while the time of this node was behind.
//!
//! Such a write would lose against older ones, and expire too soon. If it is this node's own, is unsent, and the
//! error is known, it gets its true timestamp. Otherwise it keeps its place among other writes, and
//! gets a longer time to live.
//!
//! Each batch corrects some rows. A row that waits is corrected before anything merges with it, writes it or expires it.

use super::expiry::{RETRY_AFTER, TOLERANCE, lifetime};
use super::loaded::{Latest, Loaded};
use super::save::FullRow;
use super::{Changed, Replica, ReplicaError, settings};
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::{EARLIEST, MAX_DRIFT, Timestamp, is_later, is_unset};
use crate::base::wall_clock::Correction;
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, RowView, State};
use crate::replica::batch::PendingRows;
use crate::sync::send_queue::Since;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::time::Duration;

/// The earliest date that a write can have: a millisecond after that of defaults.
const EARLIEST_WRITE: Duration = EARLIEST.saturating_add(Duration::from_millis(1));

/// Most documents in [`Redating::undated`]. The others are found by their timestamps.
const MAX_UNDATED: usize = 1 << 16;

/// Most rows that one batch corrects, and most bytes of them.
const BATCH_ROWS: usize = 256;
const BATCH_BYTES: usize = 4 << 20;

/// The writes of a document while this node did not know the time, or on top of one that seemed to be from the future.
/// Their timestamps may not show when they were made,
/// because a write is always later than the row that it changes.
#[derive(Debug, Clone, Copy)]
struct Undated {
    first: Timestamp,
    last: Timestamp,
    /// The time of this node at the last one.
    time: Duration,
}

/// Whether another disk has a row.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Delivery {
    Unsent,
    Sent,
}

/// The rows that one correction may concern.
#[derive(Debug)]
struct Job {
    correction: Correction,
    undated: BTreeMap<Key, Undated>,
    /// The sorted [hashes](hash) of the rows that were unsent when it began.
    unsent: Vec<u64>,
    progress: Progress,
    /// The hashes of the rows that were corrected out of their turn.
    corrected_early: BTreeSet<u64>,
    /// The rows of the last batch, whose commit may fail, and those of batches that have failed.
    uncommitted: BTreeSet<Key>,
    reverted: BTreeSet<Key>,
}

/// How far a job has come through the keys. The least comes first.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum Progress {
    After(Option<Key>),
    End,
}

/// Stands for a key, at a tenth of its memory.
fn hash(key: &Key) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one(key.as_bytes())
}

impl Job {
    fn is_done(&self) -> bool {
        self.progress == Progress::End && self.reverted.is_empty()
    }

    fn waits_for(&self, key: &Key) -> bool {
        let is_ahead = matches!(&self.progress, Progress::After(last) if last.as_ref() < Some(key));
        self.reverted.contains(key) || (is_ahead && !self.corrected_early.contains(&hash(key)))
    }

    fn delivery(&self, key: &Key) -> Delivery {
        // A peer that did not know the time either may have confirmed an undated row.
        let is_unsent = self.undated.contains_key(key) || self.unsent.binary_search(&hash(key)).is_ok();
        if is_unsent { Delivery::Unsent } else { Delivery::Sent }
    }

    /// It has corrected all rows up to `key`.
    fn advance_to(&mut self, key: &Key) {
        self.corrected_early.remove(&hash(key));
        self.progress = self.progress.clone().max(Progress::After(Some(key.clone())));
    }

    /// The true timestamp of a write of `key` that this node dated `stamp`. None unless that is later.
    fn corrected(&self, key: &Key, stamp: Timestamp) -> Option<Timestamp> {
        let Correction::WasBehind { since, until, by, .. } = self.correction else { return None };
        let latest = match self.undated.get(key) {
            Some(undated) if (undated.first..=undated.last).contains(&stamp) => undated.time,
            // The timestamps of peers may have moved those of this node a little ahead of its time.
            _ if stamp < Timestamp::at(since) || is_later(stamp.wall(), until) => return None,
            // That is a write of a peer, which corrects it by itself.
            Some(undated) if stamp > undated.last => undated.time,
            Some(_) | None => until,
        };
        let corrected = stamp.moved_to(stamp.wall().min(latest) + by.saturating_sub(self.margin(stamp)));
        (stamp < corrected && corrected <= Timestamp::MAX).then_some(corrected)
    }

    /// How far the correction of `stamp` stays before its true time. A peer that has the write may have edited or
    /// deleted the document, by a clock that is a little behind. That must still be later.
    fn margin(&self, stamp: Timestamp) -> Duration {
        match self.correction {
            Correction::WasBehind { shared_until: Some(until), .. } if stamp.wall() <= until => TOLERANCE,
            Correction::WasBehind { .. } | Correction::PeerWasBehind { .. } | Correction::GapsClosed { .. } => {
                Duration::ZERO
            }
        }
    }

    /// How much younger a row that was `written` then may be than it now seems.
    fn doubtful_age(&self, key: &Key, written: Duration) -> Duration {
        match &self.correction {
            // As much as clocks differ anyway.
            Correction::WasBehind { by, .. } if *by <= MAX_DRIFT => Duration::ZERO,
            Correction::WasBehind { by, .. } if self.corrected(key, Timestamp::at(written)).is_some() => *by,
            Correction::GapsClosed { gaps, confirmed_until } if Some(written) > *confirmed_until => gaps.since(written),
            Correction::PeerWasBehind { until, by } if !is_later(written, *until) => *by,
            Correction::WasBehind { .. } | Correction::PeerWasBehind { .. } | Correction::GapsClosed { .. } => {
                Duration::ZERO
            }
        }
    }
}

/// The corrections that are under way.
#[derive(Debug, Default)]
pub(super) struct Redating {
    undated: BTreeMap<Key, Undated>,
    /// The oldest is first.
    jobs: Vec<Job>,
    /// Corrected rows that neighbours must get.
    changed: Vec<(Key, Since)>,
    has_batch_ended: bool,
    /// The uptime until which the jobs pause after a failure of the disk.
    paused_until: Duration,
}

impl Redating {
    /// The uptime at which more rows are corrected. None if none waits.
    pub(super) fn deadline(&self) -> Option<Duration> {
        self.jobs.iter().any(|job| !job.is_done()).then_some(self.paused_until)
    }

    /// The correction of `key` was not committed.
    pub(super) fn revert(&mut self, key: &Key, uptime: Duration) {
        for job in &mut self.jobs {
            if job.uncommitted.remove(key) {
                job.reverted.insert(key.clone());
                self.paused_until = uptime + RETRY_AFTER;
            }
        }
    }

    /// Nothing of the last batch counts, not even that a row needed no correction.
    pub(super) fn revert_batch(&mut self) {
        self.changed.clear();
        for job in &mut self.jobs {
            job.reverted.append(&mut job.uncommitted);
        }
    }

    /// If a new batch has begun, what was not reverted of the last one is committed.
    fn forget_committed(&mut self) {
        if std::mem::take(&mut self.has_batch_ended) {
            self.jobs.retain(|job| !job.is_done());
            for job in &mut self.jobs {
                job.uncommitted.clear();
            }
        }
    }
}

impl Replica {
    /// An application has written `key`.
    pub(super) fn record_undated(&mut self, key: &Key, batch: &PendingRows<'_>) {
        let is_ahead = || self.index.get(key).is_some_and(|row| is_later(row.written, self.clock.time()));
        if !self.clock.is_lower_bound() && !is_ahead() {
            return;
        }
        let Ok(Some(revision)) = self.stored_revision(key, batch) else { return };
        let last = revision.newest();
        let undated = &mut self.redating.undated;
        let first = undated.remove(key).map_or(last, |earlier| earlier.first);
        if undated.len() < MAX_UNDATED {
            undated.insert(key.clone(), Undated { first, last, time: self.clock.time() });
        }
    }

    /// The judgement of the clock has changed. `unsent`: the rows that no peer has confirmed, or that the hub has not.
    pub(crate) fn on_clock_change<I: Iterator<Item = Key>>(&mut self, unsent: impl Fn() -> I) {
        self.expiry.deadlines.reconsider_postponed();
        for correction in self.clock.take_corrections() {
            let newest = self.timestamps.last();
            let may_concern_a_row = match correction {
                Correction::WasBehind { since, .. } => {
                    newest >= Timestamp::at(since) || !self.redating.undated.is_empty()
                }
                Correction::PeerWasBehind { .. } => true,
                Correction::GapsClosed { confirmed_until, .. } => Some(newest.wall()) > confirmed_until,
            };
            if !may_concern_a_row {
                // As after an ordinary reboot.
                continue;
            }
            let mut undated = BTreeMap::new();
            if let Correction::WasBehind { by, .. } = correction {
                undated.clone_from(&self.redating.undated);
                for write in self.redating.undated.values_mut() {
                    write.time += by;
                }
            }
            let mut unsent: Vec<u64> = unsent().map(|key| hash(&key)).collect();
            unsent.sort_unstable();
            // It visits all rows: a copy at a peer has the same wrong date, so it would expire too.
            self.redating.jobs.push(Job {
                correction,
                undated,
                unsent,
                progress: if self.is_empty() { Progress::End } else { Progress::After(None) },
                corrected_early: BTreeSet::new(),
                uncommitted: BTreeSet::new(),
                reverted: BTreeSet::new(),
            });
        }
        if !self.clock.is_lower_bound() {
            let time = self.clock.time();
            self.redating.undated.retain(|_, writes| is_later(writes.last.wall(), time));
        }
    }

    /// The uptime at which [`Replica::correct_some`] has something to do.
    pub(crate) fn next_correction(&self) -> Option<Duration> {
        self.redating.deadline()
    }

    /// Ends a batch by correcting some rows. Returns all that it has changed.
    pub(crate) fn correct_some(&mut self, batch: &mut PendingRows<'_>) -> Vec<(Key, Since)> {
        self.redating.forget_committed();
        if self.uptime >= self.redating.paused_until && self.correct_next_rows(batch).is_err() {
            self.redating.paused_until = self.uptime + RETRY_AFTER;
        }
        self.redating.has_batch_ended = true;
        std::mem::take(&mut self.redating.changed)
    }

    /// Goes on with the job that is furthest behind. The others follow when it reaches them.
    fn correct_next_rows(&mut self, batch: &mut PendingRows<'_>) -> Result<(), ReplicaError> {
        let reverted = self.redating.jobs.iter().flat_map(|job| &job.reverted);
        let mut keys: Vec<Key> = reverted.take(BATCH_ROWS).cloned().collect();
        let is_in_turn = keys.is_empty();
        if is_in_turn {
            let Some(Progress::After(last)) = self.redating.jobs.iter().map(|job| &job.progress).min() else {
                return Ok(());
            };
            keys.extend(self.keys(last.as_ref()).take(BATCH_ROWS));
        }
        self.ledger.check()?;
        let mut bytes = 0;
        for key in &keys {
            if bytes >= BATCH_BYTES {
                return Ok(());
            }
            self.correct_date(key, batch)?;
            bytes += batch.outputs.writes.get(key).map_or(0, |write| write.row.len());
            if is_in_turn {
                for job in &mut self.redating.jobs {
                    job.advance_to(key);
                }
            }
        }
        if is_in_turn && keys.len() < BATCH_ROWS {
            for job in &mut self.redating.jobs {
                job.progress = Progress::End;
            }
        }
        Ok(())
    }

    /// Applies the corrections that `key` waits for. If it cannot be read, it goes on waiting.
    pub(super) fn correct_date(&mut self, key: &Key, batch: &mut PendingRows<'_>) -> Result<(), ReplicaError> {
        self.redating.forget_committed();
        let mut jobs = std::mem::take(&mut self.redating.jobs);
        let mut result = Ok(());
        for job in &mut jobs {
            if !job.waits_for(key) {
                continue;
            }
            match self.apply_correction(job, key, job.delivery(key), batch) {
                Ok(Some(since)) => self.redating.changed.push((key.clone(), since)),
                Err(error @ ReplicaError::Read(_)) => {
                    result = Err(error);
                    break;
                }
                // Any other error would come again.
                Ok(None) | Err(_) => {}
            }
            if !job.reverted.remove(key) {
                job.corrected_early.insert(hash(key));
            }
            job.uncommitted.insert(key.clone());
        }
        self.redating.jobs = jobs;
        result
    }

    fn apply_correction(
        &mut self,
        job: &Job,
        key: &Key,
        delivery: Delivery,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let Some(row) = self.row(key, batch)? else { return Ok(None) };
        let view = RowView::parse(&row)?;
        let newest = view.revision.newest();
        if newest.is_expiry() {
            // It has expired by its true age.
            return Ok(None);
        }
        if delivery == Delivery::Unsent
            && matches!(job.correction, Correction::WasBehind { is_certain: true, .. })
            && job.corrected(key, newest).is_some()
            && (job.undated.contains_key(key) && view.revision.writer().is_none() || self.is_own(key, &view, batch)?)
        {
            let changed = self.redate(key, &view, &|stamp| job.corrected(key, stamp), batch)?;
            self.make_up_for(job.margin(newest), key, batch)?;
            return Ok(changed);
        }

        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        let Some(lifetime) = lifetime(&policy, (&view.revision).into()) else { return Ok(None) };
        // A row from a clock that was never set begins its lifetime when it seems due.
        if !view.is_live() || is_unset(newest.wall()) || view.revision.ttl() == Some(Ttl::LONGEST) {
            return Ok(None);
        }
        let doubtful = job.doubtful_age(key, view.revision.written());
        let end = newest.wall() + lifetime;
        if doubtful.is_zero() || end + doubtful <= self.clock.time() {
            return Ok(None);
        }
        if !self.is_worth_prolonging(&view, lifetime, doubtful) {
            return Ok(None);
        }
        // Each writer corrects its own rows. But it may never return, so no correction expires a row at once.
        let is_of_own_clock = !matches!(job.correction, Correction::PeerWasBehind { .. });
        if end <= self.clock.time()
            || is_of_own_clock && (delivery == Delivery::Unsent || self.is_own(key, &view, batch)?)
        {
            return Ok(self.prolong(key, &view, lifetime + doubtful, batch));
        }
        Ok(None)
    }

    /// A row with a time of its own no longer follows its policy. That is worth it only if it may lose more than half
    /// of the rest of its life.
    fn is_worth_prolonging(&self, view: &RowView<'_>, lifetime: Duration, by: Duration) -> bool {
        view.revision.ttl().is_some() || view.revision.newest().wall() + lifetime < self.clock.time() + by
    }

    /// Prolongs a document that has just been dated this `margin` before its true time.
    fn make_up_for(&mut self, margin: Duration, key: &Key, batch: &mut PendingRows<'_>) -> Result<(), ReplicaError> {
        if margin.is_zero() {
            return Ok(());
        }
        let Some(row) = self.row(key, batch)? else { return Ok(()) };
        let view = RowView::parse(&row)?;
        let policy = self.expiry.policy(key.collection(), &self.index, batch)?;
        if let Some(lifetime) = lifetime(&policy, (&view.revision).into())
            && view.is_live()
            && self.is_worth_prolonging(&view, lifetime, margin)
        {
            self.prolong(key, &view, lifetime + margin, batch);
        }
        Ok(())
    }

    /// Lets a document of [unknown age](super::expiry::Expiry::is_of_unknown_age) live for `lifetime` from now. It gets
    /// the earliest date that can be true, so it undoes no edit or delete that has a date.
    pub(super) fn begin_lifetime(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        lifetime: Duration,
        batch: &mut PendingRows<'_>,
    ) -> Result<(), ReplicaError> {
        let Some(since) = self.redate(key, view, &date_if_unset, batch)? else { return Ok(()) };
        self.redating.changed.push((key.clone(), since));
        let Some(row) = self.row(key, batch)? else { return Ok(()) };
        self.prolong(key, &RowView::parse(&row)?, lifetime + self.expiry.now.saturating_sub(EARLIEST_WRITE), batch);
        Ok(())
    }

    /// Whether this node made the last write of a row, as far as the row shows that.
    fn is_own(&mut self, key: &Key, view: &RowView<'_>, batch: &PendingRows<'_>) -> Result<bool, ReplicaError> {
        if let Some(writer) = view.revision.writer() {
            return Ok(writer == self.me);
        }
        if !view.is_live() {
            // A delete names no writer.
            return Ok(true);
        }
        let Some(Loaded::Full(full)) = self.load(key, batch)? else { return Ok(false) };
        let is_own = full.doc.is_last_writer();
        self.cache.put(key, full.doc);
        Ok(is_own)
    }

    /// Gives the last write of a row, and the fields that this node wrote, the later timestamps of `corrected`.
    fn redate(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        corrected: &dyn Fn(Timestamp) -> Option<Timestamp>,
        batch: &mut PendingRows<'_>,
    ) -> Result<Changed, ReplicaError> {
        let Some(stamp) = corrected(view.revision.newest()) else { return Ok(None) };
        self.timestamps.observe(stamp, self.clock.time());
        match &view.revision {
            Revision::Latest { ttl, .. } => {
                let mut latest = Latest { timestamp: stamp, writer: self.me, ttl: *ttl, text: text_of(view) };
                if self.has_settings(key) {
                    latest.text = settings::redated(&latest, corrected).or(latest.text);
                }
                self.save_latest(key, latest, false, batch);
                Ok(Some(Since::Start))
            }
            Revision::Full { heads, .. } if view.is_live() => {
                let (_, rules) = self.expiry.policy_and_rules(key.collection(), &self.index, batch)?;
                let Some(Loaded::Full(mut full)) = self.load_to_write(key, batch)? else { return Ok(None) };
                // What an earlier delete has removed keeps its time: another node may have created the document again.
                let deleted = full.lifecycle.tombstone;
                let added = full
                    .doc
                    .redate_own_leaves(&rules, &|stamp| if Some(stamp) > deleted { corrected(stamp) } else { None })?;
                full.lifecycle.edited = Some(stamp);
                self.save_full(key, full, added, None, false, batch);
                Ok(Some(Since::Heads(heads.clone())))
            }
            Revision::Full { heads, lifecycle } => {
                // A collected tombstone has no history.
                let heads = if view.state == State::Collected { Vec::new() } else { heads.clone() };
                let lifecycle = Lifecycle { tombstone: Some(stamp), ..*lifecycle };
                let revision = Revision::Full { heads: heads.clone(), lifecycle };
                self.save_timestamps(key, FullRow { revision, layout: view.layout, text: None, visible: false }, batch);
                Ok(Some(Since::Heads(heads)))
            }
        }
    }

    /// Gives a live document a longer lifetime. The new row wins against the old one and its expiry, and no other write.
    fn prolong(&mut self, key: &Key, view: &RowView<'_>, lifetime: Duration, batch: &mut PendingRows<'_>) -> Changed {
        let ttl = Some(Ttl::from_secs(lifetime.as_secs() + 1).unwrap_or(Ttl::LONGEST));
        self.replace_ttl(key, view, ttl, self.me, batch)
    }

    /// Removes the time to live of a live document. Every node makes the same row, which also restores the document on
    /// nodes that have expired it.
    pub(super) fn cancel_expiry(&mut self, key: &Key, view: &RowView<'_>, batch: &mut PendingRows<'_>) {
        let writer = view.revision.writer().unwrap_or(self.me);
        if let Some(since) = self.replace_ttl(key, view, None, writer, batch) {
            self.redating.changed.push((key.clone(), since));
        }
    }

    /// `new_writer` is that of a `latest` row, unless it is a default.
    fn replace_ttl(
        &mut self,
        key: &Key,
        view: &RowView<'_>,
        ttl: Option<Ttl>,
        new_writer: PeerId,
        batch: &mut PendingRows<'_>,
    ) -> Changed {
        match &view.revision {
            Revision::Latest { timestamp, writer, .. } => {
                let latest = if view.revision.is_default() {
                    // A default always has a time to live.
                    let ttl = ttl.or(Some(Ttl::LONGEST));
                    Latest { timestamp: *timestamp, writer: above(*writer, ttl), ttl, text: text_of(view) }
                } else {
                    Latest { timestamp: timestamp.next(), writer: new_writer, ttl, text: text_of(view) }
                };
                self.save_latest(key, latest, false, batch);
                Some(Since::Start)
            }
            Revision::Full { heads, lifecycle } => {
                let lifecycle = Lifecycle { edited: lifecycle.edited.map(Timestamp::next), ttl, ..*lifecycle };
                let revision = Revision::Full { heads: heads.clone(), lifecycle };
                let text = view.text().map(str::to_owned);
                self.save_timestamps(key, FullRow { revision, layout: view.layout, text, visible: false }, batch);
                Some(Since::Heads(heads.clone()))
            }
        }
    }
}

fn text_of(view: &RowView<'_>) -> Option<Bytes> {
    view.text().map(|text| Bytes::copy_from_slice(text.as_bytes()))
}

/// All defaults have one timestamp, so only the writer orders them. This one is a little higher, and differs for each
/// time to live.
fn above(mut writer: PeerId, ttl: Option<Ttl>) -> PeerId {
    if let Some(end) = writer.0.last_chunk_mut() {
        *end = u128::from_be_bytes(*end).saturating_add(Ttl::encode(ttl).into()).to_be_bytes();
    }
    writer
}

/// Moves a timestamp of a clock that was never set to [`EARLIEST_WRITE`]. Returns None for one that has a date.
fn date_if_unset(stamp: Timestamp) -> Option<Timestamp> {
    is_unset(stamp.wall()).then(|| stamp.moved_to(EARLIEST_WRITE))
}
