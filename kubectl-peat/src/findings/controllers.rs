//! Requests for sidecars that the operator never sees: misplaced annotations, wrong labels, and pods that are not created.

use jiff::Timestamp;
use k8s_openapi::api::core::v1::{Event, Namespace};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::OwnerReference;
use peat_crds::names::{annotation, label};

use super::{Finding, ObjectName};
use crate::objects::{Objects, Workload};

const REQUEST: &str = "docs/kubernetes/sidecars.md#request-a-sidecar";

/// Age of Events that still count, in seconds. Controllers create a pod again after at most 1,000 seconds.
const EVENT_SECONDS: i64 = 1_200;

pub(super) fn find(objects: &Objects, now: Timestamp) -> Vec<Finding> {
    let workloads = objects.workloads().filter_map(misplaced_annotation);
    let namespaces = objects
        .namespaces
        .iter()
        .filter(|namespace| objects.scope.is_none() || objects.scope == namespace.metadata.name);
    let events = objects.events.iter().filter_map(|event| not_created(objects, event, now));
    workloads.chain(namespaces.filter_map(wrong_label)).chain(events).collect()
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
    Some(Finding::new("AnnotationMisplaced", ObjectName::of(kind, meta), problem, hint, REQUEST))
}

fn wrong_label(namespace: &Namespace) -> Option<Finding> {
    let value = namespace.metadata.labels.as_ref()?.get(label::INJECT)?;
    // People write the last two to say that they want none, and get none.
    if [label::INJECT_ENABLED, "disabled", "false"].contains(&value.as_str()) {
        return None;
    }
    let problem = format!("its label peat.mesh/inject is {value:?}, which has no effect");
    let hint = "write peat.mesh/inject: enabled, and name the mesh in the annotation peat.mesh/inject of the namespace";
    Some(Finding::new("NamespaceLabel", ObjectName::of("Namespace", &namespace.metadata), problem, hint, REQUEST))
}

/// A controller whose pods the API server does not create, because the webhook does not answer.
fn not_created(objects: &Objects, event: &Event, now: Timestamp) -> Option<Finding> {
    let message = event.message.as_deref().unwrap_or_default();
    if event.reason.as_deref() != Some("FailedCreate") || !message.contains(".inject.peat.mesh") {
        return None;
    }
    let series = event.series.as_ref().and_then(|series| series.last_observed_time.as_ref()).map(|time| time.0);
    let last = event.last_timestamp.as_ref().map(|time| time.0);
    let seen = series.or(last).or_else(|| event.event_time.as_ref().map(|time| time.0))?;
    let owner = &event.involved_object;
    let created_later = objects.pods.iter().any(|pod| {
        let is_owner = |reference: &OwnerReference| owner.uid.as_ref() == Some(&reference.uid);
        let created = pod.metadata.creation_timestamp.as_ref();
        pod.metadata.owner_references.iter().flatten().any(is_owner) && created.is_some_and(|time| time.0 > seen)
    });
    if created_later || now.as_second() - seen.as_second() > EVENT_SECONDS {
        return None;
    }
    let text = |part: &Option<String>| part.clone().unwrap_or_default();
    let object = ObjectName::new(&text(&owner.kind), &text(&owner.namespace), &text(&owner.name));
    let problem = format!("its pods are not created, because the operator's webhook does not answer: {message}");
    let hint = "start the operator; the controller then tries again by itself";
    Some(Finding::new(
        "PodsNotCreated",
        object,
        problem,
        hint,
        "docs/kubernetes/sidecars.md#when-a-pod-gets-no-sidecar",
    ))
}
