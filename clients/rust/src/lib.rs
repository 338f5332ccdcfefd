//! A client of a node's API.
//!
//! ```no_run
//! # async fn example() -> Result<(), Box<dyn std::error::Error>> {
//! use peat_client::{Client, Options};
//! use peat_proto::sidecar::peat::sidecar::v1::GetStatusRequest;
//!
//! let client = Client::new(&Options::default())?;
//! let call = client.sidecar.get_status_with_options(GetStatusRequest::default(), client.deadline());
//! let status = client.call(call).await?;
//! println!("{}", status.into_owned().node_id);
//! # Ok(())
//! # }
//! ```

mod address;
mod error;
pub mod files;
pub mod images;
pub mod keyed;
mod known;
pub mod lines;
mod stream;
mod tls;

pub use error::CallError;
pub use known::Known;
pub use stream::{Backup, Export, StreamError, Subscription, Watch};
pub use tls::Connector;

use address::Address;
use buffa_types::google::protobuf::Duration as ProtoDuration;
use connectrpc::client::{CallOptions, ClientConfig, Http2Connection, SharedHttp2Connection};
use connectrpc::{ConnectError, ErrorCode, Protocol};
use peat_files::text;
use peat_names::port;
use peat_proto::sidecar::peat::node::v1::__buffa::oneof::edit::Condition;
use peat_proto::sidecar::peat::node::v1::{
    Edit, FirstSync, NodeClient, PeersRequest, ReadRequest, Reference, WriteRequest,
};
use peat_proto::sidecar::peat::sidecar::v1::PeatSidecarClient;
use std::sync::Arc;
use std::time::Duration;

/// Begins the error of an edit of a transaction in which another one has failed.
const NOT_MADE: &str = "not made, because";

/// Most calls that wait for the connection. The client makes one at a time.
const MAX_WAITING_CALLS: usize = 1;

/// Time for the response after the node has waited for other nodes.
const RESPONSE_TIME: Duration = Duration::from_secs(10);

/// Largest response in bytes, for the list of a large collection.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

/// The node to call, and how both sides authenticate. An empty value counts as none.
#[derive(Debug, Clone)]
pub struct Options {
    /// `http://HOST:PORT`, `https://HOST:PORT` or `unix:///PATH`. None: the default port on loopback.
    pub api: Option<String>,
    /// The flag or environment variable that set `api`, for errors.
    pub api_source: String,
    /// PEM file of the CAs that sign the node's certificate; required with `https://`.
    pub ca: Option<String>,
    /// PEM file of the certificate to present.
    pub certificate: Option<String>,
    /// PEM file of the private key of `certificate`.
    pub key: Option<String>,
    /// File of bearer tokens, the first of which is sent.
    pub token_file: Option<String>,
    /// Time to connect, to respond, and to start a stream.
    pub timeout: Duration,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            api: None,
            api_source: "--api".to_owned(),
            ca: None,
            certificate: None,
            key: None,
            token_file: None,
            timeout: Duration::from_secs(10),
        }
    }
}

/// An option that cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("--{flag}: {reason}")]
pub struct OptionsError {
    /// The flag of `peat-node` for the option, without dashes.
    pub flag: &'static str,
    /// What is wrong with it.
    pub reason: String,
}

impl OptionsError {
    fn new(flag: &'static str, reason: impl Into<String>) -> Self {
        Self { flag, reason: reason.into() }
    }
}

/// Both services of a node over one HTTP/2 connection. Clones share it.
#[derive(Clone)]
pub struct Client {
    /// `peat.sidecar.v1.PeatSidecar`
    pub sidecar: PeatSidecarClient<SharedHttp2Connection>,
    /// `peat.node.v1.Node`
    pub node: NodeClient<SharedHttp2Connection>,
    /// For requests that are no calls.
    connection: SharedHttp2Connection,
    config: ClientConfig,
    /// The address and its origin, for errors.
    address: Arc<str>,
    timeout: Duration,
}

impl std::fmt::Debug for Client {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Client").field("address", &self.address).finish_non_exhaustive()
    }
}

