//! Adds sidecars to manifests, as the operator's webhook does to pods. Documents without a request stay as they are.

mod images;

pub use images::Images;

use std::borrow::Cow;

use json_patch::jsonptr::PointerBuf;
use json_patch::{AddOperation, PatchOperation, RemoveOperation};
use k8s_openapi::api::core::v1::{Namespace, Pod};
use peat_crds::PeatMesh;
use peat_operator_core::inject::{InjectConfig, InjectRequest, Injection, SkipReason};
use peat_operator_core::mesh::MeshIndex;
use serde_yaml::{Mapping, Value};

use crate::objects::{Objects, mesh_key};

/// UID of a mesh that is only in the manifests. The API server assigns another one.
const UNKNOWN_UID: &str = "00000000-0000-0000-0000-000000000000";

/// Manifests that cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum ManifestError {
    /// A document is no YAML or JSON.
    #[error("document {number} is not valid YAML")]
    Syntax {
        /// Number of the document, from 1.
        number: usize,
        /// The cause, with line and column within the document.
        source: serde_yaml::Error,
    },
    /// An object does not have the fields of its kind.
    #[error("document {number} is no valid {kind}")]
    Object {
        /// Number of the document, from 1.
        number: usize,
        /// Kind of the object.
        kind: String,
        /// The cause.
        source: serde_yaml::Error,
    },
    /// The patch does not fit. The webhook would reject the pod too.
    #[error("cannot add the sidecar to document {0}")]
    Patch(usize),
}

/// Documents of a file, each with the line that separates it from the one before.
#[derive(Debug)]
pub struct Manifests<'a> {
    documents: Vec<Document<'a>>,
}

#[derive(Debug)]
struct Document<'a> {
    separator: &'a str,
    text: &'a str,
    value: Value,
}

impl<'a> Manifests<'a> {
    /// Splits and parses YAML or JSON.
    ///
    /// # Errors
    /// [`ManifestError::Syntax`]
    pub fn parse(text: &'a str) -> Result<Self, ManifestError> {
        let mut documents = Vec::new();
        let mut separator = &text[..0];
        let mut start = 0;
        let mut position = 0;
        let mut add = |separator: &'a str, text: &'a str| {
            let number = documents.len() + 1;
            // As for kubectl, `no` is a boolean and `0440` is octal. Only the second parser is as lenient about the
            // indentation of quoted text.
            let options = serde_saphyr::options! { legacy_octal_numbers: true };
            let value = serde_saphyr::from_str_with_options(text, options).or_else(|_| serde_yaml::from_str(text));
            let value = value.map_err(|source| ManifestError::Syntax { number, source })?;
            documents.push(Document { separator, text, value });
            Ok::<(), ManifestError>(())
        };
        for line in text.split_inclusive('\n') {
            let rest = line.strip_prefix("---").map(str::trim);
            if rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('#')) {
                add(separator, &text[start..position])?;
                separator = line;
                start = position + line.len();
            }
            position += line.len();
        }
        add(separator, &text[start..])?;
        Ok(Self { documents })
    }

    /// The objects of all documents.
    pub fn objects(&self) -> impl Iterator<Item = &Value> {
        self.documents.iter().flat_map(|document| items(&document.value))
    }

    /// Adds the meshes and namespaces of the manifests to those of the cluster. They win, as they will be applied, but a
    /// mesh keeps its UID in the cluster.
    ///
    /// # Errors
    /// [`ManifestError::Object`]
    pub fn complete(&self, objects: &mut Objects, namespace: &str) -> Result<(), ManifestError> {
        for (index, document) in self.documents.iter().enumerate() {
            for object in items(&document.value) {
                match kind(object) {
                    "PeatMesh" => {
                        let mut object = object.clone();
                        // The API server adds it.
                        if let Some(fields) = object.as_mapping_mut() {
                            fields.entry("spec".into()).or_insert_with(|| Mapping::new().into());
                        }
                        let mut mesh: PeatMesh = parse(&object, index + 1)?;
                        mesh.metadata.namespace.get_or_insert_with(|| namespace.to_owned());
                        let key = mesh_key(&mesh);
                        let known = objects.meshes.iter().position(|known| mesh_key(known) == key);
                        let known = known.map(|known| objects.meshes.remove(known));
                        mesh.status = known.as_ref().and_then(|known| known.status.clone());
                        mesh.metadata.uid =
                            known.and_then(|known| known.metadata.uid).or_else(|| Some(UNKNOWN_UID.to_owned()));
                        objects.meshes.push(mesh);
                    }
                    "LimitRange" => objects.add_limits(vec![parse(object, index + 1)?], Vec::new(), namespace),
                    "ResourceQuota" => objects.add_limits(Vec::new(), vec![parse(object, index + 1)?], namespace),
                    // The first one with a name counts.
                    "Namespace" => objects.namespaces.insert(0, parse::<Namespace>(object, index + 1)?),
                    _ => {}
                }
            }
        }
        Ok(())
    }

    /// The manifests with sidecars, and remarks for people. `namespace`: of objects that name none.
    ///
    /// # Errors
    /// [`ManifestError`]
    pub fn inject(
        self,
        objects: &Objects,
        config: &InjectConfig,
        namespace: &str,
    ) -> Result<(String, Vec<String>), ManifestError> {
        let meshes = objects.mesh_index();
        let mut injector = Injector { objects, meshes: &meshes, config, namespace, notes: Vec::new() };
        let mut text = String::new();
        for (index, Document { separator, text: original, mut value }) in self.documents.into_iter().enumerate() {
            let number = index + 1;
            text += separator;
            if injector.inject(&mut value, number)? {
                text += &serde_saphyr::to_string(&value).map_err(|_| ManifestError::Patch(number))?;
            } else {
                text += original;
            }
        }
        Ok((text, injector.notes))
    }
}

