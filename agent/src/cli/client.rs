//! The connection of a command to an agent.

use super::CommandError;
use super::args::{ApiArgs, DEFAULT_API};
use super::output::warn;
use crate::api::STRICT_LABELS_HEADER;
use connectrpc::client::{ClientConfig, Http2Connection, SharedHttp2Connection};
use connectrpc::{ConnectError, Protocol};
use http::Uri;
use peat_client::Connector;
use peat_files::FileSource;
use peat_files::text::given;
use peat_files::tls::read_client_config;
use peat_proto::agent::peat::agent::v1::AgentClient;
use peat_proto::agent::persys::agent::v1::AgentServiceClient;
use std::error::Error as _;
use std::io::{self, ErrorKind};
use std::iter::successors;
use std::time::Duration;

/// Time for one call, with the connection. An order waits for a disk that a pull may keep busy.
const CALL_TIMEOUT: Duration = Duration::from_secs(60);

/// Time for a connection, and for the answer to a ping.
const PING_TIMEOUT: Duration = Duration::from_secs(10);

/// Largest answer in bytes: some ten thousand workloads.
const MAX_ANSWER_BYTES: usize = 64 << 20;

/// Both services of an agent over one connection.
pub(super) struct Agent {
    pub(super) workloads: AgentServiceClient<SharedHttp2Connection>,
    pub(super) machine: AgentClient<SharedHttp2Connection>,
    address: String,
}

impl Agent {
    /// Reads the files of `args`; connects at the first call.
    pub(super) fn new(args: &ApiArgs) -> Result<Self, CommandError> {
        let builder = Http2Connection::builder().no_establishment_timeout();
        // Streams have no deadline, so pings have to detect that the agent is gone.
        let builder = builder.keep_alive_interval(PING_TIMEOUT).keep_alive_timeout(PING_TIMEOUT);
        let address = given(&args.api).unwrap_or(DEFAULT_API);
        let usage = |reason: &str| CommandError::Usage(format!("--api: `{address}` {reason}"));
        let (connection, uri) = if let Some(path) = address.strip_prefix("unix://") {
            let uri = Uri::from_static("http://localhost");
            (builder.lazy_unix(path, uri.clone()), uri)
        } else {
            let uri = address.parse().ok().filter(|uri: &Uri| uri.port().is_some());
            let uri = uri.ok_or_else(|| {
                usage("is not a valid address: write unix:///PATH, https://HOST:PORT or http://HOST:PORT")
            })?;
            let connection = if uri.scheme_str() == Some("http") {
                if [&args.ca, &args.cert].into_iter().flatten().any(|file| given(file).is_some()) {
                    warn("--ca, --cert and --key are ignored, because http:// has no TLS");
                }
                builder.tcp_connect_timeout(PING_TIMEOUT).lazy_plaintext(uri.clone())
            } else {
                let connector = Connector::new(tls_config(args)?, &uri);
                let connector = connector.map_err(|_| usage("has a host that cannot be in a certificate"))?;
                builder.lazy_with_connector(connector, uri.clone())
            };
            (connection, uri)
        };
        let connection = connection.shared(1);
        let config =
            ClientConfig::new(uri).with_protocol(Protocol::Grpc).with_default_max_message_size(MAX_ANSWER_BYTES);
        let config = config.with_default_header(STRICT_LABELS_HEADER, "true");
        let machine = AgentClient::new(connection.clone(), config.clone());
        Ok(Self { workloads: AgentServiceClient::new(connection, config), machine, address: address.to_owned() })
    }

    /// Waits for a call, or for the start of a stream.
    pub(super) async fn call<T>(&self, call: impl Future<Output = Result<T, ConnectError>>) -> Result<T, CommandError> {
        match tokio::time::timeout(CALL_TIMEOUT, call).await {
            Ok(answer) => answer.map_err(|error| self.error(&error)),
            Err(_) => Err(CommandError::NoAnswer {
                address: self.address.clone(),
                reason: format!("it took longer than {} s", CALL_TIMEOUT.as_secs()),
            }),
        }
    }

    /// An error of the agent, or why there is no answer.
    pub(super) fn error(&self, error: &ConnectError) -> CommandError {
        // The agent's errors have no source.
        let Some(cause) = error.source() else {
            let message = error.message.clone().unwrap_or_default();
            return CommandError::Refused { code: error.code, message };
        };
        let causes = successors(Some(cause), |&cause| cause.source());
        let reason = match causes.clone().find_map(|cause| cause.downcast_ref::<io::Error>()) {
            Some(error) => match error.kind() {
                ErrorKind::NotFound | ErrorKind::ConnectionRefused => {
                    "nothing listens there: start the agent, or name another address with --api".to_owned()
                }
                ErrorKind::PermissionDenied => "you may not open the socket: run the command as root".to_owned(),
                _ => error.to_string(),
            },
            None => causes.last().map(ToString::to_string).unwrap_or_default(),
        };
        CommandError::NoAnswer { address: self.address.clone(), reason }
    }
}

fn tls_config(args: &ApiArgs) -> Result<rustls::ClientConfig, CommandError> {
    let [ca, cert, key] = [&args.ca, &args.cert, &args.key].map(|path| path.as_deref().and_then(given));
    let ca = ca.ok_or_else(|| {
        CommandError::Usage(
            "--ca: is needed with https://. Name the file of the CA that signed the agent's certificate".to_owned(),
        )
    })?;
    let file = |flag, path: &str| FileSource::new(flag, path.as_ref());
    let identity = cert.zip(key).map(|(cert, key)| [file("cert", cert), file("key", key)]);
    read_client_config(&file("ca", ca), identity).map_err(|error| CommandError::Usage(error.to_string()))
}
