//! The replica: this node's copy of all documents, as rows in the store and their keys in the ledger.
//!
//! Local edits come in through `write`, documents of peers through `merge`. Both end in `save`, which keeps index,
//! cache and pending writes consistent with each other.
//!
//! Concurrent writes merge field by field in a `full` document, and the last one wins in a `latest` one: see
//! [`Kind`](crate::docs::Kind). A deleted document leaves a tombstone, which is replicated until it is
//! garbage-collected. The store keeps it as a *collected* tombstone, to answer nodes that still have the document.

pub mod ages;
pub(crate) mod batch;
mod budget;
mod cache;
mod contains;
mod counts;
mod deadlines;
mod defaults;
mod expiry;
mod history;
mod kept_ttl;
mod keys;
mod load;
mod loaded;
mod merge;
mod quarantine;
mod redate;
mod repairs;
mod save;
mod savepoint;
mod settings;
mod tombstones;
mod write;

use crate::base::ids::{Key, POLICY_COLLECTION, PeerId};
use crate::base::memory::{MemoryBudget, OverBudget};
use crate::base::timestamp::{Clock, Now, Timestamp};
use crate::base::wall_clock::{ClockReport, WallClock};
use crate::docs::compaction::CompactionLimits;
use crate::docs::format::FormatChoice;
use crate::docs::full::{Encoding, FullError};
use crate::docs::generation::Generation;
use crate::docs::row::{RowError, Version};
use crate::docs::rules::Rules;
use crate::docs::{Kinds, author};
use crate::policies::collection::PriorityClass;
use crate::replica::batch::PendingRows;
use crate::storage::ledger::Ledger;
use crate::storage::rows::ReadError;
use crate::sync::digest::{Deletes, Index};
use crate::sync::frame::MAX_FRAME_BYTES;
use crate::sync::send_queue::Since;
use budget::MemoryAccount;
use cache::Cache;
pub(crate) use contains::{Containment, rank};
use counts::RowCounts;
use expiry::Expiry;
pub(crate) use quarantine::Arrival;
use quarantine::Quarantine;
use redate::Redating;
use repairs::Repairs;
pub(crate) use savepoint::Savepoint;
use std::collections::BTreeSet;
use std::time::Duration;

/// Largest change or value, so that each fits into a frame with its key.
pub(crate) const MAX_CONTENT: usize = MAX_FRAME_BYTES - (256 << 10);

/// Most memory for histories of older generations, in estimated bytes. An evicted one is requested again as a whole.
const OLDER_CACHE: usize = 64 << 20;