struct Injector<'a> {
    objects: &'a Objects,
    meshes: &'a MeshIndex,
    config: &'a InjectConfig,
    namespace: &'a str,
    notes: Vec<String>,
}

impl Injector<'_> {
    /// Returns whether the object has changed.
    fn inject(&mut self, object: &mut Value, number: usize) -> Result<bool, ManifestError> {
        let kind = kind(object).to_owned();
        if kind == "List" {
            let mut is_changed = false;
            for item in object.get_mut("items").and_then(Value::as_sequence_mut).into_iter().flatten() {
                is_changed |= self.inject(item, number)?;
            }
            return Ok(is_changed);
        }
        let name = |key: &str| object.get("metadata").and_then(|meta| meta.get(key)).and_then(Value::as_str);
        let namespace = name("namespace").unwrap_or(self.namespace).to_owned();
        let label = format!("{kind} {namespace}/{}", name("name").unwrap_or_default());
        let path: &[&str] = match kind.as_str() {
            "Pod" => &[],
            "Deployment" | "StatefulSet" | "DaemonSet" | "ReplicaSet" | "ReplicationController" | "Job" => {
                &["spec", "template"]
            }
            "CronJob" => &["spec", "jobTemplate", "spec", "template"],
            _ => return Ok(false),
        };
        let Some(template) = path.iter().try_fold(&mut *object, |value, key| value.get_mut(key)) else {
            return Ok(false);
        };
        let mut pod: Pod = parse_as(template, number, &kind)?;
        pod.metadata.namespace = Some(namespace.clone());
        let view = self.objects.namespace(&namespace);
        let request = InjectRequest { pod: &pod, namespace: view, meshes: self.meshes, config: self.config };
        match self.objects.mutate(&request) {
            Injection::Skipped(SkipReason::AlreadyInjected) => {
                self.notes.push(format!(
                    "{label} keeps the sidecar that it has: to update it, pass the manifest without one"
                ));
                Ok(false)
            }
            Injection::Skipped(_) => Ok(false),
            Injection::Failed { error, .. } => {
                self.notes.push(format!("{label} gets no sidecar: {error}"));
                Ok(false)
            }
            Injection::Injected { .. } if self.objects.is_excluded(&namespace) => {
                self.notes.push(format!("{label} gets no sidecar: the webhook excludes its namespace"));
                Ok(false)
            }
            Injection::Injected { mesh, patch, warnings } => {
                self.notes.extend(warnings.iter().map(|warning| format!("{label}: {warning}")));
                if matches!(self.meshes.find(&mesh), Some(Ok(mesh)) if mesh.uid.0 == UNKNOWN_UID) {
                    self.notes.push(format!(
                        "{label} cannot join with this manifest: PeatMesh {mesh} is not in the cluster yet; apply it first"
                    ));
                }
                let applied = patch.0.iter().try_for_each(|operation| apply(template, operation));
                applied.ok_or(ManifestError::Patch(number)).map(|()| true)
            }
        }
    }
}

