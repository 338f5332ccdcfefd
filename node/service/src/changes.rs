//! The change feed: first the stored documents as a snapshot, then every change.
//!
//! A feed reads from the store, so a slow subscriber needs only its position and one page of rows. The store keeps one
//! log entry (sequence number to key) for each document. A subscriber that keeps up gets every version, from
//! [`RecentChanges`]; one that is behind gets the last version of each document, from the log.

mod page;
mod read_view;
mod recent;
mod subscribers;

pub use page::FeedPage;
pub use read_view::ReadView;
pub use recent::RecentChanges;
pub use subscribers::Subscribers;

use crate::call_memory::{CallMemory, Purpose, Reservation, Shortage};
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use peat_node_core::access::Visibility;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_core::docs::row::{RowView, Version};
use peat_node_core::hold::Hold;
use peat_node_core::ids::is_reserved;
use peat_node_core::ids::{Collection, Key};
use peat_store::encryption::documents::DocumentCipher;
use peat_store::{Moment as _, PAGE_BYTES, Position, Present, Row, Seq, Store, StoreError, StoreId};
use recent::Circumstances;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, LazyLock};
use std::time::{SystemTime, UNIX_EPOCH};
use subscribers::Cursor;
use tokio::sync::{Semaphore, watch};

/// Log entries of one page: few enough to hold for a slow subscriber, enough to be worth a switch of threads.
const LOG_PAGE: usize = 256;

/// Most changes during a snapshot that a feed remembers so as not to repeat them: about 1 MB. With more, which takes a
/// slow subscriber and a busy node, the others are sent twice with equal versions.
const MAX_SENT_EARLY: usize = 65_536;

/// Why a feed ended.
#[derive(Debug, thiserror::Error)]
pub enum FeedError {
    /// The store could not be read.
    #[error(transparent)]
    Store(#[from] StoreError),
    /// Documents have disappeared or reappeared, which the log does not show.
    #[error("documents were quarantined or discarded, or the pod or the site has other rights now")]
    ResyncRequired,
    /// A page takes more than the memory of all calls.
    #[error(transparent)]
    Memory(#[from] Shortage),
    /// The driver has ended.
    #[error("the node is shutting down")]
    Stopped,
}

/// The collections of a feed.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CollectionFilter {
    /// All except those of the node itself.
    All,
    /// These, each with the position of its first row.
    Collections(BTreeMap<String, Position>),
}

impl CollectionFilter {
    /// Selects the ids with a prefix in these collections. Without collections it selects all documents.
    pub fn new(collections: impl IntoIterator<Item = Collection>, id_prefix: &str) -> Self {
        let first_row = |name: Collection| (name.as_str().to_owned(), Position::with_prefix(&name, id_prefix));
        let selected: BTreeMap<_, _> = collections.into_iter().map(first_row).collect();
        if selected.is_empty() { Self::All } else { Self::Collections(selected) }
    }

    pub(crate) fn matches(&self, key: &Key) -> bool {
        match self {
            Self::All => !is_reserved(key.collection()),
            Self::Collections(selected) => selected.get(key.collection()).is_some_and(|range| range.contains(key)),
        }
    }

    fn shows_same(&self, one: &Visibility, other: &Visibility) -> bool {
        match self {
            _ if one.fingerprint() == other.fingerprint() => true,
            Self::All => false,
            Self::Collections(selected) => selected.keys().all(|collection| one.agrees_on(other, collection)),
        }
    }