/// Why a document could not be read or changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ReplicaError {
    /// The store failed.
    #[error("{0}")]
    Read(#[from] ReadError),
    /// The stored row is damaged.
    #[error("{0}")]
    Row(#[from] RowError),
    /// The precondition does not hold.
    #[error("the precondition does not hold")]
    Conflict {
        /// Version of the live document, if there is one.
        version: Option<Version>,
    },
    /// A default for a document that is gone.
    #[error("the document was deleted")]
    Deleted,
    /// A write keeps the time to live of a document that has expired.
    #[error("the document has expired")]
    Expired,
    /// The policy of the collection forbids deletes.
    #[error("the collection {0} does not allow deletes")]
    Immutable(String),
    /// A patch for an encrypted document.
    #[error("the document is encrypted")]
    Encrypted,
    /// The history of the document is damaged. It is repaired before the next use.
    #[error("the document's history is damaged and is being repaired")]
    History,
    /// The document, or changes from a peer, are invalid.
    #[error("{0}")]
    Document(#[from] FullError),
    /// A timestamp is, or would be, above the highest valid one.
    #[error("the document's timestamp leaves no room for later writes")]
    TimestampOverflow,
    /// The patched document would be larger than its writer allows.
    #[error("the document would have {size} bytes, over the limit of {limit}")]
    OverLimit {
        /// Bytes of JSON.
        size: usize,
        /// The limit.
        limit: usize,
    },
    /// The memory budget does not allow the work.
    #[error("the document {0}")]
    Memory(#[from] OverBudget),
    /// A document of a peer has format 2, which this node does not take.
    #[error("the document has format 2")]
    Format,
    /// The change would not fit into a frame.
    #[error("the change needs {size} bytes, more than fit into a frame")]
    TooLarge {
        /// Bytes needed.
        size: usize,
    },
}

/// The result of a write or a merge: `None` if it changed nothing. Otherwise where the changes that neighbours lack
/// begin: at the start of the history, or after certain heads.
pub(crate) type Changed = Option<Since>;

/// The result of merging a document from a peer.
#[derive(Debug, Default)]
pub(crate) struct Merged {
    /// Which changes the other neighbours lack.
    pub(crate) changed: Changed,
    /// Whether the payload builds on changes that are missing here. The sender must be asked for them.
    pub(crate) gaps: bool,
    /// Whether the sender's state is older than ours.
    pub(crate) sender_behind: bool,
    /// Which changes the sender lacks, if the merge needed a correction.
    pub(crate) corrected: Changed,
}

impl Merged {
    /// Whether the payload had nothing new, and its sender lacks nothing.
    pub(crate) const fn is_nothing_new(&self) -> bool {
        self.changed.is_none() && !self.gaps && !self.sender_behind
    }
}

/// The settings of a [`Replica`].
pub(crate) struct Settings {
    /// This node.
    pub(crate) me: PeerId,
    /// Automerge actor, fresh for each process.
    pub(crate) actor: [u8; 16],
    /// Memory for loaded documents.
    pub(crate) cache_bytes: usize,
    pub(crate) memory: MemoryBudget,
    /// How long tombstones are replicated if no policy sets a time.
    pub(crate) tombstone_ttl: Duration,
    /// The time of this node.
    pub(crate) clock: WallClock,
    /// When histories are compacted.
    pub(crate) compaction: CompactionLimits,
    /// How new documents merge.
    pub(crate) kinds: Kinds,
    pub(crate) format: FormatChoice,
}

/// All documents of one node.
#[derive(Debug)]
pub(crate) struct Replica {
    me: PeerId,
    actor: [u8; 16],
    clock: WallClock,
    timestamps: Clock,
    uptime: Duration,
    redating: Redating,
    expiry: Expiry,
    compaction: CompactionLimits,
    kinds: Kinds,
    pub(crate) format: FormatChoice,
    /// Whether documents may go over to format 2 now.
    pub(crate) begins_format_2: bool,
    /// Off only in the simulator, where a node then stands for a release without corrections and merge rules.
    pub(crate) corrects_merges: bool,
    /// The replicated rows: all but collected tombstones.
    pub(crate) index: Index,
    pub(crate) deletes: Deletes,
    ledger: Ledger,
    counts: RowCounts,
    /// Rows of a failed commit that could not be read since.
    unreadable: BTreeSet<Key>,
    pub(crate) memory: MemoryAccount,
    pub(crate) quarantine: Quarantine,
    cache: Cache,
    /// Histories of older generations, as far as neighbours have sent them.
    older: Cache<(Key, Generation)>,
    repairs: Repairs,
    /// Collections whose policy may have changed since [`Replica::take_priorities`].
    changed_policies: BTreeSet<String>,
    compactions: u64,
    timestamps_ahead: u64,
}

impl Replica {
    pub(crate) fn new(settings: Settings, ledger: Ledger) -> Self {
        let Settings { me, actor, cache_bytes, memory, tombstone_ttl, clock, compaction, kinds, format } = settings;
        Self {
            me,
            actor: author::actor(me, actor),
            clock,
            timestamps: Clock::default(),
            uptime: Duration::ZERO,
            redating: Redating::default(),
            expiry: Expiry::new(tombstone_ttl, ledger.clone()),
            compaction,
            kinds,
            format,
            begins_format_2: format == FormatChoice::On,
            corrects_merges: true,
            index: Index::new(ledger.clone(), memory.index_cache()),
            deletes: Deletes::new(ledger.clone(), memory.deletes_cache()),
            quarantine: Quarantine::new(ledger.clone()),
            ledger,
            counts: RowCounts::default(),
            unreadable: BTreeSet::new(),
            cache: Cache::new(cache_bytes),
            memory: MemoryAccount::new(memory),
            older: Cache::new(OLDER_CACHE.min(memory.cache())),
            repairs: Repairs::default(),
            changed_policies: BTreeSet::new(),
            compactions: 0,
            timestamps_ahead: 0,
        }
    }

    /// See [`WallClock::on_peer_met`].
    pub(crate) fn on_peer_met(&mut self) {
        self.clock.on_peer_met(None);
    }

    /// The priorities of the collections whose policies have changed. One that cannot be read is reported later.
    pub(crate) fn take_priorities(&mut self, batch: &PendingRows<'_>) -> Vec<(String, Option<PriorityClass>)> {
        let mut priorities = Vec::new();
        self.changed_policies.retain(|collection| {
            let policy = self.expiry.policy(collection, &self.index, batch);
            policy.map(|policy| priorities.push((collection.clone(), policy.priority))).is_err()
        });
        priorities
    }

    /// Sets the time for everything until the next call.
    pub(crate) fn set_time(&mut self, now: Now) {
        self.uptime = now.uptime;
        self.clock.read(now);
        self.expiry.follow(&self.clock);
    }

    /// See [`WallClock::compare`].
    pub(crate) fn compare_clock(&mut self, theirs: &ClockReport, is_ephemeral: bool) {
        self.clock.compare(theirs, is_ephemeral);
        self.expiry.follow(&self.clock);
    }

    /// See [`WallClock::on_alone`].
    pub(crate) fn on_alone(&mut self) {
        self.clock.on_alone();
    }

    pub(crate) const fn clock(&self) -> &WallClock {
        &self.clock
    }

    /// Documents whose damaged history was replaced by their text, since start.
    pub(crate) const fn repairs(&self) -> u64 {
        self.repairs.count()
    }

    /// Histories that were compacted here, since start.
    pub(crate) const fn compactions(&self) -> u64 {
        self.compactions
    }

    /// Documents from peers with timestamps too far ahead of the local clock, since start.
    pub(crate) const fn timestamps_ahead(&self) -> u64 {
        self.timestamps_ahead
    }

    /// Estimated memory of loaded documents.
    pub(crate) fn cached_bytes(&self) -> usize {
        self.cache.bytes() + self.older.bytes()
    }

    /// Ends a batch for the memory account.
    pub(crate) fn count_memory(&mut self) {
        let keys = self.index.len() + self.deletes.len();
        self.memory.end_batch(keys, self.counts.resident_files(), self.quarantine.len());
    }

    /// How often a document was cached when it was needed, and how often its history had to be read.
    pub(crate) const fn hits_and_misses(&self) -> (u64, u64) {
        self.cache.hits_and_misses()
    }

    /// Drops everything cached of `key`, because it differs from the store.
    fn uncache(&mut self, key: &Key) {
        self.cache.take(key);
        self.older.forget(key);
        if is_policy(key) {
            self.expiry.forget_policy(key.doc_id());
            self.changed_policies.insert(key.doc_id().to_owned());
        }
    }

    /// The merge rules of the collection of `key`.
    fn rules(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<Rules, ReplicaError> {
        Ok(self.correction_rules(key, batch)?.unwrap_or_default())
    }

    /// The same; none if this node makes no corrections.
    fn correction_rules(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<Option<Rules>, ReplicaError> {
        let (_, rules) = self.expiry.policy_and_rules(key.collection(), &self.index, batch)?;
        Ok(self.corrects_merges.then_some(rules))
    }

    /// How to write the document `key`.
    fn encoding(&mut self, key: &Key, batch: &PendingRows<'_>) -> Result<Encoding<'static>, ReplicaError> {
        Ok(Encoding { rules: self.rules(key, batch)?, may_use_format_2: self.begins_format_2, ..Encoding::default() })
    }

    /// The timestamp for a write on top of `floor`. Neighbours would reject one that is too high, so it is an error
    /// here.
    fn next_timestamp(&mut self, floor: Option<Timestamp>) -> Result<Timestamp, ReplicaError> {
        let stamp = self.timestamps.tick(self.clock.time(), floor);
        if stamp > Timestamp::MAX { Err(ReplicaError::TimestampOverflow) } else { Ok(stamp) }
    }
}

/// Checks that `content` fits into a frame.
const fn check_size(content: &[u8]) -> Result<(), ReplicaError> {
    if content.len() > MAX_CONTENT { Err(ReplicaError::TooLarge { size: content.len() }) } else { Ok(()) }
}

fn is_policy(key: &Key) -> bool {
    key.collection() == POLICY_COLLECTION
}
