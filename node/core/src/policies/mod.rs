//! The rules that administrators and applications set.
//!
//! - [`access`] has the permissions of peers.
//! - [`collection`] has the deletion, expiry and priority of the documents in a collection.
//! - [`hold`] is the part of the mesh that a node holds.
//! - [`site_budget`] limits what each site stores at its hub.

pub mod access;
pub mod collection;
pub mod hold;
pub mod site_budget;
