//! The part of one neighbour in the first sync of this node, and that of this node in the neighbour's.

use super::Neighbour;
use crate::capability::Capability;
use crate::sync::catch_up::CatchUp;
use crate::sync::frame::{Frame, Stage};
use std::time::Duration;

/// What two neighbours know of each other's first sync.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// None once this node has had its first sync.
    pub(super) catch_up: Option<CatchUp>,
    /// Whether this node had everything of the peer at some time. It checks again when the peer's stage changes.
    pub(super) had_caught_up: bool,
    /// Whether the peer has sent any frame. It does not while its sync is off.
    pub(super) has_heard: bool,
    /// Whether the peer has said that its sync is off.
    pub(super) is_paused: bool,
    /// Whether this node has said so.
    has_reported_pause: bool,
    /// None until the peer has named it.
    theirs: Option<Stage>,
    /// Whether the peer has said that this node has its deletes, and the collections that flow to it only.
    has_inbound: bool,
    /// The last report that this node sent to the peer.
    reported: Option<(Stage, bool)>,
    must_ask: bool,
}

impl Neighbour {
    /// Earlier releases have no first sync.
    pub(crate) fn stage(&self) -> Option<Stage> {
        if self.capabilities.has(Capability::FirstSync) { self.first_sync.theirs } else { Some(Stage::Done) }
    }

    /// Whether this node has everything that the peer had when it reached its present stage.
    ///
    /// An earlier release does not say when it has sent the collections that flow one way. Then it must suffice that
    /// everything shared is here, and a round of questions has found nothing to request.
    pub(crate) fn has_caught_up(&self) -> bool {
        let Progress { catch_up, has_inbound, .. } = &self.first_sync;
        let has_capability = self.capabilities.has(Capability::FirstSync);
        let has_nothing_inbound = self.flow.inbound().is_empty() && !self.has_receipts();
        let has_inbound = has_nothing_inbound || if has_capability { *has_inbound } else { self.requests.is_empty() };
        has_inbound && self.stage().is_some() && catch_up.as_ref().is_some_and(CatchUp::is_complete)
    }

    /// Asks the peer for its deletes once its documents are here.
    fn prompt_for_deletes(&mut self) {
        let Progress { catch_up, has_inbound, .. } = &self.first_sync;
        if self.has_receipts() && !has_inbound && catch_up.as_ref().is_some_and(CatchUp::is_complete) {
            self.deletes.has_prompted.get_or_insert(false);
        }
    }

    /// Forgets what was proved, and what was reported to the peer.
    pub(super) fn restart_first_sync(&mut self, uptime: Duration) {
        let catch_up = self.first_sync.catch_up.as_ref().map(|_| CatchUp::new(uptime));
        let Progress { theirs, has_heard, is_paused, .. } = self.first_sync;
        self.first_sync = Progress { catch_up, theirs, has_heard, is_paused, must_ask: true, ..Progress::default() };
    }

    /// The peer has sent [`Frame::FirstSync`].
    pub(super) fn on_stage(&mut self, stage: Stage, has_sent_one_way: bool, asks: bool, uptime: Duration) {
        let progress = &mut self.first_sync;
        // The peer may have got documents since the check.
        if progress.theirs.replace(stage) != Some(stage) {
            progress.catch_up.iter_mut().for_each(|catch_up| *catch_up = CatchUp::new(uptime));
        }
        progress.has_inbound = has_sent_one_way;
        progress.reported.take_if(|_| asks);
    }

    /// Asks what is left to know, if that is due. `bulk`: see [`CatchUp::deadline`].
    fn ask_if_due(&mut self, bulk: Duration, uptime: Duration) {
        let catch_up = self.first_sync.catch_up.as_mut();
        let Some(catch_up) = catch_up.filter(|catch_up| catch_up.deadline(&self.link, bulk) <= uptime) else { return };
        self.first_sync.must_ask = true;
        match catch_up.ask(uptime) {
            Some(buckets) => self.digests.extend(buckets),
            None => self.must_send_root = true,
        }
        if !self.can_compare() {
            (self.digests, self.must_send_root) = Default::default();
        }
    }

    /// Whether the peer has something new to learn about the first sync of this node, which is at `stage`, or its own.
    pub(super) fn must_tell(&self, stage: Stage) -> bool {
        let Progress { reported, theirs, must_ask, .. } = &self.first_sync;
        let is_news = *reported != Some((stage, self.has_sent_one_way())) && *theirs != Some(Stage::Done);
        // Only a peer that knows of this store notices if it is lost or replaced by an older one.
        let has_finished = stage == Stage::Done && reported.is_some_and(|(reported, _)| reported != stage);
        self.capabilities.has(Capability::FirstSync) && (is_news || has_finished || reported.is_none() || *must_ask)
    }

    /// The frame that tells it.
    pub(super) fn first_sync_frame(&mut self, stage: Stage) -> Option<Frame> {
        self.must_tell(stage).then(|| {
            let has_sent_one_way = self.has_sent_one_way();
            self.first_sync.reported = Some((stage, has_sent_one_way));
            let asks = std::mem::take(&mut self.first_sync.must_ask) && stage != Stage::Done;
            Frame::FirstSync { stage, has_sent_one_way, asks }
        })
    }

    /// Whether this node must notify the peer that the sync of this node is off. True once.
    pub(super) fn take_pause_notice(&mut self) -> bool {
        self.capabilities.has(Capability::FirstSync)
            && !std::mem::replace(&mut self.first_sync.has_reported_pause, true)
    }

    fn has_sent_one_way(&self) -> bool {
        let is_sent = self.flow.outbound().is_empty() || self.one_way.has_finished_first_pass();
        is_sent
            && if self.has_receipts() {
                self.deletes.probes.has_finished_first_pass()
            } else {
                !self.flow.outbound().is_empty()
            }
    }

    /// Whether the peer has begun to send the documents of this node's first sync, and has not finished.
    pub(crate) const fn is_sending_first_sync(&self) -> bool {
        self.first_sync.has_heard && !self.first_sync.had_caught_up
    }

    /// Whether this node had everything of the peer at some time.
    pub(crate) const fn had_caught_up(&self) -> bool {
        self.first_sync.had_caught_up
    }

    /// Asks what is left to know. Returns whether the peer shows that there is a mesh which has all that this node holds.
    pub(crate) fn advance_first_sync(&mut self, bulk: Duration, uptime: Duration) -> bool {
        if !self.first_sync.had_caught_up && self.has_caught_up() {
            self.first_sync.had_caught_up = true;
            // The neighbour has seen only wrong roots so far.
            self.must_send_root |= !self.was_equal;
        }
        self.prompt_for_deletes();
        self.ask_if_due(bulk, uptime);
        self.first_sync.has_heard && self.covers() && self.stage() == Some(Stage::Done)
    }

    /// When [`Neighbour::advance_first_sync`] has a question.
    pub(crate) fn first_sync_deadline(&self, bulk: Duration) -> Option<Duration> {
        Some(self.first_sync.catch_up.as_ref()?.deadline(&self.link, bulk))
    }

    /// This node has had its first sync.
    pub(crate) fn end_first_sync(&mut self) {
        self.first_sync.catch_up = None;
    }
}