impl Client {
    /// Reads the files of `options`; connects at the first call. A token is never sent in clear text beyond loopback.
    ///
    /// # Errors
    /// The first option that cannot be used.
    pub fn new(options: &Options) -> Result<Self, OptionsError> {
        let timeout = options.timeout;
        let default = format!("http://127.0.0.1:{}", port::API);
        let (url, source) = match given(options.api.as_ref()) {
            Some(url) => (url, options.api_source.as_str()),
            None => (default.as_str(), "the default address"),
        };
        let address = Address::parse(url)?;
        let authorization = tls::authorization(options)?;
        if authorization.is_some() && !address.is_private() {
            let reason = "a token is not sent in clear text: use https://, a socket or loopback";
            return Err(OptionsError::new("api-token-file", reason));
        }
        // Each call has a time limit of its own, which includes the connection.
        let builder = Http2Connection::builder().tcp_connect_timeout(timeout).no_establishment_timeout();
        // Streams have no deadline, so pings have to detect that the node is gone.
        let builder = builder.keep_alive_interval(timeout).keep_alive_timeout(timeout);
        let (connection, uri) = match address {
            Address::Tcp(uri) => (builder.lazy_plaintext(uri.clone()), uri),
            Address::Tls(uri) => (builder.lazy_with_connector(tls::connector(options, &uri)?, uri.clone()), uri),
            #[cfg(windows)]
            Address::Unix(_) => {
                return Err(OptionsError::new("api", "Windows has no such sockets: use http:// or https://"));
            }
            #[cfg(unix)]
            Address::Unix(path) => {
                let authority = http::Uri::from_static("http://localhost");
                (builder.lazy_unix(path, authority.clone()), authority)
            }
        };
        let headers = authorization.map(|value| (http::header::AUTHORIZATION, value));
        let config = ClientConfig::new(uri).with_default_headers(headers.into_iter().collect());
        let config = config.with_protocol(Protocol::Grpc).with_default_max_message_size(MAX_RESPONSE_BYTES);
        // Each call sets its deadline, because one in `config` would also end streams.
        let connection = connection.shared(MAX_WAITING_CALLS);
        let node = NodeClient::new(connection.clone(), config.clone());
        let address = format!("{url} ({source})").into();
        let sidecar = PeatSidecarClient::new(connection.clone(), config.clone());
        Ok(Self { sidecar, node, connection, config, address, timeout })
    }

    /// See [`Options::timeout`].
    pub const fn timeout(&self) -> Duration {
        self.timeout
    }

    /// Options of a unary call: the deadline.
    pub fn deadline(&self) -> CallOptions {
        CallOptions::default().with_timeout(self.timeout)
    }

    /// The field `wait` and the options of a call in which the node waits up to `timeout` for other nodes. The deadline
    /// is later, because only the response reports what was missing.
    pub fn wait_options(&self, timeout: Duration) -> (ProtoDuration, CallOptions) {
        let wait = ProtoDuration {
            seconds: timeout.as_secs().cast_signed(),
            nanos: timeout.subsec_nanos().cast_signed(),
            ..Default::default()
        };
        (wait, CallOptions::default().with_timeout(timeout.saturating_add(RESPONSE_TIME)))
    }

    /// Waits for a call of `sidecar` or `node`.
    ///
    /// # Errors
    /// The error of the call, which names this node's address if it did not answer.
    pub async fn call<T>(&self, call: impl Future<Output = Result<T, ConnectError>>) -> Result<T, CallError> {
        call.await.map_err(|error| CallError::new(&self.address, &error))
    }

    /// Whether the node has peers, and has not completed its initial sync. Earlier releases do not report this.
    ///
    /// # Errors
    /// The node refused the call, or did not answer.
    pub async fn lacks_documents(&self) -> Result<bool, CallError> {
        let call = self.node.peers_with_options(PeersRequest::default(), self.deadline());
        let state = self.call(call).await?.into_owned().first_sync;
        Ok(state == FirstSync::FIRST_SYNC_WAITING || state == FirstSync::FIRST_SYNC_RUNNING)
    }