    /// The ranges of its documents, in the order of keys.
    pub fn positions(&self) -> Vec<Position> {
        match self {
            Self::All => vec![Position::first()],
            Self::Collections(selected) => selected.values().cloned().collect(),
        }
    }
}

/// Where a feed begins.
#[derive(Debug)]
pub enum Start {
    /// With a snapshot of all its documents.
    Snapshot,
    /// With a snapshot of only these documents, and then with the changes after this number.
    Only(Vec<Key>, Seq),
    /// The same for these ranges, whose snapshot also has the deleted documents.
    WithDeletes(Vec<Position>, Seq),
    /// With the changes after this number.
    After(Seq),
}

impl From<Option<Seq>> for Start {
    fn from(after: Option<Seq>) -> Self {
        after.map_or(Self::Snapshot, Self::After)
    }
}

/// One version of one document.
#[derive(Debug, Clone)]
pub struct Change {
    /// Sequence number from which the feed can be resumed. None in the snapshot, which is in the order of keys.
    pub resume: Option<Seq>,
    /// The document.
    pub key: Key,
    /// Its version.
    pub version: Version,
    /// When it was last written or deleted, by the clock of the node that did it.
    pub written: SystemTime,
    /// Orders the writes of a node that have the same millisecond in `written`.
    pub counter: u16,
    /// When it expires, if its writer has set a time to live.
    pub expires: Option<SystemTime>,
    /// Canonical JSON, or ciphertext if the document is encrypted with another key; `None` when it is deleted.
    pub json: Option<String>,
    /// Whether it is deleted because its lifetime has ended.
    pub is_expired: bool,
    /// Whether applications on this node made the change. Only known of recent changes.
    pub is_local: Option<bool>,
    /// Whether it belongs to an atomic write that has arrived only in part. It is reported again when that is complete.
    pub is_incomplete: bool,
}

/// An event of the feed.
#[derive(Debug, Clone)]
pub enum FeedEvent {
    /// One version of one document.
    Change(Change),
    /// End of the snapshot: every document that was stored at the start and not deleted since has been sent, in that
    /// version or a later one. Not sent by feeds that resume from a sequence number.
    SnapshotComplete {
        /// Sequence number from which the feed can be resumed. Changes made during the snapshot are then sent again.
        resume: Seq,
    },
}

/// What feeds read from.
#[derive(Debug, Clone)]
pub struct FeedSource {
    /// The rows and their log.
    pub store: Arc<dyn Store>,
    /// The highest committed sequence number.
    pub committed: watch::Receiver<Seq>,
    /// The latest changes up to that number.
    pub recent: Arc<RecentChanges>,
    /// Which documents applications see.
    pub read_view: watch::Receiver<Arc<ReadView>>,
    /// All open feeds.
    pub subscribers: Arc<Subscribers>,
}

impl FeedSource {
    /// As [`crate::handle::NodeHandle::changes`], also with the documents that the node does not hold or hides.
    pub(crate) fn follow(
        self,
        start: Start,
        filter: CollectionFilter,
        cipher: DocumentCipher,
    ) -> impl Stream<Item = Result<FeedEvent, FeedError>> + Send + 'static {
        self.pages(start, filter, cipher, None, CallMemory::unlimited()).map_ok(stream::iter).try_flatten()
    }

    /// See [`crate::handle::NodeHandle::change_pages`]. `hold`: None to leave out nothing, and else what the node holds.
    pub(crate) fn pages(
        self,
        start: Start,
        filter: CollectionFilter,
        cipher: DocumentCipher,
        hold: Option<Arc<Hold>>,
        memory: CallMemory,
    ) -> impl Stream<Item = Result<FeedPage, FeedError>> + Send + 'static {
        let has_deletes = matches!(start, Start::WithDeletes(..));
        // `Feed::new` may fail. The first step returns its error, as the only item of the stream.
        let view = Arc::clone(&self.read_view.borrow());
        let feed = Feed::new(self, start, filter, memory, Arc::clone(&view));
        let hides = hold.is_some();
        let pages = stream::try_unfold(feed, move |feed| async move {
            let mut feed = feed?;
            let outdated = feed.outdated(hides);
            let (items, reservation) = tokio::select! {
                biased;
                () = outdated => return Err(FeedError::ResyncRequired),
                page = feed.next_page() => page?,
            };
            let incomplete = feed.source.incomplete(&items).await?;
            let read_up_to = matches!(feed.stage, Stage::Live).then(|| feed.cursor.get());
            Ok::<_, FeedError>(Some(((items, incomplete, reservation, read_up_to), Ok(feed))))
        });
        pages.map_ok(move |(mut items, incomplete, reservation, read_up_to)| {
            items.retain(|item| match item {
                Item::Stored(key, _) | Item::Changed(key, ..) => {
                    hold.as_ref().is_none_or(|hold| hold.has(key) && view.visibility.shows(key))
                }
                Item::Complete(_) => true,
            });
            FeedPage::new(items, incomplete, reservation, cipher.clone(), has_deletes, read_up_to)
        })
    }

    /// The documents of `items` that are incomplete now, except for recent changes.
    async fn incomplete(&self, items: &[Item]) -> Result<BTreeSet<Key>, StoreError> {
        let mut keys: BTreeSet<Key> = items.iter().filter_map(key_to_look_up).collect();
        if keys.is_empty() {
            return Ok(keys);
        }
        let store = Arc::clone(&self.store);
        blocking(move || {
            let store = Present(&*store);
            let is_any = store.is_incomplete(None);
            keys.retain(|key| is_any && store.is_incomplete(Some(key)));
            Ok(keys)
        })
        .await
    }
}

