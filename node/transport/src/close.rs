//! Why connections are refused or closed, as application close codes of QUIC.
//!
//! The code is for programs, the text for the log of the other side.

use super::certificate::CertificateError;
use super::connection::Connection;
use jiff::Timestamp;
use noq::{ConnectionError, TransportErrorCode, VarInt};
use peat_node_core::event::CloseReason;
use std::ops::RangeInclusive;
use std::time::Duration;

/// Why a node refuses a peer in the handshake. The peer receives the text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// The two nodes have no protocol version in common.
    #[error(
        "no common protocol version: this node speaks {ours_min} to {ours_max}, the peer {theirs_min} to {theirs_max}"
    )]
    Version {
        /// Lowest version of this node.
        ours_min: u16,
        /// Highest version of this node.
        ours_max: u16,
        /// Lowest version of the peer.
        theirs_min: u16,
        /// Highest version of the peer.
        theirs_max: u16,
    },
    /// One node has a shared key, the other a certificate.
    #[error("one side proves membership by shared key, the other by certificate: see `kubectl peat invite`")]
    Mode,
    /// The proof of the shared key is invalid.
    #[error("wrong shared key or app id: give both nodes the same --shared-key-file and --app-id")]
    Proof,
    /// The certificate is invalid.
    #[error(transparent)]
    Certificate(#[from] CertificateError),
    /// The peer is of another place, and its certificates are invalid.
    #[error("{0}")]
    Site(String),
    /// The peer is of another place, and this node knows none.
    #[error("the mesh of this node has not joined that hub")]
    NoSites,
    /// The hub has not certified this machine.
    #[error("this node has not joined its hub yet: {0}")]
    NotJoined(String),
    /// The operator revoked the peer.
    #[error("revoked")]
    Revoked,
    /// This node has no shared key.
    #[error("this node has no shared key and refuses all peers: set --shared-key-file")]
    NoKey,
    /// The operator has not issued a certificate to this node yet.
    #[error("this node has no certificate yet")]
    NoCertificateYet,
    /// The peer sent something other than a handshake.
    #[error("malformed handshake")]
    Malformed,
    /// The handshake timed out.
    #[error("handshake timed out")]
    Timeout,
    /// This node has reached its limit of connections.
    #[error("too many connections")]
    Busy,
}

impl Refusal {
    /// Names this node's time if the reason may be a wrong clock.
    pub(super) fn site(error: &dyn std::fmt::Display, now: Duration) -> Self {
        let text = error.to_string();
        let time = i64::try_from(now.as_secs()).ok().and_then(|now| Timestamp::from_second(now).ok());
        Self::Site(match time {
            // Without the time of day, so that the text stays the same from dial to dial.
            Some(time) if text.contains("expired") => {
                format!("{text} by the clock of the refusing node, which says {}", time.strftime("%F"))
            }
            Some(_) | None => text,
        })
    }

    /// The label of metrics.
    pub fn category(&self) -> &'static str {
        match self {
            Self::Version { .. } => "version",
            Self::Mode => "mode",
            Self::Proof => "proof",
            Self::Certificate(_) | Self::Site(_) => "certificate",
            Self::Revoked => "revoked",
            Self::NoKey => "no_key",
            Self::NoCertificateYet | Self::NoSites | Self::NotJoined(_) => "no_certificate",
            Self::Malformed => "malformed",
            Self::Timeout => "slow",
            Self::Busy => "busy",
        }
    }

    pub(super) fn code(&self) -> u32 {
        match self {
            Self::Version { .. } => 16,
            Self::Mode => 17,
            Self::Proof => 18,
            Self::Certificate(_) | Self::Site(_) => 19,
            Self::Revoked => 20,
            Self::NoKey => 21,
            Self::NoCertificateYet | Self::NoSites | Self::NotJoined(_) => 22,
            Self::Malformed => 23,
            Self::Timeout => 24,
            Self::Busy => 25,
        }
    }

    /// Whether the next dial will fail too, unless one side gets another key, certificate or release, or the operator
    /// reinstates the peer.
    pub(super) fn is_permanent(&self) -> bool {
        PERMANENT_REFUSALS.contains(&self.code())
    }
}

const PERMANENT_REFUSALS: RangeInclusive<u32> = 16..=21;

