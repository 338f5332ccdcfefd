//! Asks neighbours for receipts of content, and reports them to the engine's custody.
//!
//! A put needs one receipt from a node that keeps all files. Content that the node is about to give up needs one from a
//! present connection: all content while a caller drains the node, and otherwise that of leftovers.
//!
//! Unless the node only shuts down, that is a *handoff*. The neighbour reads its copy before it answers, and from then
//! on keeps it like one that was put there.

use super::{Exchange, Neighbour};
use crate::catalog::{Content, Mode};
use crate::disk::{Keeper, Origin};
use crate::spec::Id;
use crate::wire::Have;
use peat_names::command::EVERYBODY;
use peat_node_core::DrainFor;
use peat_node_core::event::{FileCopy, FileReport};
use peat_node_core::ids::{ConnId, FILE_COLLECTION};
use peat_node_core::sync::terms::Access;

impl Neighbour {
    /// Whether its receipts count for a content. One with leftovers may have a copy that it is about to drop.
    pub(super) fn can_confirm(&self, content: &Content) -> bool {
        let holds = |access: &Access| content.partitions().any(|partition| access.holds(FILE_COLLECTION, partition));
        self.conditions.is_lasting && self.conditions.access.as_ref().is_some_and(holds)
    }

    /// Whether its copy of a content counts as a receipt. `is_relied_on`: other nodes count on the copy of this node.
    fn has_sufficient_copy(&self, id: Id, content: &Content, is_handoff: bool, is_relied_on: bool) -> bool {
        let have = self.have(id);
        let has_copy = have.distance == Some(0) || have.is_kept;
        let is_sufficient = if self.keeps_all {
            true
        } else if is_handoff {
            // This node gives up its copy, so the neighbour must not drop its own without a receipt.
            have.is_kept
        } else {
            !is_relied_on
        };
        self.can_confirm(content) && has_copy && is_sufficient
    }
}

impl Exchange {
    /// A caller begins or ends a drain. Earlier receipts do not count for it.
    pub(crate) fn set_draining(&mut self, caller: DrainFor, begins: bool) {
        if begins {
            self.drains.push(caller);
        } else if let Some(index) = self.drains.iter().position(|other| *other == caller) {
            self.drains.swap_remove(index);
        }
        self.catalog.void_receipts(|content| begins || content.is_unconfirmed);
        self.begin_pass(false);
    }

    /// A neighbour has come, gone or changed its terms. If a keeper denies this node some files, that decides which
    /// contents still need a receipt, and which are refused.
    pub(super) fn review_denials(&mut self, conn: ConnId) {
        let Some(keeper) = self.neighbours.get(&conn).filter(|it| it.keeps_all) else { return };
        let denies_some = keeper.conditions.access.as_ref().is_some_and(|it| it.is_denied_by_default(FILE_COLLECTION));
        if !self.drains.is_empty() || denies_some && self.catalog.totals().unconfirmed > 0 {
            self.begin_pass(false);
        }
    }

    pub(super) fn is_handoff(&self, content: &Content) -> bool {
        content.is_stored()
            && (self.drains.contains(&DrainFor::Client) || content.leftovers > 0 || content.eviction.is_some())
    }

    /// Whether `neighbour` is asked for a receipt. The other neighbours are those in `self`.
    pub(super) fn asks_for_receipt(&self, content: &Content, neighbour: &Neighbour) -> bool {
        neighbour.can_confirm(content) && (neighbour.keeps_all || self.accepts_any_receipt(content))
    }

    /// Whether this node also asks the neighbours that do not keep all files for a receipt.
    fn accepts_any_receipt(&self, content: &Content) -> bool {
        match self.catalog.mode {
            _ if content.eviction.is_some() => false,
            // Others would rely on this node again as soon as they have taken the content.
            Mode::All => false,
            Mode::Wanted if self.is_handoff(content) => {
                !self.neighbours.values().any(|other| other.keeps_all && other.can_confirm(content))
            }
            Mode::Wanted => !content.is_relied_on(Mode::Wanted),
        }
    }

