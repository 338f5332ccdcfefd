//! What a hub and its sites sign and verify. It has no I/O and no clock: times are arguments, in Unix seconds.
//!
//! One rule covers joining, renewal and return: while the hub's [`SiteTable`] has a site, the holder of its key can send a
//! [`Request`] and gets a current [`Certificate`]. A [`RevocationList`] makes certificates void. Everything is a protobuf
//! message, and only an [`Invitation`] has a secret.

mod invitation;
mod lineage;
mod pods;
mod request;
mod routes;
mod signed;
mod site_table;
mod statements;
#[cfg(test)]
mod tests;
mod trust;

pub use invitation::{Invitation, InvitationError};
pub use lineage::{Lineage, MAX_LINKS};
pub use pods::{PodRights, PodRule, RESTRICTED_NAME};
pub use prost::Message;
pub use request::{Answer, Nonce, Request};
pub use signed::{Key, SecretKey, Signed, Signer};
pub use site_table::{Access, Issuer, MAX_NAME, MAX_SITES, Site, SiteError, SiteTable, SiteTerms, is_suffix};
pub use statements::{Certificate, Gateway, Grants, Host, Hub, HubRelay, RevocationList, Void};
pub use trust::{Passport, TrustError, TrustState, VerifiedPassport};

/// Largest encoded [`Answer`]: that of a hub which has suspended [`MAX_SITES`].
pub const MAX_ANSWER_BYTES: usize = 128 * 1024;
