//! Faults of pods: no sidecar, a sidecar that does not run, and one that does not join.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{ContainerStatus, Pod};
use kube::ResourceExt as _;
use peat_crds::PeatPeer;
use peat_crds::names::{annotation, sidecar};
use peat_crds::peer::PeerPhase;
use peat_operator_core::inject::pod_status::PodStatus;
use peat_operator_core::names::NamespacedName;
use peat_operator_core::peer::status::condition::WRITES_ACCEPTED;
use peat_operator_core::replacement::has_never_started;

use super::{Finding, ObjectName, is_overdue, is_past_grace, network};
use crate::objects::{Objects, concerns_peat, has_sidecar, is_live, mesh_key};

const MORE_MEMORY: &str = "raise its memory limit: spec.sidecar.resources of the mesh, spec.persistence.resources for a \
                           store, or the pod's annotation peat.mesh/memory-limit";

pub(super) fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let meshes = objects.mesh_index();
    let config = objects.inject_config();
    let peers: BTreeMap<&String, &PeatPeer> =
        objects.peers.iter().filter_map(|peer| Some((&peer.spec.pod_ref.as_ref()?.uid, peer))).collect();
    let pods = objects.pods.iter().filter(|pod| is_live(pod) && concerns_peat(&pod.metadata));
    let faults = pods.flat_map(|pod| {
        let namespace = pod.namespace().unwrap_or_default();
        let status = PodStatus::of(&pod.metadata, objects.namespace(&namespace), &meshes, &config);
        if let Some(finding) = stuck_with_earlier_sidecar(objects, pod, &status, now) {
            return vec![finding];
        }
        let injection = injection(objects, pod, &namespace, status);
        let peer = pod.metadata.uid.as_ref().and_then(|uid| peers.get(uid)).copied();
        let joining = has_sidecar(&pod.metadata).then(|| joining(objects, pod, peer, now)).flatten();
        [injection, joining, peer.and_then(|peer| refused_writes(pod, peer))].into_iter().flatten().collect()
    });
    faults.collect()
}

/// A pod that cannot start with the sidecar of an earlier spec. Correcting the mesh again would not help it.
fn stuck_with_earlier_sidecar(objects: &Objects, pod: &Pod, status: &PodStatus, now: Timestamp) -> Option<Finding> {
    let PodStatus::Outdated(mesh) = status else { return None };
    if !has_never_started(pod.status.as_ref()?) || !reports_outdated(objects, mesh) || is_in_manifest(objects, pod) {
        return None;
    }
    let cause = joining(objects, pod, None, now)?.problem;
    let controller = pod.owner_references().iter().find(|owner| owner.controller == Some(true));
    let hint = match controller.map(|owner| owner.kind.as_str()) {
        Some("Job") => "delete the pod. Its Job counts that as a failure, and creates another within its backoffLimit",
        Some(_) => "delete the pod, so that its controller creates another",
        None => "delete the pod, and create it again",
    };
    let problem = format!("it has never started, and has the sidecar of earlier settings of {mesh}: {cause}");
    Some(Finding::new("SidecarOutdated", ObjectName::of("Pod", &pod.metadata), problem, hint))
}

fn refused_writes(pod: &Pod, peer: &PeatPeer) -> Option<Finding> {
    let found = peer.status.as_ref()?.conditions.iter().find(|found| found.type_ == WRITES_ACCEPTED)?;
    let hint = "before you delete the pod, grant the right again, or save the refused writes: kubectl exec POD -c \
                peat-node -- peat-node doc refused --export. Save files with `peat-node file get`";
    Some(Finding::new("PodWritesRefused", ObjectName::of("Pod", &pod.metadata), found.message.clone(), hint))
}

