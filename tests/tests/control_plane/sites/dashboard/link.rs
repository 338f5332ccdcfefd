//! A TCP proxy before an API server, which can fail as a network does.

use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

use anyhow::Result;
use peat_cluster::Cluster;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;

/// Shorter than a watch, and longer than the pause between two requests for the version.
const IDLE: Duration = Duration::from_secs(15);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum State {
    Up,
    /// Each connection is closed at once.
    Closed,
    /// Connections stay open, and never carry a byte again.
    Silent,
    /// The same, but only for each connection that has been idle, as behind address translation.
    ForgetsIdle,
}

pub(super) struct Link {
    /// The flag with which the plugin uses it.
    pub(super) flag: String,
    pub(super) state: watch::Sender<State>,
}

impl Link {
    pub(super) async fn to(cluster: &Cluster) -> Result<Self> {
        let server: SocketAddr = cluster.server().trim_start_matches("https://").parse()?;
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).await?;
        let flag = format!("--server=https://{}", listener.local_addr()?);
        let (state, watched) = watch::channel(State::Up);
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                tokio::spawn(carry(client, server, watched.clone()));
            }
        });
        Ok(Self { flag, state })
    }
}

async fn carry(mut client: TcpStream, server: SocketAddr, mut state: watch::Receiver<State>) -> Result<()> {
    let mut server = TcpStream::connect(server).await?;
    let mut request = vec![0; 16 * 1024];
    let mut response = request.clone();
    let mut used_at = Instant::now();
    loop {
        let (bytes, receiver) = tokio::select! {
            biased;
            _ = state.wait_for(|state| matches!(state, State::Closed | State::Silent)) => break,
            count = client.read(&mut request) => (&request[..count?], &mut server),
            count = server.read(&mut response) => (&response[..count?], &mut client),
        };
        if *state.borrow() == State::ForgetsIdle && used_at.elapsed() > IDLE {
            break;
        }
        if bytes.is_empty() {
            return Ok(());
        }
        receiver.write_all(bytes).await?;
        used_at = Instant::now();
    }
    if *state.borrow() != State::Closed {
        std::future::pending::<()>().await;
    }
    Ok(())
}
