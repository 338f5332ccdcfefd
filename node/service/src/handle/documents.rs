//! Documents of a node: reads, lists, changes and backups.

use super::{Backend, HandleError, NodeHandle};
use crate::call_memory::CallMemory;
use crate::changes::{self, Change, CollectionFilter, FeedEvent, FeedPage, FeedSource, Start, blocking};
use crate::command_policy::CommandPolicy;
use futures::stream::{self, BoxStream, StreamExt as _, TryStreamExt as _};
use peat_node_core::docs::full::Conflict;
use peat_node_core::docs::row::{RowError, RowView, Version};
use peat_node_core::docs::rules::RuleError;
use peat_node_core::docs::{Document, Kind, encrypted};
use peat_node_core::event::{Reply, RequestError, UnsentPage, UnsentQuery, WriteConcern};
use peat_node_core::hold::Hold;
use peat_node_core::ids::{Collection, Key};
use peat_node_identity::hold::{self, Part};
use peat_node_messages::Request;
use peat_store::backup::Encoder;
use peat_store::encryption::documents::{Content, DocumentCipher};
use peat_store::{Incarnation, Moment, Position, Present, Row, Seq, StoreError, StoreId};
use std::future::ready;
use std::sync::Arc;
use std::time::Duration;

/// A stream of results.
pub type Items<T> = BoxStream<'static, Result<T, HandleError>>;

/// A live document, as it is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedDocument {
    /// Its key.
    pub key: Key,
    /// Its version, for a conditional write.
    pub version: Version,
    /// Canonical JSON, or ciphertext if the document is encrypted with another key.
    pub json: String,
}

impl NodeHandle {
    /// Reads a document. `None`: it does not exist, or is deleted.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `NotHeld`, `Quarantined` or `Lost`; [`HandleError::Store`], also for a corrupt
    /// row; `Starting`.
    pub async fn get(&self, key: Key) -> Result<Option<Content>, HandleError> {
        let node = self.clone();
        let found = blocking(move || Ok(node.get_blocking(&key))).await??;
        Ok(found.map(|(content, _)| content))
    }

    /// Like [`NodeHandle::get`], with the version for a conditional write. Blocks: call it on the blocking pool.
    ///
    /// # Errors
    /// As [`NodeHandle::get`].
    pub fn get_blocking(&self, key: &Key) -> Result<Option<(Content, Version)>, HandleError> {
        let backend = self.backend()?;
        let Some(row) = backend.read(&Present(&*backend.store), key)? else { return Ok(None) };
        Ok(content(&backend.document_cipher, key, &row)?)
    }

    /// Lists the ids of a collection in byte order.
    ///
    /// A document that is written while the stream runs may or may not be in it. None is in it twice.
    ///
    /// # Errors
    /// `Starting`; then [`HandleError::Store`] as an item. The stream goes on after a corrupt document, and ends after
    /// any other error.
    pub fn list(&self, collection: &Collection) -> Result<Items<String>, HandleError> {
        self.rows(Position::in_collection(collection), |_, key, row| {
            Ok(parse(&key, row)?.is_live().then(|| key.doc_id().to_owned()))
        })
    }

    /// Lists the documents of a collection with their ids, as [`NodeHandle::list`] does.
    ///
    /// # Errors
    /// As [`NodeHandle::list`].
    pub fn list_contents(&self, collection: &Collection) -> Result<Items<(String, Content)>, HandleError> {
        self.holds_part_of(collection.as_str(), "")?;
        self.rows(Position::in_collection(collection), |cipher, key, row| {
            Ok(content(cipher, &key, row)?.map(|(content, _)| (key.doc_id().to_owned(), content)))
        })
    }

    /// Lists the stored documents of a collection after the key `after`, as [`NodeHandle::list`] does.
    ///
    /// # Errors
    /// As [`NodeHandle::list`].
    pub fn list_documents(
        &self,
        collection: &Collection,
        after: Option<&Key>,
    ) -> Result<Items<ListedDocument>, HandleError> {
        let start = Position::in_collection(collection);
        let start = after.map_or_else(|| start.clone(), |key| start.after(key.as_bytes()));
        self.rows(start, |cipher, key, row| {
            let view = parse(&key, row)?;
            let version = view.version;
            let json = cipher.text(&key, &view).map(std::borrow::Cow::into_owned);
            Ok(json.map(|json| ListedDocument { key, version, json }))
        })
    }

