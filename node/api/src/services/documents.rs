//! Documents and typed records: put, get, delete and list.

use super::records::{self, Record};
use super::special_collections::SpecialCollections;
use crate::metrics::ApiMetrics;
use crate::status::{IntoStatus as _, OrStatus as _, invalid_value};
use connectrpc::ConnectError;
use futures::stream::{Stream, StreamExt as _};
use peat_node_core::docs::Document;
use peat_node_core::event::limit_advice;
use peat_node_core::ids::is_reserved;
use peat_node_core::ids::{Collection, Key};
use peat_node_service::handle::{HandleError, NodeHandle};
use peat_store::StoreError;
use peat_store::encryption::documents::Content;
use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;
use tokio::sync::Semaphore;

/// Calls that read whole documents at a time. Each takes several times the memory of the JSON that it returns.
const MAX_READERS: usize = 16;

/// Most documents of a `Write` or `Read` call.
const MAX_BATCH: usize = 1_000;

/// Canonical JSON is less than this many times as long as any other form: `1e15` becomes `1000000000000000.0`.
const MAX_GROWTH: usize = 5;

/// Most JSON bytes of a response with several documents. gRPC clients accept messages of 4 MiB by default, and the ids
/// of a page may take one.
const MAX_RESPONSE_JSON: usize = 3 << 20;

/// Access to the documents of the node for all RPCs.
pub(super) struct Documents {
    pub(super) handle: NodeHandle,
    /// The largest document, in bytes of canonical JSON.
    pub(super) limit: usize,
    /// Permits for calls that read whole documents.
    pub(super) readers: Semaphore,
    /// Permits for scans with a query or an order: half of the processors, so that writes always find one.
    pub(super) scanners: Semaphore,
    special: SpecialCollections,
    metrics: Arc<ApiMetrics>,
}

impl Documents {
    pub(super) fn new(handle: NodeHandle, limit: usize, metrics: Arc<ApiMetrics>) -> Self {
        let special = SpecialCollections::default();
        let scanners = Semaphore::new(std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2)));
        Self { handle, limit, readers: Semaphore::new(MAX_READERS), scanners, special, metrics }
    }

    pub(super) async fn put(&self, collection: &str, doc_id: &str, json: &str) -> Result<(), ConnectError> {
        let key = parse_writable_key(collection, doc_id)?;
        let document = self.parse(&key, "json_data", json)?;
        self.handle.put(key, document).await.or_status()
    }

    pub(super) async fn get(&self, collection: &str, doc_id: &str) -> Result<Option<String>, ConnectError> {
        let _permit = self.readers.acquire().await;
        let content = self.handle.get(parse_key(collection, doc_id)?).await.or_status()?;
        Ok(content.map(|content| content.to_json()))
    }

    pub(super) async fn delete(&self, collection: &str, doc_id: &str) -> Result<(), ConnectError> {
        let key = parse_writable_key(collection, doc_id)?;
        self.handle.delete(key).await.or_status()
    }

    /// The ids of a collection.
    pub(super) async fn ids(&self, collection: &str) -> Result<Vec<String>, ConnectError> {
        let ids = self.handle.list(&parse_collection(collection)?).or_status()?;
        let mut found = Vec::new();
        self.for_each(ids, |id| found.push(id)).await?;
        Ok(found)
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

    /// All records of a type, by id. If two collections have the same id, the first one wins. Omits documents that are
    /// encrypted with another key. Also says whether the node holds only a part of them.
    pub(super) async fn records<R: Record>(&self) -> Result<(Vec<R>, bool), ConnectError> {
        let _permit = self.readers.acquire().await;
        let (mut found, mut is_partial) = (BTreeMap::new(), false);
        for collection in R::COLLECTIONS {
            is_partial |= self.handle.holds_part_of(collection, "").or_status()?;
            let documents = self.handle.list_contents(&parse_collection(collection)?).or_status()?;
            self.for_each(documents, |(id, content): (String, Content)| match content.into_document() {
                Some(document) => {
                    found.entry(id).or_insert_with_key(|id| records::from_document(id.clone(), &document));
                }
                None => self.metrics.count_unreadable(),
            })
            .await?;
        }
        Ok((found.into_values().collect(), is_partial))
    }

    /// Bytes of JSON in a response with several documents: twice the document limit, like the JSON of a `Write` request.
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
        let document =
            Document::parse_exact(json).map_err(|error| ConnectError::invalid_argument(format!("{field}: {error}")))?;
        if json.len() * MAX_GROWTH > self.limit {
            self.check_size(field, &document)?;
        }
        self.special.check(self.handle.kinds().or_status()?, key.collection(), &document);
        Ok(document)
    }

    fn check_size(&self, field: &str, document: &Document) -> Result<(), ConnectError> {
        let (size, limit) = (document.to_json().len(), self.limit);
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
            self.skip_corrupt(item)?.into_iter().for_each(&mut f);
        }
        Ok(())
    }

    /// Returns `None` for a corrupt document, which is logged and counted: one of them must not hide its collection.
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
