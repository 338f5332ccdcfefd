//! Writes what a gateway reports about its sites into their PeatPeers.
//!
//! After a restart, that is thousands of writes. So a task of its own makes them, and the session goes on answering sites
//! and sending revocations. Each write has the latest report, whatever has been reported before.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::{StreamExt as _, stream};
use peat_cli::output::clock_offset;
use peat_crds::PeatPeer;
use peat_crds::peer::PeatPeerStatus;
use peat_federation::MAX_SITES;
use peat_operator_core::federation::budget::BudgetUse;
use peat_operator_core::federation::{health, site};
use peat_operator_core::mesh::ValidatedMesh;
use peat_proto::membership as wire;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::context::Context;
use super::site_health;
use crate::error::ErrorChain;
use crate::reflector::Uid;
use crate::status::{CONCURRENT_WRITES, CONNECTION_MANAGER, apply_status, now};

const HEALTH_MANAGER: &str = "peat-operator-health";

/// Time for the cache to see the last writes, before the PeatPeers are compared again.
const PAUSE: Duration = Duration::from_millis(250);

/// They are compared this often while a site that has enrolled lacks its PeatPeer, or sites may still return.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);

/// After its start, a gateway is given the time to accept so many sites again in each second. Until then, none counts as
/// disconnected. Otherwise a restart would cost two writes for each site, and these slow down its return.
const RETURNS_PER_SECOND: u64 = 25;

/// The reports of one gateway. Nothing is written after this is dropped.
pub(super) struct SiteStatuses {
    shared: Arc<Shared>,
    _task: AbortOnDropHandle<()>,
}

#[derive(Default)]
struct Shared {
    reports: Mutex<Reports>,
    changed: Notify,
}

/// By the names of sites.
#[derive(Default)]
struct Reports {
    links: BTreeMap<String, wire::SiteLink>,
    /// The seconds by which wrong clocks are ahead.
    clocks: BTreeMap<String, i64>,
    /// A site without a link is disconnected if its name is up to this one. A first report may come in several messages.
    known: Known,
    /// The health that is yet to be written.
    health: BTreeMap<String, wire::SiteHealth>,
    /// The sites whose health has been looked at before.
    seen: BTreeSet<String>,
}

#[derive(Default, PartialEq, Eq, PartialOrd, Ord)]
enum Known {
    #[default]
    Nothing,
    Until(String),
    All,
}

impl SiteStatuses {
    /// `gateway`: the name of its pod.
    pub(super) fn start(context: Context, mesh_uid: Uid, gateway: String) -> Self {
        let shared = Arc::<Shared>::default();
        let writer = Writer { context, mesh_uid, gateway, shared: Arc::clone(&shared), started: Instant::now() };
        Self { shared, _task: AbortOnDropHandle::new(tokio::spawn(writer.run())) }
    }

    pub(super) fn set_links(&self, links: wire::SiteLinks) {
        self.shared.reports().set_links(links);
        self.shared.changed.notify_one();
    }

    pub(super) fn add_health(&self, wire::SiteReports { sites }: wire::SiteReports) {
        let mut reports = self.shared.reports();
        reports.health.extend(sites.into_iter().filter_map(|report| Some((report.name, report.health?))));
        truncate(&mut reports.health);
        self.shared.changed.notify_one();
    }
}

impl Shared {
    fn reports(&self) -> MutexGuard<'_, Reports> {
        self.reports.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A gateway could name any number of sites.
fn truncate<T>(by_site: &mut BTreeMap<String, T>) {
    while by_site.len() > 2 * MAX_SITES {
        by_site.pop_last();
    }
}

impl Reports {
    fn set_links(&mut self, wire::SiteLinks { sites, wrong_clocks, after, until }: wire::SiteLinks) {
        self.links.retain(|name, _| is_outside(name, &after, &until));
        self.links.extend(sites.into_iter().map(|link| (link.name.clone(), link)));
        self.clocks.retain(|name, _| is_outside(name, &after, &until));
        self.clocks.extend(wrong_clocks.into_iter().map(|clock| (clock.name, clock.offset_seconds)));
        truncate(&mut self.links);
        truncate(&mut self.clocks);
        let known = if until.is_empty() { Known::All } else { Known::Until(until) };
        self.known = known.max(std::mem::take(&mut self.known));
    }

    /// The connection's part of a status. None if it is not worth a write.
    fn connection(&self, name: &str, peer: &PeatPeer, gateway: &str, fleet: Fleet<'_>) -> Option<PeatPeerStatus> {
        match &self.known {
            Known::Nothing => return None,
            Known::Until(last) if name > last.as_str() => return None,
            Known::Until(_) | Known::All => {}
        }
        let wrong_clock = self.clocks.get(name).map(|offset| clock_offset(*offset));
        let has_budget = peer.spec.site.as_ref().is_some_and(|site| site.budget.is_some());
        let link = self.links.get(name).map(|link| site::Link {
            is_up_to_date: link.up_to_date,
            round_trip: link.round_trip_ms,
            backlog: link.backlog,
            has_clone: link.has_clone,
            is_disk_full: link.disk_full,
            lacks_memory: link.lacks_memory,
            budget: link.budget.map(|budget| BudgetUse {
                stored: budget.stored_bytes,
                limit: budget.limit_bytes,
                is_over: budget.over,
                is_configured: has_budget || fleet.mesh.sites.budget.is_some(),
            }),
            wrong_clock: wrong_clock.as_deref(),
        });
        match (link, &wrong_clock) {
            (None, Some(offset)) => site::kept_out(peer, offset, &now()),
            (None, None) if fleet.is_returning => None,
            _ => site::reported(peer, gateway, link, fleet.sites, &now()),
        }
    }