fn injection(objects: &Objects, pod: &Pod, namespace: &str, status: PodStatus) -> Option<Finding> {
    let object = ObjectName::of("Pod", &pod.metadata);
    let (reason, message) = match status {
        PodStatus::Ignored | PodStatus::Injected(_) => return None,
        PodStatus::Outdated(mesh) if reports_outdated(objects, &mesh) => {
            let problem = format!("its sidecar is older than the settings of {mesh}");
            let hint = if is_in_manifest(objects, pod) {
                "the sidecar is part of the manifest: run kubectl peat inject on the original again, and apply the \
                 result"
            } else if pod.owner_references().iter().all(|owner| owner.kind == "Job") {
                "let it finish, or delete it and create it again"
            } else {
                "restart its controller: kubectl rollout restart"
            };
            return Some(Finding::new("SidecarOutdated", object, problem, hint));
        }
        PodStatus::Outdated(_) => return None,
        // The webhook could read the mesh, and left its reason in the pod.
        PodStatus::Missing { reason, .. } if objects.may_hide_mesh(reason) => {
            if has_sidecar(&pod.metadata) {
                return None;
            }
            ("refused", pod.annotations().get(annotation::STATUS)?.clone())
        }
        PodStatus::Missing { mesh: _, reason, message } => (reason, message),
    };
    let problem = match has_sidecar(&pod.metadata) {
        true => "its sidecar cannot join the mesh that it requests",
        false => "it requests a sidecar and has none",
    };
    if objects.is_excluded(namespace) {
        let hint = format!(
            "the webhook excludes namespace {namespace}: run the pod in another one, or change webhook.excludedNamespaces of the chart"
        );
        return Some(Finding::new("NamespaceExcluded", object, problem, hint));
    }
    let reason = match reason {
        "unknown_mesh" | "no_mesh" => "UnknownMesh",
        "ambiguous_mesh" => "AmbiguousMesh",
        "namespace_not_admitted" => "NamespaceNotAdmitted",
        _ => "NoSidecar",
    };
    Some(Finding::new(reason, object, problem, message))
}

/// Whether the pod has its sidecar from the template of a controller, so that a restart would bring the same.
fn is_in_manifest(objects: &Objects, pod: &Pod) -> bool {
    let sets =
        objects.replica_sets.iter().filter_map(|set| Some((&set.metadata, set.spec.as_ref()?.template.as_ref()?)));
    let jobs = objects.jobs.iter().filter_map(|job| Some((&job.metadata, &job.spec.as_ref()?.template)));
    let mut controllers =
        objects.workloads().map(|workload| (workload.meta, workload.template)).chain(sets).chain(jobs);
    controllers.any(|(meta, template)| {
        pod.owner_references().iter().any(|owner| meta.uid.as_ref() == Some(&owner.uid))
            && template.metadata.as_ref().is_some_and(has_sidecar)
    })
}

/// Whether the operator itself counts outdated sidecars in the mesh. One of another release may build other sidecars
/// than this command expects.
fn reports_outdated(objects: &Objects, mesh: &NamespacedName) -> bool {
    let mut statuses = objects.meshes.iter().filter(|found| mesh_key(found) == *mesh).map(|mesh| mesh.status.as_ref());
    statuses.any(|status| status.and_then(|status| status.pods).is_some_and(|pods| pods.outdated > 0))
}

/// Why an injected pod is not in its mesh. Only the first cause: later ones follow from it.
fn joining(objects: &Objects, pod: &Pod, peer: Option<&PeatPeer>, now: Timestamp) -> Option<Finding> {
    let object = || ObjectName::of("Pod", &pod.metadata);
    let log = "read its log: kubectl logs POD -c peat-node --previous";
    if let Some(failure) = container_failure(pod, sidecar::CONTAINER) {
        let (reason, hint) = match failure.cause {
            FailureCause::Image => {
                ("SidecarImage", "set sidecar.image of the chart, or of the mesh, to an image that the nodes can pull")
            }
            FailureCause::Memory => ("SidecarCrashing", MORE_MEMORY),
            FailureCause::Other => ("SidecarCrashing", log),
        };
        let problem = format!("its sidecar does not run: {}", failure.text);
        return Some(Finding::new(reason, object(), problem, hint));
    }
    let phase = peer.and_then(|peer| peer.status.as_ref()).and_then(|status| status.phase);
    if phase == Some(PeerPhase::Registered) {
        return waits_for_initial_sync(pod, now);
    }
    if !objects.is_known("peers") {
        return None;
    }
    if pod.spec.as_ref().is_some_and(|spec| spec.node_name.is_none()) {
        let problem = "it is not scheduled after two minutes";
        let hint = "its Events say why: kubectl describe pod POD";
        return is_overdue(&pod.metadata, now).then(|| Finding::new("PodNotScheduled", object(), problem, hint));
    }
    if let Some(cause) = failed_mount(objects, pod) {
        let hint = "create the object that the message names; the pod then starts by itself";
        return Some(Finding::new("VolumeNotMounted", object(), format!("it cannot start: {cause}"), hint));
    }
    if let Some(finding) = network::unreachable_operator(objects, pod) {
        return Some(finding);
    }
    let started = container_status(pod, sidecar::CONTAINER).and_then(|status| status.state.as_ref());
    let started = started.and_then(|state| state.running.as_ref()).and_then(|running| running.started_at.as_ref());
    let is_late = started.is_none_or(|start| is_past_grace(start.0, now));
    // A paused mesh has no PeatPeers for new pods, which is a finding of its own.
    if !is_late || !peer.is_some_and(|peer| is_overdue(&peer.metadata, now)) {
        return None;
    }
    let problem = "its node has not joined the mesh after two minutes";
    let hint = "read its log: kubectl logs POD -c peat-node";
    Some(Finding::new("PeerNotRegistered", object(), problem, hint))
}

