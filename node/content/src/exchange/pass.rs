//! Work on all contents, a few in each step, so that a large catalog holds up no caller.

use super::Exchange;
use crate::disk::Origin;
use peat_node_scratch::Cursor;

/// Contents that one step visits.
const SLICE: usize = 64;

/// Reconsiders the receipt of each content that is here.
#[derive(Debug)]
pub(super) struct Pass {
    rest: Cursor,
    /// Whether confirmed puts need a new receipt.
    pub(super) unconfirms_puts: bool,
    /// At most so many contents that are here and described have not been visited.
    pub(super) unvisited: usize,
}

impl Exchange {
    /// A pass that is under way begins again.
    pub(super) fn begin_pass(&mut self, unconfirms_puts: bool) {
        let unconfirms_puts = unconfirms_puts || self.pass.as_ref().is_some_and(|pass| pass.unconfirms_puts);
        self.pass = Some(Pass { rest: Cursor::all(), unconfirms_puts, unvisited: self.catalog.stored() });
    }

    /// Whether the shell should call [`Exchange::reconcile`] again, although nothing has happened.
    pub(crate) fn is_in_pass(&self) -> bool {
        self.pass.is_some() && self.catalog.is_complete()
    }

    pub(super) fn continue_pass(&mut self) {
        let Some(mut pass) = self.pass.take_if(|_| self.catalog.is_complete()) else { return };
        // Reports count what it has not visited.
        self.catalog.copies.is_unreported = true;
        for _ in 0..SLICE {
            let Some((id, content)) = self.catalog.next(&mut pass.rest) else { return };
            pass.unvisited = pass.unvisited.saturating_sub((content.is_stored() && content.is_described()).into());
            if pass.unconfirms_puts && content.is_whole() && content.origin == Origin::Confirmed {
                self.change_origin(id, Origin::Put);
            } else if content.held.is_some() {
                self.catalog.changed.insert(id);
            } else if !self.drains.is_empty() && self.catalog.damaged.contains(&id) {
                // The node cannot open this content, but its file may be intact and the only copy. The drain fails
                // unless the request finds another one.
                self.catalog.update(id, |content| content.is_requested = true);
            }
        }
        self.pass = Some(pass);
    }
}
