//! Runs library, catalog and exchange with a disk, a clock and connections.

mod arrival;
mod connection;
mod images;
mod reader;
mod releases;
mod scrub;
mod space;
mod start;
mod upload;

pub use connection::Link;
pub use reader::Reader;
pub use releases::Progress;
pub use upload::{PutError, Upload};

use crate::catalog::{Catalog, Content, Mode, ORPHAN_TIME, Totals};
use crate::description::Description;
use crate::disk::{Checked, Disk, OpenError};
use crate::exchange::{Exchange, Status};
use crate::library::{Holder, Library, Rules};
use crate::release::{Delivered, Role};
use crate::spec::{Id, Spec};
use connection::Wakers;
use peat_node_core::DrainFor;
use peat_node_core::event::FileReport;
use peat_node_core::ids::ConnId;
use peat_node_scratch::Scratch;
use peat_store::encryption::at_rest::StoreKeys;
use start::Phase;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::num::NonZeroU64;
use std::path::PathBuf;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, SystemTime};
use tokio::runtime::Handle;
use tokio::sync::{Notify, Semaphore, watch};
use tokio::time::{Instant, sleep, timeout};
use tracing::{error, warn};

const TICK: Duration = Duration::from_secs(1);

/// Ticks between two sweeps.
const SWEEP_TICKS: u32 = 5;

/// Between two steps of a pass over all contents.
const PASS_PAUSE: Duration = Duration::from_millis(1);

/// Most contents that are checked at a time. Small ones mostly wait for the disk.
const MAX_CHECKS: usize = 8;

/// Most bases that are read at a time.
const MAX_PREPARATIONS: usize = 2;

/// Settings of [`Contents`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Config {
    /// Which files the node fetches.
    pub mode: Mode,
    /// Most bytes on disk.
    pub max_bytes: Option<u64>,
    /// Most bytes a second in each direction of each link.
    pub rate: Option<NonZeroU64>,
    /// The platforms whose layers the node needs. Empty: all.
    pub platforms: Vec<String>,
    /// Whether it refuses to move and delete what other nodes have tagged.
    pub protects_tags: bool,
    /// Its part in deliveries.
    pub role: Option<Role>,
}

struct State {
    library: Library,
    /// Whether a thread saves the library's versions.
    is_saving: bool,
    exchange: Exchange,
    wakers: BTreeMap<ConnId, Arc<Wakers>>,
    checking: BTreeSet<Id>,
}

struct Shared {
    config: Config,
    disk: Disk,
    state: Mutex<State>,
    /// Locked while an origin or the keepers are written.
    origins: Mutex<()>,
    /// Locked while a version is written.
    versions: Mutex<()>,
    preparations: Semaphore,
    started: Instant,
    runtime: Handle,
    /// Notified when a content has got a piece or a description, or may have become whole.
    arrivals: Notify,
    reports: Notify,
    /// Notified while the exchange has work left for further steps.
    passes: Notify,
    phase: watch::Sender<Phase>,
    sent: AtomicU64,
    received: AtomicU64,
    /// Bytes that the disk budget leaves for content.
    allowance: AtomicU64,
    /// What the registry of a site serves, once that is known.
    delivered: watch::Sender<Option<Arc<Delivered>>>,
    /// The images that it has refused to Kubernetes nodes, the latest last.
    refused: Mutex<Vec<peat_images::Reference>>,
}

impl Shared {
    /// Writes the origin that a content has now, so that the order of these calls does not matter.
    fn save_origin(&self, id: Id) -> io::Result<()> {
        let _order = self.origins.lock().unwrap_or_else(PoisonError::into_inner);
        let state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        let origin = state.exchange.catalog.get(id).filter(|content| content.is_whole()).map(|content| content.origin);
        drop(state);
        origin.map_or(Ok(()), |origin| self.disk.set_origin(id, origin))
    }

    /// The same for the keepers.
    fn save_keepers(&self) -> io::Result<()> {
        let _order = self.origins.lock().unwrap_or_else(PoisonError::into_inner);
        let peers = self.state.lock().unwrap_or_else(PoisonError::into_inner).exchange.keepers_to_save().map(Vec::from);
        peers.map_or(Ok(()), |peers| self.disk.save_keepers(&peers))
    }

