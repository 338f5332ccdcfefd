//! Tells systemd that the agent has started, and that it is alive (`Type=notify`, `WatchdogSec=`).

use peat_agent::manager::Manager;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::time::Duration;
use tokio::time::interval;

/// Sends a state, such as `READY=1`. Does nothing without systemd.
pub(super) fn notify(state: &str) {
    let Ok(path) = std::env::var("NOTIFY_SOCKET") else { return };
    if let Err(error) = send(&path, state) {
        tracing::warn!(%error, "cannot notify systemd at {path}");
    }
}

/// Sends one datagram to systemd. A `path` that begins with `@` names an abstract socket.
fn send(path: &str, state: &str) -> io::Result<usize> {
    let address = match path.strip_prefix('@') {
        Some(name) => SocketAddr::from_abstract_name(name)?,
        None => SocketAddr::from_pathname(path)?,
    };
    UnixDatagram::unbound()?.send_to_addr(state.as_bytes(), &address)
}

/// Pings the watchdog twice in each of its periods, as long as the liveness check passes.
pub(super) async fn report_life(manager: &Manager) {
    let period = std::env::var("WATCHDOG_USEC").ok().and_then(|text| text.parse().ok()).map(Duration::from_micros);
    let Some(period) = period.filter(|period| !period.is_zero()) else { return std::future::pending().await };
    let mut ticks = interval(period / 2);
    loop {
        ticks.tick().await;
        match manager.check_liveness().await {
            Ok(()) => notify("WATCHDOG=1"),
            Err(cause) => tracing::error!(%cause, "the agent is stuck; systemd will restart it unless it recovers"),
        }
    }
}