/// The key of an item whose completeness must be read from the store. A recent change needs no look-up.
fn key_to_look_up(item: &Item) -> Option<Key> {
    match item {
        Item::Stored(key, _) | Item::Changed(key, _, None) => Some(key.clone()),
        Item::Changed(_, _, Some(_)) | Item::Complete(_) => None,
    }
}

/// One subscriber's feed.
struct Feed {
    source: FeedSource,
    memory: CallMemory,
    filter: Arc<CollectionFilter>,
    /// The sequence number up to which the log is sent.
    cursor: Cursor,
    stage: Stage,
    /// The store replaces its id when documents disappear without a log entry.
    log_id: StoreId,
    /// What applications saw when the feed began.
    view: Arc<ReadView>,
    /// The highest sequence number that the snapshot has sent.
    newest_in_snapshot: Seq,
    /// Sequence numbers beyond `cursor` that the snapshot has sent, so that the log does not repeat them.
    sent_early: BTreeSet<Seq>,
}

enum Stage {
    /// Sends the stored documents of these parts, the last one first.
    Snapshot(Vec<Part>),
    /// Sends changes.
    Live,
}

/// Some documents of a snapshot.
#[derive(Clone)]
enum Part {
    Range(Position),
    Keys { keys: Arc<[Key]>, next: usize },
}

/// Rows of a snapshot, and the rest of their part.
type SnapshotPage = (Vec<(Key, Row)>, Option<Part>);

impl Part {
    /// Skips corrupt rows.
    fn page(self, store: &dyn Store) -> Result<SnapshotPage, StoreError> {
        let (keys, mut next) = match self {
            Self::Range(range) => return store.page(&range).map(|(rows, rest)| (rows, rest.map(Self::Range))),
            Self::Keys { keys, next } => (keys, next),
        };
        let mut rows = Vec::new();
        let mut bytes = 0;
        while bytes < PAGE_BYTES
            && let Some(key) = keys.get(next).cloned()
        {
            next += 1;
            let row = match store.read(&key) {
                Err(StoreError::Corrupt { .. }) => None,
                read => read?,
            };
            bytes += row.as_ref().map_or(0, |row| row.bytes.len());
            rows.extend(row.map(|row| (key, row)));
        }
        Ok((rows, (next < keys.len()).then_some(Self::Keys { keys, next })))
    }
}

/// An event before its row is decoded.
#[derive(Debug)]
enum Item {
    /// A row of the snapshot.
    Stored(Key, Row),
    /// The end of the snapshot.
    Complete(Seq),
    /// A row of the log. The circumstances of a recent one are known.
    Changed(Key, Row, Option<Circumstances>),
}

impl Feed {
    /// Fails while the store is opened again, since a gap in the log could not be noticed without its id.
    fn new(
        source: FeedSource,
        start: Start,
        filter: CollectionFilter,
        memory: CallMemory,
        view: Arc<ReadView>,
    ) -> Result<Self, StoreError> {
        let log_id = source.store.id()?;
        let (seq, stage) = match start {
            Start::After(seq) => (seq, Stage::Live),
            Start::Only(keys, seq) => (seq, Stage::Snapshot(vec![Part::Keys { keys: keys.into(), next: 0 }])),
            Start::WithDeletes(ranges, seq) => {
                (seq, Stage::Snapshot(ranges.into_iter().rev().map(Part::Range).collect()))
            }
            Start::Snapshot => {
                let parts = filter.positions().into_iter().rev().map(Part::Range);
                (*source.committed.borrow(), Stage::Snapshot(parts.collect()))
            }
        };
        let cursor = source.subscribers.add(seq);
        Ok(Self {
            source,
            memory,
            filter: Arc::new(filter),
            cursor,
            stage,
            log_id,
            view,
            newest_in_snapshot: 0,
            sent_early: BTreeSet::new(),
        })
    }

    /// Resolves when documents of the feed have gone or come without an entry in the log. `hides`: whether it leaves out
    /// the hidden ones.
    fn outdated(&self, hides: bool) -> impl Future<Output = ()> + use<> {
        let mut views = self.source.read_view.clone();
        let first = Arc::clone(&self.view);
        let filter = Arc::clone(&self.filter);
        async move {
            if views.wait_for(|view| has_unlogged_changes(&first, view, &filter, hides)).await.is_err() {
                // The driver has ended, which the feed reports after its last changes.
                std::future::pending().await
            }
        }
    }

