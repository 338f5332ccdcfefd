//! Broadcast tree over the existing links: which neighbour gets a change with its content, and which only an
//! announcement.
//!
//! With sixteen neighbours, a flooded change would reach every node many times. If a link delivers content that another
//! link had delivered before, it becomes lazy: changes are announced on it in batches, by key and version. An announced
//! change that does not arrive by itself is requested, and that link becomes eager again. So the eager links form a
//! tree, and a broken branch is replaced by the first link that has the change. The comparison of roots repairs
//! whatever this misses.
//!
//! Source: Leitão, Pereira, Rodrigues, "Epidemic Broadcast Trees", SRDS 2007.

use super::frame::PushMode;
use crate::base::ids::{Key, PeerId};
use crate::docs::row::Version;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

/// How long announcements are gathered: a batch costs little more than a single one.
const GATHER: Duration = Duration::from_millis(100);

/// The same for announcements to the writer of a change. Its own announcement mostly arrives meanwhile, and replaces them.
const GATHER_FOR_WRITER: Duration = Duration::from_millis(300);

/// How long an announced change may take to arrive by an eager link: at least this, at most twice as long.
const ARRIVAL_TIMEOUT: Duration = Duration::from_millis(250);

/// Most announcements remembered for one link. The comparison of roots finds the others.
const MAX_EXPECTED: usize = 1 << 14;

/// Most received changes whose first sender is remembered.
const MAX_SENDERS: usize = 1 << 10;

/// An announced version, and the local one at that time.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Announced {
    announced: Version,
    had: Option<Version>,
}

impl Announced {
    /// Whether nothing has arrived since, given the local version `now`.
    pub(crate) fn is_missing(&self, now: Option<Version>) -> bool {
        now != Some(self.announced) && now == self.had
    }
}

/// How changes are pushed on one link.
#[derive(Debug)]
pub(crate) struct PushState {
    /// How this node pushes to the peer.
    mode: PushMode,
    /// How the peer is to push to this node. Each side decides what it receives, so that none is cut off by the choice
    /// of another.
    incoming: PushMode,
    /// The requested mode, until it is sent to the peer.
    mode_request: Option<PushMode>,
    /// Changes to announce, and when they are due.
    gathering: BTreeSet<Key>,
    due: Option<Duration>,
    /// Changes to announce now.
    ready: BTreeSet<Key>,
    /// Number of recent announcements that the peer may still request, and until when.
    recent: (usize, Duration),
    /// The peer's announcements, newer and older ones, and when to check the older ones.
    expected: BTreeMap<Key, Announced>,
    older: BTreeMap<Key, Announced>,
    check_at: Option<Duration>,
    /// What a slow link adds to [`ARRIVAL_TIMEOUT`]. The content may come over a link that is as slow.
    pub(crate) answer_delay: Duration,
}

impl PushState {
    pub(crate) const fn new() -> Self {
        Self {
            mode: PushMode::Eager,
            incoming: PushMode::Eager,
            mode_request: None,
            gathering: BTreeSet::new(),
            due: None,
            ready: BTreeSet::new(),
            recent: (0, Duration::ZERO),
            expected: BTreeMap::new(),
            older: BTreeMap::new(),
            check_at: None,
            answer_delay: Duration::ZERO,
        }
    }

    pub(crate) fn is_eager(&self) -> bool {
        self.mode == PushMode::Eager
    }

    /// Whether the peer is to push content to this node.
    pub(crate) fn receives_eagerly(&self) -> bool {
        self.incoming == PushMode::Eager
    }

    /// Changes how the peer pushes to this node, and repeats the request even if the peer ignored it before.
    pub(crate) const fn request_mode(&mut self, mode: PushMode) {
        self.incoming = mode;
        self.mode_request = Some(mode);
    }

    /// The peer changed how this node pushes to it.
    pub(crate) const fn set_mode(&mut self, mode: PushMode) {
        self.mode = mode;
    }

    /// Queues an announcement of a change.
    pub(crate) fn announce_later(&mut self, key: &Key, uptime: Duration) {
        self.gather(key, uptime + GATHER);
    }

