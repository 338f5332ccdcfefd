//! Inputs and outputs of the mesh engine, [`crate::MeshEngine`]. Its driver is that of a real node, or the simulator.

use crate::base::ids::{Collection, ConnId, Key, PeerId, RequestId};
use crate::base::memory::{OverBudget, REMEDY};
use crate::connection::capability::Capabilities;
use crate::connection::link::Link;
use crate::docs::full::Conflict;
use crate::docs::lifecycle::Ttl;
use crate::docs::row::Version;
use crate::docs::rules::RuleError;
use crate::docs::update::Update;
use crate::docs::{Document, Encrypted};
use crate::policies::access::{AccessPolicy, Border, Origin, Rights};
use crate::storage::quarantine::Cause;
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

pub use crate::storage::ledger::LedgerChanges;
pub use crate::storage::write::{History, Write};

/// Where a dial candidate comes from. A peer is dialled while at least one source names it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Source {
    /// A `--peer` flag.
    Flag,
    /// `ConnectPeer`.
    Api,
    /// The operator's membership stream, or the mesh's ConfigMap.
    Membership,
    /// The peer's mDNS announcement on the local network.
    Mdns,
    /// An address under the mesh's DNS name, at which the peer answered with its id.
    Dns,
    /// The document with the peer's addresses, which the peer has signed.
    Gossip,
}

impl Source {
    /// Whether the peer was discovered and not configured: any host on the network may have made it up.
    pub const fn is_discovered(self) -> bool {
        match self {
            Self::Flag | Self::Api | Self::Membership => false,
            Self::Mdns | Self::Dns | Self::Gossip => true,
        }
    }
}

/// `host:port`, or the URL of a relay. The transport resolves it.
pub type Address = String;

/// Peers to dial, with their addresses.
pub type PeerAddresses = BTreeMap<PeerId, Vec<Address>>;

/// The inputs that replace the candidates `before` of `source` by those `after`.
pub fn candidate_changes(source: Source, before: &PeerAddresses, after: &PeerAddresses) -> Vec<Input> {
    let removed = before.keys().filter(|peer| !after.contains_key(*peer));
    let added = after.iter().filter(|(peer, addresses)| before.get(*peer) != Some(*addresses));
    removed
        .map(|peer| Input::RemoveCandidate { source, peer: *peer })
        .chain(added.map(|(peer, addresses)| Input::AddCandidate { source, peer: *peer, addresses: addresses.clone() }))
        .collect()
}

/// A change that an application makes to a document.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Edit {
    /// Creates or replaces it.
    Put(Document),
    /// Applies a merge patch (RFC 7396) to it, or to an empty document. `limit`: largest result in bytes of JSON.
    #[expect(missing_docs, reason = "the variant's line names its fields")]
    Merge { patch: Document, limit: usize },
    /// Like `Merge`, with increments and appends.
    #[expect(missing_docs, reason = "the variant's line names its fields")]
    Update { update: Update, limit: usize },
    /// Stores ciphertext in its place. Such documents are not merged: the last write wins.
    Encrypt(Encrypted),
    /// Deletes it. No effect if there is none.
    Delete,
}

/// Precondition of a write, checked atomically with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub enum Condition {
    /// None.
    #[default]
    Always,
    /// There is no live document.
    Absent,
    /// There is no live document. Before the first sync the node cannot know that, and writes a default if it has no
    /// row.
    AbsentOrDefault,
    /// There is no row, not even of a deleted document. The write is a default: it loses, whole, against anything that
    /// was written or deleted elsewhere.
    AsDefault,
    /// There is a live document.
    Exists,
    /// The row has this version: it was not written since the caller read it.
    Version(Version),
}

/// Options of a write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct WriteOptions {
    /// The precondition.
    pub condition: Condition,
    /// Time after this write at which the document expires unless it is written again; none: never.
    pub ttl: Option<Ttl>,
    /// Whether an expiry that an earlier write has set stays. `ttl` is then for a document without one.
    pub keeps_ttl: bool,
    /// Whether a patch writes the fields that it names even if their values stay, so that it beats earlier writes. In a
    /// last-writer-wins collection, this also holds for a put.
    pub asserts: bool,
}

