//! The content of a node's certificate.

mod certificate;
mod spiffe;

pub use certificate::{CertificateRequest, renewal_delay};
pub use spiffe::{PodIdentity, SpiffeError, SpiffeId};