    /// The next events, perhaps none. Waits for a change once everything is sent.
    async fn next_page(&mut self) -> Result<(Vec<Item>, Reservation), FeedError> {
        let mut reservation = self.memory.empty(Purpose::Documents);
        loop {
            match self.try_page(reservation).await {
                Err(FeedError::Memory(shortage)) => {
                    reservation = self.memory.reserve(Purpose::Documents, shortage.needed).await?
                }
                result => return result,
            }
        }
    }

    /// The feed stays where it is if the memory for the page is not free.
    async fn try_page(&mut self, reservation: Reservation) -> Result<(Vec<Item>, Reservation), FeedError> {
        let Stage::Snapshot(parts) = &mut self.stage else { return self.next_changes(reservation).await };
        let Some(part) = parts.last().cloned() else {
            self.stage = Stage::Live;
            return Ok((vec![Item::Complete(self.cursor.get())], reservation));
        };
        let store = Arc::clone(&self.source.store);
        let read = move || {
            let (rows, rest) = part.page(&*store)?;
            Ok(page::cover(reservation, &rows).map(|reservation| (rows, rest, reservation)))
        };
        let (mut rows, rest, reservation) = blocking(read).await??;
        parts.pop();
        parts.extend(rest);
        rows.retain(|(key, _)| self.filter.matches(key));
        self.newest_in_snapshot = rows.iter().map(|(_, row)| row.seq).fold(self.newest_in_snapshot, Seq::max);
        // Rows written since the start are sent too. Otherwise a document that is rewritten all the time would be
        // missing when the snapshot is reported complete.
        let start = self.cursor.get();
        let newer = rows.iter().filter(|(_, row)| row.seq > start && is_live(row)).map(|(_, row)| row.seq);
        let capacity = MAX_SENT_EARLY.saturating_sub(self.sent_early.len());
        self.sent_early.extend(newer.take(capacity));
        Ok((rows.into_iter().map(|(key, row)| Item::Stored(key, row)).collect(), reservation))
    }

    async fn next_changes(&mut self, reservation: Reservation) -> Result<(Vec<Item>, Reservation), FeedError> {
        let after = self.cursor.get();
        let until = *self.source.committed.wait_for(|seq| *seq > after).await.map_err(|_| FeedError::Stopped)?;
        // `recent` may have older versions than the snapshot has sent. The log has only the last versions.
        let is_past_snapshot = after >= self.newest_in_snapshot;
        let recent = if is_past_snapshot { self.source.recent.page(after, until, &self.filter) } else { None };
        let (reservation, LogPage { rows, end }) = match recent {
            Some(page) => (page::cover(reservation, &page.rows)?, page),
            None => {
                let store = Arc::clone(&self.source.store);
                let filter = Arc::clone(&self.filter);
                let read = move || {
                    let page = log_page(&*store, after, until, &filter)?;
                    Ok(page::cover(reservation, &page.rows).map(|reservation| (reservation, page)))
                };
                blocking(read).await??
            }
        };
        // Checked after the read, since rows quarantined during it are missing in it.
        if self.source.store.id().is_ok_and(|id| id != self.log_id) {
            return Err(FeedError::ResyncRequired);
        }
        let rows = rows.into_iter().filter(|(_, row)| !self.sent_early.contains(&row.seq));
        let item = |(key, row): (Key, Row)| {
            let circumstances = self.source.recent.circumstances(row.seq);
            Item::Changed(key, row, circumstances)
        };
        let page = rows.map(item).collect();
        self.sent_early = self.sent_early.split_off(&(end + 1));
        self.cursor.set(end);
        Ok((page, reservation))
    }
}

/// Whether documents may have gone or come between `first` and `view`. The log has no entry for a discard, nor for a
/// change of what is hidden.
fn has_unlogged_changes(first: &ReadView, view: &ReadView, filter: &CollectionFilter, hides: bool) -> bool {
    view.discards != first.discards || (hides && !filter.shows_same(&first.visibility, &view.visibility))
}