/// One edit of an atomic write.
#[expect(missing_docs, reason = "the types say it")]
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DocumentEdit {
    pub key: Key,
    pub edit: Edit,
    pub options: WriteOptions,
}

/// Which of the unconfirmed documents an application asks for.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct UnsentQuery {
    /// Which writes are meant.
    pub which: UnsentKind,
    /// None: those of all collections.
    pub collection: Option<Collection>,
    /// The end of the previous page.
    pub after: Option<Key>,
    /// Most keys to look at.
    pub most: usize,
}

/// The writes of an [`UnsentQuery`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum UnsentKind {
    /// Those that no peer has confirmed.
    Unconfirmed,
    /// Those of the site that its hub has not confirmed.
    NotAtHub,
    /// Those that the site or the pod may not write.
    Refused,
}

/// The answer to an [`UnsentQuery`].
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct UnsentPage {
    /// Ascending.
    pub keys: Vec<Key>,
    /// Where the next page begins. None: this is the last one.
    pub last: Option<Key>,
    /// Whether a sweep has yet to find some of the documents.
    pub is_incomplete: bool,
}

impl From<Condition> for WriteOptions {
    fn from(condition: Condition) -> Self {
        Self { condition, ..Self::default() }
    }
}

/// Write concern: which neighbours must have stored a document before its writer continues.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct WriteConcern {
    /// The number of neighbours.
    pub peers: usize,
    /// Neighbours that must be among them. Shared, because all documents of one call have the same concern.
    pub required: Arc<BTreeSet<PeerId>>,
    /// Whether only neighbours count whose disks outlast their pods.
    pub volumes_only: bool,
}

/// Where the content of a file on this node has another copy.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize)]
pub enum FileCopy {
    /// The content is not here, or nobody waits for a copy of it.
    NotNeeded,
    /// No neighbour has reported one.
    Missing,
    /// The neighbour on this connection has reported one.
    At(ConnId),
}

/// What is known about the copies of files.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct FileReport {
    /// How many files that the node holds have each kind of copy. None until it has read its catalog.
    pub counts: Option<BTreeMap<FileCopy, usize>>,
    /// The files that it holds no longer and whose copy has changed since the last report, by their descriptions.
    pub leftovers: Vec<(Key, FileCopy)>,
    /// Files that were put here, and whose content the neighbours that keep files have refused since the last report.
    pub refused: Vec<Key>,
    /// Whether a neighbour fetches every file.
    pub has_keeper: bool,
    /// During a drain: how many contents may have lost their descriptions to damage. No peer can be asked about them.
    pub undescribed: usize,
}

