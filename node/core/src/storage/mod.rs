//! What the engine keeps on disk. The driver owns the store: the engine reads it through traits, and returns its writes
//! as outputs.
//!
//! - [`rows`] reads the stored documents, and [`mod@write`] describes a change of one.
//! - [`ledger`] has the records that are committed with the rows: the index of their keys, and the receipts that they
//!   lack.
//! - [`quarantine`] is the record of a document that the node knows of and cannot hold.
//! - [`disk_history`] names each state of a disk, so that peers notice a restored one.

pub mod disk_history;
pub(crate) mod ledger;
pub mod quarantine;
pub mod rows;
pub(crate) mod write;
