//! Loaded documents of either kind.

use super::expiry::LastWrite;
use crate::base::ids::PeerId;
use crate::base::timestamp::Timestamp;
use crate::docs::Kind;
use crate::docs::full::FullDoc;
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{HistoryLayout, Revision};
use bytes::Bytes;

/// A loaded document that merges field by field.
#[derive(Debug)]
pub(super) struct Full {
    pub(super) doc: FullDoc,
    pub(super) lifecycle: Lifecycle,
    pub(super) layout: HistoryLayout,
}

impl Full {
    /// A new document without content.
    pub(super) fn new(actor: [u8; 16], lifecycle: Lifecycle) -> Self {
        Self { doc: FullDoc::new(actor), lifecycle, layout: HistoryLayout::default() }
    }

    pub(super) fn revision(&self) -> Revision {
        Revision::Full { heads: self.doc.heads(), lifecycle: self.lifecycle }
    }
}

/// A document that the last write replaces whole.
#[derive(Debug)]
pub(super) struct Latest {
    pub(super) timestamp: Timestamp,
    pub(super) writer: PeerId,
    pub(super) ttl: Option<Ttl>,
    /// None if it is deleted.
    pub(super) text: Option<Bytes>,
}

impl Latest {
    pub(super) const fn revision(&self) -> Revision {
        Revision::Latest { timestamp: self.timestamp, writer: self.writer, ttl: self.ttl }
    }

    /// The write with the higher value wins. An expiry beats the write that expired, but not the write of another node
    /// at the same moment.
    pub(super) const fn order(&self) -> (Timestamp, PeerId, Timestamp) {
        (self.timestamp.without_expiry(), self.writer, self.timestamp)
    }
}

/// A loaded document of either kind.
#[derive(Debug)]
pub(super) enum Loaded {
    Full(Full),
    Latest(Latest),
    /// The collected tombstone of a `full` document, without its history.
    Collected(Lifecycle),
}

impl Loaded {
    pub(super) const fn kind(&self) -> Kind {
        match self {
            Self::Full(_) | Self::Collected(_) => Kind::Full,
            Self::Latest(_) => Kind::Latest,
        }
    }

    pub(super) fn last_write(&self) -> LastWrite {
        match self {
            Self::Full(Full { lifecycle, .. }) | Self::Collected(lifecycle) => (*lifecycle).into(),
            Self::Latest(latest) => LastWrite { newest: latest.timestamp, ttl: latest.ttl },
        }
    }

    pub(super) fn is_live(&self) -> bool {
        match self {
            Self::Full(full) => full.lifecycle.is_live(),
            Self::Latest(latest) => latest.text.is_some(),
            Self::Collected(_) => false,
        }
    }
}
