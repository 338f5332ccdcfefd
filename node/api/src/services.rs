//! The RPCs of the API: [`sidecar`] and [`node`] implement the generated traits, the other modules one topic each.

mod aggregate;
mod attachments;
mod collection_config;
mod cost;
mod deadline;
mod documents;
mod list;
mod node;
mod peers;
mod read;
mod records;
mod search;
mod sidecar;
mod special_collections;
mod startup;
mod unpaged;
mod unsent;
mod update;
mod watch;
mod write;

pub(super) use startup::StartupGate;

use super::metrics::ApiMetrics;
use crate::About;
use buffa_descriptor::DescriptorPool;
use connectrpc::{ConnectError, Router};
use connectrpc_reflection::{ReflectionError, Reflector};
use documents::Documents;
use futures::stream::{self, BoxStream, Stream, StreamExt as _};
use peat_node_service::attachments::Sender;
use peat_node_service::call_memory::CallMemory;
use peat_node_service::handle::{NodeHandle, Phase};
use peat_proto::sidecar::peat::node::v1::{NODE_SERVICE_NAME, NodeExt};
use peat_proto::sidecar::peat::sidecar::v1::{PEAT_SIDECAR_SERVICE_NAME, PeatSidecarExt};
use peat_serve::grpc_health;
use std::future::ready;
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// Items of a server stream.
type Items<T> = BoxStream<'static, Result<T, ConnectError>>;

/// Implements `peat.sidecar.v1.PeatSidecar` and `peat.node.v1.Node`.
pub(super) struct Services {
    handle: NodeHandle,
    about: About,
    documents: Arc<Documents>,
    sender: Option<Sender>,
    /// Cancelled when the API stops.
    shutdown: CancellationToken,
}

impl Services {
    /// `document_limit`: the largest document, in bytes of JSON.
    pub(super) fn new(
        handle: NodeHandle,
        about: About,
        sender: Option<Sender>,
        document_limit: usize,
        metrics: Arc<ApiMetrics>,
        memory: CallMemory,
        shutdown: CancellationToken,
    ) -> Self {
        let documents = Arc::new(Documents::new(handle.clone(), document_limit, metrics, memory));
        Self { handle, about, documents, sender, shutdown }
    }

    /// Routes for both services, health and reflection.
    pub(super) fn router(self, descriptors: Arc<DescriptorPool>) -> Result<Router, ReflectionError> {
        let handle = self.handle.clone();
        let starting = self.handle.clone();
        // The node serves when its store is open, with or without peers.
        let is_serving = move || matches!(handle.status().phase, Phase::Ready | Phase::Syncing);
        let started = async move { starting.wait_until_started().await };
        let names = &[PEAT_SIDECAR_SERVICE_NAME, NODE_SERVICE_NAME];
        let router = grpc_health::register(Router::new(), names, is_serving, started, self.shutdown.clone());
        let services = Arc::new(self);
        let router = NodeExt::register(Arc::clone(&services), router);
        let router = PeatSidecarExt::register(services, router);
        Ok(connectrpc_reflection::install(router, Reflector::from_descriptor_pool(descriptors)?))
    }

    async fn sender(&self) -> Result<&Sender, ConnectError> {
        let off =
            || ConnectError::unimplemented("this node sends no attachments: start it with --attachment-root NAME=DIR");
        let sender = self.sender.as_ref().ok_or_else(off)?;
        crate::files::wait_for_files(&self.handle).await?;
        Ok(sender)
    }

    /// Ends a stream with UNAVAILABLE when the API stops.
    fn until_shutdown<T: Send + 'static>(
        &self,
        items: impl Stream<Item = Result<T, ConnectError>> + Send + 'static,
    ) -> Items<T> {
        let shutdown = self.shutdown.clone();
        let error = stream::once(ready(())).filter_map(move |()| {
            ready(shutdown.is_cancelled().then(|| Err(ConnectError::unavailable("the node is shutting down"))))
        });
        items.take_until(self.shutdown.clone().cancelled_owned()).chain(error).boxed()
    }
}
