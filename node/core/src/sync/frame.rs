//! Messages of the mesh protocol, versions 1 to 4, and their encoding.
//!
//! Integers are big endian. A frame is one tag byte, followed by its fields in order; a list is a 32-bit count,
//! followed by its items. Large frames of documents are compressed: see `compression`. Length prefixes, version
//! negotiation and [`packing`] belong to the connection.

mod clock;
mod compression;
mod lanes;
pub mod packing;
mod permissions;
mod receipts;
mod transactions;
mod wire;

use super::digest::{Bucket, Digest, FAN_OUT, VersionPrefix};
use super::newest::Sampled;
use super::terms::Terms;
use crate::base::ids::{Key, PeerId};
use crate::base::timestamp::Timestamp;
use crate::base::wall_clock::ClockReport;
use crate::docs::Kind;
use crate::docs::author::{self, Author};
use crate::docs::lifecycle::{Lifecycle, Ttl};
use crate::docs::row::{Revision, Version};
use crate::event::{Priority, StorageFault};
use crate::policies::access::Permissions;
use crate::storage::disk_history::DiskHistory;
use crate::sync::unsent::{Obstacle, UnsentWrites};
use bytes::{BufMut, Bytes, BytesMut};
use clock::{put_clock_report, take_clock_report};
pub(crate) use permissions::fingerprint;
use permissions::{put_permissions, put_probe, put_terms, take_outcome, take_permissions, take_probe, take_terms};
use receipts::{put_history, put_hub_report, take_commit, take_fault, take_history, take_hub_report, take_obstacle};
use std::time::Duration;
pub(crate) use transactions::MAX_EDITS;
pub use transactions::{EditId, Transaction};
use transactions::{put_edits, take_edits};
use wire::*;

/// Longest frame in bytes. A longer one is rejected before it is read.
pub const MAX_FRAME_BYTES: usize = 4 << 20;

/// The first protocol version with [`Frame::AckRequest`], [`Frame::Ack`] and [`Frame::Collected`].
pub const VERSION_2: u16 = 2;

/// The first protocol version with access policies: [`Frame::Permissions`] and all frames after it.
pub const VERSION_3: u16 = 3;

/// The first protocol version with [capabilities](crate::capability).
pub const VERSION_4: u16 = 4;

