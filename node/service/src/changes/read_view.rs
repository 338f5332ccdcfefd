//! The changes for which the log has no entry: documents that a site hides, shows again, or discards, and
//! those that the node lacks.

use peat_node_core::access::Visibility;

/// Which of the stored documents applications see. A feed ends when that changes, and its tokens become invalid.
#[derive(Debug, Default)]
pub struct ReadView {
    /// What the rights of the site leave visible.
    pub visibility: Visibility,
    /// Changes whenever rows are discarded.
    pub discards: u64,
    /// Whether the ledger has records of quarantined documents. The view is published again whenever those change, or
    /// the lost documents do. That ends no feed.
    pub has_quarantined: bool,
}

impl ReadView {
    /// A part of the id of the log. 0 on a node that has never hidden or discarded anything.
    pub(crate) fn epoch(&self) -> u128 {
        self.visibility.fingerprint() ^ u128::from(self.discards)
    }
}
