//! Collections to tables, and tables to collections. Each has one direction, so there is no echo and no second merge rule.
//!
//! The bridge's own tables are `peat_cursors`, `peat_imports` and `peat_rejects`. Names from the configuration reach SQL
//! only quoted, and all other text only as parameters.

mod database;
pub(crate) mod export;
pub(crate) mod import;
mod pgoutput;
mod rows;
mod slot;
mod source;