    /// A neighbour has sent a want.
    pub(super) fn on_want(&mut self, conn: ConnId, id: Id, is_handoff: bool) {
        let (Some(neighbour), content) = (self.neighbours.get_mut(&conn), self.catalog.get(id)) else { return };
        let content = content.as_deref();
        let is_keeper = self.catalog.mode == Mode::All;
        let is_confirmed = content.is_some_and(|content| content.origin == Origin::Confirmed);
        if is_handoff {
            neighbour.handoffs.insert(id);
            if neighbour.may_know(content) && content.is_some_and(Content::is_whole) {
                self.catalog.update(id, |content| {
                    content.must_verify = true;
                    if !is_keeper && content.origin != Origin::Put {
                        content.set_origin(Origin::Put);
                    }
                });
            }
            return;
        }
        neighbour.handoffs.remove(&id);
        // It lacks a content that was confirmed, so it may have lost its disk.
        if is_confirmed && neighbour.keeps_all && !is_keeper {
            self.reset_confirmations(conn);
        }
    }

    /// A content that was put here and evicted is whole again. It is no mere cached copy.
    pub(crate) fn on_put_returned(&mut self, id: Id) {
        if self.catalog.get(id).is_some_and(|content| content.is_whole() && content.origin == Origin::Fetched) {
            self.change_origin(id, Origin::Confirmed);
        }
    }

    pub(super) fn change_origin(&mut self, id: Id, origin: Origin) {
        self.catalog.update(id, |content| content.set_origin(origin));
        self.new_origins.push(id);
    }

    /// The answer to a want. A neighbour that may only write the file gets a receipt, but no offer of pieces.
    pub(super) fn answer(&self, id: Id, neighbour: &Neighbour) -> Have {
        let content = self.catalog.get(id);
        let is_handoff = neighbour.handoffs.contains(&id);
        let content = content.as_deref();
        let whole = content.filter(|content| content.is_whole() && content.is_described());
        let must_verify = is_handoff && whole.is_some_and(|content| content.must_verify);
        let is_kept = !must_verify && whole.is_some_and(|content| content.is_relied_on(self.catalog.mode));
        if !neighbour.may_read(content) {
            Have { is_kept: is_kept && neighbour.may_know(content), ..Have::default() }
        } else if must_verify {
            Have { distance: Some(1), ..self.have(id) }
        } else {
            Have { is_kept: is_kept && is_handoff, ..self.have(id) }
        }
    }

    /// The receipts of a connection count no longer.
    pub(super) fn void_receipts(&mut self, conn: ConnId) {
        self.catalog.void_receipts(|content| content.confirmed_by == Some(conn));
    }

    /// Whether the connected keepers no longer let this node know of a content. None of them would fetch or confirm it.
    fn is_denied(&self, content: &Content) -> bool {
        let denies = |access: &Access| content.partitions().all(|it| access.is_denied(FILE_COLLECTION, it));
        let mut keepers = self.neighbours.values().filter(|it| it.keeps_all && it.can_confirm(content)).peekable();
        keepers.peek().is_some() && keepers.all(|keeper| keeper.conditions.access.as_ref().is_some_and(denies))
    }