/// The objects of a document: itself, or the items of a List.
fn items(value: &Value) -> Vec<&Value> {
    match kind(value) {
        "List" => value.get("items").and_then(Value::as_sequence).into_iter().flatten().collect(),
        _ => vec![value],
    }
}

fn kind(object: &Value) -> &str {
    object.get("kind").and_then(Value::as_str).unwrap_or_default()
}

fn parse<T: serde::de::DeserializeOwned>(object: &Value, number: usize) -> Result<T, ManifestError> {
    parse_as(object, number, kind(object))
}

fn parse_as<T: serde::de::DeserializeOwned>(object: &Value, number: usize, kind: &str) -> Result<T, ManifestError> {
    let parsed = serde_yaml::from_value(object.clone());
    parsed.map_err(|source| ManifestError::Object { number, kind: kind.to_owned(), source })
}

/// Applies an operation of the injector's patch. Unlike JSON, YAML keeps the order of fields, for a diff that can be read.
fn apply(template: &mut Value, operation: &PatchOperation) -> Option<()> {
    match operation {
        PatchOperation::Add(AddOperation { path, value }) => {
            let (parent, key) = resolve(template, path)?;
            let value = serde_yaml::to_value(value).ok()?;
            match parent {
                Value::Mapping(fields) => drop(fields.insert(Value::from(key), value)),
                // `template.metadata` may be left out.
                Value::Null => *parent = Value::Mapping(Mapping::from_iter([(Value::from(key), value)])),
                Value::Sequence(items) if key == "-" => items.push(value),
                Value::Sequence(items) => items.insert(key.parse().ok().filter(|index| *index <= items.len())?, value),
                _ => return None,
            }
        }
        PatchOperation::Remove(RemoveOperation { path }) => {
            let (parent, key) = resolve(template, path)?;
            parent.as_mapping_mut()?.shift_remove(&key)?;
        }
        // The injector has no others.
        _ => return None,
    }
    Some(())
}