    /// Saves the complete version of `name`, or of any name, if it has changed. Returns whether it had.
    fn save_version(&self, name: Option<&str>) -> bool {
        let _order = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let mut state = self.state.lock().unwrap_or_else(PoisonError::into_inner);
        if state.exchange.catalog.scratch.failure().is_some() {
            return false;
        }
        let unsaved = &mut state.library.unsaved;
        let Some(found) = (if let Some(name) = name { unsaved.take(name) } else { unsaved.pop_first() }) else {
            state.is_saving &= name.is_some();
            return false;
        };
        let version = state.library.to_save(&found);
        drop(state);
        if let Err(error) = self.disk.save_version(&found, version.as_deref()) {
            warn!(%error, "cannot record the complete version of a file or tag: a restart would forget it");
        }
        true
    }
}

/// The content of a node's files. Clones share it.
#[derive(Clone)]
pub struct Contents(Arc<Shared>);

impl std::fmt::Debug for Contents {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_tuple("Contents").field(&self.0.config).finish()
    }
}

/// Keeps a content on this node until it is dropped.
#[derive(Debug)]
pub struct Lease {
    contents: Contents,
    id: Id,
    is_waiter: bool,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.contents.step(|exchange, now| {
            exchange.catalog.update(self.id, |content| {
                content.leases -= 1;
                content.touched = now;
                content.waiters -= u32::from(self.is_waiter);
            });
        });
    }
}

/// See [`Contents::drain`].
#[derive(Debug)]
pub struct Draining(Contents, DrainFor);

impl Drop for Draining {
    fn drop(&mut self) {
        self.0.step(|exchange, _| exchange.set_draining(self.1, false));
    }
}

impl Contents {
    /// Opens or creates the folder of the content. [`Contents::load`] comes next.
    ///
    /// # Errors
    /// [`OpenError`].
    pub async fn open(folder: PathBuf, keys: StoreKeys, config: Config, holder: Holder) -> Result<Self, OpenError> {
        let mut catalog = Catalog::in_scratch(config.mode, Scratch::new(folder.clone()));
        let open = move || {
            let disk = Disk::open(folder, &keys)?;
            Ok::<_, OpenError>((disk.versions()?, disk.keepers(), disk))
        };
        let (saved, keepers, disk) = tokio::task::spawn_blocking(open).await.map_err(io::Error::other)??;
        catalog.is_loading = true;
        catalog.awaits_releases = config.role.is_some();
        let platforms = config.platforms.clone();
        let is_hub = config.role == Some(Role::Hub);
        let rules =
            Rules { platforms, protects_tags: config.protects_tags, is_hub, is_site: config.role == Some(Role::Site) };
        let library = Library::new(holder, rules, saved, &mut catalog);
        let (is_saving, wakers, checking) = Default::default();
        let mut exchange = Exchange::new(catalog);
        exchange.keepers.known = keepers;
        let state = State { library, is_saving, exchange, wakers, checking };
        let state = Mutex::new(state);
        let started = Instant::now();
        let runtime = Handle::current();
        let (origins, versions, arrivals, reports, passes, sent, received) = Default::default();
        Ok(Self(Arc::new(Shared {
            config,
            disk,
            state,
            origins,
            versions,
            preparations: Semaphore::new(MAX_PREPARATIONS),
            started,
            runtime,
            arrivals,
            reports,
            passes,
            phase: watch::Sender::new(Phase::Loading),
            sent,
            received,
            allowance: AtomicU64::new(u64::MAX),
            delivered: watch::Sender::new(None),
            refused: Mutex::default(),
        })))
    }

    /// Does what time brings: searches, the removal of old content, and the watch over the disk. Never resolves.
    pub async fn run(&self) {
        let passes = async {
            loop {
                self.0.passes.notified().await;
                self.step(|_, _| ());
                // Others get the lock in between.
                sleep(PASS_PAUSE).await;
            }
        };
        tokio::join!(passes, self.follow_time());
    }

