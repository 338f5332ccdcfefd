//! The query language of `List`, `Watch` and `Subscribe`: filters, order, sums and projection of documents, and the
//! use of indexes.
//!
//! [`parse()`] checks a query of a caller. Evaluation needs only the document, and does no I/O.

mod aggregate;
mod clause;
mod index;
mod key;
mod order;
mod parse;
mod path;
mod plan;
mod projection;
mod time;

pub use aggregate::{Aggregation, MAX_GROUP_BYTES, TooManyGroups, Totals};
pub use clause::Query;
pub use index::{Entry, INDEXES_SUFFIX, Index, InvalidIndex};
pub use order::{Order, Rank};
pub use parse::{QueryError, Strictness, parse, parse_order_by};
pub use path::FieldPath;
pub use plan::{Plan, Selector, Span};
pub use projection::{Fields, Projection};
pub use time::is_time;

#[cfg(test)]
mod tests;
