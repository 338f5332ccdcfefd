//! Warnings about annotations and labels that look like Peat's and have no effect.
//!
//! [`match_condition`] has the same rules in CEL, so that the API server sends the operator no other workloads.

use peat_crds::names::{GROUP, annotation, label};
use serde_json::{Value, json};

use super::faults::quoted;
use super::suggestion::nearest;
use crate::mesh::upgrade;

/// The beginning of Peat's annotations.
const ANNOTATION_PREFIX: &str = "peat.mesh/";

/// The annotations that mean something on a pod, a workload, a namespace, a PeatMesh or a PeatPeer.
const KNOWN_ANNOTATIONS: [&str; 21] = [
    annotation::INJECT,
    annotation::IMAGE,
    annotation::LOG_LEVEL,
    annotation::API_PORT,
    annotation::CPU_REQUEST,
    annotation::CPU_LIMIT,
    annotation::MEMORY_REQUEST,
    annotation::MEMORY_LIMIT,
    annotation::ENV,
    annotation::STORE_VOLUME,
    annotation::FIRST_SYNC_TIMEOUT,
    annotation::HOLD,
    annotation::INJECTED,
    annotation::STATUS,
    annotation::REPLACE_AUTHORITY,
    annotation::ROTATE_AUTHORITY,
    annotation::ADOPTED,
    annotation::LAST_BACKUP,
    annotation::LAST_BACKUP_KEY,
    annotation::LAST_BACKUP_REVOKED,
    upgrade::ANNOTATION,
];

/// Where an object has metadata: its own, that of its pod template, and that of a CronJob's two templates.
const OWN: &str = "metadata";
const TEMPLATE: &str = "spec.template.metadata";
const JOB_TEMPLATE: &str = "spec.jobTemplate.metadata";
const TEMPLATE_OF_JOB: &str = "spec.jobTemplate.spec.template.metadata";
const ALL_METADATA: [&str; 4] = [OWN, TEMPLATE, JOB_TEMPLATE, TEMPLATE_OF_JOB];

/// Values of a namespace's label that do what they say. The last two request no sidecar, like any other.
const NAMESPACE_VALUES: [&str; 3] = [label::INJECT_ENABLED, "disabled", "false"];

/// [`resembles_prefix`] and [`resembles_inject`] as regular expressions.
const PREFIX_PATTERN: &str = "(?i)^peat[-_.]?mesh([.][a-z]+)?/";
const INJECT_PATTERN: &str = "(?i)(^|[.])peat.*inject$";

/// Whether `key` has Peat's prefix, or one such as `peat-mesh/` or `peat.mesh.io/`.
fn resembles_prefix(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    let Some((prefix, _)) = key.split_once('/') else { return false };
    let mut endings =
        ["peat.mesh", "peat-mesh", "peat_mesh", "peatmesh"].iter().filter_map(|name| prefix.strip_prefix(name));
    endings.any(|ending| ending.is_empty() || ending.strip_prefix('.').is_some_and(is_word))
}

/// Whether `text` looks like a top-level domain, such as `io`.
fn is_word(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|b| b.is_ascii_lowercase())
}

/// Whether `key` is `peat.mesh/inject`, or one such as `peat.io/inject` or `sidecar.peat.mesh/inject`.
fn resembles_inject(key: &str) -> bool {
    let key = key.to_ascii_lowercase();
    (key.starts_with("peat") || key.contains(".peat")) && key.ends_with("inject")
}

/// The warnings about the annotations and labels of `object`, which may be of any kind.
pub fn warnings(object: &Value) -> Vec<String> {
    let mut warnings = unknown_annotations(object);
    match object["kind"].as_str() {
        Some("Namespace") => warnings.extend(namespace_labels(object)),
        Some("Pod") => warnings.extend(misplaced_requests(object, OWN)),
        Some("Deployment" | "StatefulSet" | "DaemonSet" | "Job") => {
            warnings.extend(misplaced_requests(object, TEMPLATE))
        }
        Some("CronJob") => warnings.extend(misplaced_requests(object, TEMPLATE_OF_JOB)),
        Some(_) | None => {}
    }
    warnings
}

/// The labels or annotations in the metadata at this path.
fn entries<'a>(object: &'a Value, metadata: &str, part: &str) -> Vec<(&'a str, &'a str)> {
    let map = metadata.split('.').fold(object, |outer, name| &outer[name])[part].as_object();
    map.into_iter().flatten().map(|(key, value)| (key.as_str(), value.as_str().unwrap_or_default())).collect()
}

