//! What a node asks of its neighbours, and what it answers them. No I/O.
//!
//! A node sends a *want* for each content that it lacks, and neighbours report what they have of it. If none has it, the
//! want is passed on, and the reports carry the distance to a whole copy. The node then asks its nearest neighbour to
//! fetch the content, so that only nodes on one path get a copy.
//!
//! Frames are made when a connection can take them, from the difference between the present state and the last one
//! that was sent. So nothing queues up behind a slow link.

mod deltas;
mod download;
mod eviction;
mod keepers;
mod needs;
mod pass;
mod receipts;
mod status;

use crate::catalog::{Catalog, Content, Held, Mode};
use crate::spec::Id;
use crate::values::Recipients;
use crate::wire::{Frame, Get, Have};
use deltas::Delta;
use download::{Downloads, Requests};
use keepers::Keepers;
use needs::{Need, Needs};
use pass::Pass;
use peat_node_core::DrainFor;
use peat_node_core::access::Permission;
use peat_node_core::ids::{ConnId, FILE_COLLECTION, PeerId};
use peat_node_core::sync::terms::Access;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

pub(crate) use deltas::{Preparation, Request};
pub(crate) use download::Arrived;
pub use status::{State, Status};

/// Most links between a node and the copy that it fetches.
const MAX_HOPS: u8 = 8;

/// Most wants on one connection: those of the node itself, and as many that it passes on.
const MAX_WANTS: usize = 2 * needs::MAX_ACTIVE;

/// Most open gets on one connection.
const MAX_GETS: usize = 64;

/// A neighbour broke the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("on the stream for files, it sent {0}")]
pub struct Violation(pub(crate) &'static str);

/// What the rest of the node knows about a neighbour.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Conditions {
    /// Its endpoint ID.
    pub peer: Option<PeerId>,
    /// The descriptions that it holds and may read or write. Content follows them. None: no files pass.
    pub access: Option<Access>,
    /// Whether the link is slow or metered.
    pub is_thin: bool,
    /// Whether this node may give up a copy because the neighbour has one. The engine's custody decides that.
    pub is_lasting: bool,
    /// How often its disk has lost data, as the engine's custody counts. None: that is not known.
    pub disk_losses: Option<u32>,
}

#[derive(Debug, Default)]
struct Neighbour {
    conditions: Conditions,
    /// Those of the exchange.
    recipients: Arc<Recipients>,
    keeps_all: bool,
    has_deltas: bool,
    has_reset_confirmations: bool,
    /// Its wants with their hops, and the answers that were sent.
    wants: BTreeMap<Id, (u8, Option<Have>)>,
    /// Those of its wants that are handoffs.
    handoffs: BTreeSet<Id>,
    /// The wants that it was sent.
    asked: BTreeMap<Id, Asked>,
    /// Contents for which it may need a frame.
    dirty: BTreeSet<Id>,
    /// Wants of others that are passed on to it when it has fewer.
    deferred: BTreeSet<Id>,
    /// Its gets that are not begun.
    gets: VecDeque<Get>,
    /// Whether it has cancelled the get that is being answered.
    is_answer_cancelled: bool,
    /// How many of the first `gets` it has cancelled.
    cancelled_gets: usize,
    requests: Requests,
}

/// A want that a neighbour was sent.
#[derive(Debug, Default)]
struct Asked {
    hops: u8,
    is_handoff: bool,
    have: Have,
    has_answered: bool,
    is_fetch_sent: bool,
    /// It sent a wrong piece.
    is_distrusted: bool,
}

/// How good a neighbour is as the source of a content. The fields are compared in this order, and the lowest is best.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct SourceRank {
    distance: u8,
    /// The neighbour lacks the content, and is not known to fetch it.
    must_be_asked: bool,
    is_thin: bool,
}

impl Neighbour {
    /// None if the neighbour is no source of the content. `may_skip`: one that keeps all files may skip this content.
    fn source_rank(&self, id: Id, may_skip: bool) -> Option<SourceRank> {
        let distance = self.have(id).distance?;
        let is_under_way = distance == 0 || (self.keeps_all && !may_skip) || self.asked.get(&id)?.is_fetch_sent;
        Some(SourceRank { distance, must_be_asked: !is_under_way, is_thin: self.conditions.is_thin })
    }