/// A message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Frame {
    /// Digest of all rows. If it differs, the receiver answers with its [`Frame::Children`] of the root, or
    /// with [`Frame::Keys`] if it has few rows.
    Root(Digest),
    /// Short digests of all children of these buckets. For each child that differs, the receiver answers with the
    /// digests of its children, or with [`Frame::Keys`] if few rows are left. Short digests suffice, because the root
    /// is compared in full.
    Children(Vec<(Bucket, [u64; FAN_OUT])>),
    /// All rows in a bucket between two keys, in tree order. The receiver sends rows that are missing from the list,
    /// and requests those that differ or are new to it.
    Keys {
        /// The bucket.
        bucket: Bucket,
        /// The list starts behind this key; none: with the first.
        after: Option<Key>,
        /// The list ends with this key; none: with the last.
        upto: Option<Key>,
        /// Keys with the prefixes of their versions, in tree order.
        rows: Vec<(Key, VersionPrefix)>,
    },
    /// Requests documents, and says what the sender has of them. The receiver requests what it lacks itself.
    Want(Vec<(Key, Option<Revision>)>),
    /// Documents, with the versions of the sender's rows. A receiver that has the same version ignores the document;
    /// any other merges it.
    Docs(Vec<(Key, Version, Payload)>),
    /// Versions of changed documents. The receiver requests those that do not reach it otherwise.
    Announce(Vec<(Key, Version)>),
    /// How the receiver is to push changes from now on.
    SetPushMode(PushMode),
    /// Asks for acknowledgements: whether the receiver has stored these states, each under a number of the sender. The
    /// receiver acknowledges those that it has and requests the others. Since version 2.
    AckRequest(Vec<(Key, u64, Revision)>),
    /// Acknowledges that the states requested under these numbers are stored. Since version 2.
    Ack(Vec<(Key, u64)>),
    /// Tombstones that the sender has collected. The receiver collects them too unless its clock is far behind;
    /// otherwise the two would find the difference again and again. Since version 2.
    Collected(Vec<(Key, Version)>),
    /// The receiver's permissions at the sender. Both then compare only what they share. A node that never got this
    /// frame may do everything. Since version 3, like all frames below except [`Frame::Clock`].
    Permissions(Permissions),
    /// Digest of the shared rows; takes the place of [`Frame::Root`] if not everything is shared. The number is the
    /// fingerprint of the [`Frame::Permissions`] that the sender got from the receiver. The receiver answers with the
    /// fingerprint of those that it got from the sender ([`Frame::KnownPermissions`]), repeats its `Permissions` if the
    /// sender's are outdated, and otherwise answers as to a root.
    PartialRoot(u64, Digest),
    /// Fingerprint of the [`Frame::Permissions`] that the sender got from the receiver, which repeats them if they are
    /// outdated.
    KnownPermissions(u64),
    /// Short digests of buckets: of the rows that flow to the receiver only, or of all rows if everything is shared.
    /// The receiver answers for each.
    Probe(Vec<(Bucket, u64)>),
    /// Answers [`Frame::Probe`] for each bucket and digest.
    ProbeResult(Vec<(Bucket, u64, ProbeOutcome)>),
    /// The sender shuts down soon and accepts no more documents. Its copies may soon be gone.
    Leave,
    /// The sender does not write [document format](crate::docs::format) 2, so a new node must not begin by itself.
    FormatHeldBack,
    /// The sender's time, in milliseconds since the Unix epoch. Every node sends it after connecting, before all
    /// documents that are not urgent. A node whose clock was never set repeats it, and a receiver whose time is later
    /// answers with its own. Older releases skip it.
    Clock(u64),
    /// Replaces [`Frame::Clock`] for a peer with the capability `ClockReport`. It is also sent when a clock jumps.
    ClockReport(ClockReport),
    /// A part of a [`Frame::Docs`] that is too large to be sent at once. Needs the capability `Pieces`, like the next.
    Piece(Piece),
    /// How many bytes of these pieces the sender has. The receiver continues there.
    PiecesReceived(PiecesId, usize),
    /// Sent after connecting, and when it changes. Needs the capability `FirstSync`.
    FirstSync {
        /// How far the first sync of the sender is.
        stage: Stage,
        /// Whether the receiver has what the sender had, when they connected, of collections that flow to it only.
        /// With the capability `Receipts`, that includes all deletes.
        has_sent_one_way: bool,
        /// Whether the receiver is to answer with the same.
        asks: bool,
    },
    /// The sender's sync is off: it drops what it receives, until its next [`Frame::FirstSync`]. Needs that capability.
    Paused,
    /// Takes the place of [`Frame::Permissions`] if the sender holds a part, or permits single partitions. Needs the
    /// capability `Terms`, like the next.
    Terms(Terms),
    /// As [`Frame::Probe`], of all rows that the receiver can confirm: those that flow to it and, with the capability
    /// `Receipts`, those that the sender may only read there.
    ProbeAll(Vec<(Bucket, u64)>),
    /// Asks for a [`Frame::Receipt`] under this number. Needs the capability `Receipts`, like all frames below.
    ReceiptRequest(u64),
    /// Confirms the documents that have arrived since the last request.
    Receipt {
        /// The number of the request.
        number: u64,
        /// The sum of their versions.
        sum: u64,
        /// Those that are not stored in the version that was sent.
        differing: Vec<Key>,
    },
    /// Answers [`Frame::AckRequest`] for states that the sender lacks and will not store, with the reason.
    Refusal(Vec<(Key, u64, Obstacle)>),
    /// The disk of the sender fails or is full, or works again. A full one is sent only deletes and settings.
    Disk(Option<StorageFault>),
    /// As [`Frame::ProbeAll`], of deletes. An empty list asks the receiver to begin its own probes.
    ProbeDeletes(Vec<(Bucket, u64)>),
    /// Answers [`Frame::ProbeDeletes`] and [`Frame::Deletes`].
    DeletesResult(Vec<(Bucket, u64, ProbeOutcome)>),
    /// Collected tombstones. A receiver that has stored all of them answers [`ProbeOutcome::Same`] for each bucket.
    Deletes {
        /// The buckets that they are from, each with a number that the answer repeats.
        buckets: Vec<(Bucket, u64)>,
        /// The tombstones.
        tombstones: Vec<(Key, Payload)>,
    },
    /// Sent within a site: what has not reached the hub.
    HubReport(HubReport),
    /// As [`Frame::Collected`], of tombstones that were collected early to free a disk. The receiver always follows.
    CollectedEarly(Vec<(Key, Version)>),
    /// A sample of the sender's [newest](super::newest) rows. The second such frame of a connection answers the
    /// receiver's sample, and has at most one row. The receiver then sends what it has written since the two parted.
    Newest(Vec<Sampled>),
    /// The commits on the sender's disk. It begins each stream. Needs the capability `Commits`, like the next.
    DiskHistory(DiskHistory),
    /// The number of the sender's last commit. The following frames on this stream describe no later one.
    Commit(u64),
    /// The atomic writes that the next documents on this stream belong to. Needs the capability `Transactions`, like the
    /// frames below.
    Transactions(Vec<Transaction>),
    /// Asks about edits of transactions that the sender has not found in its rows.
    EditsWanted(Vec<(Key, Vec<EditId>)>),
    /// Answers for those that the sender has, each with its present revision of the document.
    EditsFound(Vec<(Key, Option<Revision>, Vec<EditId>)>),
    /// The sender has removed these rows, which the hub of both nodes does not let their site write or read.
    Discarded(Vec<(Key, Version)>),
}

