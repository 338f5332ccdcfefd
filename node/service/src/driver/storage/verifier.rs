//! Verifies the store on a thread of its own: slowly in the background, and completely before a peer relies on it.
//!
//! A drain, a shutdown and a handoff begin with a probe of the root bucket. The engine answers from memory, which says
//! nothing about the disk, and the peer may then give up its own copy. So such a probe waits until the store is verified.
//! If that fails, the probe is dropped as if the network had lost it, and the peer repeats it.
//! Other frames do not wait, so a peer that shuts down sends its unsent writes meanwhile.

use peat_cli::output::ErrorChain;
use peat_node_core::Input;
use peat_node_core::ids::ConnId;
use peat_node_core::sync::digest::Bucket;
use peat_node_core::sync::frame::Frame;
use peat_store::{Extent, Store};
use std::collections::BTreeMap;
use std::io;
use std::ops::Range;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, SyncSender};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tracing::warn;

/// After each file, the scrub pauses this many times as long as that took, and at least [`MIN_PAUSE`].
const PAUSE_FACTOR: u32 = 1000;
const MIN_PAUSE: Duration = Duration::from_secs(10);

/// Ends the pause after a file for which the disk hung.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// Each site with one-way collections probes the root when it connects, which would keep a hub verifying. So a store
/// with more bytes than this counts as verified for [`REUSE_FACTOR`] times as long as that took.
const LARGE_STORE_BYTES: u64 = 16 << 20;
const REUSE_FACTOR: u32 = 100;

/// How often the driver looks for the result of a verification.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The root is probed alone, so longer frames need not be decoded.
const MAX_FRAME_BYTES: usize = 32;

/// The last probe of each connection. A peer waits for no answer to an earlier one.
type Probes = BTreeMap<ConnId, Input>;

/// The driver's side of the thread, which ends with this value.
pub(super) struct Verifier {
    requests: SyncSender<()>,
    /// Whether the store is intact, for each request.
    results: Receiver<bool>,
    /// The probes that the running verification is for.
    running: Probes,
    /// Those that came after it had begun.
    waiting: Probes,
    is_running: bool,
}

impl Verifier {
    pub(super) fn start(store: &Arc<dyn Store>) -> io::Result<Self> {
        // Only one request is open at a time.
        let (requests, requested) = mpsc::sync_channel(1);
        let (report, results) = mpsc::sync_channel(1);
        let store = Arc::downgrade(store);
        std::thread::Builder::new().name("verifier".to_owned()).spawn(move || run(&store, &requested, &report))?;
        Ok(Self::new(requests, results))
    }

    const fn new(requests: SyncSender<()>, results: Receiver<bool>) -> Self {
        Self { requests, results, running: Probes::new(), waiting: Probes::new(), is_running: false }
    }

    /// Keeps a copy of `input` if it must wait for a verification, and returns whether it must.
    pub(super) fn defers(&mut self, input: &Input) -> bool {
        let &Input::Frame { conn, peer, ref frame } = input else { return false };
        if frame.len() > MAX_FRAME_BYTES || Frame::has_documents(frame) {
            return false;
        }
        match Frame::decode(frame.clone()) {
            Ok(Frame::Probe(buckets) | Frame::ProbeAll(buckets)) if matches!(buckets[..], [(Bucket::ROOT, _)]) => {
                self.waiting.insert(conn, Input::Frame { conn, peer, frame: frame.clone() });
                self.request();
                true
            }
            Ok(_) | Err(_) => false,
        }
    }

    /// When to call [`Self::take_verified`].
    pub(super) fn next_poll(&self) -> Option<Instant> {
        self.is_running.then(|| Instant::now() + POLL_INTERVAL)
    }

    /// The probes that the engine may answer now.
    pub(super) fn take_verified(&mut self) -> Vec<Input> {
        let Ok(is_intact) = self.results.try_recv() else { return Vec::new() };
        self.is_running = false;
        let probes = std::mem::take(&mut self.running);
        self.request();
        if is_intact { probes.into_values().collect() } else { Vec::new() }
    }

    fn request(&mut self) {
        if !self.is_running && !self.waiting.is_empty() && self.requests.try_send(()).is_ok() {
            self.is_running = true;
            self.running = std::mem::take(&mut self.waiting);
        }
    }
}