/// Closes `connection` and tells the peer why it was refused.
pub(super) fn refuse(connection: &Connection, refusal: &Refusal) {
    connection.close(refusal.code(), &refusal.to_string());
}

/// Whether the peer closed the connection with a permanent [`Refusal`].
pub(super) fn is_permanently_refused(connection: &Connection) -> bool {
    let Some(ConnectionError::ApplicationClosed(close)) = connection.close_reason() else { return false };
    u32::try_from(close.error_code.into_inner()).is_ok_and(|code| PERMANENT_REFUSALS.contains(&code))
}

/// Why `connection` is closed, for logs. None while it is open.
pub(super) fn reason(connection: &Connection) -> Option<String> {
    match connection.close_reason()? {
        ConnectionError::ApplicationClosed(close) => Some(String::from_utf8_lossy(&close.reason).into_owned()),
        ConnectionError::LocallyClosed => Some("closed by this node".to_owned()),
        ConnectionError::TimedOut => Some("timed out".to_owned()),
        other => Some(other.to_string()),
    }
}

/// Whether the network lost `connection`. False if a node closed it for another reason, and while it is open.
pub(super) fn is_lost(connection: &Connection) -> bool {
    match connection.close_reason() {
        Some(ConnectionError::TimedOut | ConnectionError::Reset) => true,
        Some(ConnectionError::TransportError(error)) => error.code == TransportErrorCode::NO_VIABLE_PATH,
        Some(ConnectionError::ConnectionClosed(close)) => close.error_code == TransportErrorCode::NO_VIABLE_PATH,
        Some(ConnectionError::ApplicationClosed(close)) => {
            [CloseCode::PATH_LOST, CloseCode::TERMS_CHANGED].iter().any(|it| close.error_code == VarInt::from_u32(it.0))
        }
        _ => false,
    }
}

/// Why an authenticated connection is closed.
#[derive(Debug, Clone, Copy)]
pub(super) struct CloseCode(u32, &'static str);

impl CloseCode {
    /// This node shuts down.
    pub(super) const SHUTDOWN: Self = Self(5, "shutting down");
    /// A stream ended or failed, or a queue of frames is full.
    pub(super) const BROKEN: Self = Self(6, "stream broken");
    /// The shared key that authenticated the connection was removed from the key file.
    pub(super) const KEY_WITHDRAWN: Self = Self(7, "its shared key was withdrawn");

    /// Nothing arrives on the network path of the connection.
    pub(super) const PATH_LOST: Self = Self(8, "no answer on its network path");

    /// The dialer expected another key at this address.
    pub(super) const OTHER_NODE: Self = Self(9, "another node was dialled");

    /// Another process has connected with the key of the peer.
    pub(super) const CLONE: Self = Self(10, "another node has the same endpoint id");

    /// A notice of the hub voids the certificate of the peer's site, or this node has left the hub.
    pub(super) const SHUT_OUT: Self = Self(11, "the certificate of the site is withdrawn");

    /// The site has another connection to the hub.
    pub(super) const NOT_NEEDED: Self = Self(12, "the site has another connection to the hub");

    /// One of the two nodes has other rights now.
    pub(super) const RIGHTS_CHANGED: Self = Self(15, "the rights of a node have changed");

    /// The next handshake settles other terms, or a radio silence begins.
    pub(super) const TERMS_CHANGED: Self = Self(16, "the cost or the budget of its path has changed");

    /// Whether the peer has closed `connection` with this code.
    pub(super) fn has_closed(self, connection: &Connection) -> bool {
        matches!(connection.close_reason(), Some(ConnectionError::ApplicationClosed(close)) if close.error_code == self.0.into())
    }

    /// Has no effect on a connection that is closed.
    pub(super) fn close(self, connection: &Connection) {
        connection.close(self.0, self.1);
    }
}

impl From<CloseReason> for CloseCode {
    fn from(reason: CloseReason) -> Self {
        match reason {
            CloseReason::Duplicate => Self(1, "duplicate connection"),
            CloseReason::Requested => Self(2, "disconnected by request"),
            CloseReason::Revoked => Self(3, "revoked"),
            CloseReason::Malformed => Self(4, "malformed frame"),
            CloseReason::RowsLost => Self(14, "damaged documents must be sent again"),
            CloseReason::EarlierRelease => {
                Self(13, "a node with --hold syncs only with its own release or a later one")
            }
        }
    }
}