/// What a node of a site knows about the writes that have not reached the hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HubReport {
    /// A digest of the rows and deletes that the sender shares with the receiver, and of the collections that it sends.
    pub root: Digest,
    /// None if the hub has all of these rows. Earlier releases count those as stored that were written before this wall
    /// time, so this release sends zero.
    pub stored_before: Option<Duration>,
    /// The number of nodes between the sender and the hub. None: it knows of no connection.
    pub hops: Option<u8>,
    /// The writes of the site, as the node with the connection counts them.
    pub unsent: UnsentWrites,
    /// Needs the capability `Commits`.
    pub missing: Option<MissingRows>,
}

/// The shared rows for which the sender of a [`HubReport`] has no receipt of the hub.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingRows {
    /// How many there are.
    pub count: usize,
    /// The numbers of the hub's losses that the sender knows of, ascending.
    pub losses: Vec<u64>,
    /// The first four bytes of the SHA-256 of each key, ascending. None if the receiver does not need them.
    pub hashes: Option<Vec<u32>>,
}

/// How far a node is with its first sync, as its neighbours need to know it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// It may lack documents of the mesh.
    New,
    /// It is connected to all peers that it knows, and has had their documents. They are all new too.
    HasMetAll,
    /// It has had everything that the mesh had.
    Done,
}

/// Names a frame that travels in pieces: the start of its SHA-256.
pub type PiecesId = [u8; 12];

/// A part of an encoded frame.
#[derive(Clone, PartialEq, Eq)]
pub struct Piece {
    /// Each priority has one frame in pieces at a time.
    pub priority: Priority,
    /// The frame.
    pub id: PiecesId,
    /// Its length, at most [`MAX_FRAME_BYTES`].
    pub total: usize,
    /// Where the piece begins.
    pub offset: usize,
    /// The piece, which ends within the frame.
    pub bytes: Bytes,
}

impl std::fmt::Debug for Piece {
    /// Prints sizes, never content.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} bytes at {} of {}", self.bytes.len(), self.offset, self.total)
    }
}

