//! Load generators: closed loops (a fixed number of concurrent calls) and open loops (a fixed rate).

use super::latency::Latencies;
use anyhow::{Context as _, Result};
use futures::stream::{self, StreamExt as _, TryStreamExt as _};
use std::time::{Duration, Instant};
use tokio::sync::mpsc;
use tokio::task::JoinSet;

/// The result of a closed loop.
#[derive(Debug)]
pub(super) struct ClosedLoop {
    /// Calls per second.
    pub(super) rate: f64,
    /// Time from the start of the first call to the end of the last.
    pub(super) took: Duration,
    /// Latencies of the calls.
    pub(super) latencies: Latencies,
}

impl ClosedLoop {
    fn new(started: Instant, latencies: Vec<Duration>) -> Self {
        let took = started.elapsed();
        Self { rate: latencies.len() as f64 / took.as_secs_f64(), took, latencies: Latencies::of(latencies) }
    }
}

/// Makes `count` calls with their numbers, `in_flight` of them concurrently. The first error ends the loop.
pub(super) async fn closed_loop<F>(count: usize, in_flight: usize, call: impl Fn(usize) -> F) -> Result<ClosedLoop>
where
    F: Future<Output = Result<()>>,
{
    let call = &call;
    let started = Instant::now();
    let latencies: Vec<Duration> = stream::iter(0..count)
        .map(|n| async move {
            let started = Instant::now();
            call(n).await?;
            Ok::<_, anyhow::Error>(started.elapsed())
        })
        .buffer_unordered(in_flight)
        .try_collect()
        .await?;
    Ok(ClosedLoop::new(started, latencies))
}

/// Makes `count` blocking calls with their numbers, one after the other.
pub(super) fn blocking_loop(count: usize, mut call: impl FnMut(usize) -> Result<()>) -> Result<ClosedLoop> {
    let started = Instant::now();
    let mut latencies = Vec::with_capacity(count);
    for n in 0..count {
        let started = Instant::now();
        call(n)?;
        latencies.push(started.elapsed());
    }
    Ok(ClosedLoop::new(started, latencies))
}

/// Calls that are due but not started. A full queue blocks the clock thread, but latencies still count from the due
/// time.
const DUE_CAPACITY: usize = 1024;

/// Starts `per_second` calls a second for `duration`, and waits for all of them. Calls start when they are due, whether
/// or not earlier ones have returned, and latencies count from the due time. A stalled server thus delays every call
/// that is due during the stall.
pub(super) async fn open_loop<F>(per_second: u32, duration: Duration, call: impl Fn(usize) -> F) -> Result<Latencies>
where
    F: Future<Output = Result<()>> + Send + 'static,
{
    let (due, mut calls) = mpsc::channel(DUE_CAPACITY);
    let count = (f64::from(per_second) * duration.as_secs_f64()) as u32;
    // The runtime's timers have a resolution of one millisecond, so the clock has its own thread.
    let clock = std::thread::spawn(move || {
        let started = Instant::now();
        for n in 0..count {
            let at = started + Duration::from_secs(1) * n / per_second;
            std::thread::sleep(at.saturating_duration_since(Instant::now()));
            if due.blocking_send((n as usize, at)).is_err() {
                return;
            }
        }
    });
    let mut running = JoinSet::new();
    while let Some((n, at)) = calls.recv().await {
        let call = call(n);
        running.spawn(async move { call.await.map(|()| at.elapsed()) });
    }
    let mut latencies = Vec::with_capacity(running.len());
    while let Some(ended) = running.join_next().await {
        latencies.push(ended.context("a call panicked")??);
    }
    clock.join().map_err(|_| anyhow::anyhow!("the clock thread panicked"))?;
    Ok(Latencies::of(latencies))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn open_loop_counts_stall_for_every_due_call() -> Result<()> {
        let gate = std::sync::Arc::new(tokio::sync::Mutex::new(()));
        let latencies = open_loop(1_000, Duration::from_millis(100), |n| {
            let gate = gate.clone();
            async move {
                let _turn = gate.lock().await;
                if n == 0 {
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
                Ok(())
            }
        })
        .await?;
        assert!(latencies.percentile(50).value > 25.0, "{}", latencies.summary());
        Ok(())
    }

    #[tokio::test]
    async fn failed_call_ends_closed_loop() {
        let ended = closed_loop(10, 2, async |n| if n == 3 { anyhow::bail!("three") } else { Ok(()) }).await;
        assert_eq!(ended.unwrap_err().to_string(), "three");
    }
}
