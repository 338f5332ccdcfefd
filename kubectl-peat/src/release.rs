//! A release that carries the objects by which Flux applies it. No I/O. See ADR 52.

pub(crate) mod inputs;
pub(crate) mod inspection;
mod values;

pub(crate) use values::{Assignment, Values, Variable, samples};

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use peat_delivery::Name;
use peat_delivery::root::{self, RELEASE_ANNOTATION as RELEASE};
use peat_images::Packed;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

/// The namespace and the ServiceAccount of the Jobs that deploy Zarf packages. A site consents by creating them.
pub(crate) const ZARF: &str = "zarf-deploy";

/// Flux would uninstall a HelmRelease that a later release lacks, and Helm would delete its claims.
const PRUNE: &str = "kustomize.toolkit.fluxcd.io/prune";

/// Deleting an object of these kinds deletes data, or all objects in it or of it.
pub(crate) const KEPT_KINDS: [&str; 4] =
    ["CustomResourceDefinition", "Namespace", "PersistentVolume", "PersistentVolumeClaim"];

/// A packaged Helm chart.
#[derive(Debug)]
pub(crate) struct Chart {
    pub(crate) name: String,
    pub(crate) version: String,
    pub(crate) packed: Packed,
    pub(crate) files: inspection::Files,
}

/// A chart with what `helm upgrade --install` would be told about it.
#[derive(Debug)]
pub(crate) struct Installation {
    pub(crate) name: String,
    pub(crate) namespace: String,
    pub(crate) chart: Chart,
    pub(crate) values: Vec<Values>,
    pub(crate) rendered: inspection::Objects,
}

/// Files with further objects.
#[derive(Debug, Default)]
pub(crate) struct Further {
    pub(crate) texts: Vec<String>,
    /// Whether SOPS has encrypted one.
    pub(crate) is_encrypted: bool,
}

impl Chart {
    fn hash(&self) -> &str {
        &self.packed.manifest.sha256[..12]
    }

    /// Helm writes the `+` of a version as `_`.
    fn tag(&self) -> String {
        self.version.replace('+', "_")
    }
}

/// The name and the content of the artifact that installs charts, each after the one before it.
///
/// `labels`: the sites' values of the variables, so that other ones make another release.
pub(crate) fn of_charts(
    delivery: &str,
    installations: &[Installation],
    further: &Further,
    labels: &str,
) -> io::Result<(String, Packed)> {
    let files = |release: &str| chart_files(delivery, installations, further, release);
    let version = installations.last().map(|last| last.chart.tag()).unwrap_or_default();
    let tag = format!("{version}-{}", hash(&[&json!(files("")).to_string(), labels]));
    pack(delivery, &tag, files(&tag))
}

/// The files of the artifact of [`of_charts`], by name. They name their `release`, so its hash is taken without it.
fn chart_files(
    delivery: &str,
    installations: &[Installation],
    further: &Further,
    release: &str,
) -> BTreeMap<String, String> {
    let mut objects = BTreeMap::new();
    for (index, installation) in installations.iter().enumerate() {
        let namespace = &installation.namespace;
        objects.insert(format!("namespace.{namespace}.yaml"), vec![namespace_object(namespace)]);
        let before = installations[..index].last();
        objects.insert(format!("chart.{index}.yaml"), installation.objects(before, release));
    }
    let namespace = installations.last().map_or("default", |last| &last.namespace);
    if further.is_encrypted {
        objects.insert("sops.yaml".to_owned(), vec![sops_guard(delivery, namespace)]);
    }
    let mut files = kustomization(objects, !further.texts.is_empty());
    files.extend(further_manifests(&further.texts, namespace));
    files
}

/// The name and the content of the artifact whose Job deploys a Zarf package. `image` has the program `zarf`.
///
/// `program`: the path of that program, if it is not the image's entrypoint.
pub(crate) fn of_zarf_package(
    delivery: &str,
    package: &Name,
    image: &str,
    program: Option<&str>,
) -> io::Result<(String, Packed)> {
    let hash = hash(&[&package.to_string(), image]);
    let tag = format!("{}-{hash}", package.tag.as_deref().unwrap_or("0"));
    let source = format!("oci://${{{}}}/{}", root::REGISTRY, package.reference());
    let mut container = json!({
        "name": "zarf", "image": image, "terminationMessagePolicy": "FallbackToLogsOnError",
        "args": ["package", "deploy", source, "--confirm", format!("--plain-http=${{{}}}", root::INSECURE)],
        "env": [{ "name": "HOME", "value": "/tmp" }], "volumeMounts": [{ "name": "tmp", "mountPath": "/tmp" }],
    });
    if let Some(program) = program {
        container["command"] = json!([program]);
    }
    let pod = json!({
        "serviceAccountName": ZARF, "restartPolicy": "Never", "containers": [container],
        "volumes": [{ "name": "tmp", "emptyDir": {} }],
    });
    // The template of a Job cannot change, so each release has its own.
    let job = json!({
        "apiVersion": "batch/v1", "kind": "Job", "metadata": { "name": format!("{delivery}-{hash}"), "namespace": ZARF },
        "spec": { "backoffLimit": 2, "template": { "spec": pod } },
    });
    pack(delivery, &tag, kustomization([("job.yaml".to_owned(), vec![job])].into(), false))
}

