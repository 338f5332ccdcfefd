//! The controller of pods that are outside their mesh: they request a sidecar and have none, or their node does not
//! join. It reports the reason in an Event, and replaces pods that can have a working sidecar now.
//!
//! The webhook cannot do this, because it must not have side effects, and a pod with `generateName` has no name yet.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use kube::runtime::events::{Event, EventType, Recorder};
use peat_operator_core::inject::pod_status::PodStatus;

use super::pod_replacer::{PodReplacer, Remedy};
use super::unstarted_pods::{Outcome, UnstartedPods};
use super::{Context, Reconciler};
use crate::error::ErrorChain;
use crate::metrics::Metrics;
use crate::records::UninjectedPodRecord;
use crate::reflector::Uid;
use crate::settings::NodeSettings;
use crate::status::now;
use crate::workqueue::{Action, WorkQueue};

/// Interval at which to check whether a refused pod could have its sidecar now.
const REFUSED_INTERVAL: Duration = Duration::from_secs(10);
/// Minimum interval between two replacements of one owner.
const REPLACEMENT_INTERVAL: Duration = Duration::from_secs(20);

/// A pod outside its mesh could not be handled.
#[derive(Debug, thiserror::Error)]
pub enum UninjectedPodError {
    /// An Event could not be published.
    #[error("cannot publish an Event for {namespace}/{object}")]
    Event {
        /// Namespace of the object that the Event is about.
        namespace: String,
        /// Its name.
        object: String,
        /// The cause.
        source: kube::Error,
    },
    /// The pod could not be read or evicted.
    #[error("cannot replace pod {namespace}/{pod}")]
    Replace {
        /// Namespace of the pod.
        namespace: String,
        /// Name of the pod.
        pod: String,
        /// The cause.
        source: kube::Error,
    },
}

/// The controller of pods that are outside their mesh.
pub struct UninjectedPodController {
    context: Context,
    settings: NodeSettings,
    metrics: Arc<Metrics>,
    recorder: Recorder,
    replacer: PodReplacer,
    unstarted_pods: UnstartedPods,
    /// The last reported reason of each existing pod.
    reported: Mutex<BTreeMap<Uid, &'static str>>,
}

impl std::fmt::Debug for UninjectedPodController {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("UninjectedPodController").finish_non_exhaustive()
    }
}

impl UninjectedPodController {
    /// Creates the controller.
    pub fn new(context: Context, settings: NodeSettings, metrics: Arc<Metrics>) -> Self {
        let recorder = super::recorder(&context);
        let replacer = PodReplacer::new(context.clone(), settings.clone());
        let unstarted_pods = UnstartedPods::new(context.clone(), settings.clone());
        Self { context, settings, metrics, recorder, replacer, unstarted_pods, reported: Mutex::default() }
    }

    /// Replaces an injected pod that has never started, or else reports if its node does not join.
    async fn reconcile_injected(&self, uid: &str) -> Result<Action, UninjectedPodError> {
        let Some(pod) = self.context.caches.pods.get(uid) else { return self.report_joining(uid).await };
        let outcome = self.unstarted_pods.replace(&pod).await.map_err(|source| UninjectedPodError::Replace {
            namespace: pod.namespace.clone(),
            pod: pod.name.clone(),
            source,
        })?;
        match outcome {
            Outcome::Kept => self.report_joining(uid).await,
            Outcome::Wait(time) => Ok(Action::RequeueAfter(time)),
            Outcome::Evicted => {
                let cause = "had never started, and had an outdated Peat sidecar: its replacement gets the current one";
                let owner = pod.unstarted_owner.as_ref().map(|owner| owner_reference(&pod.namespace, owner));
                self.report_eviction(&pod.name, cause, &owner.unwrap_or_default()).await;
                Ok(Action::AwaitChange)
            }
        }
    }

    /// The pod is replaced whether or not the Event is published.
    async fn report_eviction(&self, pod: &str, cause: &str, regarding: &ObjectReference) {
        let note = format!("evicted pod {pod}, which {cause}");
        tracing::info!(namespace = regarding.namespace, "{note}");
        let event = Event { type_: EventType::Normal, ..warning("PeatReplaced", "Evict", note) };
        if let Err(error) = self.recorder.publish(&event, regarding).await {
            tracing::warn!(error = %ErrorChain(&error), "cannot publish an Event for a replaced pod");
        }
    }

    /// Publishes an Event for an injected pod whose node has not joined in time.
    async fn report_joining(&self, uid: &str) -> Result<Action, UninjectedPodError> {
        let caches = &self.context.caches;
        let (Some(pod), Some(joining)) = (caches.pods.get(uid), caches.joining_pod(uid)) else {
            self.lock_reported().remove(uid);
            return Ok(Action::AwaitChange);
        };
        if let Some(left) = joining.time_left(&now()) {
            return Ok(Action::RequeueAfter(left));
        }
        let note = format!("the Peat sidecar has not joined its mesh: {}", joining.cause());
        let event = warning("PeatNotJoined", "Join", note);
        self.publish(uid, "not_joined", &event, &pod_reference(&pod.namespace, &pod.name, uid)).await?;
        Ok(Action::AwaitChange)
    }

