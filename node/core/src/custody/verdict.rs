//! The verdict of a drain or a shutdown: whether this node's disk may go, and whether waiting helps.

use super::Replication;

/// Why the node drains.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum DrainFor {
    /// A process that ends in any case. It waits only if that may help.
    Shutdown,
    /// A client that may delete the disk afterwards. It waits for receipts of every row.
    Client,
}

/// Why a row has no receipt.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum Pending {
    /// Sync is off.
    #[error("sync is off")]
    SyncOff,
    /// There is no peer to acknowledge the documents.
    #[error("no peer is connected that could have what was written last")]
    NoPeer,
    /// The connected peers hold less than this node.
    #[error("no connected peer holds all that this node has: see --hold")]
    NotCovered,
    /// The operator has not named this node's peers, or expects more.
    #[error("the operator has not named a peer that stays yet")]
    PeersUnknown,
    /// Documents are in a send queue.
    #[error("documents wait to be sent")]
    Unsent,
    /// Everything was sent.
    #[error("no peer has acknowledged all documents")]
    Unacknowledged,
    /// The peers cannot commit.
    #[error("the peer's disk is full or fails, so it stores nothing: free space there, or connect another peer")]
    PeerDisk,
    /// The peers' memory is full, or too small for some documents.
    #[error("the peer lacks the memory for some documents: see `peat-node status` there, or connect another peer")]
    PeerMemory,
    /// The hub takes no more documents of this site.
    #[error("the site is over its budget at the hub: delete some of its documents or files, or raise spec.site.budget")]
    OverBudget,
    /// Only some documents may cross the link.
    #[error("the monthly budget of a metered link is used up: connect a free one, or raise --metered-budget")]
    LinkBudget,
    /// The peers ignore all questions.
    #[error("the peer's sync is off: call StartSync there, or connect another peer")]
    PeerSyncOff,
    /// The peers have all that they may have.
    #[error(
        "no connected peer may have some documents of this node: see access policy, spec.exchange and mayOrder. In a \
         site, `peat-node doc refused` lists the writes that its hub refuses"
    )]
    Withheld,
    /// The peers expire documents on arrival.
    #[error("some documents have expired by the peer's clock but not by this node's: check both clocks")]
    Clock,
    /// The peers lack [`Capability::Receipts`](crate::capability::Capability::Receipts), or do not take document format 2.
    #[error(
        "the connected peers run an earlier release, or keep to its document format. So they cannot take documents of \
         format 2, or cannot confirm old deletes or documents that this node may only read: upgrade one of them, and set \
         --document-format 2 there"
    )]
    EarlierRelease,
    /// This node has a volume, and the peers that could have its rows have none.
    #[error("the connected peers are pods without a volume, so their copies are lost with them: connect another store")]
    NoVolume,
    /// This many files have no receipt.
    #[error(
        "no peer with `--files all` has {0} of the files. `peat-node file list` shows them as unconfirmed here, and at the \
         peer it shows the cause, such as a lack of space. Put a damaged file again, or delete it. Files that the list \
         lacks are leftovers: widen --hold again"
    )]
    Files(usize),
    /// The node cannot hand over its content.
    #[error(
        "this node may have the only copy of some files: start it with `--files wanted`, \
         or remove `files` from its data directory"
    )]
    FilesOff,
    /// This many contents have no description, and the store has lost some.
    #[error(
        "damage may have cost the names of {0} files whose content is on this disk: connect a peer that lists them, or \
         accept the loss as docs/operate/storage.md describes"
    )]
    Undescribed(usize),
}

impl Pending {
    /// Whether the connected peers have answered every question, so that waiting for them does not help.
    const fn is_final(self) -> bool {
        matches!(self, Self::Withheld | Self::Clock | Self::EarlierRelease | Self::NotCovered)
    }
}

/// What a caller does next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verdict {
    /// Connected peers that stay have confirmed every row and file, or there is none. The disk may be deleted.
    Safe,
    /// The caller waits.
    Wait(Pending),
    /// The process may end, because a peer had every row earlier. That does not show that the peer still has them.
    StoredEarlier,
    /// The process may end, because waiting does not help. Some rows last only as long as its disk.
    OnlyCopy(Pending),
}