    async fn follow_time(&self) {
        let mut was_short = false;
        let mut next_cleaning = Instant::now();
        loop {
            for _ in 0..SWEEP_TICKS {
                sleep(TICK).await;
                // The last figure stays. A disk that cannot be measured fails writes too, which are logged.
                let _ = self.measure_disk().await;
                self.step(Exchange::tick);
            }
            self.with_state(|State { library, exchange, .. }, now| {
                library.sweep(&mut exchange.catalog, now);
                exchange.catalog.sweep(now);
            });
            if next_cleaning <= Instant::now() {
                next_cleaning = Instant::now() + ORPHAN_TIME;
                let contents = self.clone();
                let _ = self
                    .blocking(move |disk| {
                        disk.remove_eviction_marks(|id| contents.may_be_known(id));
                        Ok(())
                    })
                    .await;
            }
            let files = self.totals().without_space;
            if !std::mem::replace(&mut was_short, files > 0) && files > 0 {
                warn!(
                    files,
                    "files that this node or a neighbour wants do not fit: see the disk and --disk-limit-bytes (or --files-max-bytes, if set)"
                );
            }
        }
    }

    /// Whether the catalog has the content, or may have it: nothing follows from its absence in an incomplete catalog.
    fn may_be_known(&self, id: Id) -> bool {
        self.step(|it, _| it.catalog.get(id).is_some() || !it.catalog.is_complete())
    }

    /// The file `name` is new or has changed at some time, or is gone.
    pub fn describe(&self, name: &str, new: Option<(Description, SystemTime)>) {
        self.with_state(|it, now| it.library.describe(name, new, &mut it.exchange.catalog, now));
        self.0.arrivals.notify_waiters();
    }

    /// The names of all files that are described, or have an earlier version.
    pub fn names(&self) -> BTreeSet<String> {
        self.with_state(|it, _| it.exchange.catalog.names().chain(it.library.names().map(str::to_owned)).collect())
    }

    /// The names of files whose content was whole here, and lacks damaged pieces now.
    pub fn damaged_files(&self) -> Vec<String> {
        self.step(|exchange, _| exchange.catalog.damaged_names().into_iter().collect())
    }

    /// Whether to keep content without a description until its space is needed, and to refuse drains for it. A peer may
    /// yet return a description that damage has cost, and this may be the only copy of its content.
    pub fn keep_undescribed(&self, keeps: bool) {
        self.step(|exchange, now| exchange.catalog.set_may_lack_descriptions(keeps, now));
    }

    /// Where a content is.
    pub fn status(&self, spec: &Spec) -> Status {
        self.step(|exchange, now| exchange.status(spec, now))
    }

    /// Figures of all contents.
    pub fn totals(&self) -> Totals {
        self.step(|exchange, _| exchange.catalog.totals())
    }

    /// Bytes that content takes on disk.
    pub fn used_bytes(&self) -> u64 {
        self.step(|exchange, _| exchange.catalog.used)
    }

    /// The same, and those of them that do not give way to documents.
    pub fn usage(&self) -> (u64, u64) {
        self.step(|exchange, _| exchange.catalog.usage())
    }

    /// Whether the node fetches every file.
    pub fn keeps_all(&self) -> bool {
        self.0.config.mode == Mode::All
    }

    /// Limits content to what the disk budget leaves for it. Copies that other nodes have give way.
    pub fn set_allowance(&self, bytes: u64) {
        self.0.allowance.store(bytes, Ordering::Relaxed);
        self.step(|exchange, _| {
            exchange.catalog.capacity = exchange.catalog.capacity.min(bytes);
            exchange.catalog.evict(0);
        });
    }

    /// Bytes of content that were sent and received since the start.
    pub fn traffic(&self) -> (u64, u64) {
        (self.0.sent.load(Ordering::Relaxed), self.0.received.load(Ordering::Relaxed))
    }

    /// Fetches a content if this node lacks it. That goes on after the lease ends.
    pub fn request(&self, spec: Spec) -> Lease {
        self.lease(spec, |content| content.is_requested = true)
    }