    /// Whether the neighbour still wants the pieces of a content that it has requested.
    fn still_wants(&self, id: Id) -> bool {
        self.wants.contains_key(&id) && !self.is_answer_cancelled
    }

    fn permission(&self, partition: &str) -> Permission {
        self.conditions.access.as_ref().map_or(Permission::NONE, |access| access.at(FILE_COLLECTION, partition))
    }

    /// Whether it may read a description of the content, and the values of a release that the content has.
    fn may_read(&self, content: Option<&Content>) -> bool {
        let Some((content, access)) = content.zip(self.conditions.access.as_ref()) else { return false };
        let may_read_values = content.values_of.is_empty() || self.recipients.admit(access, &content.values_of);
        may_read_values && content.partitions().any(|partition| self.permission(partition).read)
    }

    /// Whether it may read or write one.
    fn may_know(&self, content: Option<&Content>) -> bool {
        content.is_some_and(|it| it.partitions().any(|partition| self.permission(partition) != Permission::NONE))
    }

    fn have(&self, id: Id) -> Have {
        self.asked.get(&id).filter(|asked| !asked.is_distrusted).map(|asked| asked.have).unwrap_or_default()
    }
}

#[derive(Debug)]
pub(crate) struct Exchange {
    pub(crate) catalog: Catalog,
    neighbours: BTreeMap<ConnId, Neighbour>,
    pub(crate) recipients: Arc<Recipients>,
    needs: Needs,
    downloads: Downloads,
    /// Of the contents that are being fetched and have a base.
    deltas: BTreeMap<Id, Delta>,
    /// Callers that drain the node.
    drains: Vec<DrainFor>,
    /// Since when contents have waited for a keeper to verify its copy, so that they can be evicted.
    evictions: BTreeMap<Id, Duration>,
    pub(crate) keepers: Keepers,
    pass: Option<Pass>,
    /// For the shell: contents to check, contents whose origin has changed, and bases to read.
    pub(crate) unchecked: BTreeSet<Id>,
    pub(crate) new_origins: Vec<Id>,
    pub(crate) preparations: Vec<Preparation>,
}

impl Exchange {
    pub(crate) fn new(catalog: Catalog) -> Self {
        Self {
            needs: Needs::new(&catalog.scratch),
            catalog,
            neighbours: BTreeMap::new(),
            recipients: Arc::default(),
            downloads: Downloads::default(),
            deltas: BTreeMap::new(),
            drains: Vec::new(),
            evictions: BTreeMap::new(),
            keepers: Keepers::default(),
            pass: None,
            unchecked: BTreeSet::new(),
            new_origins: Vec::new(),
            preparations: Vec::new(),
        }
    }

    /// Updates confirmations, checks and needs for the contents that changed. The shell calls it after every step.
    pub(crate) fn reconcile(&mut self, now: Duration) {
        self.continue_pass();
        while let Some(id) = self.catalog.changed.pop_first() {
            self.update_eviction(id, now);
            self.update_receipt(id);
            let content = self.catalog.get(id);
            if content.as_deref().is_some_and(Content::needs_check) {
                self.unchecked.insert(id);
            }
            let need = content.and_then(|content| Need::of(&content, self.catalog.mode));
            if !matches!(need, Some(Need::Content { .. })) && !self.is_preparing(id) {
                self.deltas.remove(&id);
            }
            for id in self.needs.set(id, need, now).into_iter().chain([id]) {
                self.touch(id);
            }
        }
    }

    /// To be called about once a second.
    pub(crate) fn tick(&mut self, now: Duration) {
        self.catalog.changed.extend(self.evictions.keys());
        let neighbours = &self.neighbours;
        let has_source = |id| neighbours.values().any(|neighbour| neighbour.have(id).distance.is_some());
        for id in self.needs.tick(now, has_source) {
            self.touch(id);
        }
    }