/// An event or request from outside.
#[expect(missing_docs, reason = "the variant's line names its fields")]
#[derive(Debug)]
pub enum Input {
    /// The time of [`crate::MeshEngine::deadline`] has come.
    Tick,
    /// An application writes. Answered with [`Reply::Written`].
    Write { request: RequestId, key: Key, edit: Edit, options: WriteOptions },
    /// An application makes all of these edits in one commit, or none. Answered with [`Reply::WrittenAll`].
    WriteAll { request: RequestId, edits: Vec<DocumentEdit> },
    /// An application asks which documents lack receipts. Answered with [`Reply::Unsent`].
    ListUnsent { request: RequestId, query: UnsentQuery },
    /// Removes these rows from the site, if they have these versions and the hub refuses them. Answered with
    /// [`Reply::Discarded`].
    Discard { request: RequestId, rows: Vec<(Key, Version)> },
    /// An application waits until its write concern is met for the present state of `key`, or for a later one. Answered
    /// with [`Reply::Stored`], at the latest after `limit`.
    AwaitConcern { request: RequestId, key: Key, concern: WriteConcern, limit: Duration },
    /// An application asks which writes of a document lost. Answered with [`Reply::Conflicts`].
    ReadConflicts { request: RequestId, key: Key },
    /// These documents may have expired, or their tombstones may be due for collection.
    Expire { keys: Vec<Key> },
    /// The disk runs short: collects these tombstones before their time, which frees their histories.
    CollectEarly { keys: Vec<Key> },
    /// Whether the disk budget is used up. The node then stores only deletes and settings of its peers, and they pause.
    DiskFull(bool),
    /// `source` names `peer` as a dial candidate. The addresses replace its earlier ones.
    AddCandidate { source: Source, peer: PeerId, addresses: Vec<Address> },
    /// Discovery says whether `peer` holds only a part. Reported before its `AddCandidate`.
    PeerIsPartial { peer: PeerId, is_partial: bool },
    /// News about the copies of files. See [`Config::has_content`](crate::Config::has_content).
    Files(FileReport),
    /// `source` no longer names `peer`. A live connection stays.
    RemoveCandidate { source: Source, peer: PeerId },
    /// `ConnectPeer`: adds a candidate and lifts a ban. Answered when it is connected, or when the next dial fails.
    Connect { request: RequestId, peer: PeerId, addresses: Vec<Address> },
    /// `DisconnectPeer`: closes the connection and bans the peer until the next `Connect`. Answered with
    /// [`Reply::Done`].
    Disconnect { request: RequestId, peer: PeerId },
    /// Whether the operator expects further peers, which may have documents. Meanwhile this node begins no new mesh.
    ExpectPeers(bool),
    /// The operator revoked these peers: they are disconnected, and rejected until reinstated.
    Revoke { peers: BTreeSet<PeerId> },
    /// These peers are no longer rejected. Their earlier dial candidates do not come back; bans stay.
    Reinstate { peers: BTreeSet<PeerId> },
    /// The dial requested by [`NetworkAction::Dial`] failed, or its authentication did.
    DialFailed { peer: PeerId, failure: DialFailure },
    /// A dial has paid for a handshake on a thin link, in vain. Reported before its `DialFailed`.
    HandshakeWasted { peer: PeerId },
    /// A connection is up and `peer` is authenticated. `version`: the protocol version on this connection.
    /// `capabilities`: those of the peer, with the [allowance](crate::allowance) of both nodes.
    /// `link`: as the handshake measured it.
    Connected {
        conn: ConnId,
        peer: PeerId,
        direction: Direction,
        version: u16,
        capabilities: Capabilities,
        link: Link,
        origin: Origin,
    },
    /// The round trip or the rate of a connection has changed.
    LinkMeasured { conn: ConnId, peer: PeerId, link: Link },
    /// The addresses of this machine have changed. Peers that were unreachable may be reachable now.
    NetworkChanged,
    /// A connection is gone. Reported once for each `Connected`. `is_lost`: the network failed; otherwise one of the
    /// nodes closed it.
    Disconnected { conn: ConnId, peer: PeerId, is_lost: bool },
    /// A whole frame arrived, of at most [`crate::sync::frame::MAX_FRAME_BYTES`] bytes.
    Frame { conn: ConnId, peer: PeerId, frame: Bytes },
    /// `bytes` that [`NetworkAction::Send`] queued at this priority have left for the network.
    Sent {
        conn: ConnId,
        peer: PeerId,
        /// The priority.
        priority: Priority,
        bytes: usize,
    },
    /// A caller starts or stops waiting until peers have everything. Meanwhile peers are asked to acknowledge all
    /// documents ([`PeerView::unacknowledged`](crate::PeerView::unacknowledged)).
    AwaitPeers {
        /// Whether the caller starts or stops waiting.
        begins: bool,
    },
    /// The process shuts down soon. The node accepts no more documents from peers, so that its send queue can drain.
    Shutdown,
    /// The access policy changed.
    AccessPolicy(AccessPolicy),
    /// The mesh has become a hub or a site, or exchanges other collections. [`Border::pod`] stays as it is.
    Border(Border),
    /// The rights of this node's pod have changed. None: it is not restricted.
    PodRights(Option<Arc<Rights>>),
    /// `StartSync` or `StopSync`.
    Sync { request: RequestId, active: bool },
}