fn unknown_annotations(object: &Value) -> Vec<String> {
    let keys = ALL_METADATA.iter().flat_map(|metadata| entries(object, metadata, "annotations")).map(|(key, _)| key);
    let unknown =
        keys.filter(|key| (resembles_prefix(key) || resembles_inject(key)) && !KNOWN_ANNOTATIONS.contains(key));
    unknown.map(unknown_annotation_warning).collect()
}

/// The warning about an unknown annotation. It names a similar one, because the cause is often a typo.
fn unknown_annotation_warning(key: &str) -> String {
    match meant_annotation(key) {
        Some(name) => format!("the annotation {key} is unknown, and has no effect: is it {ANNOTATION_PREFIX}{name}?"),
        None => format!("the annotation {key} is unknown, and has no effect"),
    }
}

/// The known annotation that `key` probably means, without its prefix.
fn meant_annotation(key: &str) -> Option<&'static str> {
    if resembles_inject(key) {
        return annotation::INJECT.strip_prefix(ANNOTATION_PREFIX);
    }
    let (_, name) = key.split_once('/')?;
    nearest(name, KNOWN_ANNOTATIONS.iter().filter_map(|known| known.strip_prefix(ANNOTATION_PREFIX)))
}

/// Requests that are labels, or are outside the pod's metadata at the path `of_pod`. Beside a real one they do no harm.
fn misplaced_requests(object: &Value, of_pod: &str) -> Vec<String> {
    let has_request =
        |metadata| entries(object, metadata, "annotations").iter().any(|(key, _)| *key == annotation::INJECT);
    if has_request(of_pod) {
        return Vec::new();
    }
    let advice = format!("write {} in {of_pod}.annotations", annotation::INJECT);
    let mut warnings = Vec::new();
    for metadata in ALL_METADATA {
        if has_request(metadata) {
            warnings.push(format!("{} has no effect in {metadata}.annotations: {advice}", annotation::INJECT));
        }
        for (key, _) in entries(object, metadata, "labels") {
            if resembles_inject(key) {
                warnings.push(format!("{key} has no effect in {metadata}.labels: {advice}"));
            }
        }
    }
    warnings
}

fn namespace_labels(namespace: &Value) -> Vec<String> {
    let mut warnings = Vec::new();
    for (key, value) in entries(namespace, OWN, "labels") {
        let is_valid = key == label::INJECT && NAMESPACE_VALUES.contains(&value);
        if resembles_inject(key) && !is_valid {
            let advice =
                "write the label peat.mesh/inject: enabled, and name the mesh in the annotation peat.mesh/inject";
            warnings.push(format!("the label {key}: {} has no effect: {advice}", quoted(value)));
        }
    }
    warnings
}

