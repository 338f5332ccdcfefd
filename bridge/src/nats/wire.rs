//! The part of the NATS client protocol that one subscription needs.

use super::headers;
use super::login::Login;
use crate::config::brokers::Broker;
use crate::stream::format::{MAX_MESSAGE_BYTES, Message};
use anyhow::{Context as _, Result, bail, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::Deserialize;
use serde_json::json;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::client::TlsStream;
use tokio_util::either::Either;
use url::Url;

const DEFAULT_PORT: u16 = 4222;

/// An INFO lists the servers of a cluster. Other lines have 4 KiB by default.
const MAX_LINE_BYTES: u64 = 1 << 20;

/// The bridge sends a PING after this long without data from the server, and waits as long again for an answer.
const PING_INTERVAL: Duration = Duration::from_secs(30);

pub(super) const NO_GREETING: &str = "the server does not greet (if it begins with TLS, set `handshake_first`)";

#[derive(Default, Deserialize)]
#[serde(default)]
struct Greeting {
    tls_required: bool,
    tls_available: bool,
    headers: bool,
    nonce: String,
}

/// What the server has sent.
pub(super) enum Operation {
    Message(Message),
    /// The first one confirms the login and the subscription.
    Pong,
    Other,
}

pub(super) struct Wire(BufReader<Either<TcpStream, TlsStream<TcpStream>>>);

impl Wire {
    pub(super) async fn subscribe(broker: &Broker, url: &Url, login: &Login, filter: &str) -> Result<Self> {
        let host = url.host_str().context("the URL has no host")?.trim_matches(['[', ']']);
        let mut tcp = TcpStream::connect((host, url.port().unwrap_or(DEFAULT_PORT))).await?;
        let (socket, greeting) = if broker.handshake_first {
            let mut tls = broker.tls.encrypt(host, tcp).await?;
            let greeting = read_greeting(&mut tls).await?;
            (Either::Right(tls), greeting)
        } else {
            let greeting = read_greeting(&mut tcp).await.context(NO_GREETING)?;
            if url.scheme() == "tls" || greeting.tls_required {
                ensure!(greeting.tls_required || greeting.tls_available, "the server does not offer TLS");
                (Either::Right(broker.tls.encrypt(host, tcp).await?), greeting)
            } else {
                (Either::Left(tcp), greeting)
            }
        };
        let has_tls = matches!(socket, Either::Right(_));
        let auth = login.answer(greeting.nonce.as_bytes())?;
        let connect = json!({
            "name": "peat-bridge", "lang": "rust", "version": env!("CARGO_PKG_VERSION"),
            "verbose": false, "pedantic": false, "tls_required": has_tls, "headers": greeting.headers,
            "user": auth.username, "pass": auth.password, "auth_token": auth.token,
            "jwt": auth.jwt, "sig": auth.signature.map(|signature| URL_SAFE_NO_PAD.encode(signature)),
        });
        let mut wire = Self(BufReader::new(socket));
        wire.write(&format!("CONNECT {connect}\r\nSUB {filter} 1\r\nPING\r\n")).await?;
        Ok(wire)
    }

    async fn write(&mut self, text: &str) -> Result<()> {
        self.0.write_all(text.as_bytes()).await?;
        Ok(self.0.flush().await?)
    }

    /// Fails at any error of the server. Not safe to cancel.
    pub(super) async fn next(&mut self) -> Result<Operation> {
        match timeout(PING_INTERVAL, self.0.fill_buf()).await {
            Ok(read) => drop(read?),
            Err(_) => self.write("PING\r\n").await?,
        }
        timeout(PING_INTERVAL, self.read_operation()).await.context("the server does not answer")?
    }

    async fn read_operation(&mut self) -> Result<Operation> {
        let line = read_line(&mut self.0).await?;
        // Between subject and sizes stand the id of the subscription, and perhaps a reply subject.
        match line.split(' ').collect::<Vec<_>>()[..] {
            ["MSG", subject, .., size] => self.read_message(subject, 0, size.parse()?).await,
            ["HMSG", subject, .., header_size, size] => {
                self.read_message(subject, header_size.parse()?, size.parse()?).await
            }
            ["PING"] => self.write("PONG\r\n").await.map(|()| Operation::Other),
            ["PONG"] => Ok(Operation::Pong),
            ["INFO" | "+OK", ..] => Ok(Operation::Other),
            _ => bail!("the server answers {line:.200}"),
        }
    }

    /// `size` includes the headers.
    async fn read_message(&mut self, subject: &str, header_size: usize, size: usize) -> Result<Operation> {
        ensure!(header_size <= size, "the server has sent headers that are larger than their message");
        let message = if size > MAX_MESSAGE_BYTES {
            tokio::io::copy(&mut (&mut self.0).take(size as u64), &mut tokio::io::sink()).await?;
            Message::placeholder(subject)
        } else {
            let headers = headers::parse(&self.read_bytes(header_size).await?);
            let payload = self.read_bytes(size - header_size).await?.into();
            Message { topic: subject.to_owned(), payload, headers, ..Message::default() }
        };
        ensure!(self.read_bytes(2).await? == b"\r\n", "the server has sent a message with a wrong size");
        Ok(Operation::Message(message))
    }

    async fn read_bytes(&mut self, count: usize) -> Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        self.0.read_exact(&mut bytes).await?;
        Ok(bytes)
    }
}

/// The server sends nothing else until the client has spoken, so the buffer takes no further bytes.
async fn read_greeting(socket: &mut (impl AsyncRead + Unpin)) -> Result<Greeting> {
    let line = read_line(&mut BufReader::new(socket)).await?;
    Ok(serde_json::from_str(line.strip_prefix("INFO ").context("it is not a NATS server")?)?)
}

async fn read_line(reader: &mut (impl AsyncBufRead + Unpin)) -> Result<String> {
    let mut line = Vec::new();
    reader.take(MAX_LINE_BYTES).read_until(b'\n', &mut line).await?;
    ensure!((line.len() as u64) < MAX_LINE_BYTES, "the server has sent a line above {MAX_LINE_BYTES} bytes");
    let line = line.strip_suffix(b"\r\n").context("the server has closed the connection")?;
    Ok(String::from_utf8_lossy(line).into_owned())
}
