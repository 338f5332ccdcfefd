//! Replaces pods that were refused a sidecar and would get one now, through the Eviction API.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::Pod;
use k8s_openapi::api::policy::v1::Eviction;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{DeleteOptions, ObjectMeta, Preconditions};
use kube::ResourceExt;
use kube::api::{Api, ListParams, PostParams};
use peat_crds::names::annotation;
use peat_operator_core::inject::{InjectError, InjectRequest, Injection, Limits, mutate_within};
use peat_operator_core::mesh::status::condition::INJECTION_READY;
use peat_operator_core::names::NamespacedName;
use peat_operator_core::replacement::{OwnedPod, Replacement, next_replacement};
use serde_json::Value;
use tokio::time::{Instant, timeout};

use super::Context;
use crate::error::{is_conflict, is_not_found, is_too_many_requests};
use crate::records::{MeshState, UninjectedPodRecord, is_ready};
use crate::reflector::Uid;
use crate::settings::NodeSettings;

/// Pods per response of the API server.
const PAGE_SIZE: u32 = 200;
/// The client repeats a request that a PodDisruptionBudget refuses. This ends the attempts.
const EVICTION_TIMEOUT: Duration = Duration::from_secs(2);
/// How long the last eviction of an owner matters: longer than it takes until the replacement exists.
const EVICTION_RETENTION: Duration = Duration::from_secs(60 * 60);

/// What to do about a pod that was refused a sidecar.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Remedy {
    /// It would be refused again.
    None,
    /// A new pod would get the sidecar, but only the user can create it.
    Recreate,
    /// The namespace has no room for the sidecar now, as this text says.
    NoRoom(String),
    /// It is replaced later.
    Wait,
    /// This pod of the same owner was evicted.
    Evicted(String),
}

/// The last eviction of an owner.
struct LastEviction {
    at: Instant,
    /// UIDs of the owner's pods at that time.
    before: BTreeSet<Uid>,
}

#[derive(Default)]
struct State {
    /// By UID of the owner.
    evictions: BTreeMap<Uid, LastEviction>,
    /// UIDs of pods that are not replaced, because a replacement was refused too.
    given_up: BTreeSet<Uid>,
}

/// Replaces pods that were refused a sidecar.
pub(super) struct PodReplacer {
    context: Context,
    settings: NodeSettings,
    state: Mutex<State>,
}

impl PodReplacer {
    pub(super) fn new(context: Context, settings: NodeSettings) -> Self {
        Self { context, settings, state: Mutex::default() }
    }

    /// Forgets a deleted pod.
    pub(super) fn forget(&self, pod_uid: &str) {
        self.lock().given_up.remove(pod_uid);
    }

    /// Replaces `pod`, or another pod of its owner, if that is possible now.
    pub(super) async fn remedy(&self, pod: &UninjectedPodRecord) -> Result<Remedy, kube::Error> {
        let pods: Api<Pod> = Api::namespaced(self.context.client.clone(), &pod.namespace);
        let found = pods.get_opt(&pod.name).await?.filter(|found| found.uid().as_ref() == Some(&pod.uid));
        let Some(found) = found else { return Ok(Remedy::None) };
        let mesh = match self.inject(&found) {
            Some(Injection::Injected { mesh, .. }) => mesh,
            Some(Injection::Failed { error: error @ InjectError::NoRoom { .. }, .. }) => {
                return Ok(Remedy::NoRoom(error.to_string()));
            }
            _ => return Ok(Remedy::None),
        };
        // Owners of other pods, such as Jobs, do not replace them.
        let restarts = found.spec.and_then(|spec| spec.restart_policy).is_some_and(|policy| policy == "Always");
        let owner = match &pod.owner {
            Some(owner) if restarts => owner,
            Some(_) | None => return Ok(Remedy::Recreate),
        };
        if !self.settings.evict_pods || self.lock().given_up.contains(&pod.uid) {
            return Ok(Remedy::Recreate);
        }
        let refused = self.context.caches.uninjected_pods.by_index(&pod.namespace);
        if refused.iter().any(|other| precedes(other, pod)) {
            return Ok(Remedy::Wait);
        }
        if !self.is_webhook_registered(&mesh) {
            return Ok(Remedy::Wait);
        }
        self.replace_next(&pods, &owner.uid).await
    }

    /// Evicts the next pod of an owner, if that is possible now.
    async fn replace_next(&self, api: &Api<Pod>, owner: &str) -> Result<Remedy, kube::Error> {
        let pods = list_owned(api, owner).await?;
        let states: Vec<OwnedPod> = pods.iter().map(|pod| self.state_of(pod)).collect();
        let before = {
            let state = self.lock();
            state.evictions.get(owner).filter(|last| still_counts(last, &states)).map(|last| last.before.clone())
        };
        match next_replacement(&states, before.as_ref()) {
            Replacement::Wait => Ok(Remedy::Wait),
            Replacement::GiveUp => {
                let refused = states.iter().filter(|pod| pod.is_replaceable).map(|pod| pod.uid.clone());
                self.lock().given_up.extend(refused);
                Ok(Remedy::Recreate)
            }
            Replacement::Evict(uid) => {
                let Some(name) = pods.iter().find(|pod| pod.uid().as_deref() == Some(uid)).map(ResourceExt::name_any)
                else {
                    return Ok(Remedy::Wait);
                };
                if !evict(api, &name, uid, None).await? {
                    return Ok(Remedy::Wait);
                }
                let before = states.iter().map(|pod| pod.uid.clone()).collect();
                self.lock().evictions.insert(owner.to_owned(), LastEviction { at: Instant::now(), before });
                Ok(Remedy::Evicted(name))
            }
        }
    }