    /// Replaces a refused pod, or another one of its owner, if that is possible now.
    async fn remedy(&self, pod: &UninjectedPodRecord) -> Result<Remedy, UninjectedPodError> {
        let remedy = self.replacer.remedy(pod).await.map_err(|source| {
            let namespace = pod.namespace.clone();
            let pod = pod.name.clone();
            UninjectedPodError::Replace { namespace, pod, source }
        })?;
        if let Remedy::Evicted(name) = &remedy {
            self.report_eviction(name, "was refused a Peat sidecar: its replacement gets one", &regarding(pod)).await;
        }
        Ok(remedy)
    }

    /// Publishes an Event about a pod, unless the last one had the same reason. Returns whether it did.
    async fn publish(
        &self,
        uid: &str,
        reason: &'static str,
        event: &Event,
        regarding: &ObjectReference,
    ) -> Result<bool, UninjectedPodError> {
        let namespace = self.context.caches.namespace(regarding.namespace.as_deref().unwrap_or_default());
        if namespace.is_terminating || self.lock_reported().insert(uid.to_owned(), reason) == Some(reason) {
            return Ok(false);
        }
        self.recorder.publish(event, regarding).await.map_err(|source| {
            self.lock_reported().remove(uid);
            let namespace = regarding.namespace.clone();
            let name = regarding.name.clone();
            let namespace = namespace.unwrap_or_default();
            let object = name.unwrap_or_default();
            UninjectedPodError::Event { namespace, object, source }
        })?;
        Ok(true)
    }

    fn lock_reported(&self) -> MutexGuard<'_, BTreeMap<Uid, &'static str>> {
        self.reported.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Reconciler for UninjectedPodController {
    type Error = UninjectedPodError;
    const NAME: &'static str = "unserved";

    fn queue(&self) -> &WorkQueue<Uid> {
        &self.context.queues.uninjected_pods
    }

    async fn reconcile(&self, uid: &str) -> Result<Action, UninjectedPodError> {
        let caches = &self.context.caches;
        let Some(pod) = caches.uninjected_pods.get(uid) else {
            self.replacer.forget(uid);
            return self.reconcile_injected(uid).await;
        };
        let namespace = caches.namespace(&pod.namespace);
        let config = self.settings.inject_config();
        let status = PodStatus::of(&pod.meta, namespace.view(), &caches.mesh_index(), &config);
        let PodStatus::Missing { mesh: _, mut reason, mut message } = status else { return Ok(Action::AwaitChange) };
        let mut action = if pod.was_refused() { Action::RequeueAfter(REFUSED_INTERVAL) } else { Action::AwaitChange };
        // The mesh admits the pod now. Only the whole pod tells whether the sidecar fits in.
        if reason == "refused" {
            match self.remedy(&pod).await? {
                Remedy::None => action = Action::AwaitChange,
                Remedy::Wait | Remedy::Evicted(_) => return Ok(Action::RequeueAfter(REPLACEMENT_INTERVAL)),
                Remedy::NoRoom(text) => {
                    action = Action::RequeueAfter(REPLACEMENT_INTERVAL);
                    reason = "no_room";
                    message = text;
                }
                Remedy::Recreate => {
                    action = Action::AwaitChange;
                    reason = "restart_needed";
                    message = "recreate it, and it gets one".to_owned();
                }
            }
        }
        let note = format!("pod {} has no Peat sidecar: {message}", pod.name);
        let secondary = pod.owner.is_some().then(|| pod_reference(&pod.namespace, &pod.name, uid));
        // The recorder merges Events with the same action, and keeps the first note.
        let step = match reason {
            "no_room" => "Evict",
            "restart_needed" => "Recreate",
            _ => "Inject",
        };
        let event = Event { secondary, ..warning("PeatNotInjected", step, note) };
        if self.publish(uid, reason, &event, &regarding(&pod)).await? {
            self.metrics.missing_sidecar(reason);
        }
        Ok(action)
    }
}

fn warning(reason: &str, action: &str, note: String) -> Event {
    let reason = reason.to_owned();
    let action = action.to_owned();
    Event { type_: EventType::Warning, reason, note: Some(note), action, secondary: None }
}

/// The object that users look at: the controller that created the pod, or the pod itself.
fn regarding(pod: &UninjectedPodRecord) -> ObjectReference {
    match &pod.owner {
        None => pod_reference(&pod.namespace, &pod.name, &pod.uid),
        Some(owner) => owner_reference(&pod.namespace, owner),
    }
}

fn owner_reference(namespace: &str, owner: &OwnerReference) -> ObjectReference {
    ObjectReference {
        api_version: Some(owner.api_version.clone()),
        kind: Some(owner.kind.clone()),
        namespace: Some(namespace.to_owned()),
        name: Some(owner.name.clone()),
        uid: Some(owner.uid.clone()),
        ..ObjectReference::default()
    }
}

pub(super) fn pod_reference(namespace: &str, name: &str, uid: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Pod".to_owned()),
        namespace: Some(namespace.to_owned()),
        name: Some(name.to_owned()),
        uid: Some(uid.to_owned()),
        ..ObjectReference::default()
    }
}
