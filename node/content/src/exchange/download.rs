//! Which piece a node requests from which neighbour, and the pieces that are under way.

use super::deltas::Request;
use super::needs::Need;
use super::{Exchange, MAX_GETS, Neighbour, Violation};
use crate::catalog::{Held, Obstacle};
use crate::delta::{Known, USUAL_OUTLINE_BYTES};
use crate::disk::Checked;
use crate::spec::{Id, Spec};
use crate::wire::Get;
use peat_node_core::ids::ConnId;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// A neighbour is asked for what it sends in about this time, and at least for [`MIN_WINDOW`] bytes.
const WINDOW_TIME: Duration = Duration::from_secs(2);
const MIN_WINDOW: usize = 16 * 1024;

/// When a neighbour has sent nothing for this long, others are asked for its pieces too.
pub(super) const STALL_TIME: Duration = Duration::from_secs(30);

/// Most begun pieces that wait in memory for another connection.
const MAX_BEGUN: usize = 32;

/// The answer to a get, not checked yet.
#[derive(Debug)]
pub(crate) struct Arrived {
    pub(crate) spec: Spec,
    pub(crate) piece: u32,
    pub(crate) request: Request,
    pub(crate) bytes: Vec<u8>,
    /// Whether its first bytes came from another connection.
    pub(crate) is_resumed: bool,
}

/// The open gets of one connection, the oldest first.
#[derive(Debug, Default)]
pub(super) struct Requests {
    open: VecDeque<(Id, Arrived)>,
    /// So many of the first are cancelled.
    cancelled: usize,
    /// Received bytes, which fade with [`WINDOW_TIME`].
    recent: f64,
    /// When data came last, or the first of the open gets was sent.
    last_progress: Duration,
}

impl Requests {
    pub(super) fn add(&mut self, bytes: &[u8], now: Duration) -> Result<Option<Arrived>, Violation> {
        self.progress(bytes.len(), now);
        let first = self.open.front_mut().filter(|(_, first)| !first.is_outline());
        let (_, first) = first.ok_or(Violation("data that was not requested"))?;
        let remaining = remaining(first);
        let left = remaining.checked_sub(bytes.len()).ok_or(Violation("more data than was requested"))?;
        first.bytes.reserve_exact(remaining);
        first.bytes.extend_from_slice(bytes);
        Ok(if left == 0 { self.pop().map(|(_, arrived)| arrived) } else { None })
    }

    pub(super) fn add_outline(&mut self, bytes: &[u8], now: Duration) -> Result<Arrived, Violation> {
        self.progress(bytes.len(), now);
        let is_due = self.open.front().is_some_and(|(_, first)| first.is_outline());
        let (_, first) = is_due.then(|| self.pop()).flatten().ok_or(Violation("an outline that was not requested"))?;
        Ok(Arrived { bytes: bytes.to_vec(), ..first })
    }

    fn pop(&mut self) -> Option<(Id, Arrived)> {
        self.cancelled = self.cancelled.saturating_sub(1);
        self.open.pop_front()
    }

    fn progress(&mut self, bytes: usize, now: Duration) {
        let elapsed = now.saturating_sub(std::mem::replace(&mut self.last_progress, now));
        self.recent = self.recent * (-elapsed.div_duration_f64(WINDOW_TIME)).exp() + bytes as f64;
    }

    fn is_stalled(&self, now: Duration) -> bool {
        !self.open.is_empty() && now >= self.last_progress + STALL_TIME
    }

    fn has_room(&self) -> bool {
        let open: usize = self.open.iter().map(|(_, piece)| remaining(piece)).sum();
        self.open.len() < MAX_GETS && open < MIN_WINDOW + self.recent as usize
    }
}

impl Arrived {
    const fn is_outline(&self) -> bool {
        matches!(self.request, Request::Outline(_))
    }
}

fn remaining(piece: &Arrived) -> usize {
    if piece.is_outline() {
        return USUAL_OUTLINE_BYTES;
    }
    piece.request.known().bytes_to_send(piece.spec.piece_bytes(piece.piece)) - piece.bytes.len()
}