    fn state_of(&self, pod: &Pod) -> OwnedPod {
        let uid = pod.uid().unwrap_or_default();
        OwnedPod {
            is_replaceable: matches!(self.inject(pod), Some(Injection::Injected { .. }))
                && !self.lock().given_up.contains(&uid),
            is_available: is_ready(pod),
            is_terminating: pod.metadata.deletion_timestamp.is_some(),
            uid,
        }
    }

    /// What the webhook would do with a pod that is created now, beside this one. `None` if this one was not refused.
    fn inject(&self, pod: &Pod) -> Option<Injection> {
        let caches = &self.context.caches;
        let namespace = caches.namespace(&pod.namespace()?);
        let config = self.settings.inject_config();
        let request = InjectRequest { pod, namespace: namespace.view(), meshes: &caches.mesh_index(), config: &config };
        let limits = Limits { must_fit_now: true, ..caches.limits(&namespace.name) };
        pod.annotations().contains_key(annotation::STATUS).then(|| mutate_within(&request, &limits))
    }

    /// Whether the API server sends new pods to the operator, according to the status of `mesh`.
    fn is_webhook_registered(&self, mesh: &NamespacedName) -> bool {
        let meshes = self.context.caches.all_meshes();
        let Some(record) = meshes.iter().find(|record| record.key == *mesh) else { return false };
        let MeshState::Valid(object, _) = &record.state else { return false };
        let conditions = object.status.iter().flat_map(|status| &status.conditions);
        conditions.into_iter().any(|condition| condition.type_ == INJECTION_READY && condition.status == "True")
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Whether the last eviction still bears on the next one: it is recent, or none of `pods` has come since. A replacement
/// that never came was refused, as the next one would be.
fn still_counts(last: &LastEviction, pods: &[OwnedPod]) -> bool {
    last.at.elapsed() < EVICTION_RETENTION || pods.iter().all(|pod| last.before.contains(&pod.uid))
}

/// Whether `other` acts in place of `pod`. One pod acts for all of its owner: the refused one with the lowest UID.
fn precedes(other: &UninjectedPodRecord, pod: &UninjectedPodRecord) -> bool {
    other.owner == pod.owner && other.was_refused() && other.uid < pod.uid
}

/// The pods of an owner that have not ended.
async fn list_owned(api: &Api<Pod>, owner: &str) -> Result<Vec<Pod>, kube::Error> {
    let mut params = ListParams::default().limit(PAGE_SIZE);
    let mut owned = Vec::new();
    loop {
        let page = api.list(&params).await?;
        owned.extend(page.items.into_iter().filter(|pod| is_controlled_by(pod, owner) && !has_ended(pod)));
        match page.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => params = params.continue_token(&token),
            None => return Ok(owned),
        }
    }
}

/// Whether the object with the UID `owner` is the controller of `pod`. Other owners do not recreate it.
fn is_controlled_by(pod: &Pod, owner: &str) -> bool {
    pod.owner_references().iter().any(|o| o.uid == owner && o.controller == Some(true))
}

/// Whether a pod is in a final phase, from which Kubernetes never starts it again.
fn has_ended(pod: &Pod) -> bool {
    let phase = pod.status.as_ref().and_then(|status| status.phase.as_deref());
    matches!(phase, Some("Succeeded" | "Failed"))
}

/// Returns false if a PodDisruptionBudget refuses the eviction, or if the pod no longer has this UID and `version`.
pub(super) async fn evict(api: &Api<Pod>, name: &str, uid: &str, version: Option<String>) -> Result<bool, kube::Error> {
    let preconditions = Preconditions { uid: Some(uid.to_owned()), resource_version: version };
    // `Api::evict` sends its options under a name that the API server ignores.
    let eviction = Eviction {
        metadata: ObjectMeta { name: Some(name.to_owned()), ..ObjectMeta::default() },
        delete_options: Some(DeleteOptions { preconditions: Some(preconditions), ..DeleteOptions::default() }),
    };
    let params = PostParams::default();
    let request = api.create_subresource::<_, Value>("eviction", name, &params, &eviction);
    match timeout(EVICTION_TIMEOUT, request).await {
        Ok(Ok(_)) => Ok(true),
        Ok(Err(error)) if is_not_found(&error) || is_conflict(&error) || is_too_many_requests(&error) => Ok(false),
        Ok(Err(error)) => Err(error),
        Err(_) => Ok(false),
    }
}
