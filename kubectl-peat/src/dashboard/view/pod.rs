//! The rows of the stores and pods of a mesh.
//!
//! The API server does not know the single connections of a pod. It knows whether the pod has joined, and whether its
//! node reports that it reaches no peer.

use k8s_openapi::api::core::v1 as core;
use kube::ResourceExt as _;
use peat_crds::PeatPeer;
use peat_crds::names::label;
use peat_crds::peer::PeerPhase;
use peat_operator_core::peer::status::condition::{COVERED, LINKED, SYNCED};
use serde::Serialize;

use super::finding::{Problem, Problems};
use super::text::Text;
use super::tone::{Badge, Tone};
use crate::objects::{Objects, is_sidecar_ready};

/// A row of the table of pods.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Pod {
    pub(super) name: Text,
    pub(super) namespace: Text,
    pub(super) is_store: bool,
    pub(super) state: Badge,
    pub(super) problem: Option<Problem>,
    /// The Kubernetes node.
    node: Option<Text>,
    version: Option<Text>,
}

impl Pod {
    pub(super) fn new(pod: &core::Pod, peer: Option<&PeatPeer>, objects: &Objects, problems: &Problems<'_>) -> Self {
        let problem = problems.of("Pod", &pod.metadata);
        let link = if objects.is_known("peers") { link(pod, peer) } else { Badge::new(Tone::Absent, "Unknown") };
        let state = match &problem {
            None => link,
            // Such as an outdated sidecar, which still works.
            Some(_) if link.tone == Tone::Good => Badge { tone: Tone::Busy, ..link },
            Some(problem) => Badge::new(Tone::Bad, problem.reason),
        };
        Self {
            name: Text::new(&pod.name_any()),
            namespace: Text::new(&pod.namespace().unwrap_or_default()),
            is_store: pod.labels().contains_key(label::STORE),
            state,
            problem,
            node: pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).map(Text::new),
            version: peer.and_then(|peer| peer.status.as_ref()?.sidecar_version.as_deref()).map(Text::new),
        }
    }
}

fn link(pod: &core::Pod, peer: Option<&PeatPeer>) -> Badge {
    let status = peer.and_then(|peer| peer.status.as_ref());
    let Some(status) = status.filter(|status| status.phase == Some(PeerPhase::Registered)) else {
        return Badge::new(Tone::Busy, "NotJoined");
    };
    for (kind, tone) in [(LINKED, Tone::Bad), (COVERED, Tone::Bad), (SYNCED, Tone::Busy)] {
        if let Some(unmet) = status.conditions.iter().find(|found| found.type_ == kind && found.status == "False") {
            return Badge::new(tone, &unmet.reason);
        }
    }
    // If a Kubernetes node is lost, the statuses of its containers stay ready, and only this condition changes.
    let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let is_unready = conditions.any(|found| found.type_ == "Ready" && found.status != "True");
    if is_unready || !is_sidecar_ready(pod) {
        return Badge::new(Tone::Busy, "NotReady");
    }
    Badge::new(Tone::Good, "Joined")
}
