//! The decision of the validating admission webhook: whether an object may be applied, and what to warn of.
//!
//! It calls the functions with which the operator itself reads the object. CEL rules in the CRDs have what a schema can
//! express, but could only imitate the parsers for the node's flags and keys.

use peat_crds::names::annotation;
use peat_crds::peer::PeerType;
use peat_crds::{PeatMesh, PeatPeer};
use serde_json::Value;

use crate::federation::site;
use crate::inject::{InjectConfig, Limits};
use crate::mesh::{upgrade, validate};
use crate::{peer, store};

/// The beginning of Peat's annotations.
pub const ANNOTATION_PREFIX: &str = "peat.mesh/";

/// The annotations that mean something on a pod, a workload, a namespace, a PeatMesh or a PeatPeer.
pub const KNOWN_ANNOTATIONS: [&str; 20] = [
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
    annotation::LAST_BACKUP_REVOKED,
    upgrade::ANNOTATION,
];

/// Where an object has annotations: its own, those of its pod template, and those of a CronJob's.
pub const ANNOTATED_PARTS: [&[&str]; 3] = [
    &["metadata", "annotations"],
    &["spec", "template", "metadata", "annotations"],
    &["spec", "jobTemplate", "spec", "template", "metadata", "annotations"],
];

/// The answer to an admission request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Verdict {
    /// Why the object is refused. Empty if it is admitted.
    pub refusals: Vec<String>,
    /// What the user should know.
    pub warnings: Vec<String>,
}

impl Verdict {
    /// Judges one part of an object. A part that was invalid before may be edited, so that a repair can take several steps.
    fn judge(&mut self, error: Option<String>, was_invalid: bool) {
        match error {
            Some(error) if was_invalid => self.warnings.push(format!("the object is still invalid: {error}")),
            Some(error) => self.refusals.push(error),
            None => {}
        }
    }
}

/// Reviews a PeatMesh. `old`: the stored one, unless it is being created.
pub fn mesh(new: &PeatMesh, old: Option<&PeatMesh>, config: &InjectConfig) -> Verdict {
    let mut verdict = Verdict::default();
    let errors = MeshErrors::of(new, config);
    let before = old.map(|old| MeshErrors::of(old, config)).unwrap_or_default();
    // Each error hides those of the later parts.
    verdict.judge(errors.spec, before.spec.is_some());
    verdict.judge(errors.sidecar, before.spec.is_some() || before.sidecar.is_some());
    verdict.judge(errors.stores, before.spec.is_some() || before.sidecar.is_some() || before.stores.is_some());
    if old.is_none_or(|old| old.spec != new.spec) {
        verdict.warnings.extend(risks(new, old));
    }
    verdict
}

/// The first invalid part of a PeatMesh.
#[derive(Default)]
struct MeshErrors {
    spec: Option<String>,
    sidecar: Option<String>,
    stores: Option<String>,
}

impl MeshErrors {
    fn of(object: &PeatMesh, config: &InjectConfig) -> Self {
        let mesh = match validate(object) {
            Ok(mesh) => mesh,
            Err(error) => return Self { spec: Some(error.to_string()), ..Self::default() },
        };
        if let Some(error) = &mesh.sidecar_error {
            return Self { sidecar: Some(error.to_string()), ..Self::default() };
        }
        let Some(spec) = &mesh.persistence else { return Self::default() };
        Self { stores: store::build(&mesh, spec, "", config, &Limits::default()).err(), ..Self::default() }
    }
}

/// What is valid, but likely to cost documents.
fn risks(new: &PeatMesh, old: Option<&PeatMesh>) -> Vec<String> {
    let mut risks = Vec::new();
    if new.spec.stores().is_none() {
        let advice = "To keep them, set spec.profile to Production";
        risks.push(format!("the PeatMesh has no stores, so its documents are lost with its last pod. {advice}"));
    }
    let was_restricting_sites = old
        .is_some_and(|old| old.spec.is_production() && old.status.as_ref().is_some_and(|status| status.hub.is_some()));
    if was_restricting_sites && !new.spec.is_production() {
        risks.push("without the profile Production, each site may change and delete all documents".to_owned());
    }
    risks
}

