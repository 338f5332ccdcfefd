//! Soak test: memory, disk usage and open files of a node must not grow under mixed load.
//!
//! `PEAT_SOAK_SECONDS` sets the duration, as does `cargo xtask soak --for 1h`.

mod load;
mod samples;

use super::number;
use super::pair::wait_until_equal;
use load::Load;
use peat_test_kit::node::{KEY, Node, TIMEOUT};
use samples::{Sample, Series};
use std::time::{Duration, Instant};

/// Samples of a run, however long it is.
const SAMPLES: u32 = 120;

#[tokio::test(flavor = "multi_thread")]
async fn under_mixed_load_memory_disk_and_open_files_do_not_grow() {
    let duration = Duration::from_secs(number("PEAT_SOAK_SECONDS", 15));
    let (a, b, restarting) = mesh().await;
    let load = Load::start(&a, &b);
    let restarting = tokio::spawn(restart_repeatedly(restarting, duration / 8, load.stop.clone()));
    let began = Instant::now();
    let mut nodes = [("a", &a, Series::default()), ("b", &b, Series::default())];
    let mut ticks = tokio::time::interval(duration / SAMPLES);
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    while began.elapsed() < duration && !load.stop.is_cancelled() {
        tokio::select! {
            _ = ticks.tick() => {}
            _ = &mut interrupted => load.stop.cancel(),
        }
        for (name, node, series) in &mut nodes {
            let Some(sample) = Sample::of(node, began.elapsed()) else { continue };
            let (elapsed, done) = (began.elapsed().as_secs(), load.done());
            eprintln!("{elapsed:>5} s of {}, {done} calls, {name}: {sample}", duration.as_secs());
            series.push(sample);
        }
    }
    let stopped_early = load.stop.is_cancelled();
    let (calls, restarting) = tokio::join!(load.finish(), restarting);
    assert!(!stopped_early, "interrupted, or a call failed after {:?}: {calls:?}", began.elapsed());
    eprintln!("{}", calls.unwrap());
    let restarting = restarting.unwrap();
    for collection in load::COLLECTIONS {
        let here = wait_until_equal(&a, &b, collection).await;
        assert_eq!(here, wait_until_equal(&a, &restarting, collection).await);
    }
    let verdicts: Vec<_> = nodes.iter().flat_map(|(name, _, series)| series.verdicts(name)).collect();
    verdicts.iter().for_each(|verdict| eprintln!("{verdict}"));
    assert!(verdicts.iter().all(|verdict| verdict.is_flat()), "memory, disk usage or open files grow");
}

/// Two nodes that stay and one that restarts repeatedly. Each dials the others.
async fn mesh() -> (Node, Node, Node) {
    let prepare = || Node::prepare(&["--shared-key", KEY, "--mesh-listen", "127.0.0.1"]);
    let (mut a, mut b, mut restarting) = (prepare(), prepare(), prepare());
    let (to_a, to_b) = (a.address(), b.address());
    restarting.add_flags(&["--peer", &to_a, "--peer", &to_b]);
    a.add_flags(&["--peer", &to_b]);
    b.add_flags(&["--peer", &to_a]);
    tokio::join!(a.start(&[]), b.start(&[]), restarting.start(&[]));
    (a, b, restarting)
}

/// Kills or shuts down the node in turn, and starts it again at once, until `stop`. It runs in the end.
async fn restart_repeatedly(mut restarting: Node, period: Duration, stop: tokio_util::sync::CancellationToken) -> Node {
    let period = period.clamp(Duration::from_secs(2), TIMEOUT);
    for kills in [true, false].into_iter().cycle() {
        if tokio::time::timeout(period, stop.cancelled()).await.is_ok() {
            return restarting;
        }
        if kills {
            restarting.kill();
        } else {
            restarting.shut_down().await;
        }
        restarting.start(&[]).await;
    }
    restarting
}