    /// Fetches a content only as long as the lease lasts.
    pub fn request_while_leased(&self, spec: Spec) -> Lease {
        let mut lease = self.lease(spec, |content| content.waiters += 1);
        lease.is_waiter = true;
        lease
    }

    /// Waits at most `limit` until the content of `lease` is whole on this node.
    pub async fn wait(&self, lease: &Lease, limit: Duration) {
        self.wait_until(lease.id, Content::is_whole, limit).await;
    }

    /// Waits at most `limit` until the content of `spec` has a description. A drain overlooks it before that.
    pub async fn wait_until_described(&self, spec: &Spec, limit: Duration) {
        self.wait_until(spec.id(), Content::is_described, limit).await;
    }

    /// Returns whether the condition holds.
    async fn wait_until(&self, id: Id, holds: impl Fn(&Content) -> bool, limit: Duration) -> bool {
        self.wait_for(|state, _| state.exchange.catalog.is(id, &holds), limit).await
    }

    async fn wait_for(&self, holds: impl Fn(&State, Duration) -> bool, limit: Duration) -> bool {
        let wait = async {
            loop {
                let changed = self.0.arrivals.notified();
                if self.with_state(|state, now| holds(state, now)) {
                    return;
                }
                changed.await;
            }
        };
        timeout(limit, wait).await.is_ok()
    }

    /// Asks neighbours for a receipt of every content, until the result is dropped.
    pub fn drain(&self, caller: DrainFor) -> Draining {
        self.step(|exchange, _| exchange.set_draining(caller, true));
        Draining(self.clone(), caller)
    }

    /// Resolves when there is something to [report](Self::report).
    pub async fn has_report(&self) {
        self.0.reports.notified().await;
    }

    /// Passes on what has changed about the copies of files. `send` runs under the lock, so reports keep their order.
    pub fn report(&self, send: impl FnOnce(FileReport)) {
        self.step(|exchange, _| send(exchange.take_report()));
    }

    fn lease(&self, spec: Spec, change: impl FnOnce(&mut Content)) -> Lease {
        let change = |content: &mut Content| {
            content.leases += 1;
            change(content);
        };
        let id = self.step(|exchange, now| exchange.catalog.upsert(spec, now, change));
        Lease { id, contents: self.clone(), is_waiter: false }
    }

    async fn measure_disk(&self) -> io::Result<()> {
        let spare = self.blocking(Disk::spare_bytes).await?;
        let limit = self.0.allowance.load(Ordering::Relaxed).min(self.0.config.max_bytes.unwrap_or(u64::MAX));
        self.step(|exchange, _| {
            let capacity = u64::try_from(i128::from(exchange.catalog.used) + spare).unwrap_or(0);
            exchange.catalog.capacity = capacity.min(limit);
        });
        Ok(())
    }