/// Content of a document.
#[derive(Clone, PartialEq, Eq)]
pub enum Payload {
    /// Changes, dependencies first; possibly only some of those that the receiver lacks.
    Changes {
        /// Its history, last edit and last delete.
        lifecycle: Lifecycle,
        /// Encoded Automerge changes.
        changes: Vec<Bytes>,
    },
    /// The whole value.
    Value {
        /// Timestamp of the write.
        timestamp: Timestamp,
        /// The node that wrote.
        writer: PeerId,
        /// Time to live after the write.
        ttl: Option<Ttl>,
        /// Canonical JSON; none if deleted.
        text: Option<Bytes>,
    },
}

impl Payload {
    /// Whether readers see a document in this state.
    pub(crate) fn is_live(&self) -> bool {
        match self {
            Self::Changes { lifecycle, .. } => lifecycle.is_live(),
            Self::Value { text, .. } => text.is_some(),
        }
    }

    /// The node that wrote all of this, if that shows. It does not for a delete.
    pub(crate) fn author(&self) -> Option<Author> {
        match self {
            _ if !self.is_live() => None,
            Self::Value { writer, .. } => writer.0.first_chunk().copied(),
            Self::Changes { changes, .. } => {
                let mut authors = changes.iter().map(|change| author::of_change(change));
                authors.next()?.filter(|first| authors.all(|author| author == Some(*first)))
            }
        }
    }

    /// How concurrent writes of the document merge.
    pub const fn kind(&self) -> Kind {
        match self {
            Self::Changes { .. } => Kind::Full,
            Self::Value { .. } => Kind::Latest,
        }
    }
}

impl std::fmt::Debug for Payload {
    /// Prints sizes, never content.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match self {
            Self::Changes { lifecycle, changes } => {
                f.debug_struct("Changes").field("lifecycle", lifecycle).field("changes", &changes.len()).finish()
            }
            Self::Value { timestamp, writer, ttl: _, text } => f
                .debug_struct("Value")
                .field("timestamp", timestamp)
                .field("writer", writer)
                .field("bytes", &text.as_ref().map(Bytes::len))
                .finish(),
        }
    }
}

/// Bytes that are not a frame.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The frame ends before its fields.
    #[error("frame is cut short")]
    Short,
    /// The frame continues after its fields.
    #[error("frame has {0} bytes too many")]
    Trailing(usize),
    /// The frame is of a kind that this release does not know. It can be ignored.
    #[error("frame is of the unknown kind {0}")]
    Unknown(u8),
    /// A field has a value that is never sent.
    #[error("frame has an invalid {0}")]
    Field(&'static str),
}

/// How a node tells a neighbour about changes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum PushMode {
    /// Eager push: content at once.
    Eager,
    /// Lazy push: key and version a little later, content on request.
    Lazy,
}

/// Rows of the answering node in a bucket, compared with those of the asking one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProbeOutcome {
    /// It has the same rows.
    Same,
    /// It has other rows.
    Differs,
    /// It has none, so there is no use in asking about the children.
    Empty,
}

impl ProbeOutcome {
    /// The answer of a node that has `count` entries with the digest `ours`.
    pub(crate) const fn of(ours: u64, count: usize, theirs: u64) -> Self {
        match count {
            _ if ours == theirs => Self::Same,
            0 => Self::Empty,
            _ => Self::Differs,
        }
    }
}