impl Installation {
    /// The name of its chart in the hub's registry.
    pub(crate) fn reference(&self) -> String {
        format!("{}/{}:{}", root::CHARTS, self.chart_path(), self.chart.tag())
    }

    /// With the hash, a changed chart never hides behind its old version.
    fn chart_path(&self) -> String {
        format!("{}/{}/{}/{}", self.namespace, self.name, self.chart.hash(), self.chart.name)
    }

    /// `before`: the one that must be ready first. `release`: the tag of the artifact.
    fn objects(&self, before: Option<&Self>, release: &str) -> Vec<Value> {
        let Self { name, namespace, chart, values, rendered } = self;
        let source_name = format!("{}.{name}", root::NAME);
        let source = json!({
            "apiVersion": "source.toolkit.fluxcd.io/v1", "kind": "HelmRepository",
            "metadata": { "name": source_name, "namespace": namespace, "labels": { "zarf.dev/agent": "ignore" } },
            "spec": {
                "type": "oci", "url": format!("oci://${{{}}}/{}", root::REGISTRY, root::CHARTS),
                "insecure": format!("${{{}}}", root::INSECURE),
            },
        });

        // As text, so that a variable has the type that its quotes give it. With another name, Flux upgrades at once.
        let values_name = format!("{source_name}.{}", hash(&[release]));
        let keys = Vec::from_iter((0..values.len()).map(|index| format!("values-{index}.yaml")));
        let data = BTreeMap::from_iter(keys.iter().zip(values.iter().map(Values::for_flux)));
        let guards = values.iter().flat_map(Values::variables).filter_map(Variable::guard);
        let guards = BTreeMap::from_iter(guards.enumerate().map(|(index, guard)| (format!("variable-{index}"), guard)));
        let config_map = json!({
            "apiVersion": "v1", "kind": "ConfigMap", "data": data,
            "metadata": { "name": values_name, "namespace": namespace, "labels": guards },
        });

        // With `chartRef`, Flux would add a digest to the chart's version, which charts use in labels and image tags.
        let template = json!({
            "chart": self.chart_path(), "version": chart.version,
            "sourceRef": { "kind": "HelmRepository", "name": source_name },
        });
        // It patches nothing. Without it, Flux would take a changed chart of the same version for the installed one.
        let marker = json!({ "patch": "[]", "target": { "kind": "Chart", "name": chart.hash(), "group": root::NAME } });
        // So that neither a rollback nor a chart that drops them deletes these.
        let mut kept = BTreeSet::from(KEPT_KINDS);
        if rendered.has_install_hook {
            kept.extend(rendered.stateful_kinds.iter().map(String::as_str));
        }
        let mut spec = json!({
            "chart": { "spec": template },
            "valuesFrom": Vec::from_iter(keys.iter().map(|key| json!({ "kind": "ConfigMap", "name": values_name, "valuesKey": key }))),
            "postRenderers": [{ "kustomize": { "patches": [marker, keep(&kept)] } }],
            // Like Helm, it must not take objects from another Helm release, as after a typo in the namespace.
            "install": { "crds": "CreateReplace", "disableTakeOwnership": true },
            "upgrade": { "crds": "CreateReplace", "disableTakeOwnership": true },
            "timeout": format!("${{{}}}", root::TIMEOUT),
            "interval": "10m",
        });
        if rendered.has_install_hook {
            // Otherwise the next try after a failed installation is an upgrade, which skips that hook.
            spec["install"]["remediation"] = json!({ "remediateLastFailure": true });
            spec["uninstall"] = json!({ "disableHooks": true });
        }
        if chart.files.has_remote_schema {
            // A site may be offline. Helm has checked the values when it rendered the chart here.
            spec["install"]["disableSchemaValidation"] = true.into();
            spec["upgrade"]["disableSchemaValidation"] = true.into();
        }
        if chart.name == inspection::PEAT {
            // Without an operator, the site could not report the failure. Other charts may have migrated data.
            spec["upgrade"]["remediation"] = json!({ "remediateLastFailure": true });
        }
        if let Some(before) = before {
            // By default, Flux may look at the other one before it has changed it.
            let is_ready = format!(
                "dep.metadata.annotations['{RELEASE}'] == self.metadata.annotations['{RELEASE}'] \
                 && dep.status.observedGeneration == dep.metadata.generation && has(dep.status.conditions) \
                 && dep.status.conditions.exists(it, it.type == 'Ready' && it.status == 'True')"
            );
            spec["dependsOn"] = json!([{ "name": before.name, "namespace": before.namespace, "readyExpr": is_ready }]);
        }
        let annotations = json!({ PRUNE: "disabled", RELEASE: release });
        let helm_release = json!({
            "apiVersion": "helm.toolkit.fluxcd.io/v2", "kind": "HelmRelease", "spec": spec,
            "metadata": { "name": name, "namespace": namespace, "annotations": annotations },
        });
        vec![source, config_map, helm_release]
    }
}

