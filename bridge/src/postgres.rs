//! Collections to tables, and tables to collections. Each has one direction, so there is no echo and no second merge rule.
//!
//! The bridge's own tables are `peat_cursors`, `peat_imports` and `peat_rejects`. Names from the configuration reach SQL
//! only quoted, an import's `where` as it is written, and all other text only as parameters.

mod database;
pub(crate) mod export;
pub(crate) mod import;
mod json;
mod pgoutput;
mod publication;
mod replication;
mod rows;
pub(crate) mod slot;
mod source;
pub(crate) mod status;
mod visibility;