/// The pieces that are under way on all connections.
#[derive(Debug, Default)]
pub(super) struct Downloads {
    /// The connection that was last asked for a piece, until that is stored.
    assigned: BTreeMap<(Id, u32), ConnId>,
    /// The first bytes of pieces whose gets have ended, the oldest first.
    begun: VecDeque<(Id, u32, Known, Vec<u8>)>,
}

impl Downloads {
    /// Ends the oldest get of a connection, and keeps its bytes. Returns its content.
    pub(super) fn give_up(&mut self, conn: ConnId, requests: &mut Requests) -> Option<Id> {
        let (id, Arrived { piece, request, bytes, .. }) = requests.pop()?;
        self.release(conn, id, piece);
        if !bytes.is_empty() {
            self.begun.push_back((id, piece, request.known(), bytes));
            self.begun.drain(..self.begun.len().saturating_sub(MAX_BEGUN));
        }
        Some(id)
    }

    fn release(&mut self, conn: ConnId, id: Id, piece: u32) {
        if self.assigned.get(&(id, piece)) == Some(&conn) {
            self.assigned.remove(&(id, piece));
        }
    }

    fn take_begun(&mut self, id: Id, piece: u32, known: Known) -> Vec<u8> {
        let index = self.begun.iter().position(|begun| (begun.0, begun.1) == (id, piece));
        index
            .and_then(|index| self.begun.remove(index))
            .filter(|begun| begun.2 == known)
            .map(|(.., bytes)| bytes)
            .unwrap_or_default()
    }
}

impl Exchange {
    /// New gets for `neighbour`, which is not among [`Exchange::neighbours`] meanwhile.
    pub(super) fn request_pieces(&mut self, conn: ConnId, neighbour: &mut Neighbour, now: Duration) -> Vec<Get> {
        let mut gets = Vec::new();
        if !neighbour.requests.has_room() || neighbour.requests.is_stalled(now) {
            return gets;
        }
        let needs =
            self.needs.active().filter(|(id, need)| *need != Need::Confirmation && neighbour.have(*id).pieces > 0);
        for id in needs.map(|(id, _)| id).collect::<Vec<_>>() {
            while neighbour.requests.has_room()
                && let Some((spec, piece)) = self.next_piece(id, neighbour, now)
                && self.catalog.admit(id)
                && let Some(request) = self.request(id, piece, neighbour)
            {
                let known = request.known();
                let is_outline = matches!(request, Request::Outline(_));
                let bytes = if is_outline { Vec::new() } else { self.downloads.take_begun(id, piece, known) };
                gets.push(Get { id, piece, offset: bytes.len() as u32, known, is_outline });
                self.downloads.assigned.insert((id, piece), conn);
                if neighbour.requests.open.is_empty() {
                    neighbour.requests.progress(0, now);
                }
                neighbour
                    .requests
                    .open
                    .push_back((id, Arrived { spec, piece, request, is_resumed: !bytes.is_empty(), bytes }));
            }
        }
        gets
    }

    /// Whether the open gets of `neighbour` hold up content of a higher priority. They count as cancelled then.
    pub(super) fn should_cancel(&self, neighbour: &mut Neighbour, now: Duration) -> bool {
        let priority = |id| self.catalog.get(id)?.priority();
        let open = neighbour.requests.open.iter().skip(neighbour.requests.cancelled);
        let Some(lowest) = open.map(|(id, _)| priority(*id)).min() else { return false };
        let mut higher =
            self.needs.active().take_while(|(id, need)| *need != Need::Confirmation && priority(*id) > lowest);
        let is_held_up = higher.any(|(id, _)| self.next_piece(id, neighbour, now).is_some());
        if is_held_up {
            neighbour.requests.cancelled = neighbour.requests.open.len();
        }
        is_held_up
    }

