//! One-way replication to a neighbour, until it has acknowledged everything.
//!
//! The neighbour may have more documents of an unshared collection than this node, so their digests need never be
//! equal, and comparing them would never end. Instead the neighbour is asked once for each connection, from the root
//! down. A bucket with equal digests is done. If they differ, its sixteen children are next, and if few rows are left,
//! these one by one ([`Frame::AckRequest`](super::frame::Frame::AckRequest), which also holds if the neighbour has
//! changes of its own). The cost is proportional to the difference. Later changes are sent, and asked about a little
//! later. Unanswered questions are repeated. Rows only grow, so an acknowledgement stays valid. A neighbour with a
//! later delete of a document also acknowledges edits that it never got.
//!
//! While a caller waits until a neighbour has everything, all collections count as flowing one way.

use super::digest::Bucket;
use crate::base::ids::Key;
use crate::sync::unsent::Obstacle;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Interval at which unanswered questions are repeated. Changes are asked about after at most that.
const REPEAT: Duration = Duration::from_secs(5);

/// The interval while a caller waits. It grows as long as no answer comes.
const REPEAT_SOON: Duration = Duration::from_secs(1);

/// A neighbour that was asked this often about a document directly after its content, and requests it again, cannot
/// store it, or not now.
const MAX_DIRECT: u8 = 4;

/// After this many postponements, due questions are asked although more content is on its way: that may never end.
const MAX_POSTPONED: u8 = 6;

/// A document that the neighbour has not acknowledged.
#[derive(Debug, Default)]
struct Pending {
    /// The number of the first request since the document changed.
    asked: Option<u64>,
    /// How often an acknowledgement was requested.
    times: u8,
}

/// What the neighbour has not acknowledged.
#[derive(Debug, Default)]
pub(crate) struct OneWay {
    /// Buckets to be acknowledged, with the digest that was last sent.
    buckets: BTreeMap<Bucket, Option<u64>>,
    /// Documents to be acknowledged.
    keys: BTreeMap<Key, Pending>,
    /// Documents that the neighbour has refused, each with the number of that request and the reason.
    refused: BTreeMap<Key, (u64, Obstacle)>,
    /// Those of `keys` that were pending when the last bucket was answered. Unlike `keys`, it empties under constant writes.
    first_pass: Option<BTreeSet<Key>>,
    /// Buckets to ask about now.
    to_probe: BTreeSet<Bucket>,
    /// Buckets that were empty at the neighbour and were sent completely.
    filled: BTreeSet<Bucket>,
    /// When everything is asked again.
    next_repeat: Option<Duration>,
    /// The present interval of repetitions.
    interval: Duration,
    /// What a slow link adds to it.
    pub(crate) answer_delay: Duration,
    /// How often in a row a due repetition was postponed because more content was on its way.
    postponed: u8,
}

impl OneWay {
    /// Starts over with all documents unacknowledged. `has_documents`: whether there can be any.
    pub(crate) fn restart(&mut self, has_documents: bool) {
        *self = Self::default();
        if has_documents {
            self.probe_bucket(Bucket::ROOT);
        }
    }

    pub(crate) fn probe_bucket(&mut self, bucket: Bucket) {
        self.buckets.insert(bucket, None);
        self.to_probe.insert(bucket);
    }

    /// The bucket is empty at the neighbour and is sent completely. Returns whether for the first time.
    pub(crate) fn mark_filled(&mut self, bucket: Bucket) -> bool {
        self.filled.insert(bucket)
    }

    /// The bucket is empty at the neighbour, which is asked again only after a while.
    pub(crate) fn retry_bucket_later(&mut self, bucket: Bucket) {
        self.buckets.insert(bucket, None);
    }

    /// `key` changed, or the neighbour may lack it.
    pub(crate) fn require_ack(&mut self, key: &Key) {
        self.refused.remove(key);
        self.keys.entry(key.clone()).or_default().asked = None;
    }