/// A patch by which Helm never deletes objects of these kinds.
pub(crate) fn keep(kinds: &BTreeSet<&str>) -> Value {
    annotate(kinds, &json!({ "helm.sh/resource-policy": "keep" }))
}

/// The same for a Kustomization.
pub(crate) fn never_prune(kinds: &BTreeSet<&str>) -> Value {
    annotate(kinds, &json!({ PRUNE: "disabled" }))
}

fn annotate(kinds: &BTreeSet<&str>, annotations: &Value) -> Value {
    let metadata = json!({ "name": "any", "annotations": annotations });
    let patch = json!({ "apiVersion": "v1", "kind": "Any", "metadata": metadata });
    let kinds = Vec::from_iter(kinds.iter().copied()).join("|");
    json!({ "patch": patch.to_string(), "target": { "kind": format!("({kinds})") } })
}

/// An object that is invalid at a site that does not decrypt. Flux would apply the ciphertext there.
fn sops_guard(delivery: &str, namespace: &str) -> Value {
    let advice = "give this site the key, and run kubectl peat registry setup flux --sops-secret NAME";
    let labels = json!({ "sops": format!("v${{{}:= is missing, so {advice}}}", root::SOPS) });
    let metadata =
        json!({ "name": format!("{}.{delivery}.sops", root::NAME), "namespace": namespace, "labels": labels });
    json!({ "apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata })
}

fn namespace_object(name: &str) -> Value {
    let annotations = json!({ PRUNE: "disabled", "kustomize.toolkit.fluxcd.io/ssa": "IfNotPresent" });
    let metadata = json!({ "name": name, "annotations": annotations, "labels": { "zarf.dev/agent": "ignore" } });
    json!({ "apiVersion": "v1", "kind": "Namespace", "metadata": metadata })
}

/// The files with these objects, and the list of them.
fn kustomization(objects: BTreeMap<String, Vec<Value>>, has_manifests: bool) -> BTreeMap<String, String> {
    let resources = Vec::from_iter(objects.keys().map(String::as_str).chain(has_manifests.then_some("manifests")));
    let mut files = BTreeMap::from([("kustomization.yaml".to_owned(), list_of(&json!(resources), &json!([])))]);
    for (path, objects) in objects {
        files.insert(path, Vec::from_iter(objects.iter().map(Value::to_string)).join("\n---\n"));
    }
    files
}

/// They keep their bytes, because they may be encrypted.
fn further_manifests(manifests: &[String], namespace: &str) -> BTreeMap<String, String> {
    let mut files = BTreeMap::new();
    if manifests.is_empty() {
        return files;
    }
    let names = Vec::from_iter((0..manifests.len()).map(|index| format!("{index}.yaml")));
    let transformers = [
        json!({
            "apiVersion": "builtin", "kind": "NamespaceTransformer", "unsetOnly": true,
            "metadata": { "name": "namespace", "namespace": namespace },
            "fieldSpecs": [{ "path": "metadata/namespace", "create": true }],
        }),
        json!({
            "apiVersion": "builtin", "kind": "AnnotationsTransformer", "metadata": { "name": "annotations" },
            "annotations": { PRUNE: "disabled", "kustomize.toolkit.fluxcd.io/substitute": "disabled" },
            "fieldSpecs": [{ "path": "metadata/annotations", "create": true }],
        }),
    ];
    let list = list_of(&json!(names), &json!(transformers.map(|transformer| transformer.to_string())));
    files.insert("manifests/kustomization.yaml".to_owned(), list);
    files.extend(names.iter().map(|name| format!("manifests/{name}")).zip(manifests.iter().cloned()));
    files
}

fn list_of(resources: &Value, transformers: &Value) -> String {
    let version = "kustomize.config.k8s.io/v1beta1";
    json!({ "apiVersion": version, "kind": "Kustomization", "resources": resources, "transformers": transformers })
        .to_string()
}

/// The files are in the directory that [`root::path`] names.
fn pack(delivery: &str, tag: &str, files: BTreeMap<String, String>) -> io::Result<(String, Packed)> {
    let files = files.into_iter().map(|(path, text)| (format!("{tag}/{path}"), text.into_bytes())).collect();
    Ok((format!("{}{delivery}:{tag}", root::RELEASES), Packed::of_files(&files)?))
}

/// Eight hexadecimal digits.
fn hash(parts: &[&str]) -> String {
    hex::encode(&Sha256::digest(parts.join("\0"))[..4])
}