    /// A content that nobody wants concerns no neighbour, so a slow link does not collect the ids of all contents.
    fn touch(&mut self, id: Id) {
        let is_wanted = self.needs.get(id).is_some() || self.neighbours.values().any(|it| it.wants.contains_key(&id));
        for neighbour in self.neighbours.values_mut().filter(|it| is_wanted || it.asked.contains_key(&id)) {
            neighbour.dirty.insert(id);
        }
    }

    /// A connection has begun, or its conditions may have changed.
    pub(crate) fn set_conditions(&mut self, conn: ConnId, conditions: Conditions) {
        let neighbour = self.neighbours.entry(conn).or_default();
        neighbour.recipients = Arc::clone(&self.recipients);
        let known = &mut neighbour.conditions;
        let before = std::mem::replace(known, conditions);
        if (&before.access, before.is_lasting) != (&known.access, known.is_lasting) {
            if before.is_lasting {
                self.void_receipts(conn);
            }
            self.refresh(conn);
        }
        self.check_for_loss(conn);
    }

    /// The orders have changed, so a want of values may have another answer.
    pub(crate) fn set_recipients(&mut self, recipients: Recipients) {
        self.recipients = Arc::new(recipients);
        let mut wanted = BTreeSet::new();
        for neighbour in self.neighbours.values_mut() {
            neighbour.recipients = Arc::clone(&self.recipients);
            wanted.extend(neighbour.wants.keys().copied());
        }
        wanted.retain(|id| self.catalog.is(*id, |content| !content.values_of.is_empty()));
        for id in wanted {
            self.touch(id);
        }
    }

    /// Reconsiders everything that concerns one neighbour.
    fn refresh(&mut self, conn: ConnId) {
        self.look_for_keeper();
        self.review_denials(conn);
        let wants = self.neighbours.values().flat_map(|neighbour| neighbour.wants.keys().copied());
        let ids: Vec<Id> = wants.chain(self.needs.active().map(|(id, _)| id)).collect();
        let Some(neighbour) = self.neighbours.get_mut(&conn) else { return };
        neighbour.dirty.extend(ids);
        let theirs: Vec<Id> = neighbour.wants.keys().chain(neighbour.asked.keys()).copied().collect();
        theirs.into_iter().for_each(|id| self.touch(id));
    }

    pub(crate) fn disconnect(&mut self, conn: ConnId) {
        self.review_denials(conn);
        let Some(Neighbour { wants, asked, mut requests, .. }) = self.neighbours.remove(&conn) else { return };
        self.void_receipts(conn);
        self.look_for_keeper();
        while self.downloads.give_up(conn, &mut requests).is_some() {}
        wants.into_keys().chain(asked.into_keys()).for_each(|id| self.touch(id));
    }

    /// Handles a frame. Returns a piece that is complete, for [`Exchange::stored`].
    pub(crate) fn receive(&mut self, conn: ConnId, frame: Frame, now: Duration) -> Result<Option<Arrived>, Violation> {
        let Some(neighbour) = self.neighbours.get_mut(&conn) else { return Ok(None) };
        match frame {
            Frame::Hello { keeps_all, has_deltas, .. } => {
                neighbour.keeps_all = keeps_all;
                neighbour.has_deltas = has_deltas;
                if !keeps_all && let Some(peer) = neighbour.conditions.peer {
                    self.on_neighbour_that_is_no_keeper(peer);
                }
                self.refresh(conn);
                self.check_for_loss(conn);
            }
            Frame::Want { id, hops, is_handoff } => {
                neighbour.wants.entry(id).or_default().0 = hops.min(MAX_HOPS - 1);
                if neighbour.wants.len() > MAX_WANTS {
                    return Err(Violation("too many wants"));
                }
                // Earlier releases send no `Fetch` to a node that keeps all files.
                let content = self.catalog.get(id).filter(|it| it.is_skipped(self.catalog.mode));
                if hops > 0 && !neighbour.keeps_all && neighbour.may_read(content.as_deref()) {
                    self.catalog.update(id, |content| content.is_requested = true);
                }
                self.on_want(conn, id, is_handoff);
                self.touch(id);
            }
            Frame::Unwant(id) => {
                neighbour.handoffs.remove(&id);
                if neighbour.wants.remove(&id).is_some() {
                    self.touch(id);
                }
            }
            Frame::Have(id, have) => {
                let Some(asked) = neighbour.asked.get_mut(&id) else { return Ok(None) };
                asked.have = have;
                asked.has_answered = true;
                self.catalog.changed.insert(id);
            }
            Frame::Fetch(id) if neighbour.may_read(self.catalog.get(id).as_deref()) => {
                self.catalog.update(id, |content| (content.is_requested, content.touched) = (true, now));
            }
            Frame::Fetch(_) => {}
            Frame::Get(_) if neighbour.gets.len() >= MAX_GETS => return Err(Violation("too many gets")),
            Frame::Get(get) => neighbour.gets.push_back(get),
            Frame::Cancel => {
                neighbour.is_answer_cancelled = true;
                neighbour.cancelled_gets = neighbour.gets.len();
            }
            Frame::Data(bytes) => return neighbour.requests.add(&bytes, now),
            Frame::Outline(bytes) => return neighbour.requests.add_outline(&bytes, now).map(Some),
            Frame::Missing => {
                let id = self.downloads.give_up(conn, &mut neighbour.requests).ok_or(Violation("an unasked answer"))?;
                // The neighbour reports again what it has.
                neighbour.asked.entry(id).and_modify(|asked| asked.have = Have::default());
                self.touch(id);
            }
        }
        Ok(None)
    }