    /// Streams what `read` makes of each row from `start` to the end of its range.
    fn rows<T: Send + 'static>(
        &self,
        start: Position,
        read: impl Fn(&DocumentCipher, Key, &Row) -> Result<Option<T>, StoreError> + Send + 'static,
    ) -> Result<Items<T>, HandleError> {
        let backend = self.backend()?;
        let cipher = backend.document_cipher.clone();
        let rows = changes::rows(Arc::clone(&backend.store), start);
        let node = self.clone();
        let rows = rows.try_filter(move |(key, row)| {
            ready(node.backend().is_ok_and(|backend| backend.hold.has(key) && backend.shows(key, row)))
        });
        let items = rows.filter_map(move |row| {
            let item = row.and_then(|(key, row)| read(&cipher, key, &row));
            ready(item.map_err(HandleError::from).transpose())
        });
        Ok(items.boxed())
    }

    /// The writes of a document that lost against concurrent ones.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `Storage`; `Starting` and `Stopped`.
    pub async fn conflicts(&self, key: Key) -> Result<Vec<Conflict>, HandleError> {
        // No issuer has signed the values that lost.
        let is_unsigned = self.backend()?.policy_of(&key).is_some();
        if (is_unsigned || self.backend()?.hides(&key)) && self.hold().has(&key) {
            return Ok(Vec::new());
        }
        let reply = self.request(Request::Conflicts { key }).await?;
        Ok(if let Reply::Conflicts(conflicts) = reply { conflicts } else { Vec::new() })
    }

    /// A page of the documents that lack receipts.
    ///
    /// # Errors
    /// `Starting` and `Stopped`.
    pub async fn list_unsent(&self, query: UnsentQuery) -> Result<UnsentPage, HandleError> {
        let reply = self.request(Request::Unsent { query }).await?;
        Ok(if let Reply::Unsent(page) = reply { page } else { UnsentPage::default() })
    }

    /// The stored version of a document, also if the site hides it. Blocks: call it on the blocking pool.
    ///
    /// # Errors
    /// As [`NodeHandle::get`].
    pub fn read_stored(&self, key: &Key) -> Result<Option<Change>, HandleError> {
        let Backend { store, document_cipher, .. } = self.backend()?;
        Ok(store.read(key)?.map(|row| changes::change(key.clone(), &row, document_cipher)).transpose()?)
    }

    /// Removes writes that the hub refuses from the site, if they still have these versions. Returns how many had.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `Storage`; `Starting` and `Stopped`.
    pub async fn discard_refused(&self, rows: Vec<(Key, Version)>) -> Result<usize, HandleError> {
        let reply = self.request(Request::Discard { rows }).await?;
        Ok(if let Reply::Discarded(count) = reply { count } else { 0 })
    }

    /// For each live document of `collection`: when it was last written, unless that write has set a time to live.
    ///
    /// # Errors
    /// As [`NodeHandle::list`].
    pub fn list_ages(&self, collection: &Collection) -> Result<Items<Option<Duration>>, HandleError> {
        self.rows(Position::in_collection(collection), |_, key, row| {
            let view = parse(&key, row)?;
            Ok(view.is_live().then(|| view.revision.ttl().is_none().then(|| view.revision.written())))
        })
    }

    /// How the documents merge that this node creates in `collection`. Encrypted ones have no fields.
    ///
    /// # Errors
    /// `Starting`.
    pub fn kind_of(&self, collection: &str) -> Result<Kind, HandleError> {
        Ok(if self.backend()?.document_cipher.is_enabled() { Kind::Latest } else { self.kinds()?.of(collection) })
    }

    /// Checks that new documents of `collection` merge field by field here, as merge rules need it.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `Rule`; `Starting`.
    pub fn check_merges_fields(&self, collection: &Collection) -> Result<(), HandleError> {
        if self.backend()?.document_cipher.is_enabled() {
            return Err(RequestError::Rule(RuleError::Encrypted).into());
        }
        match self.kinds()?.of(collection.as_str()) {
            Kind::Full => Ok(()),
            Kind::Latest => Err(RequestError::Rule(RuleError::Replaced).into()),
        }
    }

    /// Waits until `concern` is met for the present state of `key` or a later one, at most for
    /// `limit`. Returns the number of peers that have stored it, and whether the concern is met.
    ///
    /// # Errors
    /// [`HandleError::Request`] with `Storage`; `Starting` and `Stopped`.
    pub async fn await_concern(
        &self,
        key: Key,
        concern: WriteConcern,
        limit: Duration,
    ) -> Result<(usize, bool), HandleError> {
        let reply = self.request(Request::Await { key, concern, limit }).await?;
        Ok(if let Reply::Stored { peers, enough } = reply { (peers, enough) } else { (0, false) })
    }

    /// The id of the log that [`NodeHandle::changes`] reads, and its last durable sequence number.
    ///
    /// # Errors
    /// [`HandleError::Store`]; `Starting`.
    pub fn log_position(&self) -> Result<(StoreId, Seq), HandleError> {
        let backend = self.backend()?;
        let id = u128::from_be_bytes(backend.store.id()?) ^ backend.epoch ^ backend.read_view.borrow().epoch();
        Ok((id.to_be_bytes(), *backend.committed.borrow()))
    }

    /// The incarnation of the store that assigned a sequence number. A restored copy of the store may assign the same
    /// number to another change.
    pub fn incarnation(&self, seq: Seq) -> Option<Incarnation> {
        self.0.backend.get()?.store.incarnation(seq)
    }

    /// Subscribes to changes: to all after a sequence number, or to a snapshot and then all changes.
    ///
    /// # Guarantees
    /// - Memory is constant, however slow the subscriber is.
    /// - There is no gap. No version comes twice, unless more than 65,536 documents change during one snapshot.
    /// - A subscriber less than 1 MiB of changes behind gets every committed version. One that is further behind gets
    ///   the last version of each document.
    /// - The snapshot has live documents in the order of keys, and [`FeedEvent::SnapshotComplete`] at its end. Changes
    ///   come by sequence number, deletes included.
    /// - `resume` is valid as a start for the same log id ([`NodeHandle::log_position`]) and incarnation of the store.
    ///
    /// # Errors
    /// `Starting`; then [`HandleError::Store`], `ResyncRequired` or `Stopped` as the last item.
    pub fn changes(&self, start: impl Into<Start>, filter: CollectionFilter) -> Result<Items<FeedEvent>, HandleError> {
        let pages = self.change_pages(start.into(), filter, CallMemory::unlimited())?;
        Ok(pages.map_ok(|page| stream::iter(page).map_err(HandleError::from)).try_flatten().boxed())
    }

    /// Like [`NodeHandle::changes`], in pages that wait for their memory. Drop each before waiting for more memory.
    ///
    /// # Errors
    /// As [`NodeHandle::changes`].
    pub fn change_pages(
        &self,
        start: Start,
        filter: CollectionFilter,
        memory: CallMemory,
    ) -> Result<Items<FeedPage>, HandleError> {
        let backend = self.backend()?;
        let source = FeedSource {
            store: Arc::clone(&backend.store),
            committed: backend.committed.clone(),
            recent: Arc::clone(&backend.recent),
            read_view: backend.read_view.clone(),
            subscribers: Arc::clone(&self.0.subscribers),
        };
        let pages =
            source.pages(start, filter, backend.document_cipher.clone(), Some(Arc::clone(&backend.hold)), memory);
        Ok(pages.map_err(HandleError::from).boxed())
    }

    /// Whether applications may read a document of [`NodeHandle::changes`] or [`NodeHandle::scan`]. It may verify a
    /// signature, so call it after cheaper filters.
    pub fn shows(&self, key: &Key, json: &str) -> bool {
        let Ok(backend) = self.backend() else { return false };
        let Some(policy) = backend.policy_of(key) else { return true };
        // No application can execute ciphertext, so it needs no signature.
        json.starts_with(encrypted::PREFIX) || Document::parse(json).is_ok_and(|command| policy.allows(key, &command))
    }

    /// Whether [`NodeHandle::shows`] holds for each stored document of a collection, and the node holds them all.
    pub fn shows_all(&self, collection: &str) -> bool {
        let Ok(backend) = self.backend() else { return false };
        let needs_signatures = backend.commands.is_some() && peat_issuers::has_commands(collection);
        backend.hold.is_all() && !needs_signatures && backend.read_view.borrow().visibility.shows_all_of(collection)
    }

    /// The present version of a document, as [`NodeHandle::changes`] reports it. None if the node has no row for it, or
    /// does not hold or show it. The caller checks [`NodeHandle::shows`]. Blocks: call it on the blocking pool.
    ///
    /// # Errors
    /// As [`NodeHandle::get`].
    pub fn read_version(&self, key: &Key) -> Result<Option<Change>, HandleError> {
        let backend @ Backend { store, hold, .. } = self.backend()?;
        let change = if hold.has(key) && !backend.hides(key) { self.read_stored(key)? } else { None };
        let is_incomplete = || [None, Some(key)].into_iter().all(|key| Present(&**store).is_incomplete(key));
        Ok(change.map(|change| Change { is_incomplete: is_incomplete(), ..change }))
    }

    /// The number of open change feeds, and the number of changes that the slowest has not read yet.
    pub fn subscriber_lag(&self) -> (usize, Seq) {
        let (subscribers, slowest) = self.0.subscribers.slowest();
        let last = self.0.backend.get().map_or(0, |backend| *backend.committed.borrow());
        (subscribers, slowest.map_or(0, |position| last.saturating_sub(position)))
    }

    /// Streams a backup of the store as it is now.
    ///
    /// # Errors
    /// `Starting` and [`HandleError::Store`]; later that as the last item, and then the backup is incomplete.
    pub async fn backup(&self) -> Result<Items<Vec<u8>>, HandleError> {
        let Backend { store, hold, epoch, .. } = self.backend()?;
        let store = Arc::clone(store);
        let mut encoder = blocking(move || Encoder::of_store(&*store)).await?;
        if !hold.is_all() {
            let part = Part { hold: Hold::clone(hold), invited: Hold::ALL };
            encoder = encoder.of_part(hold::text(&part, *epoch).as_bytes());
        }
        let pieces = stream::try_unfold(encoder, async |mut encoder| {
            let (piece, encoder) = blocking(move || Ok((encoder.piece()?, encoder))).await?;
            Ok(piece.map(|piece| (piece, encoder)))
        });
        Ok(pieces.boxed())
    }
}

