//! QUIC alone: the round-trip time of a message between two endpoints in this process.

use super::latency::Latencies;
use anyhow::{Context as _, Result};
use iroh::endpoint::{PortmapperConfig, presets};
use iroh::{Endpoint, EndpointAddr, RelayMode};
use std::time::Instant;

const ALPN: &[u8] = b"peat/bench/1";
/// About the size of a frame with one change.
const MESSAGE: [u8; 350] = [7; 350];
/// Round trips before the measured ones, in which the congestion window grows.
const WARM_UP: usize = 200;

/// Measures `count` round trips on one stream.
pub(super) async fn ping_pong(count: usize) -> Result<Latencies> {
    let here = endpoint().await?;
    let there = endpoint().await?;
    let address = there.bound_sockets().into_iter().find(std::net::SocketAddr::is_ipv4).context("no address")?;
    let target = EndpointAddr::new(there.id()).with_ip_addr(address);
    let echo = tokio::spawn(echo(there));
    let connection = here.connect(target, ALPN).await?;
    let (mut send, mut receive) = connection.open_bi().await?;
    let mut reply = MESSAGE;
    let mut latencies = Vec::with_capacity(count);
    for n in 0..WARM_UP + count {
        let started = Instant::now();
        send.write_all(&MESSAGE).await?;
        receive.read_exact(&mut reply).await?;
        if n >= WARM_UP {
            latencies.push(started.elapsed());
        }
    }
    connection.close(0u32.into(), b"done");
    here.close().await;
    echo.await.context("the echo task panicked")??;
    Ok(Latencies::of(latencies))
}

async fn endpoint() -> Result<Endpoint> {
    let builder = Endpoint::builder(presets::Minimal)
        .alpns(vec![ALPN.to_vec()])
        .relay_mode(RelayMode::Disabled)
        .clear_address_lookup()
        .portmapper_config(PortmapperConfig::Disabled)
        .clear_ip_transports();
    Ok(builder.bind_addr("127.0.0.1:0")?.bind().await?)
}

async fn echo(endpoint: Endpoint) -> Result<()> {
    let connection = endpoint.accept().await.context("the endpoint was closed")?.await?;
    let (mut send, mut receive) = connection.accept_bi().await?;
    let mut message = MESSAGE;
    while receive.read_exact(&mut message).await.is_ok() {
        if send.write_all(&message).await.is_err() {
            break;
        }
    }
    endpoint.close().await;
    Ok(())
}
