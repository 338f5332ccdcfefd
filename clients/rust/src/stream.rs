//! Streams of a node: stored documents, changes, and backups.
//!
//! Each keeps its client. Without one, hyper takes the connection for idle and sends no pings.

use crate::{CallError, Client};
use bytes::Bytes;
use connectrpc::client::ServerStream;
use connectrpc::{ConnectError, ErrorCode};
use hyper::body::Incoming;
use peat_proto::sidecar::peat::node::v1::__buffa::view::{BackupPieceView, WatchEventView};
use peat_proto::sidecar::peat::node::v1::{BackupRequest, WatchEvent, WatchRequest};
use peat_proto::sidecar::peat::sidecar::v1::__buffa::view::DocumentChangeView;
use peat_proto::sidecar::peat::sidecar::v1::{DocumentChange, SubscribeRequest};

/// A stream that ended early.
#[derive(Debug, thiserror::Error)]
pub enum StreamError {
    /// The node ended it with an error, or the connection broke.
    #[error(transparent)]
    Call(#[from] CallError),
    /// The node ended a stream that has no end of its own.
    #[error("the node ended the stream")]
    Ended,
}

/// The stored documents; see [`Client::export`].
#[derive(Debug)]
pub struct Export {
    events: Watch,
    /// Whether the node may lack documents or their latest versions: it is a partial replica, or some are quarantined or
    /// lost. Known after the last one.
    pub is_partial: bool,
}

/// Events of documents; see [`Client::watch`].
#[derive(Debug)]
pub struct Watch(ServerStream<Incoming, WatchEventView<'static>>, Client);

/// Changes of documents; see [`Client::subscribe`].
#[derive(Debug)]
pub struct Subscription(ServerStream<Incoming, DocumentChangeView<'static>>, Client);

/// A backup of the store; see [`Client::backup`].
#[derive(Debug)]
pub struct Backup(ServerStream<Incoming, BackupPieceView<'static>>, Client);

impl Client {
    /// The stored documents of `collections`, or all without one.
    ///
    /// # Errors
    /// The error of the call, UNAVAILABLE if the stream does not start in time.
    pub async fn export(&self, collections: Vec<String>) -> Result<Export, CallError> {
        self.watch(WatchRequest { collections, ..Default::default() })
            .await
            .map(|events| Export { events, is_partial: false })
    }

    /// The stored documents, the end of that snapshot, then every change.
    ///
    /// # Errors
    /// As [`Client::export`].
    pub async fn watch(&self, request: WatchRequest) -> Result<Watch, CallError> {
        Ok(Watch(self.start_stream(self.node.watch(request)).await?, self.clone()))
    }

    /// The stored documents, then every change.
    ///
    /// # Errors
    /// As [`Client::export`].
    pub async fn subscribe(&self, request: SubscribeRequest) -> Result<Subscription, CallError> {
        Ok(Subscription(self.start_stream(self.sidecar.subscribe(request)).await?, self.clone()))
    }

    /// The whole store as a backup.
    ///
    /// # Errors
    /// As [`Client::export`].
    pub async fn backup(&self) -> Result<Backup, CallError> {
        Ok(Backup(self.start_stream(self.node.backup(BackupRequest::default())).await?, self.clone()))
    }
}

impl Export {
    /// The next document; none when all were sent.
    ///
    /// # Errors
    /// [`StreamError`]; documents are missing then.
    pub async fn next(&mut self) -> Result<Option<WatchEvent>, StreamError> {
        let event = self.events.next().await?;
        self.is_partial = event.partial;
        Ok(Some(event).filter(|event| !event.snapshot_complete))
    }
}

impl Watch {
    /// The next event.
    ///
    /// # Errors
    /// [`StreamError`].
    pub async fn next(&mut self) -> Result<WatchEvent, StreamError> {
        let event = self
            .0
            .message()
            .await
            .map_err(|error| stream_error(&self.1.address, error, self.0.trailers().is_some()))?;
        Ok(event.ok_or(StreamError::Ended)?.to_owned_message())
    }
}

impl Subscription {
    /// The next document or change.
    ///
    /// # Errors
    /// [`StreamError`].
    pub async fn next(&mut self) -> Result<DocumentChange, StreamError> {
        let event = self
            .0
            .message()
            .await
            .map_err(|error| stream_error(&self.1.address, error, self.0.trailers().is_some()))?;
        Ok(event.ok_or(StreamError::Ended)?.to_owned_message())
    }
}

impl Backup {
    /// The next bytes; none at the end. Only a backup that was verified is known to be complete.
    ///
    /// # Errors
    /// The error that the stream ended with.
    pub async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        let piece = self
            .0
            .message()
            .await
            .map_err(|error| stream_error(&self.1.address, error, self.0.trailers().is_some()))?;
        Ok(piece.map(|piece| Bytes::copy_from_slice(piece.data())))
    }
}

/// connectrpc calls a connection that broke within a stream INTERNAL. An error of the node comes with trailers.
fn stream_error(address: &str, mut error: ConnectError, has_trailers: bool) -> CallError {
    if error.code == ErrorCode::Internal && !has_trailers {
        error.code = ErrorCode::Unavailable;
    }
    CallError::new(address, &error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn broken_connection_is_unavailable_and_not_internal() {
        let code = |error, has_trailers| stream_error("http://h:1", error, has_trailers).code;
        assert_eq!(code(ConnectError::internal("failed to read response body"), false), ErrorCode::Unavailable);
        assert_eq!(code(ConnectError::internal("internal error 7"), true), ErrorCode::Internal);
        assert_eq!(code(ConnectError::invalid_argument("query"), false), ErrorCode::InvalidArgument);
    }
}