impl Backend {
    /// None: the document needs no signature.
    pub(super) fn policy_of(&self, key: &Key) -> Option<&CommandPolicy> {
        if peat_issuers::has_commands(key.collection()) { self.commands.as_ref() } else { None }
    }

    /// Reads a row for an application.
    pub(super) fn read(&self, store: &dyn Moment, key: &Key) -> Result<Option<Row>, HandleError> {
        if !self.hold.has(key) {
            return Err(RequestError::not_held(key).into());
        }
        let row = store.read(key)?;
        self.check_not_missing(store, key, row.is_some())?;
        Ok(row.filter(|row| self.shows(key, row)))
    }

    /// Whether the site may not read `key`.
    pub(super) fn hides(&self, key: &Key) -> bool {
        !self.read_view.borrow().visibility.shows(key)
    }

    /// False for a hidden document, and for a command that no issuer has signed.
    fn shows(&self, key: &Key, row: &Row) -> bool {
        if self.hides(key) {
            return false;
        }
        let Some(policy) = self.policy_of(key) else { return true };
        match content(&self.document_cipher, key, row) {
            Ok(Some((Content::Plain(document), _))) => policy.allows(key, &document),
            // No application can execute these.
            Ok(Some((Content::Encrypted(_), _)) | None) => true,
            Err(_) => false,
        }
    }
}

/// The content and version of a row; none for a deleted document.
pub(super) fn content(cipher: &DocumentCipher, key: &Key, row: &Row) -> Result<Option<(Content, Version)>, StoreError> {
    let view = parse(key, row)?;
    let content = cipher.content(key, &view).map_err(|source| corrupt(key, source))?;
    Ok(content.map(|content| (content, view.version)))
}

pub(super) fn parse<'a>(key: &Key, row: &'a Row) -> Result<RowView<'a>, StoreError> {
    RowView::parse(&row.bytes).map_err(|source| corrupt(key, source))
}

fn corrupt(key: &Key, source: RowError) -> StoreError {
    StoreError::Corrupt { key: key.clone(), source: Box::new(source) }
}
