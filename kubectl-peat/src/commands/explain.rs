//! `kubectl peat explain`.

use std::fmt::Debug;

use jiff::Timestamp;
use k8s_openapi::NamespaceResourceScope;
use k8s_openapi::api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use k8s_openapi::api::batch::v1::Job;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::{Resource, ResourceExt as _};
use peat_crds::names::{annotation, env, label};
use peat_operator_core::inject::pod_status::PodStatus;
use peat_operator_core::inject::{InjectRequest, Injection, SkipReason};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cli::Format;
use crate::cluster::Cluster;
use crate::error::Error;
use crate::findings::pods_not_created;
use crate::objects::{Objects, sidecar_variable};
use crate::output;

/// Whether an object has or gets a sidecar, and why.
#[derive(Debug, PartialEq, Eq, Serialize)]
struct Explanation {
    /// The decision of the webhook, as in the operator's metrics, or `not_known`.
    outcome: &'static str,
    /// One sentence each, the answer first.
    lines: Vec<String>,
}

pub(super) async fn run(cluster: &Cluster, format: Format, object: &str) -> Result<(), Error> {
    let usage = || {
        Error::Usage(format!("`{object}` is not KIND/NAME: write pod/NAME, deploy/NAME, sts/NAME, ds/NAME or job/NAME"))
    };
    let (kind, name) = object.split_once('/').ok_or_else(usage)?;
    let (pod, controller) = match kind.to_lowercase().as_str() {
        "pod" | "pods" | "po" => (get::<Pod>(cluster, name).await?, None),
        "deploy" | "deployment" | "deployments" | "deployment.apps" => {
            let Deployment { metadata, spec, .. } = get(cluster, name).await?;
            (of_template(spec.map(|spec| spec.template)), Some(metadata))
        }
        "sts" | "statefulset" | "statefulsets" | "statefulset.apps" => {
            let StatefulSet { metadata, spec, .. } = get(cluster, name).await?;
            (of_template(spec.map(|spec| spec.template)), Some(metadata))
        }
        "ds" | "daemonset" | "daemonsets" | "daemonset.apps" => {
            let DaemonSet { metadata, spec, .. } = get(cluster, name).await?;
            (of_template(spec.map(|spec| spec.template)), Some(metadata))
        }
        "job" | "jobs" | "job.batch" => {
            let Job { metadata, spec, .. } = get(cluster, name).await?;
            (of_template(spec.map(|spec| spec.template)), Some(metadata))
        }
        _ => return Err(usage()),
    };
    let mut objects = cluster.injection_objects_with_limits().await?;
    let mut explanation = explain(&pod, controller.as_ref(), &cluster.namespace, &objects);
    if let Some(controller) = &controller {
        cluster.add_controllers(&mut objects).await?;
        explanation.lines.extend(refusals(controller, objects));
    }
    output::print(format, &explanation, || format!("{object}: {}", explanation.lines.join("\n  ")))
}

/// Why the API server refuses the pods of this controller, or of its ReplicaSets.
fn refusals(controller: &ObjectMeta, mut objects: Objects) -> Vec<String> {
    let is_owned = |set: &&ReplicaSet| set.owner_references().iter().any(|o| controller.uid.as_ref() == Some(&o.uid));
    let sets = objects.replica_sets.iter().filter(is_owned).map(|set| &set.metadata.uid);
    let uids: Vec<_> = sets.chain([&controller.uid]).collect();
    objects.events.retain(|event| uids.contains(&&event.involved_object.uid));
    pods_not_created(&objects, Timestamp::now()).into_iter().flat_map(|found| [found.problem, found.hint]).collect()
}

async fn get<K>(cluster: &Cluster, name: &str) -> Result<K, Error>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + DeserializeOwned,
{
    let kind = K::kind(&());
    let found = cluster.within::<K>(&cluster.namespace).get_opt(name).await;
    let found = found.map_err(Error::api(format!("read {kind} {}/{name}", cluster.namespace)))?;
    found.ok_or_else(|| Error::No(format!("{kind} {}/{name} does not exist", cluster.namespace)))
}

