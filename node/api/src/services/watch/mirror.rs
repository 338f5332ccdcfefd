//! A watch for a caller that keeps a copy: it reports every delete, resumes anywhere, and skips what the copy has.

use super::events::{progress, snapshot_end, upsert, without_document};
use super::token::{InSnapshot, encode_token};
use crate::services::Items;
use crate::services::documents::{Documents, on_blocking_pool};
use crate::status::{IntoStatus, OrStatus as _};
use connectrpc::ConnectError;
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use peat_node_core::ids::{Collection, Key};
use peat_node_service::call_memory::CallMemory;
use peat_node_service::changes::{Change, CollectionFilter, FeedEvent, FeedPage, Start};
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_proto::sidecar::peat::node::v1::{FirstSync, WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::ChangeType;
use peat_store::{Position, Seq, StoreId};
use ring::digest::{Context, SHA256};
use std::future::ready;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// Most known ranges of a request.
const MAX_RANGES: usize = 20_000;

/// Changes of other collections move the token at most so often.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(5);

/// An event, and the number from which a stream may resume after it. An event of the snapshot has its token already.
type Event = (WatchEvent, Option<Seq>);

/// A range of ids of which the caller has a copy.
struct KnownRange {
    last: Key,
    digest: u128,
}

pub(super) struct Mirror {
    node: NodeHandle,
    memory: CallMemory,
    filter: CollectionFilter,
    id_prefix: String,
    known: Arc<[KnownRange]>,
    store: StoreId,
    first_sync: FirstSync,
}

impl Mirror {
    pub(super) fn new(
        documents: &Documents,
        request: &WatchRequest,
        collections: Vec<Collection>,
        store: StoreId,
        first_sync: FirstSync,
    ) -> Result<Self, ConnectError> {
        if !request.mirror {
            return Err(ConnectError::invalid_argument("known is set without mirror: set mirror too, or remove known"));
        }
        if request.query.is_set() || request.view.is_set() {
            return Err(ConnectError::invalid_argument("mirror cannot be combined with query or view: remove them"));
        }
        Ok(Self {
            node: documents.handle.clone(),
            memory: documents.memory.clone(),
            known: parse_known(request, &collections)?.into(),
            filter: CollectionFilter::new(collections, &request.id_prefix),
            id_prefix: request.id_prefix.clone(),
            store,
            first_sync,
        })
    }

    /// The changes after `seq`, beginning with the present lag.
    pub(super) fn changes(self, seq: Seq) -> Result<Items<Event>, ConnectError> {
        let first = progress(self.node.log_position().or_status()?.1, seq);
        Ok(stream::iter([Ok(first)]).chain(self.follow(Start::After(seq), seq)?).boxed())
    }

    /// The snapshot that began at `seq`, or its rest `after` a document, and then the changes.
    pub(super) fn snapshot(self, seq: Seq, after: Option<Key>) -> Items<Event> {
        // Within the stream, because the comparison reads the whole collection, and clients limit the time to start.
        let events = async move {
            let ranges = self.differing_ranges().await?;
            if self.node.log_position().or_status()?.0 != self.store {
                return Err(HandleError::ResyncRequired.into_status());
            }
            let after = after.as_ref().map(Key::as_bytes);
            let left = ranges.iter().filter_map(|range| range.between(after, None)).collect();
            self.follow(Start::WithDeletes(left, seq), seq)
        };
        stream::once(events).try_flatten().boxed()
    }

    /// A document that changes after it was compared is in the log, because the snapshot's number was taken before.
    async fn differing_ranges(&self) -> Result<Vec<Position>, ConnectError> {
        let all = self.filter.positions();
        let ([whole], false) = (&all[..], self.known.is_empty()) else { return Ok(all) };
        let digests = self.digests(whole.clone()).await?;
        let mut ranges = Vec::new();
        let mut previous = None;
        for (known, digest) in self.known.iter().zip(digests) {
            if known.digest != digest {
                ranges.extend(whole.between(previous, Some(known.last.as_bytes())));
            }
            previous = Some(known.last.as_bytes());
        }
        ranges.extend(whole.between(previous, None));
        Ok(ranges)
    }

    /// This node's digest of each known range.
    async fn digests(&self, whole: Position) -> Result<Vec<u128>, ConnectError> {
        let mut digests = vec![0; self.known.len()];
        let mut rest = whole.between(None, self.known.last().map(|range| range.last.as_bytes()));
        while let Some(position) = rest {
            let node = self.node.clone();
            let known = Arc::clone(&self.known);
            let scan_page = move || {
                let scan = node.scan(&position, |document| {
                    add_to_digest(&mut digests, &known, document.key, hash(document.key, &document.version));
                    ControlFlow::Continue(())
                });
                Ok((digests, scan.or_status()?.rest))
            };
            (digests, rest) = on_blocking_pool(scan_page).await?;
        }
        Ok(digests)
    }

    fn follow(self, start: Start, seq: Seq) -> Result<Items<Event>, ConnectError> {
        let pages = self.node.change_pages(start, self.filter.clone(), self.memory.clone()).or_status()?;
        let steps = pages.map_ok(|page| stream::iter(steps(page))).try_flatten();
        let start_token = encode_token(self.store, self.node.incarnation(seq), seq);
        let mut reporter = Reporter { mirror: self, start_token, up_to_date_at: None };
        Ok(steps.try_filter_map(move |step| ready(reporter.report(step))).map_err(IntoStatus::into_status).boxed())
    }
}

/// Adds a document to the digest of its range. A document behind the last known range has none.
fn add_to_digest(digests: &mut [u128], known: &[KnownRange], key: &[u8], hash: u128) {
    let index = known.partition_point(|range| range.last.as_bytes() < key);
    if let Some(digest) = digests.get_mut(index) {
        *digest ^= hash;
    }
}

enum Step {
    Event(FeedEvent),
    /// A page of the log has ended at this number.
    ReadUpTo(Seq),
}

fn steps(page: FeedPage) -> impl Iterator<Item = Result<Step, HandleError>> {
    let end = page.read_up_to.map(|seq| Ok(Step::ReadUpTo(seq)));
    page.map(|event| Ok(Step::Event(event?))).chain(end)
}

/// Turns the feed into events.
struct Reporter {
    mirror: Mirror,
    /// The token of the number at which the snapshot began.
    start_token: Vec<u8>,
    /// When the last event was sent, if that reported the stream as up to date.
    up_to_date_at: Option<Instant>,
}

impl Reporter {
    fn report(&mut self, step: Step) -> Result<Option<Event>, HandleError> {
        match step {
            Step::Event(FeedEvent::Change(change)) => Ok(self.change(change)),
            Step::Event(FeedEvent::SnapshotComplete { resume }) => {
                Ok(Some((snapshot_end(String::new()), Some(resume))))
            }
            Step::ReadUpTo(_) if self.up_to_date_at.is_some_and(|at| at.elapsed() < PROGRESS_INTERVAL) => Ok(None),
            Step::ReadUpTo(seq) => {
                let (_, newest) = self.mirror.node.log_position()?;
                self.up_to_date_at = (seq >= newest).then(Instant::now);
                Ok(Some(progress(newest, seq)))
            }
        }
    }

    fn change(&mut self, change: Change) -> Option<Event> {
        let Mirror { node, id_prefix, first_sync, .. } = &self.mirror;
        let is_hidden = change.json.as_ref().is_some_and(|json| !node.shows(&change.key, json));
        if is_hidden || !change.key.doc_id().starts_with(id_prefix) {
            return None;
        }
        self.up_to_date_at = None;
        let resume = change.resume;
        let token = match resume {
            Some(_) => Vec::new(),
            None => InSnapshot { first_sync: *first_sync, key: change.key.clone() }.token(&self.start_token),
        };
        let event = match change.json {
            Some(_) => upsert(change, None),
            None => without_document(&change, ChangeType::CHANGE_TYPE_DELETE),
        };
        Some((WatchEvent { token, ..event }, resume))
    }
}

/// See `KnownRange.digest`. `key` has the collection, a NUL byte and the id.
fn hash(key: &[u8], version: &[u8]) -> u128 {
    let mut hash = Context::new(&SHA256);
    hash.update(key.splitn(2, |byte| *byte == 0).last().unwrap_or_default());
    hash.update(version);
    hash.finish().as_ref().first_chunk().map_or(0, |half| u128::from_be_bytes(*half))
}

fn parse_known(request: &WatchRequest, collections: &[Collection]) -> Result<Vec<KnownRange>, ConnectError> {
    let collection = match (collections, request.known.len()) {
        (_, 0) => return Ok(Vec::new()),
        ([collection], ..=MAX_RANGES) => collection,
        ([_], count) => {
            let text = format!("known has {count} ranges, over the limit of {MAX_RANGES}: use longer ranges");
            return Err(ConnectError::invalid_argument(text));
        }
        _ => {
            return Err(ConnectError::invalid_argument(
                "known is set, so collections must name exactly one collection",
            ));
        }
    };
    let mut ranges: Vec<KnownRange> = Vec::new();
    for (index, range) in request.known.iter().enumerate() {
        let invalid = |fault: &str| ConnectError::invalid_argument(format!("known[{index}].{fault}"));
        let last = Key::new(collection, &range.last_id).map_err(|error| invalid(&format!("last_id: {error}")))?;
        let digest = range.digest[..].try_into().map_err(|_| invalid("digest does not have 16 bytes"))?;
        if ranges.last().is_some_and(|previous| previous.last >= last) {
            return Err(invalid("last_id is not above the previous one: sort the ids by their bytes"));
        }
        ranges.push(KnownRange { last, digest: u128::from_be_bytes(digest) });
    }
    Ok(ranges)
}