    /// The neighbour will not store `key` as it was asked about under `number`.
    pub(crate) fn refuse(&mut self, key: &Key, number: u64, obstacle: Obstacle) {
        if self.is_answered(key, number) {
            self.forget(key);
            self.refused.insert(key.clone(), (number, obstacle));
        }
    }

    pub(crate) fn refusal(&self, key: &Key) -> Option<Obstacle> {
        self.refused.get(key).map(|(_, obstacle)| *obstacle)
    }

    pub(crate) fn refusal_count(&self) -> usize {
        self.refused.len()
    }

    pub(crate) fn refusals(&self) -> impl Iterator<Item = (&Key, Obstacle)> {
        self.refused.iter().map(|(key, (_, obstacle))| (key, *obstacle))
    }

    /// The neighbour has all documents for which `is_stored` holds.
    pub(crate) fn forget_all(&mut self, is_stored: impl Fn(&Key) -> bool) {
        self.keys.retain(|key, _| !is_stored(key));
        self.refused.retain(|key, _| !is_stored(key));
        self.first_pass.iter_mut().for_each(|keys| keys.retain(|key| !is_stored(key)));
    }

    /// Content stands in for a probe of the bucket. The answer repeats `number`.
    pub(crate) fn bucket_sent(&mut self, bucket: Bucket, number: u64) {
        self.buckets.insert(bucket, Some(number));
    }

    /// There is nothing to ask about the bucket.
    pub(crate) fn forget_bucket(&mut self, bucket: Bucket) {
        self.buckets.remove(&bucket);
        self.to_probe.remove(&bucket);
    }

    /// The present state of `key` has left at the mark `number`. A receipt for it is an acknowledgement.
    pub(crate) fn content_sent(&mut self, key: &Key, number: u64) {
        if let Some(pending) = self.keys.get_mut(key) {
            pending.asked.get_or_insert(number);
        }
    }

    /// Whether the neighbour has not answered for `key`, or has refused it.
    pub(crate) fn awaits_ack(&self, key: &Key) -> bool {
        self.keys.contains_key(key) || self.refused.contains_key(key)
    }

    /// All such documents.
    pub(crate) fn awaited(&self) -> impl Iterator<Item = &Key> {
        self.keys.keys().chain(self.refused.keys())
    }

    /// Whether to request the acknowledgement of `key` directly after its content.
    pub(crate) fn needs_ack_at_once(&self, key: &Key) -> bool {
        self.keys.get(key).is_some_and(|pending| pending.times < MAX_DIRECT)
    }

