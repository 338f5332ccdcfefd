//! What the tasks that deliver releases ask of a node's content.

use super::Contents;
use crate::catalog::{ContentRef, disk_bytes};
use crate::description::Priority;
use crate::exchange::State;
use crate::release::{Delivered, Lock, Locked};
use crate::spec::Spec;
use crate::values::Recipients;
use peat_images::{Reference, is_manifest_type};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::time::timeout;

/// Most refused images that are remembered. A kubelet repeats a failed pull every five minutes.
const MAX_REFUSALS: usize = 32;

/// How far a node is with some contents.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Progress {
    /// Whether all are whole here.
    pub is_complete: bool,
    /// The bytes that it has yet to fetch.
    pub missing: u64,
    /// The bytes by which they do not fit.
    pub excess: u64,
    /// Whether its disk has failed to store one.
    pub has_disk_error: bool,
}

impl Contents {
    /// The platforms whose layers this node needs. Empty: all.
    pub fn platforms(&self) -> &[String] {
        &self.0.config.platforms
    }

    /// Its cluster has joined a hub. From now on, it fetches the hub's pushes only for a delivery.
    pub fn set_site(&self) {
        self.with_state(|state, _| state.library.rules.is_site = true);
    }

    /// Replaces the contents that stay for releases, whatever happens to their images. Those without a priority are
    /// fetched only on demand. `locks`: those that list them. `discards`: whether to remove now what no release needs.
    pub fn keep<'a>(
        &self,
        contents: impl IntoIterator<Item = (Spec, Option<Priority>)>,
        locks: impl IntoIterator<Item = &'a Lock>,
        discards: bool,
    ) {
        let mut highest = BTreeMap::new();
        for (spec, priority) in contents {
            let known = highest.entry(spec.id()).or_insert((spec, priority));
            known.1 = known.1.max(priority);
        }
        let refs = highest.into_values().map(|(spec, priority)| ContentRef {
            spec,
            priority: priority.unwrap_or_default(),
            is_target: priority.is_some(),
            is_leftover: false,
            is_optional: priority.is_none(),
            is_transient: priority.is_none(),
        });
        self.step(|exchange, now| {
            exchange.catalog.keep_for_releases(refs.collect(), discards, now);
            for (spec, artifact) in locks.into_iter().flat_map(Lock::values) {
                exchange.catalog.mark_values(spec.id(), artifact);
            }
        });
    }

    /// The sites that may read the values of each release.
    pub fn recipients(&self) -> Arc<Recipients> {
        self.step(|exchange, _| Arc::clone(&exchange.recipients))
    }

    /// Replaces them.
    pub fn set_recipients(&self, recipients: Recipients) {
        self.step(|exchange, _| exchange.set_recipients(recipients));
    }

    /// How far this node is with some contents.
    pub fn progress(&self, specs: impl IntoIterator<Item = Spec>) -> Progress {
        let specs: BTreeMap<_, _> = specs.into_iter().map(|spec| (spec.id(), spec)).collect();
        self.step(|exchange, now| {
            let mut progress = Progress::default();
            let mut unreserved = 0;
            let mut is_short = false;
            progress.is_complete = specs.values().all(|spec| exchange.catalog.is_whole(spec));
            for (id, spec) in &specs {
                let status = exchange.status(spec, now);
                progress.missing += spec.size - status.bytes_here;
                progress.has_disk_error |= status.state == State::DiskError;
                is_short |= status.state == State::NoSpace;
                unreserved +=
                    exchange.catalog.get(*id).filter(|it| it.held.is_none()).map_or(0, |_| disk_bytes(spec.size));
            }
            let excess = if is_short { unreserved.saturating_sub(exchange.catalog.room()).max(1) } else { 0 };
            Progress { excess, ..progress }
        })
    }

    /// Adds the signatures and other referrers that the images of a lock have now.
    pub fn add_referrers(&self, lock: &mut Lock) {
        let manifests = |image: &Locked| {
            let views = image.views().filter(|view| is_manifest_type(&view.content_type));
            Vec::from_iter(views.filter_map(|view| Some((image.repository.parse().ok()?, view.sha256))))
        };
        let subjects = lock.images.iter().flat_map(manifests).collect();
        let referrers = self.with_state(|it, _| it.library.locked_referrers(subjects, &it.exchange.catalog));
        referrers.into_iter().for_each(|referrer| lock.extend(referrer));
    }

    /// Replaces what the registry of a site serves.
    pub fn set_delivered(&self, delivered: Delivered) {
        self.refusals().retain(|image| !delivered.has(image));
        self.0.delivered.send_replace(Some(Arc::new(delivered)));
    }

    /// The registry of a site has refused an image to a Kubernetes node.
    pub fn record_refusal(&self, image: &Reference) {
        let mut refused = self.refusals();
        refused.retain(|earlier| earlier != image);
        if refused.len() == MAX_REFUSALS {
            refused.remove(0);
        }
        refused.push(image.clone());
    }

    /// The images that it has refused lately, and still lacks.
    pub fn refused_images(&self) -> BTreeSet<String> {
        self.refusals().iter().map(Reference::to_string).collect()
    }

    fn refusals(&self) -> MutexGuard<'_, Vec<Reference>> {
        self.0.refused.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// What the registry of a site serves. None if that is not known within `limit`.
    pub async fn delivered(&self, limit: Duration) -> Option<Arc<Delivered>> {
        timeout(limit, self.0.delivered.subscribe().wait_for(Option::is_some)).await.ok()?.ok()?.clone()
    }
}
