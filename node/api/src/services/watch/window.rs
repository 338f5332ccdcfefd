//! The first documents of a list, kept up to date: a view with a limit.
//!
//! The window has the ranks of all matches before its `end`: those that the caller has, and some more, so that not every
//! removal needs a search. A change only marks its document. The window then reads it, and so never goes back in time.

use super::events::{snapshot_end, upsert};
use crate::services::search::{Goal, Page, Search, Selection};
use crate::status::OrStatus as _;
use connectrpc::ConnectError;
use futures::stream::{self, ReadyChunks, Stream, StreamExt as _, TryStreamExt as _};
use peat_node_core::docs::row::Version;
use peat_node_core::ids::Key;
use peat_node_query::Rank;
use peat_node_service::changes::{Change, CollectionFilter, FeedEvent, blocking};
use peat_node_service::handle::{HandleError, Items};
use peat_proto::sidecar::peat::node::v1::WatchEvent;
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use peat_store::{PAGE_BYTES, Seq};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;

/// The largest limit of a window.
pub(super) const MAX_LIMIT: usize = 10_000;

/// Documents beyond the limit that the first search finds, and the most that a later one does.
const FIRST_SPARE: usize = 4;
const MAX_SPARE: usize = 512;

/// Most changes that are taken from the feed at once.
const MAX_CHANGES: usize = 256;

/// Each event with the number from which a stream may resume. Those of the snapshot have none.
type Events = Vec<(WatchEvent, Option<Seq>)>;

pub(super) fn follow(
    selection: Selection,
    limit: usize,
) -> Result<impl Stream<Item = Result<(WatchEvent, Option<Seq>), ConnectError>> + Send + use<>, ConnectError> {
    let Selection { documents, collection, selector, .. } = &selection;
    let (_, seq) = documents.handle.log_position().or_status()?;
    let filter = CollectionFilter::new([collection.clone()], &selector.id_prefix);
    let feed = documents.handle.changes(Some(seq), filter).or_status()?.ready_chunks(MAX_CHANGES);
    let (ranks, places, shown, marked, index) = Default::default();
    let (selection, end, spare) = (Arc::new(selection), Some(Rank::default()), FIRST_SPARE);
    let window =
        Window { selection, limit, spare, ranks, places, end, shown, marked, feed, seq, index, is_live: false };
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
    /// What the caller has.
    shown: HashMap<Key, Version>,
    /// Documents that have changed, and are not read yet.
    marked: Vec<Key>,
    feed: ReadyChunks<Items<FeedEvent>>,
    /// The last change that is marked.
    seq: Seq,
    /// The one that the last search has used.
    index: String,
    /// Whether the snapshot is complete.
    is_live: bool,
}

impl Window {
    /// The next events, perhaps none. Waits for a change once the caller has the window.
    async fn next(&mut self) -> Result<Events, ConnectError> {
        if self.marked.is_empty() {
            if self.ranks.len() < self.limit && self.end.is_some() {
                self.search().await?;
            }
            let is_new = |(key, version): &&(Key, Version)| self.shown.get(key) != Some(version);
            self.marked = self.ranks.values().take(self.limit).filter(is_new).map(|(key, _)| key.clone()).collect();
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

    async fn search(&mut self) -> Result<(), ConnectError> {
        let page = Page::new(self.limit + self.spare, usize::MAX);
        let Search { page, index, .. } =
            Search::new(Arc::clone(&self.selection), Goal::Page, None, page, false).run().await?;
        (self.end, self.index, self.spare) = (page.end().cloned(), index, MAX_SPARE.min(self.spare * 8));
        self.ranks = page.into_entries().map(|(rank, entry)| (rank, (entry.key, entry.version))).collect();
        self.places = self.ranks.iter().map(|(rank, (key, _))| (key.clone(), rank.clone())).collect();
        Ok(())
    }

    async fn mark_changes(&mut self) -> Result<(), ConnectError> {
        for event in self.feed.next().await.ok_or(HandleError::Stopped).or_status()? {
            let FeedEvent::Change(Change { key, json, resume, .. }) = event.or_status()? else { continue };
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
        let (selection, mut marked) = (Arc::clone(&self.selection), std::mem::take(&mut self.marked));
        let read = move || {
            let (mut documents, mut bytes) = (Vec::new(), 0);
            while let Some(key) = marked.pop_if(|_| bytes < PAGE_BYTES) {
                let found = selection.read(&key);
                bytes += found.iter().flatten().flat_map(|(_, change)| &change.json).map(String::len).sum::<usize>();
                documents.push(found.map(|found| (key, found)));
            }
            Ok((documents.into_iter().collect::<Result<Vec<_>, _>>(), marked))
        };
        let (documents, marked) = blocking(read).await.map_err(HandleError::from).or_status()?;
        let mut changes = Vec::new();
        for (key, found) in documents? {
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
        self.marked = marked;
        let (hidden, resume) = (self.ranks.keys().nth(self.limit), self.is_live.then_some(self.seq));
        changes.retain(|(rank, change)| {
            hidden.is_none_or(|hidden| rank < hidden)
                && self.shown.insert(change.key.clone(), change.version) != Some(change.version)
        });
        Ok(changes.into_iter().map(|(rank, change)| (upsert(change, Some(&rank)), resume)).collect())
    }

    fn is_inside(&self, rank: &Rank) -> bool {
        self.end.as_ref().is_none_or(|end| rank < end)
    }
}

fn unmatched(key: &Key) -> WatchEvent {
    let (collection, doc_id) = (key.collection().to_owned(), key.doc_id().to_owned());
    WatchEvent { collection, doc_id, change_type: ChangeType::CHANGE_TYPE_UNMATCHED.into(), ..Default::default() }
}
