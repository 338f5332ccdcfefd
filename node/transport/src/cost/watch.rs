//! Follows the radio silence and the budget, and replaces the connections whose path or terms are outdated.

use super::budget::{Count, month_of};
use super::cheaper::{self, Search};
use crate::Shared;
use crate::close::CloseCode;
use peat_cli::output::size;
use peat_files::durable::{self, Mode};
use peat_node_core::allowance::Allowance;
use peat_node_core::ids::ConnId;
use peat_node_core::wall_clock::ClockState;
use peat_node_messages::MeteredUse;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{Instant, sleep};
use tokio_util::task::AbortOnDropHandle;
use tracing::{info, warn};

/// Both have the same line, so that damage to one frees no budget.
const FILES: [&str; 2] = ["metered", "metered.spare"];

/// A fast link can exceed its budget by what it carries in this time.
const INTERVAL: Duration = Duration::from_millis(250);

/// Reads the stored count at once. The future runs until the node stops.
pub(crate) fn run(shared: Arc<Shared>) -> impl Future<Output = ()> {
    let mut meter = shared.paths().tariff.is_paid.then(|| Meter::open(&shared));
    async move {
        let mut silence = shared.paths().silence.subscribe();
        let mut searches = BTreeMap::new();
        while !shared.stop.is_cancelled() {
            tokio::select! {
                () = shared.stop.cancelled() => {}
                () = sleep(INTERVAL), if meter.is_some() => {}
                _ = silence.changed() => on_silence(&shared).await,
            }
            if let Some(meter) = &mut meter {
                meter.advance(&shared).await;
                close_outdated(&shared);
                look_for_cheaper(&shared, &mut searches);
            }
        }
    }
}

async fn on_silence(shared: &Shared) {
    if !shared.paths().silence.is_on() {
        info!("the radio silence has ended");
        return shared.on_network_change().await;
    }
    info!("radio silence: the node sends nothing, except on free paths");
    let connections = Vec::from_iter(shared.connections().values().map(|live| live.connection.clone()));
    for connection in connections.iter().filter(|it| shared.is_remote(it.peer)) {
        if connection.is_relayed() || !shared.is_free(connection.address) {
            CloseCode::TERMS_CHANGED.close(connection);
        }
    }
}

fn close_outdated(shared: &Shared) {
    let connections = Vec::from_iter(shared.connections().values().map(|live| (live.connection.clone(), live.terms)));
    for (connection, terms) in connections {
        if shared.terms(connection.peer, connection.address) != terms {
            CloseCode::TERMS_CHANGED.close(&connection);
        }
    }
}

/// Keeps one search for each connection that costs money.
fn look_for_cheaper(shared: &Arc<Shared>, searches: &mut BTreeMap<ConnId, (Search, AbortOnDropHandle<()>)>) {
    let view = shared.view.load();
    let mut earlier = std::mem::take(searches);
    for (conn, live) in shared.connections().iter().filter(|(_, live)| live.terms.is_paid) {
        let peers = view.as_ref().map_or(&[][..], |view| &view.peers);
        let Ok(index) = peers.binary_search_by_key(&live.connection.peer, |peer| peer.peer) else { continue };
        let search = Search::new(&peers[index], live.connection.address, *shared.network_changes.borrow());
        let running = earlier.remove(conn).filter(|(running, _)| *running == search);
        let start = || {
            let task = tokio::spawn(cheaper::run(Arc::clone(shared), search.clone()));
            (search.clone(), AbortOnDropHandle::new(task))
        };
        searches.insert(*conn, running.unwrap_or_else(start));
    }
}

/// The count, and its file.
struct Meter {
    count: Count,
    saved: Count,
    files: [PathBuf; 2],
    /// The paid bytes of this process that the count has, and when they were read.
    counted: (u64, Instant),
}

impl Meter {
    fn open(shared: &Shared) -> Self {
        let files = FILES.map(|name| shared.paths().tariff.data_dir.join(name));
        let [first, spare] = files.each_ref().map(|file| Count::parse(&std::fs::read_to_string(file).ok()?));
        if first.or(spare).is_none() && files.iter().any(|file| file.exists()) {
            warn!("{} cannot be read, so the metered bytes of this month are counted from 0", files[0].display());
        }
        // If the two differ, both are written again.
        let count = first.or(spare).unwrap_or_default();
        let saved = if first == spare { count } else { Default::default() };
        let meter = Self { count, saved, files, counted: (0, Instant::now()) };
        meter.publish(shared);
        meter
    }

    fn publish(&self, shared: &Shared) {
        let budget = shared.paths().tariff.budget;
        let metered = MeteredUse { bytes: self.count.bytes, budget, allowance: self.count.allowance(budget) };
        let earlier = shared.traffic.set_metered_use(metered).unwrap_or_default();
        let spent = format!("{} of {} are spent on metered paths", size(metered.bytes), size(budget.unwrap_or(0)));
        match metered.allowance {
            allowance if allowance == earlier.allowance => {}
            Allowance::All => info!("{spent}, so all documents and files pass again"),
            Allowance::NoBulk => warn!("{spent}, so files and bulk documents wait for a free path or the next month"),
            Allowance::UrgentOnly => warn!("{spent}, so only urgent documents and the orders of the hub pass"),
        }
    }

    async fn advance(&mut self, shared: &Shared) {
        let tariff = &shared.paths().tariff;
        let view = shared.view.load_full();
        let confirmed =
            view.filter(|view| matches!(view.stats.clock, ClockState::Synchronised | ClockState::Confirmed));
        let month = confirmed.and_then(|view| month_of(view.clock.time(), tariff.billing_day));
        let now = (shared.traffic.paid_bytes(), Instant::now());
        let (bytes, since) = std::mem::replace(&mut self.counted, now);
        self.count.advance(since.elapsed(), now.0.saturating_sub(bytes), month);
        self.publish(shared);
        if self.count.is_far_from(&self.saved, tariff.budget) || shared.stop.is_cancelled() {
            self.saved = self.count;
            let files = self.files.clone();
            let text = self.count.to_string();
            let store =
                move || files.iter().try_for_each(|file| durable::replace(file, Mode::DEFAULT, text.as_bytes()));
            if let Ok(Err(error)) = spawn_blocking(store).await {
                warn!(%error, "cannot store the metered bytes of this month");
            }
        }
    }
}
