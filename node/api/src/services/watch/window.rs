//! The first documents of a list, kept up to date: a view with a limit.
//!
//! The window has the ranks of all matches before its `end`: those that the caller has, and some more, so that not every
//! removal needs a search. A change only marks its document. The window then reads it, and so never goes back in time.

use super::events::{snapshot_end, upsert};
use crate::services::cost;
use crate::services::documents::on_blocking_pool;
use crate::services::search::{Goal, Page, Search, Selection};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use futures::stream::{self, Stream, StreamExt as _, TryStreamExt as _};
use peat_node_core::docs::row::Version;
use peat_node_core::ids::Key;
use peat_node_query::Rank;
use peat_node_service::call_memory::{Purpose, Reservation, Shortage};
use peat_node_service::changes::{Change, CollectionFilter, FeedEvent, FeedPage, Start};
use peat_node_service::handle::{HandleError, Items};
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use peat_store::{PAGE_BYTES, Seq};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use tokio::task::JoinSet;

/// The largest limit of a window.
pub(super) const MAX_LIMIT: usize = 10_000;

/// Documents beyond the limit that the first search finds, and the most that a later one does.
const FIRST_SPARE: usize = 4;
const MAX_SPARE: usize = 512;

/// The entries of one document in the maps of a window, without its key and rank.
const ENTRY_BYTES: usize = 384;

/// Each event with the number from which a stream may resume. Those of the snapshot have none.
type Events = Vec<(WatchEvent, Option<Seq>)>;

pub(super) fn follow(
    selection: Selection,
    limit: usize,
) -> Result<impl Stream<Item = Result<(WatchEvent, Option<Seq>), ConnectError>> + Send + use<>, ConnectError> {
    let Selection { documents, collection, selector, .. } = &selection;
    let (_, seq) = documents.handle.log_position().or_status()?;
    let filter = CollectionFilter::new([collection.clone()], &selector.id_prefix);
    let feed = documents.handle.change_pages(Start::After(seq), filter, documents.memory.clone()).or_status()?;
    let entries_memory = documents.memory.empty(Purpose::Session);
    let events_memory = documents.memory.empty(Purpose::Documents);
    let (ranks, places, shown, marked, index) = Default::default();
    let selection = Arc::new(selection);
    let end = Some(Rank::default());
    let spare = FIRST_SPARE;
    let window = Window {
        selection,
        limit,
        spare,
        ranks,
        places,
        end,
        shown,
        marked,
        feed,
        seq,
        index,
        is_live: false,
        entries_memory,
        events_memory,
    };
    let pages = stream::try_unfold(window, async |mut window| {
        let events = window.next().await?;
        Ok::<_, ConnectError>(Some((stream::iter(events).map(Ok), window)))
    });
    Ok(pages.try_flatten())
}

struct Window {
    selection: Arc<Selection>,
    limit: usize,
    /// Documents beyond the limit that the next search finds.
    spare: usize,
    ranks: BTreeMap<Rank, (Key, Version)>,
    places: HashMap<Key, Rank>,
    /// None: it has all matches.
    end: Option<Rank>,
    /// What the caller has, and whether it was incomplete.
    shown: HashMap<Key, (Version, bool)>,
    /// Documents that have changed, and are not read yet.
    marked: Vec<Key>,
    feed: Items<FeedPage>,
    /// The last change that is marked.
    seq: Seq,
    /// The one that the last search has used.
    index: String,
    /// Whether the snapshot is complete.
    is_live: bool,
    entries_memory: Reservation,
    /// For the events that [`Self::next`] has last returned.
    events_memory: Reservation,
}

impl Window {
    /// The next events, perhaps none. Waits for a change once the caller has the window.
    async fn next(&mut self) -> Result<Events, ConnectError> {
        self.events_memory.shrink(0);
        if self.marked.is_empty() {
            if self.ranks.len() < self.limit && self.end.is_some() {
                self.search().await?;
            }
            self.marked = self
                .ranks
                .values()
                .take(self.limit)
                .filter(|(key, version)| self.is_new(key, version))
                .map(|(key, _)| key.clone())
                .collect();
            self.marked.reverse();
        }
        if !self.marked.is_empty() {
            return self.read_marked().await;
        }
        let visible = HashSet::<_>::from_iter(self.ranks.values().take(self.limit).map(|(key, _)| key));
        let resume = self.is_live.then_some(self.seq);
        let gone = self.shown.extract_if(|key, _| !visible.contains(key));
        let mut events = Vec::from_iter(gone.map(|(key, _)| (unmatched(&key), resume)));
        if !std::mem::replace(&mut self.is_live, true) {
            events.push((snapshot_end(self.index.clone()), Some(self.seq)));
        }
        if events.is_empty() {
            self.mark_changes().await?;
        }
        Ok(events)
    }

    /// Whether the caller lacks this version of a document, and so needs an event.
    fn is_new(&self, key: &Key, version: &Version) -> bool {
        self.shown.get(key).is_none_or(|(shown, _)| shown != version)
    }