    /// Whether [`Exchange::frames`] may have something, and whether [`Exchange::next_get`] has.
    pub(crate) fn has_work(&self, conn: ConnId) -> (bool, bool) {
        let work = |neighbour: &Neighbour| (!neighbour.dirty.is_empty(), !neighbour.gets.is_empty());
        self.neighbours.get(&conn).map(work).unwrap_or_default()
    }

    /// The frames to send now, apart from data.
    pub(crate) fn frames(&mut self, conn: ConnId, now: Duration) -> Vec<Frame> {
        // Without it, the others are left: nothing is reported back to the neighbour that it came from.
        let Some(mut neighbour) = self.neighbours.remove(&conn) else { return Vec::new() };
        let mut frames = Vec::new();
        let dirty = std::mem::take(&mut neighbour.dirty);
        let mut wants: Vec<_> = dirty.iter().map(|id| (*id, self.want(*id, &neighbour))).collect();
        // These come first, so that the neighbour never has too many wants.
        for (id, _) in wants.iter().filter(|(_, hops)| hops.is_none()) {
            frames.extend(neighbour.asked.remove(id).map(|_| Frame::Unwant(*id)));
        }
        let deferred = if frames.is_empty() { BTreeSet::new() } else { std::mem::take(&mut neighbour.deferred) };
        wants.extend(deferred.difference(&dirty).map(|id| (*id, self.want(*id, &neighbour))));
        for (id, hops) in wants {
            let is_handoff = self.catalog.is(id, |content| self.is_handoff(content));
            let Some(hops) = hops else { continue };
            let is_sent =
                neighbour.asked.get(&id).is_some_and(|asked| asked.hops == hops && asked.is_handoff == is_handoff);
            if is_sent {
                continue;
            }
            let limit = if self.needs.get(id).is_some() { MAX_WANTS } else { needs::MAX_ACTIVE };
            if neighbour.asked.len() < limit || neighbour.asked.contains_key(&id) {
                let asked = neighbour.asked.entry(id).or_default();
                asked.hops = hops;
                asked.is_handoff = is_handoff;
                frames.push(Frame::Want { id, hops, is_handoff });
            } else {
                neighbour.deferred.insert(id);
            }
        }
        for id in dirty {
            let answer = neighbour.wants.contains_key(&id).then(|| self.answer(id, &neighbour));
            if let Some(((_, sent), have)) = neighbour.wants.get_mut(&id).zip(answer) {
                frames.extend((sent.replace(have) != Some(have)).then_some(Frame::Have(id, have)));
            }
            if self.should_fetch(id, &neighbour) {
                neighbour.asked.entry(id).or_default().is_fetch_sent = true;
                frames.push(Frame::Fetch(id));
            }
        }
        frames.extend(self.should_cancel(&mut neighbour, now).then_some(Frame::Cancel));
        frames.extend(self.request_pieces(conn, &mut neighbour, now).into_iter().map(Frame::Get));
        self.neighbours.insert(conn, neighbour);
        frames
    }