/// Reviews a PeatPeer. `old`: the stored one, unless it is being created.
pub fn peer(new: &PeatPeer, old: Option<&PeatPeer>) -> Verdict {
    let mut verdict = Verdict::default();
    verdict.judge(peer_error(new), old.and_then(peer_error).is_some());
    verdict
}

/// What is wrong with `object` itself. Its mesh may be applied after it.
fn peer_error(object: &PeatPeer) -> Option<String> {
    match object.spec.kind {
        PeerType::Site => site::parse(object).err().map(|error| format!("the site is invalid: {error}")),
        PeerType::External => peer::validate(object).err().map(|error| format!("spec.external is invalid: {error}")),
        // The operator writes these.
        PeerType::Pod => None,
    }
}

/// A warning for each annotation of `object` that looks like one of Peat, and has no effect.
pub fn unknown_annotations(object: &Value) -> Vec<String> {
    let parts = ANNOTATED_PARTS.iter().map(|path| path.iter().fold(object, |outer, name| &outer[name]));
    let keys = parts.filter_map(Value::as_object).flat_map(|annotations| annotations.keys());
    let unknown = keys.filter(|key| key.starts_with(ANNOTATION_PREFIX) && !KNOWN_ANNOTATIONS.contains(&key.as_str()));
    unknown.map(|key| format!("the annotation {key} is unknown, and has no effect: is it {}?", nearest(key))).collect()
}

/// The known annotation that shares the longest beginning and end with `key`.
fn nearest(key: &str) -> &'static str {
    let shared = |known: &&str| {
        let start = key.bytes().zip(known.bytes()).take_while(|(a, b)| a == b).count();
        let end = key.bytes().rev().zip(known.bytes().rev()).take_while(|(a, b)| a == b).count();
        start + end
    };
    // Of equal ones, the first.
    KNOWN_ANNOTATIONS.into_iter().rev().max_by_key(shared).unwrap_or(annotation::INJECT)
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn review(new: &str, old: Option<&str>) -> Verdict {
        let object = |spec: &str| -> PeatMesh {
            let text =
                format!("{{metadata: {{name: a, namespace: b, uid: c}}, spec: {{profile: Production, {spec}}}}}");
            serde_yaml::from_str(&text).unwrap()
        };
        let config = InjectConfig {
            image: "node:1".into(),
            membership_url: String::new(),
            membership_ca: String::new(),
            has_ipv6: false,
            proxy: None,
        };
        mesh(&object(new), old.map(object).as_ref(), &config)
    }

    #[test]
    fn new_error_is_refused_and_an_object_that_has_one_stays_editable() {
        let files = "sidecar: {env: [{name: PEAT_NODE_FILES, value: 'false'}]}";
        let hold = "sidecar: {hold: ['charts:']}";
        let labels = "persistence: {labels: {'a b': c}}";
        assert_eq!(review("", None), Verdict::default());
        for (wrong, field) in [(files, "PEAT_NODE_FILES"), (hold, "sidecar.hold"), (labels, "persistence.labels")] {
            for old in [None, Some("")] {
                assert!(review(wrong, old).refusals[0].contains(field), "{wrong}");
            }
            let edited = review(&format!("paused: true, {wrong}"), Some(wrong));
            assert!(edited.refusals.is_empty() && edited.warnings[0].contains(field), "{edited:?}");
            assert_eq!(review("", Some(wrong)), Verdict::default());
        }
        assert!(review(hold, Some(files)).refusals.is_empty(), "the repair has revealed another error");
        assert_eq!(review(&format!("{files}, {labels}"), Some(labels)).refusals.len(), 1, "the sidecar was valid");
    }

    #[test]
    fn mistyped_annotation_is_named_with_the_likely_one() {
        for (typo, meant) in [("holds", "hold"), ("injct", "inject"), ("mem-limit", "memory-limit")] {
            let annotations = json!({ format!("peat.mesh/{typo}"): "", "peat.mesh/env": "", "example.org/a": "" });
            let warnings =
                unknown_annotations(&json!({ "spec": { "template": { "metadata": { "annotations": annotations } } } }));
            assert_eq!(warnings.len(), 1);
            assert!(warnings[0].contains(typo) && warnings[0].ends_with(&format!("/{meant}?")), "{warnings:?}");
        }
    }
}