/// Decides whether the last complete verification still counts.
#[derive(Default)]
struct Reuse {
    until: Option<Instant>,
}

impl Reuse {
    /// A verification of a store of `bytes` has run during `time`.
    fn record(&mut self, extent: Extent, is_intact: bool, bytes: u64, time: Range<Instant>) {
        if !is_intact {
            self.until = None;
        } else if extent == Extent::Everything && bytes > LARGE_STORE_BYTES {
            self.until = Some(time.end + ((time.end - time.start) * REUSE_FACTOR).min(MAX_PAUSE));
        }
    }

    /// `is_damaged`: whether a read has met damage.
    fn replaces(&self, extent: Extent, is_damaged: bool, now: Instant) -> bool {
        extent == Extent::Everything && !is_damaged && self.until.is_some_and(|until| now < until)
    }
}

fn run(store: &Weak<dyn Store>, requests: &Receiver<()>, results: &SyncSender<bool>) {
    let mut pause = MIN_PAUSE;
    let mut reuse = Reuse::default();
    loop {
        let extent = match requests.recv_timeout(pause) {
            Ok(()) => Extent::Everything,
            Err(RecvTimeoutError::Timeout) => Extent::NextFile,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let Some(store) = store.upgrade() else { return };
        let started = Instant::now();
        if reuse.replaces(extent, store.is_damaged(), started) {
            let _ = results.send(true);
            continue;
        }
        let is_intact = store.verify(extent).unwrap_or_else(|error| {
            warn!(error = %ErrorChain(&error), "cannot verify the store; the node tries again later");
            false
        });
        reuse.record(extent, is_intact, store.usage().bytes, started..Instant::now());
        match extent {
            Extent::NextFile => pause = (started.elapsed() * PAUSE_FACTOR).clamp(MIN_PAUSE, MAX_PAUSE),
            // Fails if the driver has ended, which the next wait shows.
            Extent::Everything => drop(results.send(is_intact)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use peat_node_core::ids::PeerId;
    use peat_store::Extent::{Everything, NextFile};

    #[test]
    fn verification_of_a_large_store_is_reused_for_a_while_unless_damage_shows() {
        const LARGE: u64 = LARGE_STORE_BYTES + 1;
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut reuse = Reuse::default();
        reuse.record(Everything, true, LARGE_STORE_BYTES, at(0)..at(1));
        reuse.record(NextFile, true, LARGE, at(0)..at(1));
        assert!(!reuse.replaces(Everything, false, at(1)));

        reuse.record(Everything, true, LARGE, at(0)..at(2));
        assert_eq!([201, 202].map(|now| reuse.replaces(Everything, false, at(now))), [true, false]);
        assert!(!reuse.replaces(NextFile, false, at(3)), "the scrub goes on");
        assert!(!reuse.replaces(Everything, true, at(3)), "a read has met damage");
        reuse.record(NextFile, false, LARGE, at(3)..at(4));
        assert!(!reuse.replaces(Everything, false, at(4)), "the scrub has found damage");

        reuse.record(Everything, true, LARGE, at(0)..at(100));
        assert_eq!([3699, 3700].map(|now| reuse.replaces(Everything, false, at(now))), [true, false]);
    }

    #[test]
    fn peer_that_shuts_down_gets_an_answer_only_from_an_intact_store() {
        let input =
            |conn, frame: Frame| Input::Frame { conn: ConnId(conn), peer: PeerId([1; 32]), frame: frame.encode() };
        let probe = |conn| input(conn, Frame::ProbeAll(vec![(Bucket::ROOT, 8)]));
        let (requests, _requested) = mpsc::sync_channel(2);
        let (report, results) = mpsc::sync_channel(1);
        let mut verifier = Verifier::new(requests, results);
        assert!(!verifier.defers(&input(1, Frame::Leave)));
        assert!(verifier.defers(&probe(1)) && verifier.take_verified().is_empty());
        report.send(false).unwrap();
        assert!(verifier.take_verified().is_empty());

        assert!(verifier.defers(&probe(1)));
        report.send(true).unwrap();
        assert!(matches!(verifier.take_verified()[..], [Input::Frame { conn: ConnId(1), .. }]));
    }
}
