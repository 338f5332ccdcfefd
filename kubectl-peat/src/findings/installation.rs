//! Faults of the operator's installation: definitions, Deployment, webhook and Services.

use k8s_openapi::api::admissionregistration::v1::{MutatingWebhook, MutatingWebhookConfiguration};
use k8s_openapi::api::apps::v1::Deployment;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition;
use kube::ResourceExt as _;
use peat_crds::names;
use serde_json::Value;

use super::{Finding, ObjectName, pods};
use crate::objects::{Objects, is_inject_webhook};

pub(super) fn find(objects: &Objects) -> Vec<Finding> {
    let mut findings = definitions(objects);
    findings.extend(operators(objects));
    findings.extend(webhooks(objects));
    findings.extend(several_installations(objects));
    findings.extend(after_zarf(objects));
    findings.extend(objects.operators.iter().filter_map(|operator| membership(objects, operator)));
    findings
}

fn definitions(objects: &Objects) -> Vec<Finding> {
    if !objects.is_known("definitions") {
        return Vec::new();
    }
    peat_crds::all().iter().filter_map(|needed| check_definition(objects, needed)).collect()
}

/// A finding if a CRD is not installed, or lacks a field that this release of the command has.
fn check_definition(objects: &Objects, needed: &CustomResourceDefinition) -> Option<Finding> {
    let object = ObjectName::of("CustomResourceDefinition", &needed.metadata);
    let Some(installed) = objects.definitions.iter().find(|installed| installed.name_any() == needed.name_any()) else {
        let hint = "install the chart with crds.enabled=true, or apply the files in crds/yaml";
        return Some(Finding::new("DefinitionMissing", object, "it is not installed", hint));
    };
    let field = missing_field(&schema(needed), &schema(installed), "")?;
    let problem = format!("it is older than this command: it has no field {field}");
    let hint = "upgrade the chart, or apply the files in crds/yaml";
    Some(Finding::new("DefinitionOutdated", object, problem, hint))
}

/// The schema of the version that this command reads. Null if the definition does not serve it.
fn schema(definition: &CustomResourceDefinition) -> Value {
    let mut versions = definition.spec.versions.iter();
    let version = versions.find(|version| version.name == names::VERSION && version.served);
    serde_json::to_value(version.and_then(|version| version.schema.as_ref())).unwrap_or_default()["openAPIV3Schema"]
        .take()
}

/// The first field of `needed` that `installed` does not have.
fn missing_field(needed: &Value, installed: &Value, path: &str) -> Option<String> {
    let mut fields = needed["properties"].as_object().into_iter().flatten();
    let missing = fields.find_map(|(name, schema)| {
        let path = if path.is_empty() { name.clone() } else { format!("{path}.{name}") };
        match &installed["properties"][name] {
            Value::Null => Some(path),
            installed => missing_field(schema, installed, &path),
        }
    });
    let needed = &needed["items"];
    let installed = &installed["items"];
    missing.or_else(|| if needed.is_object() { missing_field(needed, installed, path) } else { None })
}

fn operators(objects: &Objects) -> Vec<Finding> {
    // An operator outside of the cluster has no Deployment, and is registered by URL.
    let runs_outside = objects.inject_webhooks().any(|webhook| webhook.client_config.url.is_some());
    if objects.operators.is_empty() && objects.is_known("operators") && !runs_outside {
        let object = ObjectName::new("Deployment", "", "peat-operator");
        let hint = "install the chart: helm install peat-operator charts/peat-operator --namespace peat-system";
        return vec![Finding::new("OperatorMissing", object, "the operator is not installed", hint)];
    }
    objects.operators.iter().filter_map(|operator| operator_state(objects, operator)).collect()
}

fn operator_state(objects: &Objects, operator: &Deployment) -> Option<Finding> {
    let object = ObjectName::of("Deployment", &operator.metadata);
    let namespace = operator.namespace().unwrap_or_default();
    let container = operator.spec.as_ref()?.template.spec.as_ref()?.containers.first()?;
    let image = container.image.clone().unwrap_or_default();
    if env(operator, "PEAT_OPERATOR_SIDECAR_IMAGE").as_ref() == Some(&image) {
        let problem = format!("it runs the image of the sidecar, {image}");
        let hint =
            "set image.repository of the chart to your peat-operator, and sidecar.image.repository to your peat-node";
        return Some(Finding::new("OperatorImage", object, problem, hint));
    }
    let mut pods = objects.operator_pods.iter().filter(|pod| pod.namespace().as_deref() == Some(namespace.as_str()));
    let failure = pods.find_map(|pod| pods::container_failure(pod, &container.name));
    if let Some(failure) = failure.as_ref().filter(|failure| failure.cause == pods::FailureCause::Image) {
        let problem = format!("its image {image} cannot be used: {}", failure.text);
        let hint = "set image.repository and image.tag of the chart to an image that the nodes can pull";
        return Some(Finding::new("OperatorImage", object, problem, hint));
    }
    let desired = operator.spec.as_ref()?.replicas.unwrap_or(1);
    if desired == 0 {
        let hint = format!("start it: kubectl scale deployment {} -n {namespace} --replicas=1", operator.name_any());
        return Some(Finding::new("OperatorNotReady", object, "it is scaled to 0", hint));
    }
    let status = operator.status.clone().unwrap_or_default();
    let ready = status.ready_replicas.unwrap_or_default();
    let updated = status.updated_replicas.unwrap_or_default();
    if ready >= desired && updated >= desired {
        return None;
    }
    let cause = failure.map(|failure| format!(": {}", failure.text)).unwrap_or_default();
    let problem = format!("{ready} of {desired} pods are ready, {updated} have its current template{cause}");
    let hint = format!("read its log: kubectl logs deployment/{} -n {namespace}", operator.name_any());
    Some(Finding::new("OperatorNotReady", object, problem, hint))
}