/// Why a dial failed. The text is for people.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DialFailure {
    /// No answer, or not in time. A later dial may succeed.
    #[error("{0}")]
    Unreachable(String),
    /// One side rejects the other's proof. Only another key, certificate or release helps.
    #[error("{0}")]
    Refused(String),
}

/// Kind of a storage failure.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StorageFault {
    /// The disk is full. Freeing space helps.
    DiskFull,
    /// Any other failure.
    Failed,
    /// The catalog of files takes all the memory that it may.
    MemoryFull,
    /// Only in a report to a site: it is over its [budget](crate::site_budget).
    OverBudget,
    /// Only in a report: space runs short, so the node takes all but deferred documents.
    NoDeferred,
}

impl StorageFault {
    /// Whether a node in this state still takes deletes and settings.
    pub(crate) const fn is_full(self) -> bool {
        matches!(self, Self::DiskFull | Self::MemoryFull | Self::OverBudget)
    }
}

/// Priority of a frame. Each priority has a stream of its own on a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Priority {
    /// In order with all others of this priority.
    Normal,
    /// Bypasses the normal stream and shares the link equally with it: for documents that must not wait behind a flood.
    Urgent,
}

impl Priority {
    /// All priorities, in the order of their numbers.
    pub const ALL: [Self; 2] = [Self::Normal, Self::Urgent];
}

/// Which side opened a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    /// This node.
    Out,
    /// The peer.
    In,
}

/// The rows of a batch in the order in which the change feed reports them: by their [`Write::place`], then by key.
pub fn in_feed_order<K, W: std::borrow::Borrow<Write>>(writes: impl IntoIterator<Item = (K, W)>) -> Vec<(K, W)> {
    let mut writes = Vec::from_iter(writes);
    writes.sort_by_key(|(_, write)| write.borrow().place);
    writes
}

/// Work for the driver, which may collect the outputs of many inputs first (group commit). It persists `writes`, then
/// performs `actions`, then returns `answers`: in that order, in one place.
#[derive(Debug, Default)]
pub struct Outputs {
    /// Rows by key: one atomic batch, durable before anything else here happens.
    pub writes: BTreeMap<Key, Write>,
    /// Part of the same batch. It may have these without a row, but no row without these.
    pub ledger: std::sync::Arc<LedgerChanges>,
    /// Actions on the network: frames to send, peers to dial, connections to close.
    pub actions: Vec<NetworkAction>,
    /// Answers to callers. If `writes` cannot be committed, [`crate::MeshEngine::abort`] turns some into errors.
    pub answers: Vec<(RequestId, Result<Reply, RequestError>)>,
}

/// An action on the network.
#[expect(missing_docs, reason = "the variant's line names its fields")]
#[derive(Debug)]
pub enum NetworkAction {
    /// Sends a frame, in order with the others of this priority. Report `Sent`.
    Send {
        conn: ConnId,
        peer: PeerId,
        /// The priority.
        priority: Priority,
        frame: Bytes,
    },
    /// Dials and authenticates. Report exactly one `Connected` or `DialFailed`.
    Dial {
        peer: PeerId,
        addresses: Vec<Address>,
        /// How long to wait for an answer.
        timeout: Duration,
        /// Whether to ask again during that time. A peer that has long been silent is asked once.
        repeats: bool,
        /// Whether the peer was configured. One that was only discovered may be made up, so its silence is not worth a
        /// warning.
        is_configured: bool,
    },
    /// Closes a connection with a reason that the other side may log. Report `Disconnected`.
    Close { conn: ConnId, peer: PeerId, reason: CloseReason },
}