    /// The same for a change that the peer has written. It only needs to know if it still has the content queued.
    pub(crate) fn announce_to_writer(&mut self, key: &Key, uptime: Duration) {
        self.gather(key, uptime + GATHER_FOR_WRITER);
    }

    fn gather(&mut self, key: &Key, latest: Duration) {
        self.gathering.insert(key.clone());
        self.due = Some(self.due.map_or(latest, |due| due.min(latest)));
    }

    /// The peer announced a version of `key` that is not here.
    pub(crate) fn expect(&mut self, key: Key, announced: Version, had: Option<Version>, uptime: Duration) {
        if self.expected.len() < MAX_EXPECTED {
            self.expected.insert(key, Announced { announced, had });
            self.check_at.get_or_insert(uptime + ARRIVAL_TIMEOUT + self.answer_delay);
        }
    }

    /// Both nodes have the same version of `key`, so there is nothing to announce.
    pub(crate) fn forget(&mut self, key: &Key) {
        self.gathering.remove(key);
        self.ready.remove(key);
    }

    /// Drops documents that may not be announced, or not be received, any more.
    pub(crate) fn retain(&mut self, may_send: impl Fn(&Key) -> bool, may_receive: impl Fn(&Key) -> bool) {
        self.gathering.retain(&may_send);
        self.ready.retain(may_send);
        self.expected.retain(|key, _| may_receive(key));
        self.older.retain(|key, _| may_receive(key));
    }

    /// Handles the timers. Returns older announcements, to be requested if they are still missing.
    pub(crate) fn handle_timers(&mut self, uptime: Duration) -> BTreeMap<Key, Announced> {
        if self.due.is_some_and(|due| due <= uptime) {
            self.due = None;
            self.ready.append(&mut self.gathering);
        }
        if self.check_at.is_none_or(|check_at| check_at > uptime) {
            return BTreeMap::new();
        }
        let late = std::mem::replace(&mut self.older, std::mem::take(&mut self.expected));
        self.check_at = (!self.older.is_empty()).then_some(uptime + ARRIVAL_TIMEOUT + self.answer_delay);
        late
    }

    /// Takes up to `most` changes to announce now.
    pub(crate) fn take_announced(&mut self, most: usize, uptime: Duration) -> Vec<Key> {
        let keys: Vec<Key> = std::iter::from_fn(|| self.ready.pop_first()).take(most).collect();
        let (recent, until) = self.recent;
        let recent = if uptime < until { recent } else { 0 };
        self.recent = (recent + keys.len(), uptime + ARRIVAL_TIMEOUT * 4);
        keys
    }

    /// Number of changed documents that the peer, as far as is known, does not have: not yet announced, or so recently
    /// that it could still request them.
    pub(crate) fn unannounced(&self, uptime: Duration) -> usize {
        let (announced, until) = self.recent;
        self.gathering.len() + self.ready.len() + if uptime < until { announced } else { 0 }
    }

    /// Whether [`PushState::take_announced`] has any.
    #[inline]
    pub(crate) fn has_announcements(&self) -> bool {
        !self.ready.is_empty()
    }

    /// Whether the peer has yet to be sent the mode that this node has requested.
    #[inline]
    pub(crate) const fn has_mode_request(&self) -> bool {
        self.mode_request.is_some()
    }

    pub(crate) const fn take_mode_request(&mut self) -> Option<PushMode> {
        self.mode_request.take()
    }

    /// Uptime at which [`PushState::handle_timers`] has something to do.
    pub(crate) fn deadline(&self) -> Option<Duration> {
        self.due.into_iter().chain(self.check_at).min()
    }
}

/// The first senders of recent changes.
#[derive(Debug, Default)]
pub(crate) struct FirstSenders {
    peers: BTreeMap<Key, (Version, PeerId)>,
    order: VecDeque<Key>,
}

impl FirstSenders {
    /// Records that `peer` was the first to send this version of `key`.
    pub(crate) fn record(&mut self, key: &Key, version: Version, peer: PeerId) {
        if self.peers.insert(key.clone(), (version, peer)).is_none() {
            self.order.push_back(key.clone());
        }
        if self.order.len() > MAX_SENDERS
            && let Some(oldest) = self.order.pop_front()
        {
            self.peers.remove(&oldest);
        }
    }