/// What the receipts show while a caller drains the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Copies {
    pub(crate) sync_active: bool,
    pub(crate) is_empty: bool,
    pub(crate) replication: Replication,
    /// Whether the peers that stay have every row between them. None unless one is connected that holds all that this
    /// node holds.
    pub(crate) staying: Option<Result<(), Pending>>,
    /// The same of those among them whose disks last as long as that of this node.
    pub(crate) lasting: Option<Result<(), Pending>>,
    /// The same of the peers that shut down.
    pub(crate) leaving: Option<Result<(), Pending>>,
    /// How many files have no copy, if that is known, and whether a neighbour will fetch them.
    pub(crate) files: (Option<usize>, bool),
    pub(crate) undescribed_files: usize,
    /// Whether a peer is connected that holds less than this node.
    pub(crate) has_partial_peer: bool,
    /// Whether there is a dial candidate, one that stays, and one that stays and that the operator names.
    pub(crate) has_candidate: bool,
    pub(crate) has_staying_candidate: bool,
    pub(crate) has_staying_member: bool,
}

impl Copies {
    /// `peers_known` is false until the operator has named the peers, and while it expects more.
    pub fn verdict(&self, caller: DrainFor, peers_known: bool) -> Verdict {
        let rows = self.verdict_on_rows(caller, peers_known);
        let (pending, has_keeper) = match self.files {
            (Some(0), _) if self.undescribed_files > 0 => (Pending::Undescribed(self.undescribed_files), false),
            (Some(0), _) => return rows,
            (Some(files), has_keeper) => (Pending::Files(files), has_keeper),
            (None, _) => (Pending::FilesOff, false),
        };
        match rows {
            Verdict::Wait(_) => rows,
            _ if has_keeper || caller == DrainFor::Client => Verdict::Wait(pending),
            Verdict::OnlyCopy(_) => rows,
            Verdict::Safe | Verdict::StoredEarlier => Verdict::OnlyCopy(pending),
        }
    }

    fn verdict_on_rows(&self, caller: DrainFor, peers_known: bool) -> Verdict {
        let absent = if self.has_partial_peer { Pending::NotCovered } else { Pending::NoPeer };
        match (caller, if caller == DrainFor::Client { self.lasting } else { self.staying }) {
            _ if self.is_empty => Verdict::Safe,
            (DrainFor::Client, _) if !self.sync_active => Verdict::Wait(Pending::SyncOff),
            (DrainFor::Shutdown, _) if !self.sync_active => self.end(Pending::SyncOff),
            (_, Some(Ok(()))) => Verdict::Safe,
            (DrainFor::Shutdown, Some(Err(pending))) if pending.is_final() => Verdict::OnlyCopy(pending),
            (_, Some(Err(pending))) => Verdict::Wait(pending),
            (DrainFor::Client, None) if self.staying.is_some() => Verdict::Wait(Pending::NoVolume),
            (DrainFor::Client, None) => Verdict::Wait(absent),
            (DrainFor::Shutdown, None) => self.shutdown_alone(absent, peers_known),
        }
    }

    /// A shutdown without a connected peer that stays. One that shuts down too counts only if no other is expected: if
    /// two such nodes relied on each other, both copies might be lost.
    fn shutdown_alone(&self, absent: Pending, peers_known: bool) -> Verdict {
        match (self.replication, self.leaving) {
            (Replication::Replicated, _) => Verdict::StoredEarlier,
            _ if self.has_staying_member => Verdict::Wait(Pending::NoPeer),
            _ if !peers_known => Verdict::Wait(Pending::PeersUnknown),
            (_, Some(Err(pending))) if !pending.is_final() => Verdict::Wait(pending),
            (_, Some(copies)) => Verdict::OnlyCopy(copies.err().unwrap_or(Pending::NoPeer)),
            _ if self.has_partial_peer => Verdict::Wait(absent),
            (Replication::Unreplicated, None) if self.has_candidate => Verdict::Wait(absent),
            // The peer that has left still has its copy. Another one is needed only if a peer stays.
            (Replication::PeerLeaving, None) if self.has_staying_candidate => Verdict::Wait(absent),
            (Replication::Unreplicated | Replication::PeerLeaving, None) => Verdict::OnlyCopy(absent),
        }
    }

    fn end(&self, reason: Pending) -> Verdict {
        if self.replication == Replication::Replicated { Verdict::StoredEarlier } else { Verdict::OnlyCopy(reason) }
    }
}