/// Why this node closes a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum CloseReason {
    /// Another connection between the same two nodes is kept.
    Duplicate,
    /// `DisconnectPeer`.
    Requested,
    /// The operator revoked the peer.
    Revoked,
    /// The peer sent an undecodable frame.
    Malformed,
    /// This node holds a part, and the peer runs a release that cannot know which.
    EarlierRelease,
    /// This node has lost documents. Only a new connection voids its receipts, also those that are under way, and compares
    /// the documents that flow one way again.
    RowsLost,
}

/// The answer to a successful request.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reply {
    /// Done.
    Done,
    /// The write is durable. Contains the version of the row, if there is one.
    Written(Option<Version>),
    /// The same for each edit of an atomic write.
    WrittenAll(Vec<Option<Version>>),
    /// Documents that lack receipts.
    Unsent(UnsentPage),
    /// So many rows were discarded.
    Discarded(usize),
    /// How many neighbours have stored the document, and whether that meets the write concern.
    #[expect(missing_docs, reason = "the variant's line names its fields")]
    Stored { peers: usize, enough: bool },
    /// The writes of a document that lost against concurrent ones.
    Conflicts(Vec<Conflict>),
}

/// Why a request failed.
#[expect(missing_docs, reason = "the variant's line names its fields")]
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum RequestError {
    /// `ConnectPeer` has no addresses, and none are known.
    #[error("endpoint {0} has no known addresses: give at least one in `addresses`")]
    NoAddress(PeerId),
    /// The peer could not be reached.
    #[error("connect to {peer}: {reason}")]
    Unreachable { peer: PeerId, reason: String },
    /// One side rejected the other's proof.
    #[error("connect to {peer}: {reason}")]
    Refused { peer: PeerId, reason: String },
    /// The policy of the collection forbids deletes.
    #[error("collection {0} is IMMUTABLE: its documents can be changed but not deleted")]
    Immutable(String),
    /// The document is outside the part that this node holds, so it cannot say whether there is one.
    #[error("this node does not hold `{}`: add that to --hold, or ask a node that holds it", .0.escape_debug())]
    NotHeld(String),
    /// A peer has a version of the document that this node has not taken.
    #[error(
        "document `{}` is quarantined on this node, because its latest version {cause}: ask a node that has it, or {}. \
         The node then gets it from a peer",
        name(key),
        cause.remedy()
    )]
    Quarantined { key: Key, cause: Cause },
    /// Damage has cost the document, and no peer has sent it since. `import` recognises the text.
    #[error(
        "document `{}` was lost to damage on this node: connect a peer that has it, put it again without a condition, or \
         accept the loss with `peat-node reset quarantine`",
        name(.0)
    )]
    Lost(Key),
    /// The hub would never accept the write.
    #[error(transparent)]
    NotPermitted(crate::policies::access::NotPermitted),
    /// The peer is this node.
    #[error("endpoint_id is this node's own")]
    OwnEndpoint,
    /// The operator revoked the peer.
    #[error("endpoint {0} is revoked")]
    Revoked(PeerId),
    /// API calls have named as many peers as a node remembers.
    #[error(
        "ConnectPeer and DisconnectPeer have named {limit} peers since this node started, and it remembers no \
         more: use one of those peers, or restart the node"
    )]
    TooManyPeers { limit: usize },
    /// The precondition of a write does not hold. Contains the version of the live document, if there is one.
    #[error("precondition failed: {}", current(version))]
    Conflict { version: Option<Version> },
    /// A default for a document that is gone.
    #[error("precondition failed: the document was deleted or has expired, and a default does not bring it back")]
    Deleted,
    /// A write that keeps the time to live of a document which has expired, and that sets no other.
    #[error("the document has expired, so keep_ttl has no time to keep: set ttl_secs too, or write without keep_ttl")]
    Expired,
    /// The store could not be read or written. The text contains no secrets.
    #[error("store: {reason}")]
    Storage { fault: StorageFault, reason: String },
    /// The document cannot be stored in this shape. The text names the field.
    #[error("{0}")]
    Shape(String),
    /// A write that the merge rules or the present value of a field do not allow.
    #[error("{0}")]
    Rule(RuleError),
    /// A quota that the driver enforces. The text names it and says what to do.
    #[error("{0}")]
    Quota(String),
    /// The catalog of files takes all the memory that it may.
    #[error(
        "the memory is full: images and attachments take their share of the limit of {} MiB, so no new one is \
         accepted. Delete some, use --hold, or {REMEDY}",
        limit >> 20
    )]
    MemoryFull { limit: usize },
    /// The work on this document would take too much memory.
    #[error(
        "the document {0}. With document format 1, {remedy}. Otherwise split it, or {REMEDY}. If only its stored version \
         is that large, delete it before you write it again",
        remedy = crate::docs::format::REMEDY
    )]
    Oversized(OverBudget),
    /// A patch for a document that is encrypted.
    #[error("the document is encrypted and this node does not have its key: it can be replaced, but not merged into")]
    Encrypted,
    /// The patched document would exceed the limit.
    #[error("merge_json makes a document of {size} bytes, over the limit of {limit}{}", limit_advice(*limit))]
    OverLimit { size: usize, limit: usize },
    /// The encoded change would exceed the limit.
    #[error(
        "the document needs {size} bytes as one change, over the limit of {limit} between nodes: write its fields in \
         several merges, or split it"
    )]
    TooLarge { size: usize, limit: usize },
    /// The documents of an atomic write are too large together.
    #[error("the documents of an atomic write may have {} MiB together: split the write", limit >> 20)]
    AtomicTooLarge { limit: usize },
    /// This edit of an atomic write has failed, so none was made.
    #[error("edit {index}: {cause}")]
    InEdit { index: usize, cause: Box<Self> },
}

