//! Reads a slot by the streaming protocol, so that the server decodes each part of the WAL once.
//!
//! Source: the chapter "Streaming Replication Protocol" of PostgreSQL's manual. The client library lacks it.

mod login;

use super::database::SETTINGS;
use super::pgoutput::{self, Message};
use crate::config::postgres::Postgres;
use crate::queue;
use anyhow::{Context as _, Result, anyhow};
use bytes::{BufMut as _, BytesMut};
pub(super) use login::ServerError;
use login::{ERROR, READY, Socket, read_body, read_head};
use postgres_protocol::message::frontend;
use std::convert::Infallible;
use std::time::Duration;
use tokio::io::{AsyncBufRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader};
use tokio::sync::watch;
use tokio::time::timeout;
use tokio_util::task::AbortOnDropHandle;

/// How often the position is reported to the server. That ends a connection that is silent for `wal_sender_timeout`.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// The server answers each status, but not while it reads a long transaction of other tables.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

const COPY_BOTH: u8 = b'W';
const COPY_DATA: u8 = b'd';

/// The kinds of a `CopyData`.
const WAL_DATA: u8 = b'w';
const KEEPALIVE: u8 = b'k';
const STATUS: u8 = b'r';

/// The messages of a slot, in the order of the commits.
pub(super) struct Replication {
    messages: queue::Receiver<Message>,
    confirmed: watch::Sender<u64>,
    connection: AbortOnDropHandle<Result<Infallible>>,
}

impl Replication {
    /// Begins after the last confirmed position. `slot` is also the name of the publication.
    pub(super) async fn start(postgres: &Postgres, slot: &str) -> Result<Self> {
        let config = postgres.connection()?;
        let mut socket = Err(anyhow!("the URL has no host"));
        // Of several hosts, only the one with the slot accepts.
        for host in 0..config.get_hosts().len() {
            let attempt = async { request(login::open(&config, &postgres.tls, host).await?, slot).await };
            socket = timeout(CONNECT_TIMEOUT, attempt).await.context("the server does not answer").flatten();
            if socket.is_ok() {
                break;
            }
        }
        let socket = socket.context("open a replication connection, which needs a free WAL sender")?;
        let (reader, writer) = tokio::io::split(socket);
        let (sender, messages) = queue::channel();
        let (confirmed, position) = watch::channel(0);
        let connection = tokio::spawn(async {
            tokio::select! {
                ended = receive(BufReader::new(reader), sender) => ended,
                () = report(writer, position) => Err(anyhow!("the import has ended")),
            }
        });
        Ok(Self { messages, confirmed, connection: AbortOnDropHandle::new(connection) })
    }

    /// The messages that have arrived, and at least one. Safe to cancel. Do not call it again after an error.
    pub(super) async fn next(&mut self) -> Result<Vec<Message>> {
        let messages = self.messages.receive_all().await;
        if !messages.is_empty() {
            return Ok(messages);
        }
        let Err(error) = (&mut self.connection).await?;
        Err(error)
    }

    /// Lets the server forget the transactions up to `lsn`.
    pub(super) fn confirm(&self, lsn: u64) {
        self.confirmed.send_replace(lsn);
    }
}

async fn request(mut socket: Socket, slot: &str) -> Result<Socket> {
    // A slot's name has only letters, digits and `_`.
    let start = format!("START_REPLICATION SLOT {slot} LOGICAL 0/0 (proto_version '1', publication_names '{slot}')");
    for (command, answer) in [(SETTINGS, READY), (&start, COPY_BOTH)] {
        login::send(&mut socket, |buffer| frontend::query(command, buffer)).await?;
        while login::receive(&mut socket).await?.0 != answer {}
    }
    Ok(socket)
}

async fn receive(mut reader: impl AsyncBufRead + Unpin, messages: queue::Sender<Message>) -> Result<Infallible> {
    loop {
        let message = timeout(READ_TIMEOUT, read_message(&mut reader)).await.context("the server is silent")??;
        let bytes = message.bytes();
        messages.send(message, bytes).await;
    }
}

async fn read_message(reader: &mut (impl AsyncBufRead + Unpin)) -> Result<Message> {
    let (kind, length) = read_head(reader).await?;
    if kind == ERROR {
        return Err(ServerError::parse(&read_body(reader, length).await?).into());
    }
    let mut body = reader.take(length.into());
    let inner_kind = if kind == COPY_DATA { Some(body.read_u8().await?) } else { None };
    let message = match inner_kind {
        Some(WAL_DATA) => {
            // Two positions and a time.
            pgoutput::skip(&mut body, 24).await?;
            pgoutput::read(&mut body).await?
        }
        Some(KEEPALIVE) => Message::Reached { lsn: body.read_u64().await? },
        Some(_) | None => Message::Other,
    };
    pgoutput::skip(&mut body, length.into()).await?;
    Ok(message)
}

/// Goes on while the import is busy, and while its queue is full.
async fn report(mut writer: impl AsyncWrite + Unpin, mut position: watch::Receiver<u64>) {
    loop {
        let lsn = *position.borrow_and_update();
        let mut status = BytesMut::new();
        status.put_u8(COPY_DATA);
        status.put_u32(4 + 1 + 4 * 8 + 1);
        status.put_u8(STATUS);
        // Written, flushed and applied. The time is only for statistics.
        [lsn, lsn, lsn, 0].into_iter().for_each(|number| status.put_u64(number));
        // It asks for a keepalive, which has the server's position.
        status.put_u8(1);
        // After a failure, the server's last message says why it takes no more.
        if writer.write_all(&status).await.is_ok() {
            let _ = writer.flush().await;
        }
        if matches!(timeout(STATUS_INTERVAL, position.changed()).await, Ok(Err(_))) {
            return;
        }
    }
}
