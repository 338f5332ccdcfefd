//! `Read` and `Digest`: documents by key, and summed up.

use super::cost;
use super::documents::{Documents, on_blocking_pool, parse_collection, parse_key};
use super::peers::to_timestamp;
use crate::status::{OrStatus as _, to_proto_error};
use connectrpc::ConnectError;
use peat_node_core::docs::Kind;
use peat_node_core::docs::full::Conflict;
use peat_node_core::docs::lifecycle::Ttl;
use peat_node_service::call_memory::{Purpose, Reservation, Shortage};
use peat_node_service::handle::{DocumentReader, NodeHandle};
use peat_proto::sidecar::peat::node::v1 as proto;
use ring::digest::{Context, SHA256};
use std::convert::Infallible;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::UNIX_EPOCH;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;

/// JSON bytes that a response may still carry.
struct ResponseBudget {
    limit: usize,
    used: usize,
}

impl ResponseBudget {
    /// Returns false if the document does not fit. The first one always fits, so that every call makes progress.
    const fn reserve(&mut self, bytes: usize) -> bool {
        let fits = self.used == 0 || self.used + bytes <= self.limit;
        if fits {
            self.used += bytes;
        }
        fits
    }
}

/// Reads documents by key. Each has its own result, in the order of the request.
pub(super) async fn read(
    documents: &Documents,
    proto::ReadRequest { documents: references, include_conflicts, .. }: proto::ReadRequest,
) -> Result<Vec<proto::ReadResult>, ConnectError> {
    Documents::check_batch(references.len())?;
    let references = Arc::new(references);
    let cancelled = CancellationToken::new();
    // Stops the blocking task when the caller cancels the call.
    let _guard = cancelled.clone().drop_guard();
    let mut reservation = documents.memory.empty(Purpose::Documents);
    loop {
        let reader = BatchReader {
            handle: documents.handle.clone(),
            budget: ResponseBudget { limit: documents.response_limit(), used: 0 },
            is_full: false,
            runtime: include_conflicts.then(Handle::current),
        };
        let references = Arc::clone(&references);
        let cancelled = cancelled.clone();
        match on_blocking_pool(move || reader.read_all(&references, &cancelled, reservation)).await? {
            Ok((results, _reservation)) => return Ok(results),
            Err(shortage) => reservation = documents.memory.reserve_more(shortage).await.or_status()?,
        }
    }
}

/// Reads the documents of one `Read` call.
struct BatchReader {
    handle: NodeHandle,
    budget: ResponseBudget,
    /// Set by the first document that did not fit. Later ones are not read, even if they would fit.
    is_full: bool,
    /// Set if conflicts are read too, for which the blocking task waits on the driver.
    runtime: Option<Handle>,
}

