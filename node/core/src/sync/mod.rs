//! Synchronisation between two nodes: finds what each lacks, and sends it.
//!
//! - **Live replication**: each neighbour has a [`send_queue`] of changed keys, not of messages. A slow neighbour
//!   costs at most one entry for each document, and gets the latest state when it reads again, by priority. Beyond the
//!   limit of its queue, a comparison finds the rest.
//! - **Broadcast tree**: changes are pushed with their content along a tree of eager links, and announced on the others
//!   ([`broadcast`]).
//! - **Catch-up**: [`digest`] keeps a hash tree over (key, version). Two nodes compare it from the root down and
//!   exchange key lists only where it differs; [`frame`] has the messages. Every answer is computed from the present
//!   state, so the next comparison of roots, a few seconds later, makes up for any lost message.
//! - **Parts and access policies**: neighbours exchange their [`terms`], and compare what they share ([`flow`]).
//!   The receiver of documents that flow one way acknowledges them ([`one_way`]).
//! - **Receipts**: a [`tally`] confirms the documents that were sent, many at a time. The others count as `unsent`.
//! - **Atomic writes**: [`transactions`] finds the documents whose atomic write has arrived only in part.
//! - **Thin links**: a large document travels in [`pieces`], no document travels twice ([`recent`]), and the send queue
//!   outlasts a connection ([`absent`]). Nodes that meet again first send their [`newest`] rows.

pub(crate) mod absent;
pub(crate) mod ack_requests;
pub(crate) mod broadcast;
pub(crate) mod catch_up;
pub mod digest;
pub(crate) mod flow;
pub mod frame;
pub mod newest;
pub(crate) mod one_way;
pub(crate) mod pieces;
pub(crate) mod recent;
pub(crate) mod scope;
pub(crate) mod send_queue;
pub(crate) mod tally;
pub mod terms;
pub mod transactions;
pub(crate) mod unsent;