/// The sidecar has joined, but its startup probe keeps the application from starting.
fn waits_for_initial_sync(pod: &Pod, now: Timestamp) -> Option<Finding> {
    let status = container_status(pod, sidecar::CONTAINER)?;
    let running_since = status.state.as_ref()?.running.as_ref()?.started_at.as_ref()?;
    if status.started != Some(false) || !is_past_grace(running_since.0, now) {
        return None;
    }
    let problem = "its containers have waited for the initial sync of their sidecar for more than two minutes";
    let hint = "see which peer it waits for: kubectl logs POD -c peat-node. To let pods start without their documents, \
                lower spec.sidecar.firstSyncTimeout";
    Some(Finding::new("WaitingForInitialSync", ObjectName::of("Pod", &pod.metadata), problem, hint))
}

/// The kubelet's message, if the pod waits for a volume. The first attempt often fails by a race.
fn failed_mount(objects: &Objects, pod: &Pod) -> Option<String> {
    container_status(pod, sidecar::CONTAINER)?.state.as_ref()?.waiting.as_ref()?;
    let own = objects.events.iter().filter(|event| event.involved_object.uid == pod.metadata.uid);
    let failures = own.filter(|event| event.reason.as_deref() == Some("FailedMount") && event.count > Some(2));
    Some(peat_cli::output::printable(failures.max_by_key(|event| &event.last_timestamp)?.message.as_ref()?))
}

/// Why a container does not run.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct ContainerFailure {
    pub(super) cause: FailureCause,
    /// Reason and message of the kubelet.
    pub(super) text: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FailureCause {
    /// The image cannot be pulled or has no such program.
    Image,
    /// The kernel has killed the container, so its log does not say why.
    Memory,
    Other,
}

/// Why the container `name` does not run, if it fails again and again.
pub(super) fn container_failure(pod: &Pod, name: &str) -> Option<ContainerFailure> {
    let status = container_status(pod, name)?;
    let waiting = status.state.as_ref()?.waiting.as_ref()?;
    let reason = waiting.reason.as_deref().unwrap_or_default();
    let image_reasons =
        ["ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "ImageInspectError"];
    let other_reasons = ["CrashLoopBackOff", "CreateContainerConfigError", "CreateContainerError", "RunContainerError"];
    if !image_reasons.contains(&reason) && !other_reasons.contains(&reason) {
        return None;
    }
    let message = waiting.message.as_deref().unwrap_or_default();
    let last_end = status.last_state.as_ref().and_then(|state| state.terminated.as_ref());
    let crash = if reason == "CrashLoopBackOff" { last_end } else { None };
    if crash.is_some_and(|end| end.reason.as_deref() == Some("OOMKilled")) {
        return Some(ContainerFailure { cause: FailureCause::Memory, text: format!("{reason}, out of memory") });
    }
    let text = match crash {
        Some(end) => format!("{reason}, last exit code {}", end.exit_code),
        None if message.is_empty() => reason.to_owned(),
        None => format!("{reason}: {message}"),
    };
    let cause = if image_reasons.contains(&reason) { FailureCause::Image } else { FailureCause::Other };
    Some(ContainerFailure { cause, text })
}

fn container_status<'a>(pod: &'a Pod, name: &str) -> Option<&'a ContainerStatus> {
    let status = pod.status.as_ref()?;
    let statuses = [&status.init_container_statuses, &status.container_statuses];
    statuses.into_iter().flat_map(|statuses| statuses.iter().flatten()).find(|status| status.name == name)
}