    /// The hops of the want that `neighbour` should have.
    fn want(&self, id: Id, neighbour: &Neighbour) -> Option<u8> {
        let content =
            self.catalog.get(id).filter(|content| content.is_described() && neighbour.may_know(Some(content)))?;
        let own = self.needs.get(id).and_then(|need| match need {
            Need::Confirmation => self.asks_for_receipt(&content, neighbour).then_some(0),
            Need::Content { .. } => Some(if self.needs.searches_far(id) { MAX_HOPS - 1 } else { 0 }),
        });
        let is_on_demand = self.catalog.mode == Mode::Wanted || content.is_skipped(self.catalog.mode);
        let can_pass_on = is_on_demand && !content.is_whole() && content.obstacle.is_none();
        let others = self.neighbours.values().filter(|other| can_pass_on && other.may_read(Some(&content)));
        own.max(others.filter_map(|other| other.wants.get(&id)?.0.checked_sub(1)).max())
    }

    fn have(&self, id: Id) -> Have {
        let Some(content) = self.catalog.get(id).filter(|content| content.is_described()) else {
            return Have::default();
        };
        let pieces = content.first_pieces();
        let nearest = self.neighbours.values().filter_map(|other| other.have(id).distance).min();
        let distance = match nearest {
            _ if content.is_whole() => Some(0),
            _ if content.obstacle.is_some() => None,
            _ if pieces == content.spec.pieces() => Some(1),
            nearest => nearest.filter(|nearest| *nearest < MAX_HOPS - 1).map(|nearest| nearest + 1),
        };
        Have { pieces, distance, is_kept: false }
    }

    /// Whether `neighbour` is the one to ask for a content that it must fetch first.
    fn should_fetch(&self, id: Id, neighbour: &Neighbour) -> bool {
        // After a search, a neighbour that keeps all files may be one that skips this content.
        let may_skip =
            self.needs.searches_far(id) || self.catalog.get(id).is_some_and(|it| it.is_skipped(self.catalog.mode));
        if !matches!(self.needs.get(id), Some(Need::Content { .. })) {
            return false;
        }
        let Some(own) = neighbour.source_rank(id, may_skip) else { return false };
        // Only the nearest count, or two nodes could wait for each other. One that fetches it anyway is enough.
        let mut others = self.neighbours.values().filter_map(|other| other.source_rank(id, may_skip));
        own.must_be_asked && others.all(|other| own <= other)
    }

    /// The oldest get of a neighbour.
    pub(crate) fn next_get(&mut self, conn: ConnId) -> Option<Get> {
        let neighbour = self.neighbours.get_mut(&conn)?;
        neighbour.is_answer_cancelled = neighbour.cancelled_gets > 0;
        neighbour.cancelled_gets = neighbour.cancelled_gets.saturating_sub(1);
        neighbour.gets.pop_front()
    }

    /// Whether the neighbour still wants the piece, may have it, and this node has it.
    pub(crate) fn may_serve(&self, conn: ConnId, Get { id, piece, .. }: Get) -> bool {
        let Some(neighbour) = self.neighbours.get(&conn).filter(|neighbour| neighbour.still_wants(id)) else {
            return false;
        };
        self.catalog.is(id, |content| neighbour.may_read(Some(content)) && piece < content.first_pieces())
    }

    /// A get was answered with [`Frame::Missing`].
    pub(crate) fn refused(&mut self, conn: ConnId, id: Id) {
        let Some(neighbour) = self.neighbours.get_mut(&conn) else { return };
        neighbour.wants.entry(id).and_modify(|(_, sent)| *sent = None);
        neighbour.dirty.insert(id);
    }

    /// A piece of this node cannot be read.
    pub(crate) fn damaged(&mut self, id: Id) {
        self.catalog.update(id, |content| content.held = content.held.take().map(|_| Held::Unchecked));
    }
}

#[cfg(test)]
mod tests;