    async fn search(&mut self) -> Result<(), ConnectError> {
        let page = Page::new(self.limit + self.spare, usize::MAX, &self.selection.documents.memory);
        // In a task, because the stream of a stalled client is not polled and would keep its turn among the scans.
        let mut task = JoinSet::new();
        task.spawn(Search::new(Arc::clone(&self.selection), Goal::Page, None, page, false).run());
        let Search { page, index, .. } =
            task.join_next().await.and_then(Result::ok).ok_or(HandleError::Stopped).or_status()??;
        self.end = page.end().cloned();
        self.index = index;
        self.spare = MAX_SPARE.min(self.spare * 8);
        self.ranks = page.into_entries().map(|(rank, entry)| (rank, (entry.key, entry.version))).collect();
        self.places = self.ranks.iter().map(|(rank, (key, _))| (key.clone(), rank.clone())).collect();
        self.reserve_entries()
    }

    /// Ends the watch if its window has outgrown the memory budget.
    fn reserve_entries(&mut self) -> Result<(), ConnectError> {
        let entries = self.ranks.iter();
        let bytes =
            entries.map(|(rank, (key, _))| ENTRY_BYTES + 2 * rank.as_bytes().len() + 3 * key.as_bytes().len()).sum();
        self.entries_memory.shrink(bytes);
        self.entries_memory.try_grow(bytes).or_status()
    }

    async fn mark_changes(&mut self) -> Result<(), ConnectError> {
        for event in self.feed.next().await.ok_or(HandleError::Stopped).or_status()?.or_status()? {
            let FeedEvent::Change(Change { key, json, resume, .. }) = event.map_err(HandleError::from).or_status()?
            else {
                continue;
            };
            self.seq = resume.unwrap_or(self.seq);
            let enters = || self.selection.rank(&key, json.as_ref()?).filter(|rank| self.is_inside(rank));
            if self.places.contains_key(&key) || enters().is_some() {
                self.marked.push(key);
            }
        }
        Ok(())
    }

    /// Reads about one page of bytes, and reports the documents that the caller must have.
    async fn read_marked(&mut self) -> Result<Events, ConnectError> {
        let marked = Arc::new(std::mem::take(&mut self.marked));
        let memory = self.selection.documents.memory.clone();
        let mut reservation = memory.empty(Purpose::Documents);
        let Batch { documents, reservation } = loop {
            let selection = Arc::clone(&self.selection);
            let marked = Arc::clone(&marked);
            match on_blocking_pool(move || read_last(&selection, &marked, reservation)).await? {
                Ok(batch) => break batch,
                Err(shortage) => reservation = memory.reserve(Purpose::Documents, shortage.needed).await.or_status()?,
            }
        };
        self.events_memory = reservation;
        self.marked = Arc::unwrap_or_clone(marked);
        self.marked.truncate(self.marked.len() - documents.len());
        let mut changes = Vec::new();
        for (key, found) in documents {
            self.places.remove(&key).and_then(|old| self.ranks.remove(&old));
            if let Some((rank, change)) = found.filter(|(rank, _)| self.is_inside(rank)) {
                self.ranks.insert(rank.clone(), (key.clone(), change.version));
                self.places.insert(key, rank.clone());
                changes.push((rank, change));
            }
        }
        while self.ranks.len() > self.limit + MAX_SPARE
            && let Some((rank, (key, _))) = self.ranks.pop_last()
        {
            self.places.remove(&key);
            self.end = Some(rank);
        }
        self.reserve_entries()?;
        let hidden = self.ranks.keys().nth(self.limit);
        let resume = self.is_live.then_some(self.seq);
        changes.retain(|(rank, change)| {
            let state = (change.version, change.is_incomplete);
            hidden.is_none_or(|hidden| rank < hidden) && self.shown.insert(change.key.clone(), state) != Some(state)
        });
        Ok(changes.into_iter().map(|(rank, change)| (upsert(change, Some(&rank)), resume)).collect())
    }

    fn is_inside(&self, rank: &Rank) -> bool {
        self.end.as_ref().is_none_or(|end| rank < end)
    }
}

/// Marked documents, each with its place and version if it is selected.
struct Batch {
    documents: Vec<(Key, Option<(Rank, Change)>)>,
    reservation: Reservation,
}

/// Reads about one page of bytes, from the last key backwards. Blocks.
fn read_last(
    selection: &Selection,
    keys: &[Key],
    mut reservation: Reservation,
) -> Result<Result<Batch, Shortage>, ConnectError> {
    let mut documents = Vec::new();
    let mut bytes = 0;
    for key in keys.iter().rev() {
        let found = selection.read(key)?;
        if let Some((rank, change)) = &found {
            // An event has its rank in hexadecimal.
            bytes += size_of::<WatchEvent>() + 2 * rank.as_bytes().len() + change.json.as_ref().map_or(0, String::len);
        }
        documents.push((key.clone(), found));
        if bytes >= PAGE_BYTES {
            break;
        }
    }
    Ok(reservation.try_grow(cost::answer(bytes)).map(|()| Batch { documents, reservation }))
}

fn unmatched(key: &Key) -> WatchEvent {
    let collection = key.collection().to_owned();
    let doc_id = key.doc_id().to_owned();
    WatchEvent { collection, doc_id, change_type: ChangeType::CHANGE_TYPE_UNMATCHED.into(), ..Default::default() }
}
