//! Streams of messages: at least once, in order for each writer, and with every loss counted. See ADR 57.
//!
//! A stream is a collection. A [`writer`] stores messages there in batches, and a [`consumer`] at the other end delivers
//! them and writes a receipt, on which the writer deletes them. [`mod@format`] has these documents. The decisions of both
//! ends are in [`backlog`], [`inbox`] and [`window`], which do no I/O.

mod backlog;
pub(crate) mod consumer;
pub(crate) mod epoch;
pub(crate) mod feed;
pub(crate) mod format;
mod inbox;
#[cfg(test)]
mod tests;
mod window;
pub(crate) mod writer;