impl Item {
    /// None for a deleted document in the snapshot, unless that `has_deletes`.
    fn decode(self, cipher: &DocumentCipher, has_deletes: bool) -> Result<Option<FeedEvent>, StoreError> {
        Ok(match self {
            Self::Stored(key, row) => {
                let change = Change { resume: None, ..change(key, &row, cipher)? };
                (has_deletes || change.json.is_some()).then_some(FeedEvent::Change(change))
            }
            Self::Complete(resume) => Some(FeedEvent::SnapshotComplete { resume }),
            Self::Changed(key, row, circumstances) => {
                let is_local = circumstances.map(|it| it.is_local);
                let is_incomplete = circumstances.is_some_and(|it| it.is_incomplete);
                Some(FeedEvent::Change(Change { is_local, is_incomplete, ..change(key, &row, cipher)? }))
            }
        })
    }
}

/// False for an unreadable row, which is reported when it is decoded.
fn is_live(row: &Row) -> bool {
    RowView::parse(&row.bytes).is_ok_and(|view| view.is_live())
}

/// A part of the log.
struct LogPage {
    /// The changed rows of the selected collections, by sequence number.
    rows: Vec<(Key, Row)>,
    /// The sequence number up to which the log was read.
    end: Seq,
}

/// Reads the rows that changed after the number `after` and up to `until`: at most [`LOG_PAGE`] entries or about
/// [`PAGE_BYTES`].
fn log_page(store: &dyn Store, after: Seq, until: Seq, filter: &CollectionFilter) -> Result<LogPage, StoreError> {
    let entries = store.log(after, until, LOG_PAGE)?;
    let is_last = entries.len() < LOG_PAGE;
    let mut rows = Vec::new();
    let mut bytes = 0;
    let mut end = after;
    for (seq, key) in entries {
        if bytes >= PAGE_BYTES {
            return Ok(LogPage { rows, end });
        }
        end = seq;
        // A row with another number was written again since, and has a later entry.
        let row = if filter.matches(&key) { store.read(&key)?.filter(|row| row.seq == seq) } else { None };
        if let Some(row) = row {
            bytes += row.bytes.len();
            rows.push((key, row));
        }
    }
    Ok(LogPage { rows, end: if is_last { until } else { end } })
}

pub(crate) fn change(key: Key, row: &Row, cipher: &DocumentCipher) -> Result<Change, StoreError> {
    match RowView::parse(&row.bytes) {
        Ok(view) => {
            let written = UNIX_EPOCH + view.revision.written();
            let json = cipher.text(&key, &view);
            let json = json.map(Cow::into_owned);
            // The longest time never ends.
            let ttl = view.revision.ttl().filter(|ttl| view.is_live() && *ttl < Ttl::LONGEST);
            Ok(Change {
                resume: Some(row.seq),
                key,
                version: view.version,
                written,
                counter: view.revision.newest().counter(),
                expires: ttl.map(|ttl| written + ttl.duration()),
                json,
                is_expired: !view.is_live() && view.revision.newest().is_expiry(),
                is_local: None,
                is_incomplete: false,
            })
        }
        Err(source) => Err(StoreError::Corrupt { key, source: Box::new(source) }),
    }
}

/// Streams the rows from `position` to the end of its range, page by page.
pub(crate) fn rows(
    store: Arc<dyn Store>,
    position: Position,
) -> impl Stream<Item = Result<(Key, Row), StoreError>> + Send + 'static {
    stream::try_unfold(Some(position), move |position| {
        let store = Arc::clone(&store);
        async move {
            let Some(position) = position else { return Ok(None) };
            let (page, next) = blocking(move || store.page(&position)).await?;
            Ok::<_, StoreError>(Some((stream::iter(page).map(Ok), next)))
        }
    })
    .try_flatten()
}

/// Threads that read the store at a time. Each has a row in memory before it knows its size. Queries take up to half of
/// the CPUs, so there are some more.
static READERS: LazyLock<Semaphore> =
    LazyLock::new(|| Semaphore::new(std::thread::available_parallelism().map_or(1, |cpus| cpus.get().div_ceil(2)) + 5));

/// Runs `work` on the blocking pool, where it may wait for the disk.
pub async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    let run = |permit: tokio::sync::SemaphorePermit<'static>| async move {
        let work = move || {
            let _permit = permit;
            work()
        };
        tokio::task::spawn_blocking(work).await.map_err(|_| StoreError::Closed)?
    };
    if let Ok(permit) = READERS.try_acquire() {
        return run(permit).await;
    }
    // In a task, because the stream of a stalled client is not polled and would keep its permit.
    let mut task = tokio::task::JoinSet::new();
    task.spawn(async { run(READERS.acquire().await.map_err(|_| StoreError::Closed)?).await });
    task.join_next().await.and_then(Result::ok).ok_or(StoreError::Closed)?
}

#[cfg(test)]
mod tests;
