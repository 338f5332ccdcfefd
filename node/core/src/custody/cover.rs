//! Whether some connected peers have every row between them.

use super::{Custody, Pending};
use crate::base::ids::{ADDRESS_COLLECTION, Key, PeerId};
use crate::policies::access::Visibility;
use crate::replica::Replica;

/// The receipts of one connection whose peer is asked about every row.
pub(crate) trait Answers {
    /// Why some questions have no answer yet. None: the peer has answered all of them.
    fn open(&self) -> Option<Pending>;
    /// Whether the answers confirm every row, so that none needs to be looked at.
    fn confirm_all(&self, replica: &Replica) -> bool;
    /// Why the answers do not confirm the row of `key`.
    fn gap(&self, key: &Key, replica: &Replica) -> Option<Pending>;
}

impl Custody {
    /// Whether the peers that stay, those that last, and those that shut down have every row. None for a group without
    /// a peer.
    pub(crate) fn cover<A: Answers>(
        &mut self,
        answers: &[(PeerId, A)],
        replica: &Replica,
        visibility: &Visibility,
    ) -> [Option<Result<(), Pending>>; 3] {
        let group = |is_in: fn(&Self, &PeerId) -> bool| -> Vec<&A> {
            answers.iter().filter(|(peer, _)| is_in(self, peer)).map(|(_, it)| it).collect()
        };
        let staying = group(|custody, peer| !custody.is_leaving(peer));
        let lasting = group(Self::is_lasting);
        let leaving = group(Self::is_leaving);
        let mut cover = |group: &[&A]| (!group.is_empty()).then(|| self.cover_by(group, replica, visibility));
        let by_staying = cover(&staying);
        // The peers that last are among those that stay, and a search may read every key.
        let by_lasting = if lasting.len() == staying.len() { by_staying } else { cover(&lasting) };
        [by_staying, by_lasting, cover(&leaving)]
    }

    fn cover_by<A: Answers>(
        &mut self,
        group: &[&A],
        replica: &Replica,
        visibility: &Visibility,
    ) -> Result<(), Pending> {
        let done: Vec<&A> = group.iter().copied().filter(|it| it.open().is_none()).collect();
        let mut open = group.iter().filter_map(|it| it.open());
        let open = open.next().map(|first| if open.all(|it| it == first) { first } else { Pending::Unacknowledged });
        if done.iter().any(|it| it.confirm_all(replica)) {
            return Ok(());
        }
        if done.is_empty()
            && let Some(pending) = open
        {
            return Err(pending);
        }
        let last = self.uncovered.take().filter(|key| replica.has_row(key));
        self.uncovered =
            last.into_iter().chain(replica.keys(None)).find(|key| self.is_uncovered(key, &done, replica, visibility));
        let Some(key) = &self.uncovered else { return Ok(()) };
        // A peer that does not hold the row has the least interesting reason.
        let gap = || done.iter().filter_map(|it| it.gap(key, replica)).find(|gap| *gap != Pending::NotCovered);
        Err(open.or_else(gap).unwrap_or(Pending::NotCovered))
    }

    /// Whether the row of `key` needs a copy, and none of the `answers` confirms one. Addresses need none, nor does a
    /// hidden document that was accepted as it is.
    fn is_uncovered<A: Answers>(&self, key: &Key, answers: &[&A], replica: &Replica, visibility: &Visibility) -> bool {
        let lacks_copy = answers.iter().all(|it| it.gap(key, replica).is_some());
        lacks_copy && key.collection() != ADDRESS_COLLECTION && !self.is_hidden_copy(key, visibility)
    }
}
