//! The socket to a broker. It passes all packets on to the library, but only the beginning of one that is too large.
//!
//! The library reads each packet whole, which may be 256 MiB. A bridge that is killed for that memory would get the same
//! message again at each start. The library takes no socket from its caller, so it connects to this process instead.

use crate::credentials::Tls;
use crate::stream::format::MAX_MESSAGE_BYTES;
use anyhow::{Context as _, Result};
use std::convert::Infallible;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _, BufReader, BufWriter};
use tokio::net::{TcpStream, UnixListener, UnixStream};
use tokio::time::timeout;
use tokio_util::either::Either;
use tokio_util::task::AbortOnDropHandle;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// What is left of a longer packet is still too large for a stream, so it is counted as lost.
const MAX_BODY_BYTES: usize = MAX_MESSAGE_BYTES + (64 << 10);

/// The high half of a packet's first byte, and its bits for the QoS.
const PUBLISH: u8 = 3;
const QOS_BITS: u8 = 0b0110;

pub(super) struct Relay {
    /// An abstract Unix socket, which needs no file.
    pub(super) address: String,
    failure: Arc<OnceLock<io::Error>>,
    _task: AbortOnDropHandle<()>,
}

impl Relay {
    pub(super) async fn connect(host: &str, port: u16, tls: Option<&Tls>) -> Result<Self> {
        let connect = async {
            let tcp = TcpStream::connect(format!("{host}:{port}")).await?;
            tcp.set_nodelay(true)?;
            match tls {
                Some(tls) => anyhow::Ok(Either::Right(tls.encrypt(host, tcp).await?)),
                None => Ok(Either::Left(tcp)),
            }
        };
        let broker = timeout(CONNECT_TIMEOUT, connect).await.context("the broker does not answer")??;
        let address = format!("\0peat-bridge-{}", uuid::Uuid::new_v4());
        let listener = UnixListener::bind(&address).context("open a local socket")?;
        let failure = Arc::new(OnceLock::new());
        let task = tokio::spawn(relay(listener, broker, Arc::clone(&failure)));
        Ok(Self { address, failure, _task: AbortOnDropHandle::new(task) })
    }

    /// Adds the cause to an error of the library, which sees only that its socket was closed.
    pub(super) fn explain(&self, error: impl Into<anyhow::Error>) -> anyhow::Error {
        match self.failure.get() {
            Some(failure) => error.into().context(failure.to_string()),
            None => error.into(),
        }
    }
}

async fn relay(listener: UnixListener, broker: impl AsyncRead + AsyncWrite, failure: Arc<OnceLock<io::Error>>) {
    let (mut from_library, to_library) = match accept_library(listener).await {
        Ok(library) => library.into_split(),
        Err(error) => return drop(failure.set(error)),
    };
    let (from_broker, mut to_broker) = tokio::io::split(broker);
    let incoming = async {
        let mut from_broker = BufReader::new(from_broker);
        let mut to_library = BufWriter::new(to_library);
        let Err(error) = pass_packets(&mut from_broker, &mut to_library).await;
        if error.kind() != io::ErrorKind::UnexpectedEof {
            let _ = failure.set(error);
        }
        // The last packets may say why the broker has closed the connection.
        let _ = to_library.shutdown().await;
    };
    // If this direction fails, so does the other one.
    let outgoing = tokio::io::copy(&mut from_library, &mut to_broker);
    let _ = tokio::join!(incoming, outgoing);
}

/// An abstract socket has no permissions, and the broker may know the connection by its certificate.
async fn accept_library(listener: UnixListener) -> io::Result<UnixStream> {
    loop {
        let (socket, _) = listener.accept().await?;
        if socket.peer_cred()?.pid() == Some(std::process::id().cast_signed()) {
            return Ok(socket);
        }
    }
}

async fn pass_packets(
    broker: &mut BufReader<impl AsyncRead + Unpin>,
    library: &mut (impl AsyncWrite + Unpin),
) -> io::Result<Infallible> {
    loop {
        let first_byte = broker.read_u8().await?;
        let length = read_length(broker).await?;
        let mut body = vec![0; length.min(MAX_BODY_BYTES)];
        broker.read_exact(&mut body).await?;
        let surplus = (length - body.len()) as u64;
        if surplus > 0 {
            erase_content(first_byte, &mut body)?;
        }
        library.write_all(&fixed_header(first_byte, body.len())).await?;
        library.write_all(&body).await?;
        if surplus > 0 {
            // The message is acknowledged meanwhile, so it does not return if its rest takes too long.
            library.flush().await?;
            tokio::io::copy(&mut (&mut *broker).take(surplus), &mut tokio::io::sink()).await?;
        }
        if broker.buffer().is_empty() {
            library.flush().await?;
        }
    }
}

/// Keeps the topic and the packet id. The cut may be within the properties, and a zero means that there are none.
fn erase_content(first_byte: u8, body: &mut [u8]) -> io::Result<()> {
    if first_byte >> 4 != PUBLISH {
        return Err(no_mqtt());
    }
    let topic_end = 2 + usize::from(u16::from_be_bytes([body[0], body[1]]));
    let id_bytes = if first_byte & QOS_BITS == 0 { 0 } else { 2 };
    body[topic_end + id_bytes..].fill(0);
    Ok(())
}

/// Up to four bytes with seven bits each, the lowest first.
async fn read_length(broker: &mut (impl AsyncRead + Unpin)) -> io::Result<usize> {
    let mut length = 0;
    for shift in [0, 7, 14, 21] {
        let byte = broker.read_u8().await?;
        length |= usize::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            return Ok(length);
        }
    }
    Err(no_mqtt())
}

fn fixed_header(first_byte: u8, mut length: usize) -> Vec<u8> {
    let mut header = vec![first_byte];
    while length >= 0x80 {
        header.push(length as u8 | 0x80);
        length >>= 7;
    }
    header.push(length as u8);
    header
}

fn no_mqtt() -> io::Error {
    io::Error::other("the server does not speak MQTT")
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::BytesMut;
    use rumqttc::v5::mqttbytes::QoS;
    use rumqttc::v5::mqttbytes::v5::{Packet, Publish, PublishProperties};

    #[tokio::test]
    async fn large_packet_keeps_its_topic_and_id_and_the_others_are_unchanged() {
        let many =
            PublishProperties { user_properties: vec![("k".into(), "v".repeat(60_000)); 80], ..Default::default() };
        let small = |bytes| Publish { pkid: 9, ..Publish::new("t", QoS::AtLeastOnce, vec![1; bytes], None) };
        for (qos, pkid) in [(QoS::AtLeastOnce, 0x0102), (QoS::AtMostOnce, 0)] {
            let large = Publish { pkid, ..Publish::new("camera", qos, "x", Some(many.clone())) };
            let others = [0, 121, 122, 20_000, MAX_MESSAGE_BYTES - 1].map(small);
            let mut sent = BytesMut::new();
            for publish in [&large].into_iter().chain(&others) {
                publish.write(&mut sent).unwrap();
            }
            let mut passed = Vec::new();
            pass_packets(&mut BufReader::new(&sent[..]), &mut passed).await.unwrap_err();
            let mut passed = BytesMut::from(&passed[..]);
            let Ok(Packet::Publish(cut)) = Packet::read(&mut passed, None) else { panic!("no message") };
            assert_eq!((&cut.topic[..], cut.pkid, cut.properties), (&b"camera"[..], pkid, None));
            assert!(cut.payload.len() > MAX_MESSAGE_BYTES);
            assert!(passed == sent[large.size()..]);
        }
    }
}
