//! Sets and maps that are too large for the memory, in encrypted files that end with the process. See ADR 37.
//!
//! A [`SortedSet`] returns each error of the disk, for callers that can do without it. A [`Set`] and a [`Map`] use the
//! memory while the disk takes no writes, and report a failed read to their [`Scratch`].

mod map;
mod pages;
mod set;
mod sorted_set;

pub use map::Map;
pub use set::{Cursor, Scratch, Set};
pub use sorted_set::SortedSet;
