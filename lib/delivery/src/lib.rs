//! What passes between the parts that deliver a release to sites. No I/O and no clock.
//!
//! The hub's operator signs an [`Order`] for each site, and the site's operator a [`Report`]. Operators have no
//! documents, so each exchanges them with one of its stores, by the messages in [`link`].

mod consent;
mod documents;
pub mod link;
mod name;
pub mod root;
mod signature;

pub use consent::Consent;
pub use documents::{Blocker, Id, Order, Phase, Release, Report};
pub use name::Name;
pub use signature::{Statement, open, sign};

/// The tag under which a site serves the artifact of its present release.
pub const CURRENT: &str = "current";
