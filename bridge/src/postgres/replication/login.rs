//! Opens a replication connection with the address, the encryption and the login of the ordinary ones.

use crate::credentials::Tls;
use anyhow::{Context as _, Result, bail, ensure};
use bytes::{Buf as _, Bytes, BytesMut};
use postgres_protocol::authentication::md5_hash;
use postgres_protocol::authentication::sasl::{self, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256};
use postgres_protocol::message::frontend;
use ring::digest;
use std::fmt;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::{TcpStream, UnixStream};
use tokio_postgres::Config;
use tokio_postgres::config::{ChannelBinding, Host, SslMode};
use x509_parser::oid_registry::{
    OID_PKCS1_SHA384WITHRSA, OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA384, OID_SIG_ECDSA_WITH_SHA512,
};

const DEFAULT_PORT: u16 = 5432;

/// Only the messages with changes may be longer.
const MAX_BODY_BYTES: u32 = 1 << 20;

pub(super) const ERROR: u8 = b'E';
pub(super) const READY: u8 = b'Z';
const AUTHENTICATION: u8 = b'R';

/// The codes of an `Authentication` message.
const OK: u32 = 0;
const CLEARTEXT: u32 = 3;
const MD5: u32 = 5;
const SASL: u32 = 10;
const SASL_CONTINUE: u32 = 11;
const SASL_FINAL: u32 = 12;

pub(super) trait Duplex: AsyncRead + AsyncWrite + Unpin + Send {}
impl<T: AsyncRead + AsyncWrite + Unpin + Send> Duplex for T {}

pub(super) type Socket = Box<dyn Duplex>;

/// An `ErrorResponse`.
#[derive(Debug)]
pub(in crate::postgres) struct ServerError {
    /// The SQLSTATE.
    pub(in crate::postgres) code: String,
    message: String,
}

impl ServerError {
    pub(super) fn parse(body: &[u8]) -> Self {
        let field = |kind: &[u8]| {
            let text = body.split(|byte| *byte == 0).find_map(|field| field.strip_prefix(kind));
            String::from_utf8_lossy(text.unwrap_or_default()).into_owned()
        };
        Self { code: field(b"C"), message: field(b"M") }
    }
}

impl fmt::Display for ServerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.message)
    }
}

impl std::error::Error for ServerError {}

/// Connects to the host with this index. Returns when the server is ready for a command.
pub(super) async fn open(config: &Config, tls: &Tls, host: usize) -> Result<Socket> {
    let (mut socket, certificate) = connect(config, tls, host).await?;
    let user = config.get_user().context("the URL has no user")?;
    let mut parameters = vec![
        ("user", user),
        ("database", config.get_dbname().unwrap_or(user)),
        ("replication", "database"),
        ("client_encoding", "UTF8"),
        ("application_name", "peat-bridge"),
    ];
    parameters.extend(config.get_options().map(|options| ("options", options)));
    send(&mut socket, |buffer| frontend::startup_message(parameters, buffer)).await?;
    authenticate(&mut socket, config, user, certificate.as_deref()).await?;
    while receive(&mut socket).await?.0 != READY {}
    Ok(socket)
}

/// Also returns the server's certificate, if the connection is encrypted.
async fn connect(config: &Config, tls: &Tls, host: usize) -> Result<(Socket, Option<Vec<u8>>)> {
    let ports = config.get_ports();
    let port = ports.get(host).or_else(|| ports.first()).copied().unwrap_or(DEFAULT_PORT);
    let name = match &config.get_hosts()[host] {
        Host::Unix(folder) => {
            return Ok((Box::new(UnixStream::connect(folder.join(format!(".s.PGSQL.{port}"))).await?), None));
        }
        Host::Tcp(name) => name,
    };
    let address = config.get_hostaddrs().get(host).map_or_else(|| name.clone(), ToString::to_string);
    let mut tcp = TcpStream::connect((address, port)).await?;
    tcp.set_nodelay(true)?;
    if config.get_ssl_mode() == SslMode::Disable {
        return Ok((Box::new(tcp), None));
    }
    let mut request = BytesMut::new();
    frontend::ssl_request(&mut request);
    tcp.write_all(&request).await?;
    if tcp.read_u8().await? != b'S' {
        ensure!(config.get_ssl_mode() == SslMode::Prefer, "the server does not offer TLS");
        return Ok((Box::new(tcp), None));
    }
    let encrypted = tls.encrypt(name, tcp).await?;
    let certificate = encrypted.get_ref().1.peer_certificates().and_then(<[_]>::first).map(|der| der.to_vec());
    Ok((Box::new(encrypted), certificate))
}