    /// There is nothing left to replicate of `key`.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.keys.remove(key);
        self.refused.remove(key);
        self.first_pass.as_mut().map(|keys| keys.remove(key));
    }

    /// Whether the neighbour has acknowledged what there was at the start.
    pub(crate) fn has_finished_first_pass(&self) -> bool {
        self.is_complete() || self.first_pass.as_ref().is_some_and(BTreeSet::is_empty)
    }

    /// Whether the neighbour has acknowledged or refused everything.
    pub(crate) fn is_complete(&self) -> bool {
        self.buckets.is_empty() && self.keys.is_empty()
    }

    /// Number of buckets and documents to be acknowledged.
    pub(crate) fn pending_count(&self) -> usize {
        self.buckets.len() + self.keys.len()
    }

    /// The documents among them.
    pub(crate) fn pending_keys(&self) -> usize {
        self.keys.len()
    }

    /// One of the things that the neighbour has not acknowledged.
    #[cfg(feature = "sim")]
    pub(crate) fn first_pending(&self) -> Option<String> {
        let key = self.keys.keys().next().map(|key| format!("{key:?}"));
        key.or_else(|| self.buckets.keys().next().map(|bucket| format!("{bucket:?}")))
    }

    /// Takes up to `most` buckets to ask about, with their `digest`.
    pub(crate) fn take_probes(&mut self, most: usize, digest: impl Fn(Bucket) -> u64) -> Vec<(Bucket, u64)> {
        let buckets = std::iter::from_fn(|| self.to_probe.pop_first()).take(most);
        let asked: Vec<(Bucket, u64)> = buckets.map(|bucket| (bucket, digest(bucket))).collect();
        for (bucket, digest) in &asked {
            if let Some(last) = self.buckets.get_mut(bucket) {
                *last = Some(*digest);
            }
        }
        asked
    }

    /// An acknowledgement of `key` is requested under `number`.
    pub(crate) fn ack_requested(&mut self, key: &Key, number: u64) {
        if let Some(pending) = self.keys.get_mut(key) {
            pending.asked.get_or_insert(number);
            pending.times = pending.times.saturating_add(1);
        }
    }

    /// Handles the answer about a bucket. Returns false if it is not about the digest that was sent last.
    pub(crate) fn probe_answered(&mut self, bucket: Bucket, digest: u64) -> bool {
        let is_answer = self.buckets.get(&bucket) == Some(&Some(digest));
        if is_answer {
            self.interval = Duration::ZERO;
            self.buckets.remove(&bucket);
            self.to_probe.remove(&bucket);
        }
        is_answer
    }

    /// The neighbour acknowledged `key` under `number`.
    pub(crate) fn acknowledged(&mut self, key: &Key, number: u64) {
        self.first_pass.as_mut().map(|keys| keys.remove(key));
        if self.is_answered(key, number) {
            self.interval = Duration::ZERO;
            self.forget(key);
        }
    }

    /// Whether an answer under `number` is about the present state of `key`.
    fn is_answered(&self, key: &Key, number: u64) -> bool {
        let asked = self.keys.get(key).map_or_else(|| Some(self.refused.get(key)?.0), |pending| pending.asked);
        asked.is_some_and(|asked| asked <= number)
    }

    /// Handles the timers. Returns the documents to ask about again. `is_busy`: more content is on its way, so rather
    /// later. `is_awaited`: a caller waits, so sooner.
    pub(crate) fn handle_timers(
        &mut self,
        uptime: Duration,
        is_busy: bool,
        is_awaited: bool,
    ) -> impl Iterator<Item = &Key> {
        if self.buckets.is_empty() {
            self.first_pass.get_or_insert_with(|| self.keys.keys().cloned().collect());
        }
        let is_late = self.next_repeat.is_some_and(|again| again <= uptime);
        let is_due = is_late && (!is_busy || self.postponed >= MAX_POSTPONED);
        if is_due {
            self.to_probe.extend(self.buckets.keys());
        }
        self.postponed = if is_due { 0 } else { self.postponed.saturating_add(is_late.into()) };
        if self.is_complete() {
            self.next_repeat = None;
        } else if self.next_repeat.is_none_or(|again| again <= uptime) {
            self.interval = if is_awaited { (self.interval * 2).clamp(REPEAT_SOON, REPEAT) } else { REPEAT };
            self.next_repeat = Some(uptime + self.interval + self.answer_delay);
        }
        self.keys.keys().take(if is_due { usize::MAX } else { 0 })
    }

    /// When [`OneWay::handle_timers`] has something to do.
    #[inline]
    pub(crate) const fn deadline(&self) -> Option<Duration> {
        self.next_repeat
    }

    /// Whether [`OneWay::handle_timers`] must start the timer, because a question is open.
    #[inline]
    pub(crate) fn needs_timer(&self) -> bool {
        self.next_repeat.is_none() && !self.is_complete()
    }

    /// Whether [`OneWay::take_probes`] has any.
    #[inline]
    pub(crate) fn has_probes(&self) -> bool {
        !self.to_probe.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::tests::key;

    const T0: Duration = Duration::from_secs(9);

    fn restarted() -> OneWay {
        let mut one_way = OneWay::default();
        one_way.restart(true);
        one_way
    }

    fn again(one_way: &mut OneWay, uptime: Duration) -> usize {
        one_way.handle_timers(uptime, false, false).count()
    }

    #[test]
    fn bucket_is_asked_about_until_its_last_digest_is_answered() {
        let mut one_way = restarted();
        assert_eq!(one_way.take_probes(9, |_| 7), [(Bucket::ROOT, 7)]);
        assert_eq!(one_way.take_probes(9, |_| 7), []);
        again(&mut one_way, T0);
        again(&mut one_way, T0 + REPEAT);
        assert_eq!(one_way.take_probes(9, |_| 8), [(Bucket::ROOT, 8)]);
        assert!(!one_way.probe_answered(Bucket::ROOT, 7), "an answer to an outdated probe");
        assert!(one_way.probe_answered(Bucket::ROOT, 8) && !one_way.probe_answered(Bucket::ROOT, 8));
        assert!(one_way.is_complete());
    }

    #[test]
    fn acknowledgement_from_before_a_change_does_not_count() {
        let mut one_way = OneWay::default();
        one_way.require_ack(&key("a"));
        one_way.acknowledged(&key("a"), 5);
        one_way.ack_requested(&key("a"), 6);
        one_way.require_ack(&key("a"));
        one_way.acknowledged(&key("a"), 6);
        assert!(one_way.awaits_ack(&key("a")));
        one_way.ack_requested(&key("a"), 7);
        one_way.acknowledged(&key("a"), 6);
        assert!(one_way.awaits_ack(&key("a")));
        one_way.acknowledged(&key("a"), 7);
        assert!(one_way.is_complete());
    }

    #[test]
    fn no_timer_runs_while_everything_is_acknowledged() {
        let mut one_way = OneWay::default();
        one_way.restart(false);
        assert!(!one_way.needs_timer() && !one_way.has_probes());
        one_way.require_ack(&key("a"));
        assert!(one_way.needs_timer());
        assert_eq!(again(&mut one_way, T0), 0, "the content must be sent first");
        assert_eq!(one_way.deadline(), Some(T0 + REPEAT));
        assert_eq!(one_way.handle_timers(T0 + REPEAT, true, false).count(), 0, "more content is in flight");
        assert_eq!(again(&mut one_way, T0 + REPEAT * 2), 1);
        let always =
            |one_way: &mut OneWay| (3..20).map(|n| one_way.handle_timers(T0 + REPEAT * n, true, false).count()).sum();
        let asked: usize = always(&mut one_way);
        assert_eq!(asked, 2, "traffic must not delay requests for ever");
        one_way.ack_requested(&key("a"), 1);
        one_way.acknowledged(&key("a"), 1);
        assert_eq!(again(&mut one_way, T0 + REPEAT * 30), 0);
        assert!(one_way.deadline().is_none() && !one_way.needs_timer() && !one_way.has_probes());
    }

    #[test]
    fn questions_are_repeated_sooner_while_a_caller_waits() {
        let mut one_way = OneWay::default();
        one_way.require_ack(&key("a"));
        assert_eq!(one_way.handle_timers(T0, false, true).count(), 0);
        assert_eq!(one_way.handle_timers(T0 + REPEAT_SOON, false, true).count(), 1);
        for number in 0..u64::from(MAX_DIRECT) {
            assert!(one_way.needs_ack_at_once(&key("a")), "{number}");
            one_way.ack_requested(&key("a"), number);
            one_way.require_ack(&key("a"));
        }
        assert!(one_way.awaits_ack(&key("a")) && !one_way.needs_ack_at_once(&key("a")));
        one_way.ack_requested(&key("a"), 7);
        one_way.ack_requested(&key("a"), 8);
        one_way.acknowledged(&key("a"), 7);
        assert!(one_way.is_complete(), "a late acknowledgement must count");
    }

    #[test]
    fn restart_forgets_all_questions() {
        let mut one_way = restarted();
        one_way.take_probes(9, |_| 7);
        one_way.require_ack(&key("a"));
        one_way.restart(true);
        assert!(!one_way.probe_answered(Bucket::ROOT, 7) && !one_way.awaits_ack(&key("a")));
    }
}