    /// The time to live that the last write gave a document, in seconds. Earlier releases do not report this.
    ///
    /// # Errors
    /// The node refused the call, or did not answer.
    pub async fn ttl_secs(&self, collection: &str, id: &str) -> Result<Option<u64>, CallError> {
        let document = Reference { collection: collection.to_owned(), doc_id: id.to_owned(), ..Default::default() };
        let request = ReadRequest { documents: vec![document], ..Default::default() };
        let response = self.call(self.node.read_with_options(request, self.deadline())).await?.into_owned();
        Ok(response.results.first().map(|result| result.ttl_secs).filter(|seconds| *seconds > 0))
    }

    /// Which options the node knows: see [`peat_proto::API_REVISION`].
    ///
    /// # Errors
    /// The node refused the call, or did not answer.
    pub async fn api_revision(&self) -> Result<u32, CallError> {
        let status = self.call(self.sidecar.get_status_with_options(Default::default(), self.deadline())).await?;
        Ok(status.into_owned().api_revision)
    }

    /// Makes up to 1,000 edits in one commit, or none of them. Returns their versions.
    ///
    /// # Errors
    /// That of the edit which has failed, or of the call. `Unimplemented` if the node runs an earlier release.
    pub async fn transaction(&self, edits: Vec<Edit>) -> Result<Vec<Vec<u8>>, CallError> {
        if self.api_revision().await? == 0 {
            let message = "the node runs an earlier release, which has no transactions: upgrade it".to_owned();
            return Err(CallError { code: ErrorCode::Unimplemented, message });
        }
        self.send_edits(WriteRequest { edits, atomic: true, ..Default::default() }).await
    }

    /// Makes one edit, and returns the version of its document.
    ///
    /// # Errors
    /// That of the edit, or of the call. `Unimplemented` if the node runs a release without this kind of edit, or without
    /// its `keep_ttl` or `if_exists`.
    pub async fn write(&self, edit: Edit) -> Result<Vec<u8>, CallError> {
        let has_later_option = edit.keep_ttl || matches!(edit.condition, Some(Condition::IfExists(_)));
        if has_later_option && self.api_revision().await? == 0 {
            let message =
                "the node runs an earlier release, which ignores keep_ttl and if_exists: upgrade it".to_owned();
            return Err(CallError { code: ErrorCode::Unimplemented, message });
        }
        let versions = self.send_edits(WriteRequest { edits: vec![edit], ..Default::default() }).await?;
        Ok(versions.into_iter().next().unwrap_or_default())
    }

    async fn send_edits(&self, request: WriteRequest) -> Result<Vec<Vec<u8>>, CallError> {
        if request.edits.iter().any(keyed::is_element_edit) {
            self.require_keyed_lists().await?;
        }
        let results = self.call(self.node.write_with_options(request, self.deadline())).await?.into_owned().results;
        let errors = results.iter().filter_map(|result| result.error.as_option());
        if let Some(cause) = errors.min_by_key(|error| error.message.starts_with(NOT_MADE)) {
            let code = cause.code.to_lowercase().parse().unwrap_or(ErrorCode::Unknown);
            return Err(CallError { code, message: cause.message.clone() });
        }
        Ok(results.into_iter().map(|result| result.version).collect())
    }

    /// Waits until a stream has started. It has no deadline afterwards.
    async fn start_stream<T>(&self, stream: impl Future<Output = Result<T, ConnectError>>) -> Result<T, CallError> {
        let timeout = |_| Err(ConnectError::deadline_exceeded(error::CLIENT_TIMEOUT));
        self.call(async { tokio::time::timeout(self.timeout, stream).await.unwrap_or_else(timeout) }).await
    }
}

/// See [`text::given`].
fn given(text: Option<&String>) -> Option<&str> {
    text.and_then(|text| text::given(text))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn errors_can_name_the_default_address() {
        let client = Client::new(&Options::default()).unwrap();
        assert_eq!(&*client.address, "http://127.0.0.1:50051 (the default address)");
    }
}