const CHILDREN: u8 = 1;
const KEYS: u8 = 2;
const WANT: u8 = 3;
const DOCS: u8 = 4;
const ANNOUNCE: u8 = 5;
const PUSH: u8 = 6;
const ROOT: u8 = 7;
const COMPRESSED: u8 = 8;
const ACK_REQUEST: u8 = 9;
const ACK: u8 = 10;
const COLLECTED: u8 = 11;
const PERMISSIONS: u8 = 12;
const PARTIAL_ROOT: u8 = 13;
const KNOWN_PERMISSIONS: u8 = 14;
const PROBE: u8 = 15;
const PROBE_RESULT: u8 = 16;
const LEAVE: u8 = 17;
const CLOCK: u8 = 18;
const PIECE: u8 = 19;
const PIECES_RECEIVED: u8 = 20;
const FIRST_SYNC: u8 = 21;
const PAUSED: u8 = 22;
const TERMS: u8 = 23;
const PROBE_ALL: u8 = 24;
const RECEIPT_REQUEST: u8 = 25;
const RECEIPT: u8 = 26;
const REFUSAL: u8 = 27;
const DISK: u8 = 28;
const PROBE_DELETES: u8 = 29;
const DELETES_RESULT: u8 = 30;
const DELETES: u8 = 31;
const HUB_REPORT: u8 = 32;
const COLLECTED_EARLY: u8 = 33;
const NEWEST: u8 = 34;
const CLOCK_REPORT: u8 = 35;
const DISK_HISTORY: u8 = 36;
const COMMIT: u8 = 37;
const HUB_REPORT_WITH_ROWS: u8 = 38;
const TRANSACTIONS: u8 = 39;
const EDITS_WANTED: u8 = 40;
const EDITS_FOUND: u8 = 41;
const DISCARDED: u8 = 42;
const FORMAT_HELD_BACK: u8 = 43;

/// Frames with fewer bytes of documents are not compressed: one small document hardly shrinks.
const MIN_COMPRESSED: usize = 4 << 10;

impl Frame {
    /// Encodes the frame.
    pub fn encode(&self) -> Bytes {
        let plain = self.plain();
        let is_large = matches!(self, Self::Docs(_)) && plain.len() >= MIN_COMPRESSED;
        is_large.then(|| compression::compress(COMPRESSED, &plain)).flatten().unwrap_or(plain)
    }

