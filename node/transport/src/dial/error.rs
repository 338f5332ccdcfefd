//! Why dials fail.

use crate::close::Refusal;
use peat_node_core::event::DialFailure;
use peat_node_core::ids::PeerId;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Mutex, PoisonError};

/// Why a dial failed. Callers of `ConnectPeer` receive the text.
#[derive(Debug, thiserror::Error)]
pub(crate) enum DialError {
    #[error("the endpoint id is not a public key")]
    InvalidKey,
    #[error("the peer is reachable only through {0}, which is not the relay of this node: set --relay")]
    OtherRelay(String),
    #[error("{0}")]
    Unresolved(String),
    #[error("no answer from {0}")]
    Timeout(String),
    #[error(
        "{0} answers small datagrams, but no handshake succeeds: the link loses most packets, is up too briefly, or has \
         less than 2.4 kbit/s. If its MTU is below 1,228 and the peer runs an earlier release, upgrade that"
    )]
    OnlySmallDatagrams(SocketAddr),
    #[error("{0}")]
    Connect(String),
    #[error("another node answers at {address}. If the peer was reinstalled, replace its old id: {found}@{address}")]
    OtherNode { found: PeerId, address: SocketAddr },
    #[error("refused by the peer: {reason}")]
    RefusedByPeer { reason: String, is_permanent: bool },
    #[error("{prefix}{0}", prefix = if matches!(.0, Refusal::NotJoined(_)) { "" } else { "this node refuses the peer: " })]
    Refused(Refusal),
}

impl DialError {
    /// The label of metrics.
    pub(super) const fn category(&self) -> &'static str {
        match self {
            Self::InvalidKey => "key",
            Self::OtherRelay(_) => "other_relay",
            Self::Unresolved(_) => "unresolved",
            Self::Timeout(_) => "silent",
            Self::OnlySmallDatagrams(_) => "only_small_datagrams",
            Self::Connect(_) => "connect",
            Self::OtherNode { .. } => "other_node",
            Self::RefusedByPeer { .. } => "refused_by_peer",
            Self::Refused(_) => "refused",
        }
    }

    pub(crate) fn is_permanent(&self) -> bool {
        match self {
            Self::InvalidKey | Self::OtherNode { .. } => true,
            Self::OtherRelay(_)
            | Self::Unresolved(_)
            | Self::Timeout(_)
            | Self::OnlySmallDatagrams(_)
            | Self::Connect(_) => false,
            Self::RefusedByPeer { is_permanent, .. } => *is_permanent,
            Self::Refused(refusal) => refusal.is_permanent(),
        }
    }
}

impl From<DialError> for DialFailure {
    fn from(error: DialError) -> Self {
        let reason = error.to_string();
        if error.is_permanent() { Self::Refused(reason) } else { Self::Unreachable(reason) }
    }
}

/// The last dial error of each configured peer, so that an error is logged once while it stays the same.
#[derive(Debug, Default)]
pub(crate) struct DialFailures(Mutex<BTreeMap<PeerId, String>>);

impl DialFailures {
    /// When this many peers have failed, all are forgotten: most of them no longer exist.
    const MAX_PEERS: usize = 4096;

    /// Records a failed dial. Returns whether the error differs from the last one of `peer`.
    pub(super) fn record(&self, peer: PeerId, error: &str) -> bool {
        let mut errors = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if errors.len() >= Self::MAX_PEERS {
            errors.clear();
        }
        errors.insert(peer, error.to_owned()).is_none_or(|last| last != error)
    }

    pub(super) fn clear(&self, peer: PeerId) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).remove(&peer);
    }
}