/// Whether an answer depends on the commit of its batch. If that fails, the caller gets an error instead.
pub(crate) const fn depends_on_commit(answer: &Result<Reply, RequestError>) -> bool {
    match answer {
        Ok(Reply::Done | Reply::Stored { .. } | Reply::Unsent(_)) => false,
        Ok(Reply::Written(_) | Reply::WrittenAll(_) | Reply::Conflicts(_) | Reply::Discarded(_)) => true,
        // An earlier write of the same batch may be the reason for any other error.
        Err(error) => !matches!(
            error,
            RequestError::NoAddress(_)
                | RequestError::Unreachable { .. }
                | RequestError::Refused { .. }
                | RequestError::OwnEndpoint
                | RequestError::Revoked(_)
                | RequestError::TooManyPeers { .. }
        ),
    }
}

/// The largest document of which a node may be configured to accept writes, in bytes of JSON. Encrypted, or as a change
/// with the path of each field, it must still fit into a frame between nodes.
pub const MAX_DOCUMENT_BYTES: usize = 2 << 20;

/// What to do about a document over `limit`, as the end of an error.
pub const fn limit_advice(limit: usize) -> &'static str {
    if limit < MAX_DOCUMENT_BYTES { " (--max-document-bytes)" } else { ", the highest possible: split the document" }
}

impl RequestError {
    /// [`Self::NotHeld`], with the entry that would hold `key`.
    pub fn not_held(key: &Key) -> Self {
        Self::partition_not_held(key.collection(), key.partition())
    }

    /// The same for a partition. Advises the whole collection if no entry can name the partition.
    pub fn partition_not_held(collection: &str, partition: &str) -> Self {
        let entry = format!("{collection}:{partition}");
        Self::NotHeld(if peat_names::hold::entries([&*entry]).is_ok() { entry } else { collection.to_owned() })
    }
}

fn name(key: &Key) -> String {
    format!("{}/{}", key.collection(), key.doc_id().escape_debug())
}

fn current(version: &Option<Version>) -> String {
    match version {
        Some(version) => {
            let digits: String = version.iter().map(|byte| format!("{byte:02x}")).collect();
            format!("the document exists, and its version is {digits}")
        }
        None => "the document does not exist".to_owned(),
    }
}