#[cfg(test)]
mod tests {
    use super::Pending::*;
    use super::Verdict::*;
    use super::*;

    const ALONE: Copies = Copies {
        sync_active: true,
        is_empty: false,
        replication: Replication::Unreplicated,
        staying: None,
        lasting: None,
        leaving: None,
        files: (Some(0), false),
        undescribed_files: 0,
        has_partial_peer: false,
        has_candidate: false,
        has_staying_candidate: false,
        has_staying_member: false,
    };
    const REPLICATED: Copies = Copies { replication: Replication::Replicated, ..ALONE };
    const LEFT: Copies = Copies { replication: Replication::PeerLeaving, has_candidate: true, ..ALONE };

    const fn stays(copies: Result<(), Pending>) -> Copies {
        Copies { staying: Some(copies), lasting: Some(copies), ..ALONE }
    }

    #[test]
    fn only_receipts_of_connected_peers_that_stay_are_safe() {
        for (copies, client, shutdown) in [
            (Copies { is_empty: true, ..ALONE }, Safe, Safe),
            (Copies { leaving: Some(Err(Unsent)), ..stays(Ok(())) }, Safe, Safe),
            (Copies { leaving: Some(Ok(())), ..stays(Err(Unsent)) }, Wait(Unsent), Wait(Unsent)),
            (Copies { replication: Replication::Replicated, ..stays(Err(PeerDisk)) }, Wait(PeerDisk), Wait(PeerDisk)),
            (stays(Err(Withheld)), Wait(Withheld), OnlyCopy(Withheld)),
            (Copies { sync_active: false, ..stays(Ok(())) }, Wait(SyncOff), OnlyCopy(SyncOff)),
            (Copies { lasting: None, ..stays(Ok(())) }, Wait(NoVolume), Safe),
            (Copies { files: (Some(2), true), ..stays(Ok(())) }, Wait(Files(2)), Wait(Files(2))),
            (Copies { files: (Some(2), false), ..stays(Ok(())) }, Wait(Files(2)), OnlyCopy(Files(2))),
            (Copies { files: (None, false), ..stays(Ok(())) }, Wait(FilesOff), OnlyCopy(FilesOff)),
            (Copies { sync_active: false, ..REPLICATED }, Wait(SyncOff), StoredEarlier),
            (ALONE, Wait(NoPeer), OnlyCopy(NoPeer)),
            (Copies { has_candidate: true, ..ALONE }, Wait(NoPeer), Wait(NoPeer)),
            (Copies { has_staying_member: true, ..REPLICATED }, Wait(NoPeer), StoredEarlier),
            (Copies { has_partial_peer: true, ..ALONE }, Wait(NotCovered), Wait(NotCovered)),
            (Copies { has_partial_peer: true, ..REPLICATED }, Wait(NotCovered), StoredEarlier),
            (LEFT, Wait(NoPeer), OnlyCopy(NoPeer)),
            (Copies { has_staying_candidate: true, ..LEFT }, Wait(NoPeer), Wait(NoPeer)),
            (Copies { leaving: Some(Ok(())), ..LEFT }, Wait(NoPeer), OnlyCopy(NoPeer)),
            (Copies { leaving: Some(Err(Unacknowledged)), ..LEFT }, Wait(NoPeer), Wait(Unacknowledged)),
            (Copies { leaving: Some(Ok(())), has_staying_member: true, ..LEFT }, Wait(NoPeer), Wait(NoPeer)),
        ] {
            let verdicts = [DrainFor::Client, DrainFor::Shutdown].map(|caller| copies.verdict(caller, true));
            assert_eq!(verdicts, [client, shutdown], "{copies:?}");
        }
    }

    #[test]
    fn shutdown_waits_for_the_operator_to_name_peers() {
        let verdict = |copies: Copies| copies.verdict(DrainFor::Shutdown, false);
        for copies in [ALONE, LEFT, Copies { leaving: Some(Ok(())), ..LEFT }] {
            assert_eq!(verdict(copies), Wait(PeersUnknown), "{copies:?}");
        }
        assert_eq!((verdict(REPLICATED), verdict(Copies { staying: Some(Ok(())), ..LEFT })), (StoredEarlier, Safe));
    }
}