    /// The same for its health.
    fn take_health(&mut self, name: &str, peer: &PeatPeer) -> Option<PeatPeerStatus> {
        let report = self.health.remove(name)?;
        // The gateway sends an empty one for a site whose release reports nothing.
        let new = (report != wire::SiteHealth::default()).then(|| site_health::parse(report));
        // After a restart, most reports are known. Later ones are changes, and the cache may be behind an earlier one.
        let is_first = self.seen.insert(name.to_owned());
        let is_shown = (is_first || new.is_none()) && health::reported(peer) == new.as_ref();
        (!is_shown).then(|| PeatPeerStatus { health: new, ..PeatPeerStatus::default() })
    }
}

/// Whether a site is outside the range of names that one message reports on, so that its earlier report stays. An empty
/// `until` means that the range has no end.
fn is_outside(name: &str, after: &str, until: &str) -> bool {
    name <= after || !until.is_empty() && name > until
}

/// A mesh and the number of its sites.
#[derive(Clone, Copy)]
struct Fleet<'a> {
    mesh: &'a ValidatedMesh,
    sites: usize,
    /// See [`RETURNS_PER_SECOND`].
    is_returning: bool,
}

impl<'a> Fleet<'a> {
    /// `age`: that of the gateway's session.
    const fn new(mesh: &'a ValidatedMesh, sites: usize, age: Duration) -> Self {
        Self { mesh, sites, is_returning: age.as_secs() < sites as u64 / RETURNS_PER_SECOND }
    }
}

struct Writer {
    context: Context,
    mesh_uid: Uid,
    gateway: String,
    shared: Arc<Shared>,
    started: Instant,
}

impl Writer {
    async fn run(self) {
        let mut must_repeat = false;
        loop {
            if must_repeat {
                let _ = timeout(RETRY_INTERVAL, self.shared.changed.notified()).await;
            } else {
                self.shared.changed.notified().await;
            }
            // An invalid mesh ends the session.
            let Ok(mesh) = self.context.caches.valid_mesh(&self.mesh_uid) else { continue };
            must_repeat = self.write_all(&mesh).await;
            sleep(PAUSE).await;
        }
    }

    /// Returns whether a write may become due without a new report.
    async fn write_all(&self, mesh: &ValidatedMesh) -> bool {
        let mut peers = self.context.caches.sites(&mesh.key);
        peers.retain(|peer| peer.namespace == mesh.key.namespace);
        let uids = Vec::from_iter(peers.iter().map(|peer| peer.uid.clone()));
        let fleet = Fleet::new(mesh, peers.len(), self.started.elapsed());
        stream::iter(uids).for_each_concurrent(CONCURRENT_WRITES, |uid| self.write(uid, fleet)).await;
        let listed: BTreeSet<&String> = peers.iter().map(|peer| &peer.name).collect();
        fleet.is_returning || self.shared.reports().links.keys().any(|name| !listed.contains(name))
    }

    /// PeatPeer and reports may have changed during the writes before this one.
    async fn write(&self, uid: Uid, fleet: Fleet<'_>) {
        let Some(peer) = self.context.caches.peers.get(&uid) else { return };
        let statuses = {
            let mut reports = self.shared.reports();
            let connection = reports.connection(&peer.name, &peer.object, &self.gateway, fleet);
            [(connection, CONNECTION_MANAGER), (reports.take_health(&peer.name, &peer.object), HEALTH_MANAGER)]
        };
        for (status, manager) in statuses {
            let Some(status) = status else { continue };
            if let Err(error) = Box::pin(apply_status(&self.context.client, &peer.object, &status, manager)).await {
                tracing::warn!(site = peer.name, manager, error = %ErrorChain(&error), "cannot write the status of a site");
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn links(names: &[&str], after: &str, until: &str) -> wire::SiteLinks {
        let sites =
            names.iter().map(|name| wire::SiteLink { name: (*name).to_owned(), ..Default::default() }).collect();
        wire::SiteLinks { sites, after: after.to_owned(), until: until.to_owned(), wrong_clocks: Vec::new() }
    }

    #[test]
    fn message_replaces_only_its_range() {
        let mut reports = Reports::default();
        reports.set_links(links(&["a", "b"], "", "b"));
        assert!(reports.known == Known::Until("b".to_owned()));
        reports.set_links(links(&["c", "d"], "b", ""));
        reports.set_links(links(&["b"], "", "c"));
        assert!(reports.known == Known::All);
        assert_eq!(Vec::from_iter(reports.links.keys()), ["b", "d"]);
    }
}