    /// Encodes the frame without compression.
    pub(crate) fn plain(&self) -> Bytes {
        let mut out = BytesMut::new();
        match self {
            Self::Root(digest) => {
                out.put_u8(ROOT);
                out.put_u128(*digest);
            }
            Self::Children(nodes) => {
                out.put_u8(CHILDREN);
                put_list(&mut out, nodes, |out, (bucket, digests)| {
                    put_bucket(out, *bucket);
                    digests.iter().for_each(|digest| out.put_u64(*digest));
                });
            }
            Self::Keys { bucket, after, upto, rows } => {
                out.put_u8(KEYS);
                put_bucket(&mut out, *bucket);
                put_option(&mut out, after.as_ref(), put_key);
                put_option(&mut out, upto.as_ref(), put_key);
                put_list(&mut out, rows, |out, (key, version_prefix)| {
                    put_key(out, key);
                    out.put_u64(*version_prefix);
                });
            }
            Self::Want(keys) => {
                out.put_u8(WANT);
                put_list(&mut out, keys, |out, (key, revision)| {
                    put_key(out, key);
                    put_option(out, revision.as_ref(), put_revision);
                });
            }
            Self::Docs(docs) => {
                out.put_u8(DOCS);
                put_list(&mut out, docs, |out, (key, version, payload)| {
                    put_key(out, key);
                    out.put_slice(version);
                    put_payload(out, payload);
                });
            }
            Self::Announce(rows) => {
                out.put_u8(ANNOUNCE);
                put_list(&mut out, rows, put_version);
            }
            Self::AckRequest(requests) => {
                out.put_u8(ACK_REQUEST);
                put_list(&mut out, requests, |out, (key, number, revision)| {
                    put_numbered(out, key, *number);
                    put_revision(out, revision);
                });
            }
            Self::Ack(acks) => {
                out.put_u8(ACK);
                put_list(&mut out, acks, |out, (key, number)| put_numbered(out, key, *number));
            }
            Self::Collected(rows) | Self::CollectedEarly(rows) => {
                out.put_u8(if matches!(self, Self::Collected(_)) { COLLECTED } else { COLLECTED_EARLY });
                put_list(&mut out, rows, put_version);
            }
            Self::Discarded(rows) => {
                out.put_u8(DISCARDED);
                put_list(&mut out, rows, put_version);
            }
            Self::Newest(sample) => {
                out.put_u8(NEWEST);
                put_list(&mut out, sample, |out, (hash, written)| {
                    out.put_u32(*hash);
                    out.put_u64(written.0);
                });
            }
            Self::SetPushMode(push) => out.extend([PUSH, u8::from(*push == PushMode::Eager)]),
            Self::Permissions(permissions) => {
                out.put_u8(PERMISSIONS);
                put_permissions(&mut out, permissions);
            }
            Self::PartialRoot(known, digest) => {
                out.put_u8(PARTIAL_ROOT);
                out.put_u64(*known);
                out.put_u128(*digest);
            }
            Self::KnownPermissions(known) => {
                out.put_u8(KNOWN_PERMISSIONS);
                out.put_u64(*known);
            }
            Self::Terms(terms) => {
                out.put_u8(TERMS);
                put_terms(&mut out, terms);
            }
            Self::Probe(buckets) => put_probes(&mut out, PROBE, buckets),
            Self::ProbeAll(buckets) => put_probes(&mut out, PROBE_ALL, buckets),
            Self::ProbeDeletes(buckets) => put_probes(&mut out, PROBE_DELETES, buckets),
            Self::ProbeResult(buckets) | Self::DeletesResult(buckets) => {
                out.put_u8(if matches!(self, Self::ProbeResult(_)) { PROBE_RESULT } else { DELETES_RESULT });
                put_list(&mut out, buckets, |out, (bucket, digest, outcome)| {
                    put_probe(out, *bucket, *digest);
                    out.put_u8(*outcome as u8);
                });
            }
            Self::Deletes { buckets, tombstones } => {
                put_probes(&mut out, DELETES, buckets);
                put_list(&mut out, tombstones, |out, (key, payload)| {
                    put_key(out, key);
                    put_payload(out, payload);
                });
            }
            Self::ReceiptRequest(number) => {
                out.put_u8(RECEIPT_REQUEST);
                out.put_u64(*number);
            }
            Self::Receipt { number, sum, differing } => {
                out.put_u8(RECEIPT);
                out.put_u64(*number);
                out.put_u64(*sum);
                put_list(&mut out, differing, put_key);
            }
            Self::Refusal(refusals) => {
                out.put_u8(REFUSAL);
                put_list(&mut out, refusals, |out, (key, number, obstacle)| {
                    put_numbered(out, key, *number);
                    out.put_u8(*obstacle as u8);
                });
            }
            Self::Disk(fault) => out.extend([DISK, fault.map_or(0, |fault| 1 + fault as u8)]),
            Self::HubReport(report) => {
                out.put_u8(if report.missing.is_some() { HUB_REPORT_WITH_ROWS } else { HUB_REPORT });
                put_hub_report(&mut out, report);
            }
            Self::DiskHistory(history) => {
                out.put_u8(DISK_HISTORY);
                put_history(&mut out, history);
            }
            Self::Commit(number) => {
                out.put_u8(COMMIT);
                wire::put_number(&mut out, *number);
            }
            Self::Transactions(transactions) => {
                out.put_u8(TRANSACTIONS);
                put_list(&mut out, transactions, |out, transaction| transaction.encode(out));
            }
            Self::EditsWanted(wanted) => {
                out.put_u8(EDITS_WANTED);
                put_list(&mut out, wanted, |out, (key, edits)| {
                    put_key(out, key);
                    put_edits(out, edits);
                });
            }
            Self::EditsFound(found) => {
                out.put_u8(EDITS_FOUND);
                put_list(&mut out, found, |out, (key, revision, edits)| {
                    put_key(out, key);
                    put_option(out, revision.as_ref(), put_revision);
                    put_edits(out, edits);
                });
            }
            Self::Leave => out.put_u8(LEAVE),
            Self::FormatHeldBack => out.put_u8(FORMAT_HELD_BACK),
            Self::Paused => out.put_u8(PAUSED),
            Self::ClockReport(report) => {
                out.put_u8(CLOCK_REPORT);
                put_clock_report(&mut out, report);
            }
            Self::Clock(millis) => {
                out.put_u8(CLOCK);
                out.put_u64(*millis);
            }
            Self::Piece(piece) => {
                out.put_u8(PIECE);
                put_piece(&mut out, piece);
            }
            Self::PiecesReceived(id, bytes) => {
                out.put_u8(PIECES_RECEIVED);
                out.put_slice(id);
                out.put_u32(*bytes as u32);
            }
            Self::FirstSync { stage, has_sent_one_way, asks } => {
                out.extend([FIRST_SYNC, *stage as u8, u8::from(*has_sent_one_way), u8::from(*asks)]);
            }
        }
        out.freeze()
    }

