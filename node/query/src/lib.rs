//! The query language of `List`, `Watch` and `Subscribe`: filters, order and projection of documents.
//!
//! [`parse()`] checks a query of a caller. Evaluation needs only the document, and does no I/O.

mod clause;
mod order;
mod parse;
mod path;
mod projection;

pub use clause::Query;
pub use order::compare;
pub use parse::{QueryError, Strictness, parse, parse_order_by};
pub use path::FieldPath;
pub use projection::Projection;

#[cfg(test)]
mod tests;
