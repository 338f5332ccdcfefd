//! Puts, gets, deletes and scans documents, and the typed messages (*records*, such as `Track`) that are stored as
//! documents.
//!
//! The *engine* holds the logic of documents and sync, and does no I/O. The *driver* is the thread that runs the engine
//! and commits its results. The API sends requests to the driver through the *handle*, `NodeHandle`.
//!
//! # The path of a write
//! 1. `sidecar.rs` receives `PutDocument`, and `write.rs` receives `Write`. Both call [`Documents`], which checks the
//!    key, reserves memory and parses the JSON.
//! 2. The node's handle signs or encrypts the edit if necessary, and queues it for the driver
//!    (`node/service/src/handle/writes.rs`).
//! 3. The driver takes the waiting requests as one batch (`node/service/src/driver/inbox.rs`), checks the quotas, and
//!    passes the requests to the engine (`node/service/src/driver.rs`).
//! 4. The driver commits the batch with one `fdatasync` (`node/service/src/driver/storage.rs`).
//! 5. The driver answers the handle. If the answer is an error, `status.rs` turns it into a gRPC status.

use super::cost;
use super::records::{self, Record};
use super::special_collections::SpecialCollections;
use crate::metrics::ApiMetrics;
use crate::status::{IntoStatus as _, OrStatus as _, internal, invalid_value};
use connectrpc::ConnectError;
use futures::stream::{Stream, StreamExt as _};
use peat_node_core::docs::Document;
use peat_node_core::docs::row::Version;
use peat_node_core::event::{Condition, Edit, WriteOptions, limit_advice};
use peat_node_core::ids::is_reserved;
use peat_node_core::ids::{Collection, Key};
use peat_node_service::call_memory::{CallMemory, Purpose, Reservation};
use peat_node_service::changes::blocking;
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_store::{Position, StoreError};
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

/// JSON above this length takes milliseconds to parse. The async runtime leaves one core to the driver, so a node with
/// two cores has one thread for all calls and peers. The parser therefore runs in `block_in_place`, which moves the
/// other tasks to another thread meanwhile.
const LONG_JSON: usize = 128 << 10;

/// The maximum number of concurrent scans by `fold`. The limit leaves threads free for the reads of small calls.
const MAX_FOLDS: usize = 2;

/// The maximum number of documents in a `Write` or `Read` call.
const MAX_BATCH: usize = 1_000;

/// The node stores JSON in a canonical form, which can be longer than the input: `1e15` becomes `1000000000000000.0`.
/// The input grows by less than this factor.
const MAX_GROWTH: usize = 5;

/// The maximum bytes of JSON in a response with several documents. gRPC clients accept messages of 4 MiB by default,
/// and the document ids of one page may take 1 MiB of that.
const MAX_RESPONSE_JSON: usize = 3 << 20;

/// Access to the documents of the node for all RPCs.
pub(super) struct Documents {
    pub(super) handle: NodeHandle,
    /// The largest document, in bytes of canonical JSON.
    pub(super) limit: usize,
    pub(super) memory: CallMemory,
    folds: Semaphore,
    /// Permits for scans with a query or an order. Such scans get half of the CPUs, which leaves CPU time for writes.
    pub(super) scanners: Semaphore,
    special: SpecialCollections,
    pub(super) metrics: Arc<ApiMetrics>,
}