    /// Whether these bytes are [`Frame::Docs`], a piece of it or [`Frame::Deletes`], provided that they are a frame.
    pub fn has_documents(frame: &[u8]) -> bool {
        matches!(frame.first(), Some(&(DOCS | COMPRESSED | PIECE | DELETES)))
    }

    /// Whether these bytes are [`Frame::DiskHistory`] or [`Frame::Commit`]. Another frame always follows at once, and must
    /// not reach the engine without it.
    pub fn names_commit(frame: &[u8]) -> bool {
        matches!(frame.first(), Some(&(DISK_HISTORY | COMMIT)))
    }

    /// Decodes one whole frame.
    ///
    /// # Errors
    /// [`FrameError`] for anything that [`Frame::encode`] does not produce.
    pub fn decode(mut frame: Bytes) -> Result<Self, FrameError> {
        if frame.first() != Some(&COMPRESSED) {
            return Self::decode_plain(frame);
        }
        take_u8(&mut frame)?;
        let plain = compression::decompress(&mut frame)?;
        // Nothing else is ever compressed. Any other frame that expands a thousandfold would take long to handle.
        if plain.first() != Some(&DOCS) {
            return Err(FrameError::Field("packing"));
        }
        if frame.is_empty() { Self::decode_plain(plain) } else { Err(FrameError::Trailing(frame.len())) }
    }