/// The parent of the element at `path`, and the element's key.
fn resolve<'a>(template: &'a mut Value, path: &PointerBuf) -> Option<(&'a mut Value, String)> {
    let mut keys: Vec<String> = path.tokens().map(|token| Cow::into_owned(token.decoded())).collect();
    let last = keys.pop()?;
    let parent = keys.into_iter().try_fold(template, |value, key| match value {
        Value::Sequence(items) => items.get_mut(key.parse::<usize>().ok()?),
        Value::Mapping(fields) => Some(fields.entry(Value::from(key)).or_insert(Value::Null)),
        _ => None,
    })?;
    Some((parent, last))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::objects::inject_config;

    const MESH: &str = "# The mesh.\napiVersion: peat.mesh/v1alpha1\nkind: PeatMesh\nmetadata: { name: coast }\n";
    const OTHERS: &str =
        "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a}\ndata:\n  text: |\n    ---\n    b   # c\n";

    fn deployment(annotation: &str) -> String {
        format!(
            "kind: Deployment\napiVersion: apps/v1\nmetadata:\n  name: ferry\nspec:\n  template:\n    metadata:\n      \
             annotations:\n        peat.mesh/inject: {annotation}\n    spec:\n      containers:\n      - name: app\n        \
             image: app\n"
        )
    }

    fn inject(text: &str) -> (String, Vec<String>) {
        let manifests = Manifests::parse(text).unwrap();
        let mut objects = Objects::default();
        manifests.complete(&mut objects, "harbour").unwrap();
        manifests.inject(&objects, &inject_config(None), "harbour").unwrap()
    }

    #[test]
    fn only_documents_that_request_a_sidecar_change() {
        let text = format!("---\n{MESH}---\n{OTHERS}--- # next\n{}", deployment("coast"));
        let (injected, notes) = inject(&text);
        let (before, after) = injected.split_once("--- # next\n").unwrap();
        assert_eq!(before, format!("---\n{MESH}---\n{OTHERS}"));
        assert!(after.starts_with("kind: Deployment\napiVersion: apps/v1\nmetadata:\n  name: ferry\n"), "{after}");
        let after: Value = serde_yaml::from_str(after).unwrap();
        let template = &after["spec"]["template"];
        assert_eq!(template["spec"]["initContainers"][0]["name"], "peat-node");
        assert_eq!(template["metadata"]["labels"]["peat.mesh/mesh-uid"], UNKNOWN_UID);
        assert_eq!(notes.len(), 1, "{notes:?}");
    }

    #[test]
    fn manifest_with_sidecar_and_refused_requests_stay_as_they_are() {
        let once = inject(&format!("{MESH}---\n{}", deployment("coast"))).0;
        let (twice, notes) = inject(&once);
        assert_eq!(twice, once);
        assert!(notes[0].contains("pass the manifest without one"), "{notes:?}");
        let refused = deployment("unknown");
        let (same, notes) = inject(&refused);
        assert_eq!(same, refused);
        assert!(notes[0].contains("Deployment harbour/ferry gets no sidecar"), "{notes:?}");
    }

    #[test]
    fn scalars_keep_the_type_that_kubectl_gives_them() {
        let texts = ["yes", "on", "y", "0755", "1_000", "1e3", "null", "2026-01-01T00:00:00Z "];
        let pod = format!(
            "kind: Pod\nmetadata: {{name: a, annotations: {{peat.mesh/inject: coast}}}}\nspec:\n  hostPID: no\n  \
             volumes: [{{name: s, secret: {{defaultMode: 0440}}}}]\n  containers: [{{name: b, args: {texts:?}}}]\n"
        );
        let (injected, _) = inject(&format!("# Only a comment.\n---\n{MESH}---\n{pod}"));
        assert!(injected.contains("hostPID: false") && injected.contains("defaultMode: 288"), "{injected}");
        assert!(texts.iter().all(|text| injected.contains(&format!("- {text:?}"))), "{injected}");
    }

    #[test]
    fn sidecar_fits_beside_the_defaults_of_a_limit_range() {
        let range = "kind: LimitRange\nmetadata: {name: r}\nspec:\n  limits:\n  - {type: Pod, max: {cpu: 700m}}\n  \
                     - {type: Container, default: {cpu: 300m}}\n";
        let (injected, _) = inject(&format!("{MESH}---\n{range}---\n{}", deployment("coast")));
        let deployment: Value = serde_yaml::from_str(injected.rsplit_once("---\n").unwrap().1).unwrap();
        assert_eq!(deployment["spec"]["template"]["spec"]["initContainers"][0]["resources"]["limits"]["cpu"], "400m");
    }

    #[test]
    fn lists_and_bare_pods_are_injected() {
        let pod =
            "{kind: Pod, metadata: {name: a, annotations: {peat.mesh/inject: coast}}, spec: {containers: [{name: b}]}}";
        let (injected, _) = inject(&format!("{MESH}---\nkind: List\nitems: [{pod}]\n"));
        let list: Value = serde_yaml::from_str(injected.split_once("---\n").unwrap().1).unwrap();
        assert_eq!(list["items"][0]["spec"]["initContainers"][0]["name"], "peat-node");
        assert!(Manifests::parse("a:\n  b: 'one\ntwo'\n").is_ok());
        let error = Manifests::parse("a: b\n---\n{").unwrap_err();
        assert!(matches!(error, ManifestError::Syntax { number: 2, .. }));
    }
}
