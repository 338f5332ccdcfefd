//! The admission webhooks: a mutating one that injects the sidecar, and one for [`validation`].
//!
//! The first answers from caches, without requests to other services. Until the caches are synced it returns an
//! error, because a pod that could get a sidecar must not start without one.

pub mod ca_bundle;
mod changes;
pub mod configuration;
mod server;
pub mod validation;

pub use configuration::{Target, webhook_configuration};
pub(crate) use server::MAX_REVIEW_BYTES;
pub use server::{Webhook, router};