async fn authenticate(socket: &mut Socket, config: &Config, user: &str, certificate: Option<&[u8]>) -> Result<()> {
    let password = || config.get_password().context("the server asks for a password");
    let needs_binding = config.get_channel_binding() == ChannelBinding::Require;
    let (code, request) = receive_request(socket).await?;
    ensure!(code == SASL || !needs_binding, "the server does not use channel binding");
    match code {
        OK => return Ok(()),
        CLEARTEXT => {
            let password = password()?;
            send(socket, |buffer| frontend::password_message(password, buffer)).await?;
        }
        MD5 => {
            let hash = md5_hash(user.as_bytes(), password()?, request[..].try_into()?);
            send(socket, |buffer| frontend::password_message(hash.as_bytes(), buffer)).await?;
        }
        SASL if needs_binding => {
            let hash = end_point(certificate.context("channel binding needs TLS")?)?;
            let binding = sasl::ChannelBinding::tls_server_end_point(hash);
            scram(socket, SCRAM_SHA_256_PLUS, ScramSha256::new(password()?, binding)).await?;
        }
        // The bridge verifies each certificate, so it needs no binding of its own accord.
        SASL => {
            scram(socket, SCRAM_SHA_256, ScramSha256::new(password()?, sasl::ChannelBinding::unsupported())).await?
        }
        _ => bail!("the server asks for a login by the unknown method {code}"),
    }
    expect_request(socket, OK).await.map(drop)
}

async fn scram(socket: &mut Socket, mechanism: &str, mut exchange: ScramSha256) -> Result<()> {
    send(socket, |buffer| frontend::sasl_initial_response(mechanism, exchange.message(), buffer)).await?;
    exchange.update(&expect_request(socket, SASL_CONTINUE).await?)?;
    send(socket, |buffer| frontend::sasl_response(exchange.message(), buffer)).await?;
    Ok(exchange.finish(&expect_request(socket, SASL_FINAL).await?)?)
}

/// The hash of a certificate by the function of its signature, and at least by SHA-256 (RFC 5929, section 4.1).
fn end_point(certificate: &[u8]) -> Result<Vec<u8>> {
    let signature = x509_parser::parse_x509_certificate(certificate)?.1.signature_algorithm.algorithm;
    let function = if [OID_PKCS1_SHA384WITHRSA, OID_SIG_ECDSA_WITH_SHA384].contains(&signature) {
        &digest::SHA384
    } else if [OID_PKCS1_SHA512WITHRSA, OID_SIG_ECDSA_WITH_SHA512].contains(&signature) {
        &digest::SHA512
    } else {
        &digest::SHA256
    };
    Ok(digest::digest(function, certificate).as_ref().to_vec())
}

async fn receive_request(socket: &mut Socket) -> Result<(u32, Bytes)> {
    let (kind, mut body) = receive(socket).await?;
    ensure!(kind == AUTHENTICATION, "the server does not answer the login");
    Ok((body.try_get_u32()?, body))
}

async fn expect_request(socket: &mut Socket, expected: u32) -> Result<Bytes> {
    let (code, body) = receive_request(socket).await?;
    ensure!(code == expected, "the server has left out a step of the login");
    Ok(body)
}

pub(super) async fn send(socket: &mut Socket, encode: impl FnOnce(&mut BytesMut) -> std::io::Result<()>) -> Result<()> {
    let mut buffer = BytesMut::new();
    encode(&mut buffer)?;
    socket.write_all(&buffer).await?;
    Ok(socket.flush().await?)
}

/// The kind and the body of the next message. Fails with a [`ServerError`] if it is one.
pub(super) async fn receive(socket: &mut Socket) -> Result<(u8, Bytes)> {
    let (kind, length) = read_head(socket).await?;
    let body = read_body(socket, length).await?;
    if kind == ERROR { Err(ServerError::parse(&body).into()) } else { Ok((kind, body)) }
}

/// The kind of a message, and the length of its body.
pub(super) async fn read_head(reader: &mut (impl AsyncRead + Unpin)) -> Result<(u8, u32)> {
    let kind = reader.read_u8().await.context("the connection has ended")?;
    Ok((kind, reader.read_u32().await?.saturating_sub(4)))
}

pub(super) async fn read_body(reader: &mut (impl AsyncRead + Unpin), length: u32) -> Result<Bytes> {
    ensure!(length <= MAX_BODY_BYTES, "the server does not speak the protocol of PostgreSQL");
    let mut body = vec![0; length as usize];
    reader.read_exact(&mut body).await?;
    Ok(body.into())
}
