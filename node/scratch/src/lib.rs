//! Sets and maps that are too large for the memory, in encrypted files. See ADR 37.
//!
//! A [`SortedSet`] returns each error of the disk, for callers that can do without it. It outlasts its process as a
//! [`Checkpoint`] and the [`Changes`] since. A [`Set`] and a [`Map`] end with the process. They use the memory while the
//! disk takes no writes, and report a failed read to their [`Scratch`].

mod changes;
mod file;
mod key;
mod map;
mod pages;
mod set;
mod sorted_set;

pub use changes::Changes;
pub use key::SetKey;
pub use map::Map;
pub use pages::Checkpoint;
pub use set::{Cursor, Scratch, Set};
pub use sorted_set::SortedSet;