fn webhooks(objects: &Objects) -> Vec<Finding> {
    if objects.inject_webhooks().next().is_none() && objects.is_known("webhooks") {
        let object = ObjectName::new("MutatingWebhookConfiguration", "", "peat-operator");
        let problem = "it does not exist, so no pod gets a sidecar";
        return vec![Finding::new("WebhookMissing", object, problem, "install the chart again")];
    }
    objects.webhooks.iter().filter_map(|configuration| webhook(objects, configuration)).collect()
}

/// Installations under one name share a webhook configuration, and operators outside the cluster have no Deployment.
fn several_installations(objects: &Objects) -> Option<Finding> {
    let registered =
        objects.webhooks.iter().filter(|found| found.webhooks.iter().flatten().any(|w| is_inject_webhook(&w)));
    let registered = registered.map(|found| ObjectName::of("MutatingWebhookConfiguration", &found.metadata)).collect();
    let deployed = objects.operators.iter().map(|found| ObjectName::of("Deployment", &found.metadata)).collect();
    let objects = [deployed, registered].into_iter().find(|names: &Vec<ObjectName>| names.len() > 1)?;
    let problem = "the operator is installed more than once, but a cluster has only one";
    let finding =
        Finding::new("SeveralOperators", objects.first()?.clone(), problem, "uninstall the later installation");
    Some(Finding { objects, ..finding })
}

/// The API server calls configurations in the order of their names, and Zarf's webhook only once for a pod.
fn after_zarf(objects: &Objects) -> Option<Finding> {
    let having = |is_it: fn(&&MutatingWebhook) -> bool| {
        objects.webhooks.iter().filter(move |found| found.webhooks.iter().flatten().any(|webhook| is_it(&webhook)))
    };
    let zarf = having(|webhook| webhook.name == "agent-pod.zarf.dev").next()?.name_any();
    let ours = having(is_inject_webhook).find(|ours| ours.name_any() > zarf)?;
    let object = ObjectName::of("MutatingWebhookConfiguration", &ours.metadata);
    let problem =
        format!("it runs after Zarf's webhook {zarf}, so sidecars keep an image that is not in Zarf's registry");
    let hint =
        format!("install the chart with a name that sorts before {zarf}, such as fullnameOverride=peat-operator");
    Some(Finding::new("WebhookAfterZarf", object, problem, hint))
}

fn webhook(objects: &Objects, configuration: &MutatingWebhookConfiguration) -> Option<Finding> {
    let object = || ObjectName::of("MutatingWebhookConfiguration", &configuration.metadata);
    let webhooks: Vec<_> = configuration.webhooks.iter().flatten().filter(is_inject_webhook).collect();
    if webhooks.iter().any(|webhook| webhook.client_config.ca_bundle.as_ref().is_none_or(|ca| ca.0.is_empty())) {
        let problem = "it has no caBundle, so the API server rejects pods that request a sidecar";
        let hint = "the operator writes the caBundle: check that the operator is ready, and read its log";
        return Some(Finding::new("WebhookWithoutCA", object(), problem, hint));
    }
    let services = webhooks.iter().filter_map(|webhook| webhook.client_config.service.as_ref());
    let mut unanswered = services.filter(|service| !has_endpoints(objects, &service.namespace, &service.name));
    let service = unanswered.next()?;
    let problem = format!(
        "its Service {}/{} has no ready endpoints, so pods that request a sidecar are not created",
        service.namespace, service.name
    );
    let hint = "start the operator; if it is ready, install the chart again, which restores the Service";
    Some(Finding::new("WebhookWithoutEndpoints", object(), problem, hint))
}

fn membership(objects: &Objects, operator: &Deployment) -> Option<Finding> {
    let namespace = operator.namespace().unwrap_or_default();
    let service = env(operator, "PEAT_OPERATOR_MEMBERSHIP_SERVICE")?;
    // Pods reach an operator with a URL of its own by other ways.
    if env(operator, "PEAT_OPERATOR_MEMBERSHIP_URL").is_some() || has_endpoints(objects, &namespace, &service) {
        return None;
    }
    let object = ObjectName::new("Service", &namespace, &service);
    let problem = "it has no ready endpoints, so nodes cannot join their mesh or renew certificates";
    let hint = "start the operator; if it is ready, install the chart again, which restores the Service";
    Some(Finding::new("MembershipWithoutEndpoints", object, problem, hint))
}

fn env(operator: &Deployment, name: &str) -> Option<String> {
    let containers = &operator.spec.as_ref()?.template.spec.as_ref()?.containers;
    let mut variables = containers.iter().flat_map(|container| container.env.iter().flatten());
    variables.find(|variable| variable.name == name)?.value.clone().filter(|value| !value.is_empty())
}

fn has_endpoints(objects: &Objects, namespace: &str, service: &str) -> bool {
    let slices = objects.endpoint_slices.iter().filter(|slice| is_of_service(slice, namespace, service));
    let mut endpoints = slices.flat_map(|slice| slice.endpoints.iter().flatten());
    // Consumers treat an unknown state as ready.
    let is_ready = endpoints.any(|e| e.conditions.as_ref().is_none_or(|conditions| conditions.ready != Some(false)));
    is_ready || !objects.is_known("endpoint_slices")
}

/// An EndpointSlice names its Service in a label.
fn is_of_service(slice: &EndpointSlice, namespace: &str, service: &str) -> bool {
    slice.namespace().as_deref() == Some(namespace)
        && slice.labels().get("kubernetes.io/service-name").is_some_and(|name| name == service)
}