    /// Applies a receipt for a content that has changed, or notes that it needs one.
    pub(super) fn update_receipt(&mut self, id: Id) {
        let Some(content) = &self.catalog.get(id) else { return };
        let is_denied = (!self.drains.is_empty() || content.is_unconfirmed) && self.is_denied(content);
        let is_refused = is_denied && content.origin == Origin::Put && content.is_stored();
        // As with a hidden document, a copy needs no receipt if a keeper has had it.
        let is_excused = is_denied && content.origin != Origin::Put && self.catalog.mode != Mode::All;
        let is_drained = !self.drains.is_empty() && !is_excused;
        // Until a neighbour has repaired it, its intact pieces may exist nowhere else.
        let awaits_repair = self.catalog.damaged.contains(&id) && content.is_wanted(self.catalog.mode);
        let is_given_up = content.is_stored() && (is_drained || content.leftovers > 0) || awaits_repair && is_drained;
        let is_relied_on = content.is_relied_on(self.catalog.mode);
        let is_handoff = self.is_handoff(content);
        let mut origin = content.origin;
        let mut is_unconfirmed = content.is_unconfirmed && !is_excused;
        let mut confirmed_by = content.confirmed_by;
        if confirmed_by.is_none() && (is_unconfirmed || is_given_up) {
            let found = self
                .neighbours
                .iter()
                .filter(|(_, other)| other.has_sufficient_copy(id, content, is_handoff, is_relied_on))
                .max_by_key(|(_, other)| other.keeps_all);
            let is_at_keeper = found.is_some_and(|(_, other)| other.keeps_all);
            confirmed_by = found.map(|(conn, _)| *conn);
            // Only a keeper ends the protection of a copy: two other nodes could hand it over to each other.
            is_unconfirmed = found.is_none() || is_relied_on && !is_at_keeper;
            if is_at_keeper && origin == Origin::Put {
                origin = Origin::Confirmed;
                self.new_origins.push(id);
                if let Some((_, Neighbour { conditions, .. })) = found
                    && let Some(peer) = conditions.peer
                {
                    self.keepers.add(Keeper { peer, disk_losses: conditions.disk_losses.unwrap_or(0) });
                }
            }
        }
        let copy = match confirmed_by {
            Some(conn) if is_given_up => FileCopy::At(conn),
            // Also if it is damaged, or cannot be opened.
            None if is_unconfirmed && (content.held.is_some() || awaits_repair) => FileCopy::Missing,
            Some(_) | None => FileCopy::NotNeeded,
        };
        let confirmed_by = if is_unconfirmed || is_given_up { confirmed_by } else { None };
        let state = (origin, is_unconfirmed, confirmed_by);
        let has_new_copy = content.copy != copy;
        if (content.origin, content.is_unconfirmed, content.confirmed_by) != state {
            self.catalog.update(id, |it| (it.origin, it.is_unconfirmed, it.confirmed_by) = state);
        }
        if has_new_copy {
            self.catalog.set_copy(id, copy);
        }
        if is_refused {
            self.catalog.report_refusal(id);
        }
    }

    /// What has changed since the last report.
    pub(crate) fn take_report(&mut self) -> FileReport {
        let has_keeper =
            !self.drains.is_empty() && self.neighbours.values().any(|neighbour| self.is_keeper_for_drain(neighbour));
        let undescribed = if self.drains.is_empty() { 0 } else { self.catalog.undescribed() };
        let mut counts = self.catalog.copies.counts.clone();
        if let Some(pass) = self.pass.as_ref().filter(|pass| !self.drains.is_empty() || pass.unconfirms_puts) {
            *counts.entry(FileCopy::Missing).or_default() += pass.unvisited.max(1);
        }
        self.catalog.copies.is_unreported = false;
        let leftovers = std::mem::take(&mut self.catalog.copies.leftovers).into_iter().collect();
        let refused = std::mem::take(&mut self.catalog.copies.refused).into_iter().collect();
        FileReport { counts: self.catalog.is_complete().then_some(counts), leftovers, refused, has_keeper, undescribed }
    }

    /// Whether a drain can hand files over to `neighbour`. It must keep all files, its receipts must count, and it must
    /// have the right to read the files for everybody or a content that has no receipt yet.
    fn is_keeper_for_drain(&self, neighbour: &Neighbour) -> bool {
        if !neighbour.keeps_all || !neighbour.conditions.is_lasting {
            return false;
        }
        neighbour.permission(EVERYBODY).read
            || self.catalog.all().any(|(_, content)| content.is_unconfirmed && neighbour.may_read(Some(&content)))
    }
}