impl BatchReader {
    fn read_all(
        mut self,
        references: &[proto::Reference],
        cancelled: &CancellationToken,
        mut reservation: Reservation,
    ) -> Result<Result<(Vec<proto::ReadResult>, Reservation), Shortage>, ConnectError> {
        let mut results = Vec::new();
        let mut grown = Ok(());
        let handle = self.handle.clone();
        let mut read = |reader: &DocumentReader<'_>| {
            let has_incomplete = reader.is_incomplete(None);
            grown = references.iter().take_while(|_| !cancelled.is_cancelled()).try_for_each(|reference| {
                results.push(self.read(reader, reference, has_incomplete).unwrap_or_else(failed));
                reservation.try_grow(cost::answer(self.budget.used + size_of_val(&results[..])))
            });
        };
        handle.at_one_moment(&mut read).or_status()?;
        if let (Ok(()), Some(runtime)) = (&grown, self.runtime.take()) {
            let fixed = size_of_val(&results[..]);
            self.budget.used = 0;
            self.is_full = false;
            let found = references.iter().zip(&mut results).filter(|(_, result)| result.found);
            grown = found.take_while(|_| !cancelled.is_cancelled()).try_for_each(|(reference, result)| {
                if let Err(error) = self.add_conflicts(&runtime, reference, result) {
                    *result = failed(error);
                }
                reservation.try_grow(cost::answer(self.budget.used + fixed))
            });
        }
        Ok(grown.map(|()| (results, reservation)))
    }

    fn read(
        &mut self,
        reader: &DocumentReader<'_>,
        reference: &proto::Reference,
        has_incomplete: bool,
    ) -> Result<proto::ReadResult, ConnectError> {
        let key = parse_key(&reference.collection, &reference.doc_id)?;
        let incomplete = has_incomplete && reader.is_incomplete(Some(&key));
        let missing = proto::ReadResult { incomplete, ..Default::default() };
        if self.is_full {
            return if reader.exists(&key).or_status()? { Err(self.full_error()) } else { Ok(missing) };
        }
        let Some((json_data, version, ttl)) = reader.text(&key).or_status()? else { return Ok(missing) };
        self.reserve(json_data.len())?;
        // The longest time never ends. Documents that were created only if absent have it.
        let ttl_secs = ttl.filter(|ttl| *ttl < Ttl::LONGEST).map(|ttl| ttl.duration().as_secs());
        let version = version.to_vec();
        let ttl_secs = ttl_secs.unwrap_or_default();
        Ok(proto::ReadResult { found: true, json_data, version, ttl_secs, ..missing })
    }

    /// Waits for the driver, so the store must not be held meanwhile.
    fn add_conflicts(
        &mut self,
        runtime: &Handle,
        reference: &proto::Reference,
        result: &mut proto::ReadResult,
    ) -> Result<(), ConnectError> {
        if self.is_full {
            return Err(self.full_error());
        }
        let key = parse_key(&reference.collection, &reference.doc_id)?;
        let conflicts = runtime.block_on(self.handle.conflicts(key)).or_status()?;
        result.conflicts = conflicts.into_iter().map(to_conflict).collect();
        let lost = result.conflicts.iter().map(|lost| lost.path.len() + lost.json.as_ref().map_or(0, String::len));
        self.reserve(result.json_data.len() + lost.sum::<usize>())
    }

    fn reserve(&mut self, bytes: usize) -> Result<(), ConnectError> {
        self.is_full = !self.budget.reserve(bytes);
        if self.is_full { Err(self.full_error()) } else { Ok(()) }
    }

    fn full_error(&self) -> ConnectError {
        let limit = self.budget.limit;
        let text = format!("the response has reached its limit of {limit} bytes: read this document in another call");
        ConnectError::resource_exhausted(text)
    }
}

fn failed(error: ConnectError) -> proto::ReadResult {
    proto::ReadResult { error: to_proto_error(error).into(), ..Default::default() }
}

fn to_conflict(Conflict { path, json, author, timestamp }: Conflict) -> proto::Conflict {
    proto::Conflict {
        path,
        json,
        endpoint_id_prefix: author.into_iter().flatten().map(|byte| format!("{byte:02x}")).collect(),
        written: Some(to_timestamp(UNIX_EPOCH + timestamp.wall())).into(),
        ..Default::default()
    }
}

/// The documents that a digest has read.
struct Summary {
    document_count: u64,
    json_bytes: u64,
    hash: Context,
}

impl Summary {
    fn add(&mut self, id: &str, json: &str) -> ControlFlow<Infallible> {
        self.document_count += 1;
        self.json_bytes += json.len() as u64;
        for text in [id, json] {
            // The document limit is far below 4 GiB.
            self.hash.update(&u32::try_from(text.len()).unwrap_or(u32::MAX).to_be_bytes());
            self.hash.update(text.as_bytes());
        }
        ControlFlow::Continue(())
    }
}

/// Counts and hashes the documents of a collection, so that nodes can be compared.
pub(super) async fn digest(documents: &Documents, collection: &str) -> Result<proto::DigestResponse, ConnectError> {
    let collection = parse_collection(collection)?;
    let partial = documents.handle.is_partial(&collection, "").await.or_status()?;
    let empty = Summary { document_count: 0, json_bytes: 0, hash: Context::new(&SHA256) };
    let ControlFlow::Continue(Summary { document_count, json_bytes, hash }) =
        documents.fold(&collection, empty, Summary::add).await?;
    let kind = match documents.handle.kinds().or_status()?.of(collection.as_str()) {
        Kind::Full => proto::Kind::KIND_FULL,
        Kind::Latest => proto::Kind::KIND_LATEST,
    };
    let digest = hash.finish().as_ref().to_vec();
    Ok(proto::DigestResponse { document_count, json_bytes, digest, kind: kind.into(), partial, ..Default::default() })
}
