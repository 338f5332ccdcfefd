//! Publishes an Event for each pod whose sidecar ended with writes that no peer had confirmed, or may have.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::events::v1::Event;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{MicroTime, ObjectMeta};
use kube::api::{Api, PostParams};
use kube::{Client, Resource as _};
use peat_crds::PeatMesh;

use super::uninjected_pod::pod_reference;
use crate::error::{is_conflict, is_namespace_terminating};
use crate::metrics::Metrics;
use crate::records::PodRecord;

/// Pods that wait for their Event. Beyond that, the oldest have their termination message only.
const MAX_WAITING: usize = 4096;
/// Older losses are not published. The API server keeps an Event for an hour, and its name prevents a second one.
const MAX_AGE: SignedDuration = SignedDuration::from_mins(55);
/// The API server accepts notes of up to 1,024 bytes.
const MAX_NOTE_BYTES: usize = 1024;

const UNREPORTED: &str = "it was removed before its sidecar had stopped, as by a forced delete or the loss of its \
                          Kubernetes node. If it had writes that no peer had confirmed, they are lost";

/// The pods that wait for their Event. They are kept here, because a deleted pod leaves the cache at once.
#[derive(Debug, Default)]
pub(super) struct LostWrites(Mutex<VecDeque<Arc<PodRecord>>>);

impl LostWrites {
    pub(super) fn push(&self, pod: Arc<PodRecord>) {
        let mut pods = self.lock();
        if pods.len() == MAX_WAITING {
            pods.pop_front();
        }
        pods.push_back(pod);
    }

    /// Publishes the Events of the pods of `mesh`, which their labels call `uid`.
    pub(super) async fn publish(
        &self,
        client: &Client,
        (uid, mesh): (&str, &PeatMesh),
        metrics: &Metrics,
    ) -> Result<(), kube::Error> {
        let api: Api<Event> = Api::namespaced(client.clone(), mesh.metadata.namespace.as_deref().unwrap_or_default());
        let pods: Vec<_> = self.lock().iter().filter(|pod| pod.mesh_uid == uid).cloned().collect();
        for pod in pods {
            if let Some(event) = event(&pod, mesh, Timestamp::now()) {
                match api.create(&PostParams::default(), &event).await {
                    Ok(_) if pod.loss.is_some() => metrics.unconfirmed_writes(),
                    Ok(_) => {}
                    Err(error) if is_conflict(&error) || is_namespace_terminating(&error) => {}
                    Err(error) => return Err(error),
                }
            }
            self.lock().retain(|other| other.uid != pod.uid);
        }
        Ok(())
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<Arc<PodRecord>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn event(pod: &PodRecord, mesh: &PeatMesh, now: Timestamp) -> Option<Event> {
    let (reason, text) = match pod.loss.as_deref() {
        Some((ended, _)) if now.duration_since(ended.0) >= MAX_AGE => return None,
        Some((_, text)) => ("UnconfirmedWrites", text.as_str()),
        None => ("SidecarLost", UNREPORTED),
    };
    let mut note = format!("pod {}/{} has terminated: {text}", pod.namespace, pod.name);
    note.truncate(note.floor_char_boundary(MAX_NOTE_BYTES));
    Some(Event {
        metadata: ObjectMeta { name: Some(format!("peat-unconfirmed-{}", pod.uid)), ..ObjectMeta::default() },
        type_: Some("Warning".to_owned()),
        reason: Some(reason.to_owned()),
        action: Some("Drain".to_owned()),
        note: Some(note),
        regarding: Some(mesh.object_ref(&())),
        related: Some(pod_reference(&pod.namespace, &pod.name, &pod.uid)),
        event_time: Some(MicroTime(now)),
        reporting_controller: Some("peat-operator".to_owned()),
        reporting_instance: Some("peat-operator".to_owned()),
        ..Event::default()
    })
}
