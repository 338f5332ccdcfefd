//! Certificate authorities: one for the operator's own TLS, and one per mesh for the identities of nodes.
//!
//! The private keys of authorities leave this module only towards a Secret.

mod ca;
mod federation;
mod leaf;
pub mod mesh;
pub mod secret;
#[cfg(test)]
mod tests;
mod x509;

pub use ca::{AuthorityError, AuthorityKind, CertificateAuthority};
pub use federation::Federation;
pub use leaf::{LeafError, ServerCertificate, issue_server_certificate, issue_svid};