    /// The peer that sent this version of `key` first, unless it was `peer`.
    pub(crate) fn first_sender(&self, key: &Key, version: Version, peer: PeerId) -> Option<PeerId> {
        let (known, first) = self.peers.get(key)?;
        (*known == version && *first != peer).then_some(*first)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::tests::key;

    const T0: Duration = Duration::from_secs(9);

    #[test]
    fn announcement_to_a_writer_waits_longer_and_delays_no_other() {
        let mut push = PushState::new();
        push.announce_to_writer(&key("a"), T0);
        assert_eq!(push.deadline(), Some(T0 + GATHER_FOR_WRITER));
        push.announce_later(&key("b"), T0);
        assert_eq!(push.deadline(), Some(T0 + GATHER));
    }

    #[test]
    fn announcements_are_gathered_into_one_batch() {
        let mut push = PushState::new();
        push.announce_later(&key("a"), T0);
        push.announce_later(&key("b"), T0 + GATHER / 2);
        assert_eq!(push.deadline(), Some(T0 + GATHER));
        assert!(push.handle_timers(T0 + GATHER / 2).is_empty() && push.ready.is_empty());
        push.forget(&key("b"));
        push.handle_timers(T0 + GATHER);
        assert_eq!((push.ready.len(), push.deadline()), (1, None));
    }

    #[test]
    fn announced_change_counts_as_backlog_until_the_peer_would_have_requested_it() {
        let mut push = PushState::new();
        push.announce_later(&key("a"), T0);
        push.handle_timers(T0 + GATHER);
        assert_eq!(push.unannounced(T0 + GATHER), 1);
        assert_eq!(push.take_announced(9, T0 + GATHER), [key("a")]);
        assert_eq!(push.unannounced(T0 + GATHER + ARRIVAL_TIMEOUT * 2), 1);
        assert_eq!(push.unannounced(T0 + GATHER + ARRIVAL_TIMEOUT * 4), 0);
    }

    #[test]
    fn missing_announced_change_is_requested_once() {
        let mut push = PushState::new();
        push.expect(key("a"), [1; 16], None, T0);
        push.expect(key("b"), [1; 16], None, T0 + ARRIVAL_TIMEOUT / 2);
        assert!(push.handle_timers(T0 + ARRIVAL_TIMEOUT).is_empty());
        let late = push.handle_timers(T0 + ARRIVAL_TIMEOUT * 2);
        assert_eq!(late.len(), 2);
        assert!(late[&key("a")].is_missing(None));
        assert!(!late[&key("a")].is_missing(Some([1; 16])), "the version arrived");
        assert!(!late[&key("a")].is_missing(Some([2; 16])), "a newer version arrived");
        assert!(push.handle_timers(T0 + ARRIVAL_TIMEOUT * 4).is_empty());
        assert_eq!(push.deadline(), None);
    }

    #[test]
    fn each_side_decides_how_it_receives_changes() {
        let mut push = PushState::new();
        push.request_mode(PushMode::Lazy);
        assert_eq!((push.mode_request, push.receives_eagerly(), push.is_eager()), (Some(PushMode::Lazy), false, true));
        push.set_mode(PushMode::Lazy);
        assert!(!push.is_eager());
    }

    #[test]
    fn first_senders_are_remembered_for_recent_versions() {
        let mut first_senders = FirstSenders::default();
        let (one, two) = (PeerId([1; 32]), PeerId([2; 32]));
        first_senders.record(&key("a"), [1; 16], one);
        assert_eq!(first_senders.first_sender(&key("a"), [1; 16], two), Some(one));
        assert_eq!(first_senders.first_sender(&key("a"), [1; 16], one), None);
        assert_eq!(first_senders.first_sender(&key("a"), [2; 16], two), None);
        (0..2 * MAX_SENDERS).for_each(|n| first_senders.record(&key(&n.to_string()), [1; 16], one));
        assert_eq!((first_senders.peers.len(), first_senders.order.len()), (MAX_SENDERS, MAX_SENDERS));
    }
}
