//! Objects and messages for a support bundle or the dashboard. Only values that are known to be harmless are copied.

use std::collections::BTreeMap;

use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::core::v1::{Container, EnvVar, Event, Pod, PodSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use peat_crds::names::{annotation, env, sidecar};
use peat_crds::{PeatMesh, PeatPeer};
use serde_json::{Value, json};

use crate::objects::Workload;

/// Stands for a value that was left out.
const REMOVED: &str = "(removed)";

/// Annotations whose values are names, numbers or messages of the operator.
const HARMLESS_ANNOTATIONS: [&str; 15] = [
    annotation::INJECT,
    annotation::FIRST_SYNC_TIMEOUT,
    annotation::HOLD,
    annotation::IMAGE,
    annotation::LOG_LEVEL,
    annotation::API_PORT,
    annotation::CPU_REQUEST,
    annotation::CPU_LIMIT,
    annotation::MEMORY_REQUEST,
    annotation::MEMORY_LIMIT,
    annotation::STORE_VOLUME,
    annotation::INJECTED,
    annotation::STATUS,
    annotation::REPLACE_AUTHORITY,
    annotation::ROTATE_AUTHORITY,
];
/// Beginnings of the labels of Peat and Kubernetes.
const HARMLESS_LABELS: [&str; 5] =
    ["peat.mesh/", "app.kubernetes.io/", "kubernetes.io/", "pod-security.kubernetes.io/", "helm.sh/chart"];
/// The variables that the chart sets for the operator, after `PEAT_OPERATOR_`.
const OPERATOR_VARIABLES: [&str; 11] = [
    "SIDECAR_IMAGE",
    "WEBHOOK_CONFIGURATION",
    "WEBHOOK_SERVICE",
    "MEMBERSHIP_SERVICE",
    "WEBHOOK_LISTEN",
    "MEMBERSHIP_LISTEN",
    "ADMIN_LISTEN",
    "MEMBERSHIP_URL",
    "EXTRA_SANS",
    "LOG_LEVEL",
    "LOG_FORMAT",
];
/// Parts of the API server's own refusals of a pod. Those of policies and of validation may quote any field.
const HARMLESS_REFUSALS: [&str; 5] =
    ["exceeded quota", "failed quota", " usage per ", " to request ratio per ", ".inject.peat.mesh"];
/// Name of the operator's container.
pub(crate) const OPERATOR: &str = "operator";

/// Annotations of others may have whole manifests, and with them secrets.
pub(crate) fn meta(meta: &ObjectMeta) -> Value {
    let annotations = meta.annotations.iter().flatten().filter(|(key, _)| key.starts_with("peat.mesh/"));
    let annotations = annotations.map(|(key, value)| match key.as_str() {
        annotation::ENV => (key, variable_names(value)),
        _ => (key, kept_if(HARMLESS_ANNOTATIONS.contains(&key.as_str()), value).to_owned()),
    });
    let labels = meta.labels.iter().flatten();
    let labels = labels.map(|(key, value)| (key, kept_if(HARMLESS_LABELS.iter().any(|s| key.starts_with(s)), value)));
    json!({
        "name": meta.name, "namespace": meta.namespace, "uid": meta.uid, "generation": meta.generation,
        "creationTimestamp": meta.creation_timestamp, "deletionTimestamp": meta.deletion_timestamp,
        "labels": labels.collect::<BTreeMap<_, _>>(), "annotations": annotations.collect::<BTreeMap<_, _>>(),
        "ownerReferences": meta.owner_references,
    })
}

fn kept_if(is_harmless: bool, value: &str) -> &str {
    if is_harmless { value } else { REMOVED }
}

/// The lines of `peat.mesh/env` without values. A line that names no variable may be the rest of a value.
fn variable_names(text: &str) -> String {
    let names = text.lines().filter_map(|line| line.trim().split_once('=')).filter(|(name, _)| is_variable(name));
    names.map(|(name, _)| format!("{name}={REMOVED}\n")).collect()
}

fn is_variable(name: &str) -> bool {
    name.starts_with("PEAT_") && name.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

/// Removes the lines of `peat.mesh/env` that messages of the operator quote in place of a variable's name.
pub(crate) fn text(text: &str) -> String {
    const QUOTE: &str = "peat.mesh/env has an invalid ";
    let mut parts = text.split(QUOTE);
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| {
        let line = part.lines().next().unwrap_or_default();
        let end = line.find(": the mesh does not allow").or_else(|| line.find(": ")).unwrap_or(line.len());
        let (name, rest) = part.split_at(end);
        text + QUOTE + kept_if(is_variable(name), name) + rest
    })
}

/// Removes the user, password and query of each URL in a message. Those of relays and proxies may be secret.
pub(crate) fn urls(text: &str) -> String {
    let mut kept = String::new();
    for word in text.split_inclusive(char::is_whitespace) {
        let Some((scheme, rest)) = word.split_once("://") else {
            kept += word;
            continue;
        };
        let url = rest.trim_end();
        kept += scheme;
        kept += "://";
        let (address, query) = url.split_once('?').map_or((url, None), |(address, query)| (address, Some(query)));
        // A password may contain a question mark, and a query an at sign. Then no part is known to be harmless.
        match address.rsplit_once('@') {
            _ if query.is_some_and(|query| query.contains('@')) => kept += REMOVED,
            Some((_, host)) => kept += &format!("{REMOVED}@{host}"),
            None => kept += address,
        }
        if query.is_some() {
            kept += &format!("?{REMOVED}");
        }
        kept += &rest[url.len()..];
    }
    kept
}

/// Removes the message of an Event about a refused pod, unless its form is known.
pub(crate) fn refusal(event: &mut Event) {
    if event.reason.as_deref() == Some("FailedCreate") {
        event.message = event.message.as_deref().map(|message| kept_if(is_harmless(message), message).to_owned());
    }
}

/// Whether a refusal has a known form. The text of a webhook that denies a pod is unknown, and may quote its secrets.
fn is_harmless(refusal: &str) -> bool {
    HARMLESS_REFUSALS.iter().any(|part| refusal.contains(part)) && !refusal.contains("denied the request")
}

pub(crate) fn mesh(mesh: &PeatMesh) -> Value {
    let mut spec = mesh.spec.clone();
    spec.sidecar.env.iter_mut().for_each(|variable| variable.value = REMOVED.to_owned());
    let annotations = spec.expose.iter_mut().flat_map(|expose| expose.annotations.values_mut());
    annotations.for_each(|value| *value = REMOVED.to_owned());
    json!({"metadata": meta(&mesh.metadata), "spec": spec, "status": mesh.status})
}

/// The URL of a relay may have a password or a token.
pub(crate) fn peer(peer: &PeatPeer) -> Value {
    let mut spec = peer.spec.clone();
    let mut status = peer.status.clone();
    let of_spec = spec.external.iter_mut().flat_map(|external| &mut external.relay_url);
    let of_status = status.iter_mut().flat_map(|status| &mut status.relay_url);
    of_spec.chain(of_status).for_each(|url| *url = REMOVED.to_owned());
    // It repeats addresses and relay.
    status.iter_mut().for_each(|status| status.summary = None);
    json!({"metadata": meta(&peer.metadata), "spec": spec, "status": status})
}

pub(crate) fn delivery(delivery: &peat_crds::PeatDelivery) -> Value {
    json!({"metadata": meta(&delivery.metadata), "spec": delivery.spec, "status": delivery.status})
}

/// `own`: the name of Peat's container in this pod.
pub(crate) fn pod(pod: &Pod, own: &str) -> Value {
    let status = pod.status.as_ref();
    let statuses = status.into_iter().flat_map(|status| [&status.init_container_statuses, &status.container_statuses]);
    // Messages of applications and of their readiness gates may have anything.
    let of_peat = statuses.flatten().flatten().filter(|status| status.name == own);
    let conditions = status.into_iter().flat_map(|status| status.conditions.iter().flatten()).map(|condition| {
        let message = if condition.type_ == "PodScheduled" { condition.message.as_ref() } else { None };
        json!({"type": condition.type_, "status": condition.status, "reason": condition.reason, "message": message})
    });
    json!({
        "metadata": meta(&pod.metadata),
        "spec": pod.spec.as_ref().map(|found| spec(found, own)),
        "status": {
            "phase": status.and_then(|status| status.phase.as_ref()),
            "reason": status.and_then(|status| status.reason.as_ref()),
            "podIPs": status.and_then(|status| status.pod_ips.as_ref()),
            "conditions": conditions.collect::<Vec<_>>(),
            "containers": of_peat.collect::<Vec<_>>(),
        },
    })
}

pub(crate) fn workload(workload: Workload<'_>) -> Value {
    let template = workload.template;
    let spec = template.spec.as_ref().map(|found| spec(found, sidecar::CONTAINER));
    json!({
        "kind": workload.kind,
        "metadata": meta(workload.meta),
        "template": {"metadata": template.metadata.as_ref().map(meta), "spec": spec},
    })
}

pub(crate) fn operator(deployment: &Deployment) -> Value {
    let template = deployment.spec.as_ref().and_then(|spec| spec.template.spec.as_ref());
    json!({
        "metadata": meta(&deployment.metadata),
        "replicas": deployment.spec.as_ref().and_then(|spec| spec.replicas),
        "template": template.map(|found| spec(found, OPERATOR)),
        "status": deployment.status,
    })
}

pub(crate) fn event(event: &Event) -> Value {
    json!({
        "involvedObject": event.involved_object, "type": event.type_, "reason": event.reason, "message": event.message,
        "count": event.count, "firstTimestamp": event.first_timestamp, "lastTimestamp": event.last_timestamp,
        "eventTime": event.event_time, "series": event.series,
    })
}

fn spec(spec: &PodSpec, own: &str) -> Value {
    let container = |found| container(found, own);
    json!({
        "nodeName": spec.node_name, "hostNetwork": spec.host_network, "dnsPolicy": spec.dns_policy,
        "terminationGracePeriodSeconds": spec.termination_grace_period_seconds,
        "initContainers": spec.init_containers.iter().flatten().map(container).collect::<Vec<_>>(),
        "containers": spec.containers.iter().map(container).collect::<Vec<_>>(),
    })
}

fn container(container: &Container, own: &str) -> Value {
    let variables = container.env.iter().flatten().map(|EnvVar { name, value, .. }| {
        let is_known = env::INJECTED.contains(&name.as_str())
            || name.strip_prefix("PEAT_OPERATOR_").is_some_and(|name| OPERATOR_VARIABLES.contains(&name));
        json!({"name": name, "value": value.as_deref().map(|value| kept_if(is_known && container.name == own, value))})
    });
    json!({
        "name": container.name, "image": container.image, "restartPolicy": container.restart_policy,
        "ports": container.ports, "resources": container.resources, "env": variables.collect::<Vec<_>>(),
    })
}
