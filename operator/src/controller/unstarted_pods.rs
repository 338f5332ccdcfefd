//! Replaces pods that have never started, once an edit of their mesh gives new pods another sidecar.
//!
//! A wrong image, volume or variable keeps a new pod from starting. Its spec cannot change, so undoing the edit would not
//! help that pod.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt as _;
use kube::api::Api;
use peat_operator_core::inject::pod_status::has_newer_sidecar;
use peat_operator_core::mesh::ValidatedMesh;
use tokio::time::Instant;

use super::Context;
use super::pod_replacer::evict;
use crate::records::{PodRecord, unstarted_owner};
use crate::reflector::Uid;
use crate::settings::NodeSettings;

/// How long a spec must stay before pods are replaced. By then, all replicas of the webhook know it.
const SETTLING_TIME: Duration = Duration::from_secs(5);

/// What has become of a pod.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// It stays.
    Kept,
    /// It is looked at again after this time.
    Wait(Duration),
    /// It was evicted.
    Evicted,
}

/// One spec of a mesh.
struct Edit {
    generation: Option<i64>,
    seen_at: Instant,
    /// The pods that existed when it had settled. No later one is replaced: a pod whose manifest has its sidecar would
    /// come back with the same one, again and again.
    earlier_pods: Option<BTreeSet<Uid>>,
}

/// Replaces pods that have never started.
pub(super) struct UnstartedPods {
    context: Context,
    settings: NodeSettings,
    /// By UID of the mesh.
    edits: Mutex<BTreeMap<Uid, Edit>>,
}

impl UnstartedPods {
    pub(super) fn new(context: Context, settings: NodeSettings) -> Self {
        Self { context, settings, edits: Mutex::default() }
    }

    /// Evicts `pod` if it has never started, and its successor would get another sidecar.
    pub(super) async fn replace(&self, pod: &PodRecord) -> Result<Outcome, kube::Error> {
        let caches = &self.context.caches;
        if !self.settings.evict_pods || pod.unstarted_owner.is_none() || !pod.is_live() {
            return Ok(Outcome::Kept);
        }
        let Ok(mesh) = caches.valid_mesh(&pod.mesh_uid) else { return Ok(Outcome::Kept) };
        let namespace = caches.namespace(&pod.namespace);
        let config = self.settings.inject_config();
        if mesh.paused || !has_newer_sidecar(&pod.meta, namespace.view(), &caches.mesh_index(), &config) {
            return Ok(Outcome::Kept);
        }
        if let Some(outcome) = self.objection(&mesh, &pod.uid) {
            return Ok(outcome);
        }
        // The cache may be behind. With the version, a pod that starts just now stays too.
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        let Some(present) = pods.get_opt(&pod.name).await? else { return Ok(Outcome::Kept) };
        if present.uid().as_ref() != Some(&pod.uid) || unstarted_owner(&present).is_none() {
            return Ok(Outcome::Kept);
        }
        let is_evicted = evict(&pods, &pod.name, &pod.uid, present.resource_version()).await?;
        Ok(if is_evicted { Outcome::Evicted } else { Outcome::Wait(SETTLING_TIME) })
    }

    /// None if the present spec of `mesh` has settled, and the pod is older than that.
    fn objection(&self, mesh: &ValidatedMesh, pod_uid: &str) -> Option<Outcome> {
        let caches = &self.context.caches;
        let mut edits = self.edits.lock().unwrap_or_else(PoisonError::into_inner);
        edits.retain(|uid, edit| caches.valid_mesh(uid).is_ok_and(|mesh| mesh.generation == edit.generation));
        let new = Edit { generation: mesh.generation, seen_at: Instant::now(), earlier_pods: None };
        let edit = edits.entry(mesh.uid.0.clone()).or_insert(new);
        if let Some(left) = SETTLING_TIME.checked_sub(edit.seen_at.elapsed()) {
            return Some(Outcome::Wait(left));
        }
        let earlier_pods = edit
            .earlier_pods
            .get_or_insert_with(|| caches.pods.by_index(&mesh.uid.0).iter().map(|pod| pod.uid.clone()).collect());
        if earlier_pods.contains(pod_uid) { None } else { Some(Outcome::Kept) }
    }
}