    fn next_piece(&self, id: Id, neighbour: &Neighbour, now: Duration) -> Option<(Spec, u32)> {
        if self.is_preparing(id) {
            return None;
        }
        let content = self.catalog.get(id)?;
        let is_thin = neighbour.conditions.is_thin;
        let available = neighbour.have(id).pieces;
        // A thin link carries nothing that a fast one can.
        let fast = self.neighbours.values().filter(|other| is_thin && !other.conditions.is_thin);
        let first = fast.filter(|other| !other.requests.is_stalled(now)).map(|other| other.have(id).pieces).max();
        // Chunks can only be checked with the list.
        let end = if content.first_pieces() == 0 { available.min(1) } else { available };
        let mut range = first.unwrap_or(0).min(end)..end;
        let piece = match &content.held {
            None => range.find(|piece| self.may_request(id, *piece, neighbour, now)),
            Some(Held::Partial(missing)) => {
                missing.range(range).copied().find(|piece| self.may_request(id, *piece, neighbour, now))
            }
            Some(Held::Unchecked | Held::Whole) => None,
        };
        Some((content.spec, piece?))
    }

    /// Whether this node may request `piece` from `neighbour`. It requests a piece a second time only if the first
    /// source is slow, so that one bad link does not hold up the download.
    fn may_request(&self, id: Id, piece: u32, neighbour: &Neighbour, now: Duration) -> bool {
        if let Some(conn) = self.downloads.assigned.get(&(id, piece)) {
            let Some(source) = self.neighbours.get(conn) else { return false };
            let has_thinner_link = source.conditions.is_thin && !neighbour.conditions.is_thin;
            if !source.requests.is_stalled(now) && !has_thinner_link {
                return false;
            }
        }
        let is_requested = neighbour.requests.open.iter().any(|(other, open)| *other == id && open.piece == piece);
        !is_requested
    }

    /// Whether a piece that has arrived is still needed.
    pub(crate) fn lacks(&self, id: Id, piece: u32) -> bool {
        self.catalog.is(id, |content| matches!(&content.held, Some(Held::Partial(missing)) if missing.contains(&piece)))
    }

    /// A piece that has arrived was dealt with, and `is_stored` on disk or not.
    pub(crate) fn stored(&mut self, conn: ConnId, id: Id, piece: u32, is_stored: bool) {
        self.downloads.release(conn, id, piece);
        self.catalog.update(id, |content| {
            if let (true, Some(Held::Partial(missing))) = (is_stored, &mut content.held) {
                missing.remove(&piece);
            }
        });
    }

    /// A neighbour sent a wrong piece. While this want lasts, it is not asked for that content again.
    pub(crate) fn distrust(&mut self, conn: ConnId, id: Id) {
        let asked = self.neighbours.get_mut(&conn).and_then(|neighbour| neighbour.asked.get_mut(&id));
        asked.into_iter().for_each(|asked| asked.is_distrusted = true);
    }

    /// A check of a content has ended.
    pub(crate) fn checked(&mut self, id: Id, checked: Checked) {
        // A put may have replaced it.
        if self.catalog.get(id).is_none_or(|content| content.is_whole() && !content.must_verify) {
            return;
        }
        match checked {
            Checked::Whole => self.catalog.update(id, |it| (it.held, it.must_verify) = (Some(Held::Whole), false)),
            // A node that wants only some files has this one because it was asked for.
            Checked::Missing(missing) => self.catalog.update(id, |content| {
                content.held = Some(Held::Partial(missing));
                content.is_requested = true;
            }),
            Checked::Invalid => {
                self.catalog.update(id, |content| content.obstacle = Some(Obstacle::Invalid));
                self.catalog.remove(id);
            }
        }
    }

    /// Bytes of the chunks of a content that have arrived in part.
    pub(super) fn bytes_in_memory(&self, id: Id) -> u64 {
        let first = self.neighbours.values().filter_map(|neighbour| neighbour.requests.open.front());
        let open = first.map(|(id, open)| (*id, open.piece, open.bytes.len()));
        let begun = self.downloads.begun.iter().map(|(id, piece, _, bytes)| (*id, *piece, bytes.len()));
        let pieces = open.chain(begun).filter(|(other, piece, _)| *other == id && self.lacks(id, *piece));
        pieces.map(|(.., bytes)| bytes as u64).sum()
    }
}
