//! Asks neighbours for receipts of content, and reports them to the engine's custody.
//!
//! A put needs one receipt. Content that the node is about to give up needs one from a present connection: all content
//! while a caller drains the node, and otherwise that of leftovers.

use super::{Exchange, Neighbour};
use crate::catalog::{Content, Mode};
use crate::spec::Id;
use peat_names::command::EVERYBODY;
use peat_node_core::event::{FileCopy, FileReport};
use peat_node_core::ids::{ConnId, FILE_COLLECTION};
use peat_node_core::sync::terms::Access;

impl Neighbour {
    /// Whether its copy can replace the one here. If other nodes count on this one, the neighbour must keep all files.
    /// One with leftovers may have a copy that it is about to drop.
    pub(super) fn can_confirm(&self, content: &Content, mode: Mode) -> bool {
        let holds = |access: &Access| content.partitions().any(|partition| access.holds(FILE_COLLECTION, partition));
        self.conditions.is_lasting
            && (self.keeps_all || !content.is_relied_on(mode))
            && self.conditions.access.as_ref().is_some_and(holds)
    }
}

impl Exchange {
    /// A caller begins or ends a drain. Earlier receipts do not count for it.
    pub(crate) fn set_draining(&mut self, begins: bool) {
        self.drains = if begins { self.drains + 1 } else { self.drains.saturating_sub(1) };
        for id in self.catalog.ids(|content| content.held.is_some()) {
            self.catalog.update(id, |content| content.confirmed_by = content.confirmed_by.filter(|_| !begins));
        }
    }

    /// The receipts of a connection count no longer.
    pub(super) fn void_receipts(&mut self, conn: ConnId) {
        for id in self.catalog.ids(|content| content.confirmed_by == Some(conn)) {
            self.catalog.update(id, |content| content.confirmed_by = None);
        }
    }

    /// Applies a receipt for a content that has changed, or notes that it needs one.
    pub(super) fn update_receipt(&mut self, id: Id) {
        let Some(content) = self.catalog.get(id) else { return };
        let is_given_up = content.is_stored() && (self.drains > 0 || content.leftovers > 0);
        let needs_receipt = content.is_unconfirmed || is_given_up && content.confirmed_by.is_none();
        let has_copy = |(_, other): &(&ConnId, &Neighbour)| {
            other.can_confirm(content, self.catalog.mode) && other.have(id).distance == Some(0)
        };
        let confirmed_by = match needs_receipt.then(|| self.neighbours.iter().find(has_copy)) {
            Some(found) => found.map(|(conn, _)| *conn),
            None => content.confirmed_by,
        };
        let is_unconfirmed = needs_receipt && confirmed_by.is_none();
        let copy = match confirmed_by {
            Some(conn) if is_given_up => FileCopy::At(conn),
            None if is_unconfirmed && content.is_stored() => FileCopy::Missing,
            Some(_) | None => FileCopy::NotNeeded,
        };
        if content.is_put && content.is_unconfirmed && !is_unconfirmed {
            self.confirmed.push(id);
        }
        if (content.is_unconfirmed, content.confirmed_by) != (is_unconfirmed, confirmed_by) {
            self.catalog.update(id, |it| (it.is_unconfirmed, it.confirmed_by) = (is_unconfirmed, confirmed_by));
        }
        self.catalog.set_copy(id, copy);
    }

    /// What has changed since the last report.
    pub(crate) fn take_report(&mut self) -> FileReport {
        let may_keep = |neighbour: &Neighbour| {
            neighbour.permission(EVERYBODY).read
                || self.catalog.unconfirmed().any(|content| neighbour.may_read(Some(content)))
        };
        let is_keeper = |it: &Neighbour| it.keeps_all && it.conditions.is_lasting && may_keep(it);
        let has_keeper = self.drains > 0 && self.neighbours.values().any(is_keeper);
        FileReport { changed: self.catalog.take_unreported(), has_keeper }
    }
}