impl Documents {
    pub(super) fn new(handle: NodeHandle, limit: usize, metrics: Arc<ApiMetrics>, memory: CallMemory) -> Self {
        let special = SpecialCollections::default();
        let scanners = Semaphore::new(std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2)));
        Self { handle, limit, memory, folds: Semaphore::new(MAX_FOLDS), scanners, special, metrics }
    }

    /// Replaces a document, and returns when it is on disk.
    pub(super) async fn put(&self, collection: &str, doc_id: &str, json: &str) -> Result<(), ConnectError> {
        let key = parse_writable_key(collection, doc_id)?;
        // All calls share one memory budget. The parsed document counts against that budget, so the call reserves the
        // memory before it parses.
        let reservation = self.memory.reserve(Purpose::Documents, cost::write(json)).await.or_status()?;
        let document = self.parse(&key, "json_data", json)?;
        self.write(key, Edit::Put(document), Condition::Always.into(), reservation).await.map(drop)
    }

    /// Applies an edit, and releases `reservation` when the driver has answered.
    pub(super) async fn write(
        &self,
        key: Key,
        edit: Edit,
        options: WriteOptions,
        reservation: Reservation,
    ) -> Result<Option<Version>, ConnectError> {
        let handle = self.handle.clone();
        with_reservation(reservation, async move { handle.write(key, edit, options).await }).await?.or_status()
    }

    pub(super) async fn get(&self, collection: &str, doc_id: &str) -> Result<Option<String>, ConnectError> {
        // The size of the document is known only after the read. If the memory for it is not free, the call drops the
        // document, waits for the memory, and reads again.
        let mut reservation = self.memory.empty(Purpose::Documents);
        loop {
            let key = parse_key(collection, doc_id)?;
            let handle = self.handle.clone();
            let read = move || {
                let json = handle.get_text(&key).or_status()?.map(|(json, ..)| json);
                let grown = reservation.try_grow(cost::answer(json.as_ref().map_or(0, String::len)));
                Ok(grown.map(|()| (json, reservation)))
            };
            match on_blocking_pool(read).await? {
                Ok((json, _reservation)) => return Ok(json),
                Err(shortage) => {
                    reservation = self.memory.reserve(Purpose::Documents, shortage.needed).await.or_status()?
                }
            }
        }
    }

    pub(super) async fn delete(&self, collection: &str, doc_id: &str) -> Result<(), ConnectError> {
        let key = parse_writable_key(collection, doc_id)?;
        self.handle.delete(key).await.or_status()
    }

    /// Writes the record of a `Put` request.
    pub(super) async fn put_record<R: Record>(&self, record: Option<R>) -> Result<(), ConnectError> {
        let field = R::FIELD;
        let mut record = record.ok_or_else(|| ConnectError::invalid_argument(format!("{field} is missing")))?;
        let id = record.id().clone();
        if id.is_empty() {
            return Err(ConnectError::invalid_argument(format!("{field}.id is empty")));
        }
        let key = parse_key(R::COLLECTIONS[0], &id)?;
        let document =
            records::to_document(record).map_err(|error| ConnectError::invalid_argument(format!("{field}.{error}")))?;
        self.check_size(field, &document)?;
        self.handle.put(key, document).await.or_status()
    }

    /// Passes the id and the JSON of each document to `visit`, without copying them. If `visit` returns `Break`, the
    /// fold returns that value and drops `state`.
    pub(super) async fn fold<S: Send + 'static, B: Send + 'static>(
        &self,
        collection: &Collection,
        state: S,
        visit: impl Fn(&mut S, &str, &str) -> ControlFlow<B> + Clone + Send + 'static,
    ) -> Result<ControlFlow<B, S>, ConnectError> {
        self.fold_range(Position::in_collection(collection), state, visit).await
    }

    /// Like `fold`, but for a range of a collection.
    pub(super) async fn fold_range<S: Send + 'static, B: Send + 'static>(
        &self,
        range: Position,
        mut state: S,
        visit: impl Fn(&mut S, &str, &str) -> ControlFlow<B> + Clone + Send + 'static,
    ) -> Result<ControlFlow<B, S>, ConnectError> {
        let mut rest = Some(range);
        while let Some(position) = rest {
            let handle = self.handle.clone();
            let visit = visit.clone();
            let step = move || {
                let mut stop = None;
                let scan = handle.scan(&position, |document| {
                    let flow =
                        visit_if_shown(&handle, document.key, document.json, |id, json| visit(&mut state, id, json));
                    flow.map_break(|reason| stop = Some(reason))
                });
                Ok((scan.or_status()?, stop.map_or(ControlFlow::Continue(state), ControlFlow::Break)))
            };
            // The call holds a permit for one step only, so that concurrent calls take turns.
            let _permit = self.folds.acquire().await;
            let (scan, flow) = on_blocking_pool(step).await?;
            for error in scan.corrupt {
                self.skip_corrupt::<()>(Err(error.into()))?;
            }
            let ControlFlow::Continue(next) = flow else { return Ok(flow) };
            state = next;
            rest = scan.rest;
        }
        Ok(ControlFlow::Continue(state))
    }

    /// The maximum bytes of JSON in a response with several documents. That is twice the size of the largest document,
    /// as for a `Write` request, but at most `MAX_RESPONSE_JSON`.
    pub(super) fn response_limit(&self) -> usize {
        MAX_RESPONSE_JSON.min(2 * self.limit)
    }

    /// Fails if a call names too many documents.
    pub(super) fn check_batch(count: usize) -> Result<(), ConnectError> {
        if count > MAX_BATCH {
            let text = format!("the request has {count} documents, over the limit of {MAX_BATCH}");
            return Err(ConnectError::resource_exhausted(text));
        }
        Ok(())
    }

    /// Parses the JSON in the request field `field`, which will be written to `key`.
    pub(super) fn parse(&self, key: &Key, field: &str, json: &str) -> Result<Document, ConnectError> {
        let is_long = json.len() > LONG_JSON && Handle::current().runtime_flavor() == RuntimeFlavor::MultiThread;
        let parsed = if is_long { block_in_place(|| Document::parse_exact(json)) } else { Document::parse_exact(json) };
        let document = parsed.map_err(|error| ConnectError::invalid_argument(format!("{field}: {error}")))?;
        // The limit applies to canonical JSON. Input that would fit even after growing by `MAX_GROWTH` cannot exceed
        // it, so only longer input is serialized to measure it.
        if json.len() * MAX_GROWTH > self.limit {
            self.check_size(field, &document)?;
        }
        // The collections of some records are last-writer-wins, and may let documents expire. An application may pick
        // the name of such a collection for its own documents, and not expect those rules. So the node warns once if a
        // document there has fields that the record lacks.
        self.special.check(self.handle.kinds().or_status()?, key.collection(), &document);
        Ok(document)
    }

    fn check_size(&self, field: &str, document: &Document) -> Result<(), ConnectError> {
        let size = document.to_json().len();
        let limit = self.limit;
        if size > limit {
            let text = format!("{field} has {size} bytes, over the limit of {limit}{}", limit_advice(limit));
            return Err(ConnectError::resource_exhausted(text));
        }
        Ok(())
    }

    /// Calls `f` with each item up to the first error. Omits corrupt documents.
    pub(super) async fn for_each<T>(
        &self,
        items: impl Stream<Item = Result<T, HandleError>>,
        mut f: impl FnMut(T),
    ) -> Result<(), ConnectError> {
        let mut items = pin!(items);
        while let Some(item) = items.next().await {
            if let Some(item) = self.skip_corrupt(item)? {
                f(item);
            }
        }
        Ok(())
    }

    /// Logs and counts a corrupt document, and returns `None` for it. An error would let one corrupt document fail
    /// every scan of its collection.
    pub(super) fn skip_corrupt<T>(&self, item: Result<T, HandleError>) -> Result<Option<T>, ConnectError> {
        match item {
            Ok(item) => Ok(Some(item)),
            Err(HandleError::Store(StoreError::Corrupt { key, source })) => {
                tracing::warn!(?key, %source, "omitted a corrupt document from a response");
                self.metrics.count_unreadable();
                Ok(None)
            }
            Err(error) => Err(error.into_status()),
        }
    }
}