    fn decode_plain(mut frame: Bytes) -> Result<Self, FrameError> {
        let input = &mut frame;
        let decoded = match take_u8(input)? {
            ROOT => Self::Root(take_u128(input)?),
            CHILDREN => Self::Children(take_list(input, 3 + 8 * FAN_OUT, take_children)?),
            KEYS => Self::Keys {
                bucket: take_bucket(input)?,
                after: take_option(input, take_key)?,
                upto: take_option(input, take_key)?,
                rows: take_list(input, 12, |input| Ok((take_key(input)?, take_u64(input)?)))?,
            },
            WANT => {
                Self::Want(take_list(input, 5, |input| Ok((take_key(input)?, take_option(input, take_revision)?)))?)
            }
            DOCS => Self::Docs(take_list(input, 20, |input| {
                Ok((take_key(input)?, take_array(input)?, take_payload(input)?))
            })?),
            ANNOUNCE => Self::Announce(take_list(input, 20, take_version)?),
            ACK_REQUEST => Self::AckRequest(take_list(input, 33, |input| {
                Ok((take_key(input)?, take_u64(input)?, take_revision(input)?))
            })?),
            ACK => Self::Ack(take_list(input, 12, |input| Ok((take_key(input)?, take_u64(input)?)))?),
            COLLECTED => Self::Collected(take_list(input, 20, take_version)?),
            DISCARDED => Self::Discarded(take_list(input, 20, take_version)?),
            COLLECTED_EARLY => Self::CollectedEarly(take_list(input, 20, take_version)?),
            NEWEST => Self::Newest(take_list(input, 12, |input| {
                Ok((u32::from_be_bytes(take_array(input)?), Timestamp(take_u64(input)?)))
            })?),
            PUSH => Self::SetPushMode(match take_u8(input)? {
                0 => PushMode::Lazy,
                1 => PushMode::Eager,
                _ => return Err(FrameError::Field("push")),
            }),
            PERMISSIONS => Self::Permissions(take_permissions(input)?),
            PARTIAL_ROOT => Self::PartialRoot(take_u64(input)?, take_u128(input)?),
            KNOWN_PERMISSIONS => Self::KnownPermissions(take_u64(input)?),
            PROBE => Self::Probe(take_list(input, 11, take_probe)?),
            TERMS => Self::Terms(take_terms(input)?),
            PROBE_ALL => Self::ProbeAll(take_list(input, 11, take_probe)?),
            PROBE_RESULT => Self::ProbeResult(take_results(input)?),
            PROBE_DELETES => Self::ProbeDeletes(take_list(input, 11, take_probe)?),
            DELETES_RESULT => Self::DeletesResult(take_results(input)?),
            DELETES => Self::Deletes {
                buckets: take_list(input, 11, take_probe)?,
                tombstones: take_list(input, 20, |input| Ok((take_key(input)?, take_payload(input)?)))?,
            },
            RECEIPT_REQUEST => Self::ReceiptRequest(take_u64(input)?),
            RECEIPT => Self::Receipt {
                number: take_u64(input)?,
                sum: take_u64(input)?,
                differing: take_list(input, 4, take_key)?,
            },
            REFUSAL => Self::Refusal(take_list(input, 13, |input| {
                Ok((take_key(input)?, take_u64(input)?, take_obstacle(input)?))
            })?),
            DISK => Self::Disk(take_fault(input)?),
            tag @ (HUB_REPORT | HUB_REPORT_WITH_ROWS) => {
                Self::HubReport(take_hub_report(input, tag == HUB_REPORT_WITH_ROWS)?)
            }
            DISK_HISTORY => Self::DiskHistory(take_history(input)?),
            COMMIT => Self::Commit(take_commit(input)?),
            TRANSACTIONS => Self::Transactions(take_list(input, 9, Transaction::decode)?),
            EDITS_WANTED => Self::EditsWanted(take_list(input, 9, |input| Ok((take_key(input)?, take_edits(input)?)))?),
            EDITS_FOUND => Self::EditsFound(take_list(input, 10, |input| {
                Ok((take_key(input)?, take_option(input, take_revision)?, take_edits(input)?))
            })?),
            LEAVE => Self::Leave,
            FORMAT_HELD_BACK => Self::FormatHeldBack,
            PAUSED => Self::Paused,
            CLOCK => Self::Clock(take_u64(input)?),
            CLOCK_REPORT => Self::ClockReport(take_clock_report(input)?),
            PIECE => Self::Piece(take_piece(input)?),
            PIECES_RECEIVED => Self::PiecesReceived(take_array(input)?, take_u32(input)?),
            FIRST_SYNC => match take_array(input)? {
                [stage @ 0..=2, has_sent @ 0..=1, asks @ 0..=1] => Self::FirstSync {
                    stage: [Stage::New, Stage::HasMetAll, Stage::Done][usize::from(stage)],
                    has_sent_one_way: has_sent == 1,
                    asks: asks == 1,
                },
                _ => return Err(FrameError::Field("first sync")),
            },
            tag => return Err(FrameError::Unknown(tag)),
        };
        if input.is_empty() { Ok(decoded) } else { Err(FrameError::Trailing(input.len())) }
    }
}

fn put_probes(out: &mut BytesMut, tag: u8, buckets: &[(Bucket, u64)]) {
    out.put_u8(tag);
    put_list(out, buckets, |out, (bucket, digest)| put_probe(out, *bucket, *digest));
}

fn take_results(input: &mut Bytes) -> Result<Vec<(Bucket, u64, ProbeOutcome)>, FrameError> {
    take_list(input, 12, |input| {
        let (bucket, digest) = take_probe(input)?;
        Ok((bucket, digest, take_outcome(input)?))
    })
}

#[cfg(test)]
mod tests;