/// A pod as its controller would create it.
fn of_template(template: Option<PodTemplateSpec>) -> Pod {
    let PodTemplateSpec { metadata, spec } = template.unwrap_or_default();
    Pod { metadata: metadata.unwrap_or_default(), spec, status: None }
}

/// `controller`: it has the pod as its template. Without one, the pod exists, so that the webhook has decided about it.
fn explain(pod: &Pod, controller: Option<&ObjectMeta>, namespace: &str, objects: &Objects) -> Explanation {
    let exists = controller.is_none();
    let view = objects.namespace(namespace);
    let meshes = objects.mesh_index();
    let config = objects.inject_config();
    let injection = objects.mutate(&InjectRequest { pod, namespace: view, meshes: &meshes, config: &config });
    let annotations = pod.annotations();
    let subject = if exists { "the pod" } else { "its pod template" };
    let request = match (annotations.get(annotation::INJECT), view.annotations.get(annotation::INJECT)) {
        (Some(value), _) => format!("{subject} has the annotation peat.mesh/inject: {value}"),
        (None, Some(value)) => {
            format!(
                "namespace {namespace} has the label peat.mesh/inject: enabled and the annotation peat.mesh/inject: {value}"
            )
        }
        (None, None) => format!("namespace {namespace} has the label peat.mesh/inject: enabled"),
    };
    let mut lines = match &injection {
        Injection::Skipped(SkipReason::NotRequested) => {
            let label = view
                .labels
                .get(label::INJECT)
                .map(|value| format!("; its label peat.mesh/inject: {value} has no effect"));
            vec![
                format!(
                    "no sidecar, because neither {subject} nor namespace {namespace} requests one{}",
                    label.unwrap_or_default()
                ),
                "to join a mesh, set the annotation peat.mesh/inject: MESH in the pod template".to_owned(),
            ]
        }
        Injection::Skipped(SkipReason::OptedOut) => vec!["no sidecar is wanted".to_owned(), request],
        Injection::Skipped(SkipReason::AlreadyInjected) => already_injected(pod, exists, namespace, objects),
        Injection::Injected { .. } | Injection::Failed { .. } if objects.is_excluded(namespace) => vec![
            format!("no sidecar, because the webhook excludes namespace {namespace}"),
            request,
            "run it in another namespace, or change webhook.excludedNamespaces of the chart".to_owned(),
        ],
        Injection::Injected { mesh, warnings, .. } if exists => {
            let refusal = annotations.get(annotation::STATUS);
            let cause = if refusal.is_some() { "it could not get one" } else { "it is older than its request" };
            let mut lines = vec![format!("no sidecar, because {cause}; a new pod would join {mesh}"), request];
            lines.extend(refusal.map(|reason| format!("when it was created: {reason}")));
            lines.push("delete the pod, so that its controller recreates it".to_owned());
            lines.extend(warnings.iter().cloned());
            lines
        }
        Injection::Injected { mesh, warnings, .. } => {
            let mut lines = vec![format!("its pods get the sidecar of {mesh}"), request];
            lines.extend(warnings.iter().cloned());
            lines
        }
        Injection::Failed { error, .. } if objects.may_hide_mesh(error.category()) => {
            let mut lines = vec!["not known, because you may not read the mesh".to_owned(), request];
            lines.extend(annotations.get(annotation::STATUS).map(|reason| format!("when it was created: {reason}")));
            return Explanation { outcome: "not_known", lines };
        }
        Injection::Failed { error, is_refused: true, .. } if !exists => {
            vec!["its pods are refused, because they would have no sidecar".to_owned(), request, error.to_string()]
        }
        Injection::Failed { error, .. } => vec!["no sidecar".to_owned(), request, error.to_string()],
    };
    let misplaced = controller.and_then(|meta| meta.annotations.as_ref()?.get(annotation::INJECT));
    if let Some(value) = misplaced
        && !annotations.contains_key(annotation::INJECT)
    {
        lines.push(format!(
            "the annotation peat.mesh/inject: {value} is on the controller itself, where it has no effect: move it to \
             spec.template.metadata.annotations"
        ));
    }
    Explanation { outcome: injection.outcome(), lines }
}

