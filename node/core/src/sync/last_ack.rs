//! Acknowledgement of everything that was sent to a peer at one priority.
//!
//! Content that was handed to the transport may still be on its way, for many seconds on a slow link. Frames of one
//! priority arrive in order, and a peer answers only when everything before the question is on its disk. So an
//! acknowledgement of the last document covers all that were sent before. It is requested only while a caller waits for
//! it before a shutdown.

use crate::docs::row::Version;
use crate::ids::Key;

#[derive(Debug, Default)]
enum AckState {
    /// No caller waits for it.
    #[default]
    Unwanted,
    Wanted,
    /// Requested under this number.
    Requested(u64),
}

/// The last document sent at one priority, and its acknowledgement.
#[derive(Debug, Default)]
pub(crate) struct LastAck {
    /// The last document, until the peer has acknowledged it.
    sent: Option<(Key, Version)>,
    ack: AckState,
    /// How often in a row the peer was asked about the document and requested it again, since a caller began to wait.
    repeats: u8,
}

/// A peer that requests a document this often cannot store it.
const MAX_REPEATS: u8 = 8;

impl LastAck {
    /// A frame was sent that ends with this document.
    pub(crate) fn sent(&mut self, key: &Key, version: Version) {
        let sent = Some((key.clone(), version));
        self.repeats = match self.ack {
            _ if self.sent != sent => 0,
            AckState::Requested(_) => self.repeats.saturating_add(1),
            // A long document takes several frames.
            AckState::Unwanted | AckState::Wanted => self.repeats,
        };
        self.sent = sent;
        self.request_again();
    }

    /// A caller starts or stops waiting until the peer has stored everything sent to it.
    pub(crate) const fn set_wanted(&mut self, wanted: bool) {
        self.repeats = 0;
        if !wanted {
            self.ack = AckState::Unwanted;
        } else if matches!(self.ack, AckState::Unwanted) {
            self.ack = AckState::Wanted;
        }
    }

    /// Whether a caller waits and the acknowledgement is missing.
    pub(crate) const fn is_missing(&self) -> bool {
        self.sent.is_some() && !matches!(self.ack, AckState::Unwanted)
    }

    /// Whether the peer requests the same document again and again.
    const fn is_stuck(&self) -> bool {
        self.repeats >= MAX_REPEATS
    }

    /// The document whose acknowledgement to request now.
    pub(crate) fn due(&self) -> Option<&Key> {
        let sent = self.sent.as_ref().filter(|_| matches!(self.ack, AckState::Wanted) && !self.is_stuck());
        sent.map(|(key, _)| key)
    }

    /// An acknowledgement of `key` was requested.
    pub(crate) fn requested(&mut self, key: &Key, number: u64) {
        if self.due() == Some(key) {
            self.ack = AckState::Requested(number);
        }
    }

    /// Makes a requested acknowledgement due again: its request was dropped, or does not cover all that was sent.
    pub(crate) const fn request_again(&mut self) {
        if matches!(self.ack, AckState::Requested(_)) {
            self.ack = AckState::Wanted;
        }
    }

    /// The peer acknowledged the request of this number.
    pub(crate) fn acknowledged(&mut self, key: &Key, number: u64) {
        if matches!(self.ack, AckState::Requested(requested) if requested <= number) {
            self.forget(key);
        }
    }

    /// Forgets the document if `stays` is false for it.
    pub(crate) fn retain(&mut self, stays: impl Fn(&Key) -> bool) {
        self.sent.take_if(|(key, _)| !stays(key));
    }

    /// There is no row of `key` left to ask about.
    pub(crate) fn forget(&mut self, key: &Key) {
        if self.sent.as_ref().is_some_and(|(sent, _)| sent == key) {
            self.sent = None;
            self.request_again();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::tests::key;

    const ONCE: Version = [1; 16];

    #[test]
    fn acknowledgement_is_missing_until_the_last_document_is_confirmed() {
        let mut ack = LastAck::default();
        ack.sent(&key("a"), ONCE);
        assert!(!ack.is_missing() && ack.due().is_none(), "no caller waits");
        ack.set_wanted(true);
        assert_eq!(ack.due(), Some(&key("a")));
        ack.requested(&key("a"), 7);
        assert!(ack.is_missing() && ack.due().is_none());
        ack.sent(&key("b"), ONCE);
        ack.acknowledged(&key("a"), 7);
        assert_eq!(ack.due(), Some(&key("b")), "a later document needs a request of its own");
        ack.requested(&key("b"), 8);
        ack.acknowledged(&key("b"), 7);
        assert!(ack.is_missing(), "an outdated acknowledgement");
        ack.acknowledged(&key("b"), 8);
        assert!(!ack.is_missing());
        ack.sent(&key("c"), ONCE);
        assert_eq!(ack.due(), Some(&key("c")), "a caller still waits");
        ack.set_wanted(false);
        assert!(!ack.is_missing());
        ack.set_wanted(true);
        (0..100).for_each(|version| ack.sent(&key("c"), [version; 16]));
        assert_eq!(ack.due(), Some(&key("c")), "each version is another document");
        (0..100).for_each(|_| ack.sent(&key("c"), ONCE));
        assert_eq!(ack.due(), Some(&key("c")), "a long document in several frames");
        for number in 0..100 {
            ack.requested(&key("c"), number);
            ack.sent(&key("c"), ONCE);
        }
        assert!(ack.due().is_none() && ack.is_missing(), "the peer cannot store it");
        ack.set_wanted(true);
        assert_eq!(ack.due(), Some(&key("c")), "a new caller must cause a new request");
        ack.retain(|_| false);
        assert!(!ack.is_missing());
        ack.set_wanted(false);
        ack.sent(&key("d"), ONCE);
        ack.forget(&key("d"));
        ack.sent(&key("e"), ONCE);
        assert!(!ack.is_missing(), "no caller waits");
    }
}
