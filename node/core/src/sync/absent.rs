//! What is kept for peers whose connection has ended.
//!
//! A comparison would find everything that such a peer lacks, but on a thin link it costs twice as much as the changes
//! themselves. So its send queue goes on collecting them for a while. Pieces of large documents stay too.

use super::pieces::Assembly;
use super::scope::Scope;
use super::send_queue::{SendQueue, Since};
use crate::base::ids::{Key, PeerId};
use std::collections::BTreeMap;
use std::time::Duration;

/// Most peers, pending documents of all of them, and bytes of their pieces. The peer that left first is forgotten first.
const MAX_PEERS: usize = 64;
const MAX_DOCUMENTS: usize = 1 << 16;
const MAX_PIECE_BYTES: usize = 32 << 20;

/// How long changes are collected. A peer that was offline for longer may have got them from another node.
const COLLECT_FOR: Duration = Duration::from_secs(3600);

/// The state of a link that outlasts its connection.
#[derive(Debug, Default)]
pub(crate) struct Unfinished {
    pub(crate) queue: SendQueue,
    /// By priority.
    pub(crate) assemblies: [Assembly; 2],
    /// The part that the peer was sent; none: everything.
    pub(crate) scope: Option<Scope>,
}

impl Unfinished {
    pub(crate) fn piece_bytes(&self) -> usize {
        self.queue.piece_memory() + self.assemblies.iter().map(Assembly::memory).sum::<usize>()
    }
}

/// Peers without a connection, with the uptime at which it ended.
#[derive(Debug, Default)]
pub(crate) struct Absent(BTreeMap<PeerId, (Duration, Unfinished)>);

impl Absent {
    pub(crate) fn insert(&mut self, peer: PeerId, unfinished: Unfinished, uptime: Duration) {
        self.0.insert(peer, (uptime, unfinished));
        while self.0.len() > MAX_PEERS || self.all().map(Unfinished::piece_bytes).sum::<usize>() > MAX_PIECE_BYTES {
            self.forget_oldest();
        }
        self.limit_documents();
    }

    /// Removes what was kept for `peer`.
    pub(crate) fn take(&mut self, peer: &PeerId, uptime: Duration) -> Unfinished {
        let Some((left, mut unfinished)) = self.0.remove(peer) else { return Unfinished::default() };
        if uptime >= left + COLLECT_FOR {
            unfinished.queue.clear_queues();
        }
        unfinished
    }

    pub(crate) fn queue(&self, peer: &PeerId) -> Option<&SendQueue> {
        self.0.get(peer).map(|(_, unfinished)| &unfinished.queue)
    }

    pub(crate) fn queues(&mut self) -> impl Iterator<Item = &mut SendQueue> {
        self.0.values_mut().map(|(_, unfinished)| &mut unfinished.queue)
    }

    /// Queues a change for every peer. The access policy applies when one returns.
    pub(crate) fn add(&mut self, key: &Key, since: &Since, uptime: Duration) {
        self.0.retain(|_, (left, unfinished)| {
            if uptime < *left + COLLECT_FOR {
                if unfinished.scope.as_ref().is_none_or(|scope| scope.has(key)) {
                    unfinished.queue.add(key, since.clone());
                }
                return true;
            }
            unfinished.queue.clear_queues();
            unfinished.piece_bytes() > 0
        });
        self.limit_documents();
    }

    fn all(&self) -> impl Iterator<Item = &Unfinished> {
        self.0.values().map(|(_, unfinished)| unfinished)
    }

    fn limit_documents(&mut self) {
        while self.all().map(|unfinished| unfinished.queue.len()).sum::<usize>() > MAX_DOCUMENTS {
            self.forget_oldest();
        }
    }

    fn forget_oldest(&mut self) {
        let oldest = self.0.iter().min_by_key(|(_, (left, _))| *left).map(|(peer, _)| *peer);
        self.0.retain(|peer, _| Some(*peer) != oldest);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::ids::Collection;

    #[test]
    fn oldest_peers_are_forgotten_at_the_limits_and_all_after_an_hour() {
        let (mut absent, collection) = (Absent::default(), Collection::parse("c").unwrap());
        (0..100).for_each(|n| absent.insert(PeerId([n; 32]), Unfinished::default(), Duration::from_secs(n.into())));
        assert_eq!(absent.0.len(), MAX_PEERS);
        let key = |n: usize| Key::new(&collection, &n.to_string()).unwrap();
        (0..MAX_DOCUMENTS / 32).for_each(|n| absent.add(&key(n), &Since::Start, Duration::from_secs(100)));
        assert_eq!((absent.0.len(), absent.0.keys().next()), (32, Some(&PeerId([68; 32]))));
        absent.add(&key(0), &Since::Start, COLLECT_FOR * 2);
        assert!(absent.0.is_empty());
    }
}