    /// Works on the disk, on a thread that may block.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Disk) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let shared = Arc::clone(&self.0);
        tokio::task::spawn_blocking(move || work(&shared.disk)).await.map_err(io::Error::other)?
    }

    fn step<T>(&self, step: impl FnOnce(&mut Exchange, Duration) -> T) -> T {
        self.with_state(|state, now| step(&mut state.exchange, now))
    }

    /// Changes the state, and carries out what follows from that.
    fn with_state<T>(&self, change: impl FnOnce(&mut State, Duration) -> T) -> T {
        let mut state = self.0.state.lock().unwrap_or_else(PoisonError::into_inner);
        let now = self.0.started.elapsed();
        let result = change(&mut state, now);
        let State { library, is_saving, exchange, wakers, checking } = &mut *state;
        library.reconcile(&mut exchange.catalog, now);
        exchange.reconcile(now);
        if let Some(error) = exchange.catalog.scratch.failure() {
            // What seems to follow from an unreadable catalog must not reach the disk.
            self.fail(io::Error::new(error.kind(), format!("read the catalog of files: {error}")));
            return result;
        }
        if !library.unsaved.is_empty() && !std::mem::replace(is_saving, true) {
            let shared = Arc::clone(&self.0);
            self.0.runtime.spawn_blocking(move || while shared.save_version(None) {});
        }
        // Under the lock, so that a put of the same content comes before or after it.
        for id in exchange.catalog.removed.drain(..) {
            match self.0.disk.remove(id) {
                Ok(file) => drop(self.0.runtime.spawn_blocking(|| drop(file))),
                Err(error) => warn!(%id, %error, "cannot remove the content of a file"),
            }
        }
        let ids = std::mem::take(&mut exchange.new_origins);
        let has_new_keepers = exchange.keepers_to_save().is_some() && std::mem::take(&mut exchange.keepers.has_changed);
        if !ids.is_empty() || has_new_keepers {
            let shared = Arc::clone(&self.0);
            // If this fails, a restart gives an old count of unsent files. An eviction asks a keeper in any case.
            self.0.runtime.spawn_blocking(move || {
                for id in ids {
                    let _ = shared.save_origin(id);
                }
                // Last, so that a keeper is not forgotten before its confirmations are void.
                if has_new_keepers {
                    let _ = shared.save_keepers();
                }
            });
        }
        while checking.len() < MAX_CHECKS
            && let Some(id) = exchange.unchecked.pop_first()
        {
            let Some(content) = exchange.catalog.get(id).filter(|found| found.needs_check()) else { continue };
            let spec = content.spec;
            let is_handoff = content.must_verify;
            if checking.insert(id) {
                exchange.catalog.update(id, |content| content.leases += 1);
                self.0.runtime.spawn(self.clone().check(spec, is_handoff));
            }
        }
        for preparation in exchange.preparations.drain(..) {
            exchange.catalog.update(preparation.spec.id(), |content| content.leases += 1);
            self.0.runtime.spawn(self.clone().prepare(preparation));
        }
        if exchange.is_in_pass() {
            self.0.passes.notify_one();
        }
        if exchange.catalog.copies.is_unreported {
            self.0.reports.notify_one();
        }
        wakers.iter().for_each(|(conn, wakers)| wakers.wake(exchange.has_work(*conn)));
        result
    }

    /// Checks a content that is leased for that.
    async fn check(self, spec: Spec, is_handoff: bool) {
        let lease = Lease { contents: self.clone(), id: spec.id(), is_waiter: false };
        let shared = Arc::clone(&self.0);
        let checked = self
            .blocking(move |disk| if is_handoff { verify_for_handoff(disk, &shared, spec) } else { disk.check(spec) })
            .await;
        let was_put = matches!(checked, Ok(Checked::Whole))
            && self.blocking(move |disk| Ok(disk.take_eviction_mark(spec.id()))).await.unwrap_or(false);
        self.with_state(|State { exchange, checking, .. }, now| {
            checking.remove(&lease.id);
            match checked {
                Ok(checked) => {
                    exchange.checked(lease.id, checked);
                    if was_put {
                        exchange.on_put_returned(lease.id);
                    }
                }
                Err(error) => {
                    error!(sha256 = %spec.sha256, %error, "cannot check the content of a file; the node tries again later");
                    if is_handoff {
                        exchange.damaged(lease.id);
                    }
                    exchange.catalog.pause(lease.id, now);
                }
            }
        });
        self.0.arrivals.notify_waiters();
    }

    /// Reads a piece. If that fails, the content is checked, and what is damaged is fetched again.
    fn read_piece_blocking(&self, id: Id, piece: u32) -> io::Result<Vec<u8>> {
        let read = self.0.disk.blob(id).and_then(|blob| blob.read(piece));
        read.inspect_err(|error| {
            warn!(%id, piece, %error, "cannot read the content of a file; the node fetches what is damaged");
            self.step(|exchange, _| exchange.damaged(id));
        })
    }
}

/// Reads a content and saves its origin. This node confirms a handoff only after that, because the neighbour may then
/// drop its copy.
fn verify_for_handoff(disk: &Disk, shared: &Shared, spec: Spec) -> io::Result<Checked> {
    let checked = disk.verify(spec)?;
    if matches!(checked, Checked::Whole) {
        shared.save_origin(spec.id())?;
    }
    Ok(checked)
}
