//! Requests for sidecars that the operator never sees: misplaced annotations, wrong labels, and pods that are not created.

use std::collections::BTreeMap;

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Namespace, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{ObjectMeta, OwnerReference};
use peat_crds::names::{annotation, label};
use peat_operator_core::inject::{MeshSelection, select_mesh};

use super::{Finding, ObjectName};
use crate::objects::{Objects, Workload};

/// Age of Events that still count, in seconds. Controllers create a pod again after at most 1,000 seconds.
const EVENT_SECONDS: i64 = 1_200;

pub(super) fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let workloads = objects.workloads().filter_map(misplaced_annotation);
    let namespaces = objects
        .namespaces
        .iter()
        .filter(|namespace| objects.scope.is_none() || objects.scope == namespace.metadata.name);
    workloads.chain(namespaces.filter_map(wrong_label)).chain(pods_not_created(objects, now)).collect()
}

fn misplaced_annotation(workload: Workload<'_>) -> Option<Finding> {
    let Workload { kind, meta, template } = workload;
    let value = meta.annotations.as_ref()?.get(annotation::INJECT)?;
    let of_template = template.metadata.as_ref().and_then(|meta| meta.annotations.as_ref());
    if of_template.is_some_and(|annotations| annotations.contains_key(annotation::INJECT)) {
        return None;
    }
    let problem = format!("the annotation peat.mesh/inject: {value} is on the {kind} itself, where it has no effect");
    let hint = "move it to spec.template.metadata.annotations";
    Some(Finding::new("AnnotationMisplaced", ObjectName::of(kind, meta), problem, hint))
}

fn wrong_label(namespace: &Namespace) -> Option<Finding> {
    let value = namespace.metadata.labels.as_ref()?.get(label::INJECT)?;
    // People write the last two to say that they want none, and get none.
    if [label::INJECT_ENABLED, "disabled", "false"].contains(&value.as_str()) {
        return None;
    }
    let problem = format!("its label peat.mesh/inject is {value:?}, which has no effect");
    let hint = "write peat.mesh/inject: enabled, and name the mesh in the annotation peat.mesh/inject of the namespace";
    Some(Finding::new("NamespaceLabel", ObjectName::of("Namespace", &namespace.metadata), problem, hint))
}

/// Controllers that request a sidecar, and whose pods the API server refuses, for whatever cause.
pub fn pods_not_created(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let is_recent = |seen: &Timestamp| now.as_second() - seen.as_second() <= EVENT_SECONDS;
    let failures = objects.events.iter().filter(|event| event.reason.as_deref() == Some("FailedCreate"));
    let mut failures: Vec<(Timestamp, &Event)> =
        failures.filter_map(|event| Some((last_seen(event).filter(is_recent)?, event))).collect();
    failures.sort_by_key(|(seen, _)| *seen);
    let latest: BTreeMap<_, _> =
        failures.into_iter().map(|found| (found.1.involved_object.uid.as_ref(), found)).collect();
    let meshes = objects.mesh_index();
    let findings = short_of_pods(objects).filter_map(|Workload { kind, meta, template }| {
        let (seen, event) = latest.get(&meta.uid.as_ref())?;
        let annotations = template.metadata.as_ref().and_then(|meta| meta.annotations.clone()).unwrap_or_default();
        let request = select_mesh(&annotations, objects.namespace(meta.namespace.as_deref()?), &meshes);
        if matches!(request, MeshSelection::NotRequested | MeshSelection::OptedOut)
            || has_pod_after(objects, meta, *seen)
        {
            return None;
        }
        let message = event.message.as_deref().unwrap_or_default();
        let hint = if message.contains(".inject.peat.mesh\" denied") {
            "correct the cause in the message; the controller then tries again by itself"
        } else if message.contains(".inject.peat.mesh") {
            "the webhook does not answer: start the operator; the controller then tries again by itself"
        } else if message.contains("violates PodSecurity") {
            "set the securityContext of the containers that the message names"
        } else if ["quota", "usage per", "ratio per"].iter().any(|words| message.contains(words)) {
            "the sidecar counts for quotas and limits too: raise them, or lower spec.sidecar.resources of the mesh"
        } else {
            "correct the cause in the message; the controller then tries again by itself"
        };
        let problem = format!("its pods request a sidecar and are not created: {message}");
        Some(Finding::new("PodsNotCreated", ObjectName::of(kind, meta), problem, hint))
    });
    findings.collect()
}

fn last_seen(event: &Event) -> Option<Timestamp> {
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0);
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    series.or(last).or_else(|| event.event_time.as_ref().map(|time| time.0))
}

fn has_pod_after(objects: &Objects, owner: &ObjectMeta, time: Timestamp) -> bool {
    objects.pods.iter().any(|pod| {
        let is_owner = |reference: &OwnerReference| owner.uid.as_ref() == Some(&reference.uid);
        let created = pod.metadata.creation_timestamp.as_ref();
        pod.metadata.owner_references.iter().flatten().any(is_owner) && created.is_some_and(|created| created.0 > time)
    })
}

/// The controllers that create pods themselves, and have fewer than they want.
fn short_of_pods(objects: &Objects) -> impl Iterator<Item = Workload<'_>> {
    let replica_sets = objects.replica_sets.iter().filter_map(move |set| {
        let spec = set.spec.as_ref()?;
        let has = set.status.as_ref().map(|status| status.replicas);
        short("ReplicaSet", &set.metadata, spec.template.as_ref()?, has, spec.replicas)
    });
    let stateful_sets = objects.stateful_sets.iter().filter_map(move |set| {
        let spec = set.spec.as_ref()?;
        let has = set.status.as_ref().map(|status| status.replicas);
        short("StatefulSet", &set.metadata, &spec.template, has, spec.replicas)
    });
    let daemon_sets = objects.daemon_sets.iter().filter_map(move |set| {
        let status = set.status.as_ref();
        let has = status.map(|s| s.current_number_scheduled);
        let wants = status.map(|s| s.desired_number_scheduled);
        short("DaemonSet", &set.metadata, &set.spec.as_ref()?.template, has, wants)
    });
    let jobs = objects.jobs.iter().filter_map(move |job| {
        let spec = job.spec.as_ref()?;
        let status = job.status.clone().unwrap_or_default();
        let is_idle = status.conditions.iter().flatten().any(|condition| condition.status == "True");
        if is_idle { None } else { short("Job", &job.metadata, &spec.template, status.active, spec.parallelism) }
    });
    replica_sets.chain(stateful_sets).chain(daemon_sets).chain(jobs)
}

/// The workload, if it has fewer pods than it wants. Kubernetes takes a missing number of replicas for 1.
fn short<'a>(
    kind: &'static str,
    meta: &'a ObjectMeta,
    template: &'a PodTemplateSpec,
    has: Option<i32>,
    wants: Option<i32>,
) -> Option<Workload<'a>> {
    (has.unwrap_or(0) < wants.unwrap_or(1)).then_some(Workload { kind, meta, template })
}