fn already_injected(pod: &Pod, exists: bool, namespace: &str, objects: &Objects) -> Vec<String> {
    let mesh = sidecar_variable(pod, env::MESH_NAME).unwrap_or("an unknown mesh");
    let mut lines = vec![format!("has the sidecar of {mesh}")];
    let meshes = objects.mesh_index();
    let config = objects.inject_config();
    match PodStatus::of(&pod.metadata, objects.namespace(namespace), &meshes, &config) {
        PodStatus::Outdated(mesh) if exists => lines.push(format!("a new pod would get a newer sidecar of {mesh}")),
        PodStatus::Outdated(mesh) => {
            lines.push(format!("it is in the manifest, and older than the settings of {mesh}"))
        }
        PodStatus::Missing { reason, .. } if objects.may_hide_mesh(reason) => {}
        PodStatus::Missing { message, .. } => lines.push(message),
        PodStatus::Ignored | PodStatus::Injected(_) => {}
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    fn objects() -> Objects {
        let mesh = json!({"apiVersion": "peat.mesh/v1alpha1", "kind": "PeatMesh",
            "metadata": {"name": "coast", "namespace": "harbour", "uid": "u1"}, "spec": {}});
        let labelled = json!({"metadata": {"name": "fleet", "labels": {"peat.mesh/inject": "yes"}}});
        Objects {
            meshes: vec![serde_json::from_value(mesh).unwrap()],
            namespaces: vec![serde_json::from_value(labelled).unwrap()],
            ..Objects::default()
        }
    }

    fn pod(annotations: &Value) -> Pod {
        let pod = json!({"metadata": {"name": "ferry", "annotations": annotations}, "spec": {"containers": [{"name": "app"}]}});
        serde_json::from_value(pod).unwrap()
    }

    #[test]
    fn explanation_names_a_limit_that_leaves_no_room() {
        let range = json!({"metadata": {}, "spec": {"limits": [{"type": "Container", "max": {"memory": "8Mi"}}]}});
        let mut objects = objects();
        objects.add_limits(vec![serde_json::from_value(range).unwrap()], Vec::new(), "harbour");
        let template = pod(&json!({"peat.mesh/inject": "coast"}));
        let Explanation { lines, .. } = explain(&template, Some(&ObjectMeta::default()), "harbour", &objects);
        assert!(lines[0] == "no sidecar" && lines[2].contains("memory"), "{lines:?}");
    }

    #[test]
    fn explanation_names_request_reason_and_remedy() {
        for (annotations, exists, namespace, outcome, words) in [
            (json!({}), true, "harbour", "not_asked", "neither the pod nor namespace harbour"),
            (json!({}), true, "fleet", "not_asked", "its label peat.mesh/inject: yes has no effect"),
            (json!({}), false, "harbour", "not_asked", "move it to spec.template"),
            (json!({"peat.mesh/inject": "false"}), true, "harbour", "opted_out", "is wanted"),
            (json!({"peat.mesh/inject": "coast"}), true, "harbour", "injected", "older than its request"),
            (
                json!({"peat.mesh/inject": "coast", "peat.mesh/status": "port"}),
                true,
                "harbour",
                "injected",
                "created: port",
            ),
            (json!({"peat.mesh/inject": "coast"}), false, "harbour", "injected", "get the sidecar of harbour/coast"),
            (json!({"peat.mesh/inject": "cost"}), false, "harbour", "unknown_mesh", "does not exist"),
            (json!({"peat.mesh/inject": "harbour/coast"}), true, "fleet", "namespace_not_admitted", "does not admit"),
        ] {
            let annotated = pod(&json!({"peat.mesh/inject": "coast"})).metadata;
            let controller = (!exists).then_some(&annotated);
            let explanation = explain(&pod(&annotations), controller, namespace, &objects());
            assert_eq!(explanation.outcome, outcome, "{annotations}");
            assert!(explanation.lines.join("\n").contains(words), "{explanation:?}");
        }
    }
}