/// Passes a stored document to `visit`. Skips a document with an invalid key, and a *command* (an instruction that an
/// application will execute) that lacks a required signature.
fn visit_if_shown<B>(
    handle: &NodeHandle,
    key: &[u8],
    json: &str,
    visit: impl FnOnce(&str, &str) -> ControlFlow<B>,
) -> ControlFlow<B> {
    match Key::decode(key) {
        Ok(key) if handle.shows(&key, json) => visit(key.doc_id(), json),
        Ok(_) | Err(_) => ControlFlow::Continue(()),
    }
}

/// Runs `work` where it may wait for the disk.
pub(super) async fn on_blocking_pool<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, ConnectError> + Send + 'static,
) -> Result<T, ConnectError> {
    blocking(move || Ok(work())).await.map_err(HandleError::from).or_status()?
}

pub(super) fn parse_collection(name: &str) -> Result<Collection, ConnectError> {
    Collection::parse(name).map_err(|error| invalid_value(error, name))
}

pub(super) fn parse_key(collection: &str, doc_id: &str) -> Result<Key, ConnectError> {
    Key::new(&parse_collection(collection)?, doc_id).map_err(|error| invalid_value(error, doc_id))
}

/// Parses the key of a document that a caller wants to change.
pub(super) fn parse_writable_key(collection: &str, doc_id: &str) -> Result<Key, ConnectError> {
    reject_reserved(collection)?;
    parse_key(collection, doc_id)
}

/// Fails for the collections that nodes reserve for their own documents.
pub(super) fn reject_reserved(collection: &str) -> Result<(), ConnectError> {
    if is_reserved(collection) {
        let text = format!(
            "collection {collection} is reserved for nodes: use another name, SetCollectionConfig for policies, or \
             /files/ for files"
        );
        return Err(ConnectError::invalid_argument(text));
    }
    Ok(())
}

/// Awaits `write`, and holds `reservation` meanwhile.
///
/// The edits of a cancelled call stay in the driver's queue, and still take memory. A small reservation is released on
/// cancellation all the same, because the capacity of that queue already bounds the memory of small edits.
pub(super) async fn with_reservation<T: Send + 'static>(
    reservation: Reservation,
    write: impl Future<Output = T> + Send + 'static,
) -> Result<T, ConnectError> {
    if !reservation.is_large() {
        return Ok(write.await);
    }
    // A separate task holds a large reservation, so that it lasts until the driver answers, even after a cancellation.
    let write = tokio::spawn(async move {
        let _reservation = reservation;
        write.await
    });
    write.await.map_err(|error| internal(&error.to_string()))
}
