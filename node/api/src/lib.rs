//! The application API: `peat.sidecar.v1`, `peat.node.v1`, health and reflection over gRPC, gRPC-Web and Connect, and
//! `files` over plain HTTP.
//!
//! A call passes `server` (listener and HTTP), `access` (TLS and authentication) and `interceptor`, and reaches
//! its RPC in `services`. Only this crate and the client commands use connectrpc and the generated types.

mod access;
mod config;
mod files;
mod interceptor;
mod json_error;
mod memory;
mod metrics;
mod page;
mod server;
mod services;
mod status;
mod unknown_fields;

pub use access::check_files;
pub use config::{AccessConfig, ApiConfig, AuthRule, Listen, Surface};
pub use metrics::ApiMetrics;
pub use server::ListenError;

use access::{Acceptor, Access};
use buffa_descriptor::DescriptorPool;
use connectrpc::{ConnectRpcService, DeadlinePolicy, Limits};
use connectrpc_reflection::ReflectionError;
use files::FileApi;
use interceptor::CallInterceptor;
use memory::Admission;
use peat_files::FileError;
use peat_node_service::attachments::Sender;
use peat_node_service::call_memory::CallMemory;
use peat_node_service::handle::NodeHandle;
use peat_proto::sidecar::DESCRIPTOR_SET;
use server::{HttpServer, Listener};
use services::{Services, StartupGate};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use unknown_fields::UnknownFields;

/// Bytes that a request may have beside its document.
const REQUEST_OVERHEAD: usize = 64 * 1024;

/// Why the API cannot start.
#[derive(Debug, thiserror::Error)]
pub enum ApiError {
    /// An address cannot be bound.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// A certificate, key or token file cannot be used.
    #[error(transparent)]
    Access(#[from] FileError),
    /// The system does not report the address of a bound listener.
    #[error("read the address of a listener")]
    Address(#[source] std::io::Error),
    /// The compiled descriptors cannot be used for reflection.
    #[error("read the compiled descriptors")]
    Reflection(#[from] ReflectionError),
}

/// The running API. Dropping it closes every connection at once.
#[derive(Debug)]
pub struct Api {
    addresses: Vec<Listen>,
    shutdown: CancellationToken,
    tasks: JoinSet<()>,
}

/// The part of a node's status that is known at its start.
#[derive(Debug, Clone)]
pub struct About {
    /// Its name, for people.
    pub node_id: String,
    /// When its data folder was made from a backup, in milliseconds since 1970.
    pub restored_at: Option<u64>,
    /// The time that its last process had reached, since 1970. Zero if that is unknown.
    pub checkpoint_time: std::time::Duration,
}

impl Api {
    /// Binds every listener of `config` and starts to serve. The node behind `handle` may still be starting.
    ///
    /// All APIs of a node share `memory`. Must be called within a Tokio runtime.
    ///
    /// # Errors
    /// [`ApiError`]; then no listener is open.
    pub fn start(
        config: &ApiConfig,
        about: About,
        handle: NodeHandle,
        sender: Option<Sender>,
        metrics: Arc<ApiMetrics>,
        memory: CallMemory,
    ) -> Result<Self, ApiError> {
        metrics.set_exposed(config.is_exposed);
        let shutdown = CancellationToken::new();
        let clock = access::Clock { node: handle.clone(), checkpoint: about.checkpoint_time };
        let access = Access::load(&config.access, metrics.access().clone(), Some(clock))?;
        let shared = Arc::new(config.clone());
        let files = FileApi::new(handle.clone(), Arc::clone(&shared), memory.clone(), shutdown.clone());
        let gate = StartupGate::new(handle.clone(), shutdown.clone());
        let descriptors = Arc::new(DescriptorPool::decode(DESCRIPTOR_SET).map_err(ReflectionError::from)?);
        let services = Services::new(
            handle,
            about,
            sender,
            config.document_limit,
            Arc::clone(&metrics),
            memory.clone(),
            shutdown.clone(),
        );
        let services = services.router(Arc::clone(&descriptors))?;
        let fields = Arc::new(UnknownFields::new(Arc::clone(&descriptors)));
        // A document within a JSON request is an escaped string: every quote takes two bytes.
        let request_limit = 2 * config.document_limit + REQUEST_OVERHEAD;
        let limits = Limits::default().with_max_request_body_size(request_limit).with_max_message_size(request_limit);
        let deadlines = DeadlinePolicy::new().with_default_timeout(config.default_timeout).with_max(config.max_timeout);
        let service = ConnectRpcService::new(services)
            .with_limits(limits)
            .with_deadline_policy(deadlines)
            .with_interceptor(CallInterceptor { metrics: Arc::clone(&metrics), fields })
            .with_interceptor(gate)
            .with_interceptor(Admission(descriptors));
        let listeners = config.listen.iter().map(|listen| Listener::bind(listen, config.socket_mode));
        let listeners = listeners.collect::<Result<Vec<_>, _>>()?;
        let addresses =
            listeners.iter().map(Listener::address).collect::<Result<Vec<_>, _>>().map_err(ApiError::Address)?;
        let server = HttpServer {
            service,
            files: files.clone(),
            config: shared,
            metrics,
            memory,
            request_limit,
            shutdown: shutdown.clone(),
        };
        let mut tasks = JoinSet::new();
        tasks.spawn(files.run());
        for (listener, address) in listeners.into_iter().zip(&addresses) {
            let acceptor = Acceptor::new(address, config, access.as_ref().map(|(access, _)| access));
            tasks.spawn(listener.serve(acceptor, server.clone()));
        }
        if let Some((access, files)) = access {
            tasks.spawn(access.follow(files, shutdown.clone()));
        }
        Ok(Self { addresses, shutdown, tasks })
    }

    /// The addresses of the listeners, ports resolved, in the order of the configuration.
    pub fn addresses(&self) -> &[Listen] {
        &self.addresses
    }

    /// Closes the listeners, ends streams with UNAVAILABLE, and waits at most `grace` for unary calls.
    pub async fn stop(mut self, grace: Duration) {
        self.shutdown.cancel();
        let finished = async { while self.tasks.join_next().await.is_some() {} };
        if tokio::time::timeout(grace, finished).await.is_err() {
            tracing::warn!(?grace, "calls were still running when the API stopped");
        }
    }
}
