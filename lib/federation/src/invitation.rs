//! The text that a site joins with.

use crate::signed::{SecretKey, Signed};
use crate::statements::{Grants, Hub};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use prost::Message;
use ring::digest::{SHA256, digest};

const PREFIX: &str = "peat-invitation-";
const FORMAT: &str = "1.";
/// The same, for a member. An earlier release must refuse it, or it would take itself for a site.
const MEMBER_FORMAT: &str = "2.";
/// Bytes of SHA-256 behind the message, so that a damaged text is refused where it is read.
const CHECKSUM_BYTES: usize = 4;

/// Why a text is no invitation. The message never quotes it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum InvitationError {
    /// There is no text.
    #[error("is empty: see whether `kubectl peat invite` has failed")]
    Empty,
    /// It is something else.
    #[error("has no invitation, which begins with `{PREFIX}`: `kubectl peat invite` prints one")]
    Missing,
    /// There are several.
    #[error("has several invitations: give each site a file of its own")]
    Several,
    /// Its format is unknown.
    #[error("has an invitation of a later release: upgrade this program")]
    Format,
    /// The checksum does not match.
    #[error("has an invitation that is cut short or altered: copy it again")]
    Damaged,
}

/// All that a site needs to join a hub.
#[derive(Clone, PartialEq, Eq, Message)]
#[prost(skip_debug)]
pub struct Invitation {
    /// The hub.
    #[prost(message, required, tag = "1")]
    pub hub: Hub,
    /// Name of the site, for messages.
    #[prost(string, tag = "2")]
    pub name: String,
    /// Whether it is for a cluster or for a machine.
    #[prost(bool, tag = "3")]
    pub is_cluster: bool,
    /// The seed of a key for one use. Empty if there is a certificate.
    #[prost(bytes, tag = "4")]
    pub secret: Vec<u8>,
    /// The site's certificate, if the hub knows its key.
    #[prost(message, optional, tag = "5")]
    pub certificate: Option<Signed>,
    /// The entries of `--hold` for the site. Empty: it holds everything.
    #[prost(string, repeated, tag = "6")]
    pub hold: Vec<String>,
    /// Who may sign orders, as lines of a file of issuers.
    #[prost(string, repeated, tag = "7")]
    pub issuers: Vec<String>,
    /// When the secret expires, in Unix seconds. None without a secret, or if an earlier release wrote the text.
    #[prost(uint64, optional, tag = "8")]
    pub not_after: Option<u64>,
    /// The name of a shared invitation, or empty. `peat-node init` then makes `name` the one that its machine asks for.
    #[prost(string, tag = "9")]
    pub batch: String,
    /// What the PeatPeer of a cluster granted it when it was invited, for messages. Only its certificate decides.
    #[prost(message, optional, tag = "10")]
    pub grants: Option<Grants>,
}

impl std::fmt::Debug for Invitation {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Invitation").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Invitation {
    /// One line of letters, digits and `-_.`.
    pub fn to_text(&self) -> String {
        let mut bytes = self.encode_to_vec();
        bytes.extend_from_slice(&digest(&SHA256, &bytes).as_ref()[..CHECKSUM_BYTES]);
        let format = if self.hub.host.is_some() { MEMBER_FORMAT } else { FORMAT };
        format!("{PREFIX}{format}{}.", URL_SAFE_NO_PAD.encode(bytes))
    }

    /// Finds the invitation in `text`. Mail may have wrapped or quoted it, and other words may surround it.
    ///
    /// # Errors
    /// [`InvitationError`].
    pub fn parse(text: &str) -> Result<Self, InvitationError> {
        let text: String = text.chars().filter(|c| !c.is_whitespace() && *c != '>').collect();
        let rest = match text.split(PREFIX).collect::<Vec<_>>()[..] {
            [""] => return Err(InvitationError::Empty),
            [_, rest] => rest,
            [_, _, ..] => return Err(InvitationError::Several),
            _ => return Err(InvitationError::Missing),
        };
        let is_later = rest.split_once('.').is_some_and(|(format, _)| format.parse::<u8>().is_ok());
        let unknown = if is_later { InvitationError::Format } else { InvitationError::Damaged };
        let rest = rest.strip_prefix(FORMAT).or_else(|| rest.strip_prefix(MEMBER_FORMAT)).ok_or(unknown)?;
        let encoded = rest.split('.').next().unwrap_or_default();
        Self::decode_checked(encoded)
            .filter(|invitation| invitation.hub.lineage.is_valid())
            .ok_or(InvitationError::Damaged)
    }

    /// Decodes the base64 of an invitation. None unless its checksum matches, which shows that the text was copied
    /// whole.
    fn decode_checked(encoded: &str) -> Option<Self> {
        let bytes = URL_SAFE_NO_PAD.decode(encoded).ok()?;
        let (message, checksum) = bytes.split_last_chunk::<CHECKSUM_BYTES>()?;
        if !digest(&SHA256, message).as_ref().starts_with(checksum) {
            return None;
        }
        Self::decode(message).ok()
    }

    /// The key for one use.
    pub fn secret_key(&self) -> Option<SecretKey> {
        SecretKey::from_seed(&self.secret)
    }
}