/// The CEL expression that selects the objects to review: those that users write in Peat's group, and those for which
/// [`warnings`] has any. It leaves out pods with an owner, because only their controller would get the warning.
pub fn match_condition() -> String {
    let map = |metadata: &str, part: &str| format!("object.?{}.?{part}.orValue({{}})", metadata.replace('.', ".?"));
    let any_key = |part: &str, test: &str| {
        let maps = ALL_METADATA.map(|metadata| map(metadata, part)).join(", ");
        format!("[{maps}].exists(entries, entries.exists(key, {test}))")
    };
    let has_request = |metadata: &str| format!("'{}' in {}", annotation::INJECT, map(metadata, "annotations"));
    let is_inject = format!("key.matches('{INJECT_PATTERN}')");
    let known = json!(KNOWN_ANNOTATIONS);
    let unknown =
        any_key("annotations", &format!("!(key in {known}) && (key.matches('{PREFIX_PATTERN}') || {is_inject})"));
    let of_namespace = format!(
        "{}.exists(key, {is_inject} && !(key == '{}' && object.metadata.labels[key] in {}))",
        map(OWN, "labels"),
        label::INJECT,
        json!(NAMESPACE_VALUES)
    );
    let misplaced = format!(
        "!(request.kind.kind == 'Pod' && {} || {} || {}) && ({} || {})",
        has_request(OWN),
        has_request(TEMPLATE),
        has_request(TEMPLATE_OF_JOB),
        any_key("annotations", &format!("key == '{}'", annotation::INJECT)),
        any_key("labels", &is_inject)
    );
    format!(
        "request.kind.group == '{GROUP}' && object.?spec.?type.orValue('') != 'Pod' \
         || !(request.kind.kind == 'Pod' && has(object.metadata.ownerReferences)) \
         && ({unknown} || (request.kind.kind == 'Namespace' ? {of_namespace} : {misplaced}))"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An object with these entries, each given by the path of its map, its key and its value.
    fn object(kind: &str, entries: &[(&str, &str, &str)]) -> Value {
        let mut object = json!({"kind": kind, "metadata": {}});
        for (path, key, value) in entries {
            path.split('.').fold(&mut object, |outer, name| &mut outer[name])[key] = json!(value);
        }
        object
    }

    fn assert_warns(object: &Value, expected: Option<&str>) {
        let found = warnings(object);
        assert_eq!(found.len(), usize::from(expected.is_some()), "{object}: {found:?}");
        assert!(expected.is_none_or(|end| found[0].ends_with(end)), "{found:?}");
    }

    #[test]
    fn mistyped_annotation_is_named_with_the_likely_one() {
        for (key, expected) in [
            ("peat.mesh/holds", Some("peat.mesh/hold?")),
            ("peat.mesh/injct", Some("peat.mesh/inject?")),
            ("peat.mesh/mem-limit", Some("peat.mesh/memory-limit?")),
            ("peat.mesh/zoo", Some("has no effect")),
            ("peat-mesh/inject", Some("peat.mesh/inject?")),
            ("peat.mesh.io/inject", Some("peat.mesh/inject?")),
            ("peat.mesh.io/image", Some("peat.mesh/image?")),
            ("PeatMesh/Hold", Some("peat.mesh/hold?")),
            ("peat.io/inject", Some("peat.mesh/inject?")),
            ("peat.mesh.inject", Some("peat.mesh/inject?")),
            ("sidecar.peat.mesh/inject", Some("peat.mesh/inject?")),
            ("peat.mesh/env", None),
            ("peat-mesh.example.org/owner", None),
            ("repeat.example/inject", None),
            ("sidecar.istio.io/inject", None),
        ] {
            assert_warns(&object("Deployment", &[("spec.template.metadata.annotations", key, "")]), expected);
            assert_warns(&object("Pod", &[("metadata.annotations", key, "")]), expected);
        }
    }

    #[test]
    fn misplaced_request_gets_a_warning_unless_the_pod_has_a_real_one() {
        for (kind, of_pod, outer) in [
            ("Pod", OWN, &[][..]),
            ("Deployment", TEMPLATE, &[OWN]),
            ("StatefulSet", TEMPLATE, &[OWN]),
            ("DaemonSet", TEMPLATE, &[OWN]),
            ("Job", TEMPLATE, &[OWN]),
            ("CronJob", TEMPLATE_OF_JOB, &[OWN, JOB_TEMPLATE]),
        ] {
            let right_path = format!("{of_pod}.annotations");
            let right = (right_path.as_str(), annotation::INJECT, "m");
            let mut wrong_paths = vec![format!("{of_pod}.labels")];
            wrong_paths.extend(outer.iter().flat_map(|path| [format!("{path}.labels"), format!("{path}.annotations")]));
            assert_warns(&object(kind, &[]), None);
            assert_warns(&object(kind, &[right]), None);
            for path in &wrong_paths {
                let wrong = (path.as_str(), annotation::INJECT, "m");
                assert_warns(&object(kind, &[wrong]), Some(&format!("write peat.mesh/inject in {right_path}")));
                assert_warns(&object(kind, &[wrong, right]), None);
            }
        }
        assert_warns(&object("Pod", &[("metadata.labels", "peat-mesh/inject", "m")]), Some("metadata.annotations"));
        assert_warns(&object("Pod", &[("metadata.labels", label::MESH_UID, "a")]), None);
    }

    #[test]
    fn label_of_a_namespace_that_requests_nothing_gets_a_warning() {
        let advice = Some("name the mesh in the annotation peat.mesh/inject");
        for (path, key, value, expected) in [
            ("metadata.labels", label::INJECT, "enabled", None),
            ("metadata.labels", label::INJECT, "disabled", None),
            ("metadata.labels", label::INJECT, "false", None),
            ("metadata.labels", label::INJECT, "true", advice),
            ("metadata.labels", label::INJECT, "coast", advice),
            ("metadata.labels", "peat-mesh/inject", "enabled", advice),
            ("metadata.labels", "istio-injection", "enabled", None),
            ("metadata.annotations", annotation::INJECT, "coast", None),
        ] {
            assert_warns(&object("Namespace", &[(path, key, value)]), expected);
        }
    }
}
