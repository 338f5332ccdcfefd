//! Reads what Flux and Argo CD say about the artifact that a site serves.
//!
//! Only a status that names the artifact's digest counts, so neither a success nor a failure of an earlier one does.

mod carried;

use k8s_openapi::jiff::Timestamp;
use peat_delivery::{CURRENT, Name, Phase, root};
use serde_json::{Value, json};

use crate::names::NamespacedName;
use crate::registry::service_name;

/// A kind of object that applies artifacts, or fetches them for that.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Kind {
    /// Its API group.
    pub group: &'static str,
    /// Its versions, the newest first.
    pub versions: &'static [&'static str],
    /// Its name.
    pub name: &'static str,
    /// Its resource.
    pub plural: &'static str,
}

pub(super) const SOURCE: Kind = Kind {
    group: "source.toolkit.fluxcd.io",
    versions: &["v1", "v1beta2"],
    name: "OCIRepository",
    plural: "ocirepositories",
};
pub(super) const KUSTOMIZATION: Kind =
    Kind { group: "kustomize.toolkit.fluxcd.io", versions: &["v1"], name: "Kustomization", plural: "kustomizations" };
pub(super) const HELM_RELEASE: Kind =
    Kind { group: "helm.toolkit.fluxcd.io", versions: &["v2"], name: "HelmRelease", plural: "helmreleases" };
pub(super) const APPLICATION: Kind =
    Kind { group: "argoproj.io", versions: &["v1alpha1"], name: "Application", plural: "applications" };

/// All that are read.
pub const KINDS: [Kind; 4] = [SOURCE, KUSTOMIZATION, HELM_RELEASE, APPLICATION];

const REQUESTED_AT: &str = "reconcile.fluxcd.io/requestedAt";
const RESET_AT: &str = "reconcile.fluxcd.io/resetAt";
const REFRESH: &str = "argocd.argoproj.io/refresh";

/// In the message about an object of Flux that cannot begin yet.
pub(super) const BUSY: &str = "it is still busy with the previous release, at most until its spec.timeout";

/// Seconds between two requests to a source that lacks the artifact. Flux itself would wait for up to 15 minutes.
const WAKE_INTERVAL: i64 = 15;

/// Seconds for which a source may fail to fetch, as it does while a store restarts.
const FETCH_TIME: i64 = 60;

/// An object of one of the [`KINDS`].
#[derive(Debug, Clone, PartialEq)]
pub struct Object(pub Kind, pub Value);

/// What the objects that use an artifact say.
#[derive(Debug, PartialEq)]
pub struct Outcome<'a> {
    /// The worst of them.
    pub phase: Phase,
    /// In the words of that object.
    pub message: String,
    /// The objects that are to look for the artifact now, each with a merge patch.
    pub wake: Vec<(&'a Object, Value)>,
}

struct Reader<'a> {
    /// With `sha256:`.
    digest: String,
    /// Whether the objects have yet to be asked to try it.
    is_new: bool,
    now: Timestamp,
    wake: Vec<(&'a Object, Value)>,
}

/// `is_new`: whether the site has switched, or is to try again, since the last call.
pub fn read<'a>(objects: &'a [Object], artifact: &Name, is_new: bool, now: Timestamp) -> Outcome<'a> {
    let digest = format!("sha256:{}", artifact.digest.as_deref().unwrap_or_default());
    let mut reader = Reader { digest, is_new, now, wake: Vec::new() };
    let mut states = Vec::new();
    let carrier = root::object_name(artifact.repository.as_str());
    if let Some((phase, message)) = carrier.as_ref().and_then(|name| reader.root(objects, artifact, name)) {
        return Outcome { phase, message, wake: reader.wake };
    }
    for object in objects.iter().filter(|object| object.follows(artifact)) {
        if object.0 == SOURCE {
            let problem = reader.source(object);
            let appliers: Vec<_> = objects.iter().filter(|other| other.is_fed_by(object)).collect();
            match problem {
                Some((Phase::Applying, _)) | None if appliers.is_empty() => {
                    states.push(object.says(Phase::Staged, "no Kustomization or HelmRelease uses it"));
                }
                Some(problem) => states.push(problem),
                None if carrier.is_some() => states.extend(appliers.into_iter().map(|it| reader.carried(objects, it))),
                None => states.extend(appliers.into_iter().map(|applier| reader.flux(applier))),
            }
        } else {
            states.push(reader.argo(object));
        }
    }
    let worst = [Phase::Failed, Phase::Applying, Phase::Staged, Phase::Ready]
        .into_iter()
        .find_map(|phase| states.iter().find(|(other, _)| *other == phase));
    let unused = format!("no OCIRepository or Application follows {}:{CURRENT}", artifact.repository);
    let (phase, message) = worst.cloned().unwrap_or((Phase::Staged, unused));
    Outcome { phase, message, wake: reader.wake }
}

impl<'a> Reader<'a> {
    /// None if it has the artifact.
    fn source(&mut self, source: &'a Object) -> Option<(Phase, String)> {
        if self.is_ours(&source.status()["artifact"]["revision"]) {
            return None;
        }
        if source.1["spec"]["suspend"] == true {
            return Some(source.says(Phase::Staged, "it is suspended"));
        }
        let ready = source.ready();
        let is_asked = source.is_asked();
        let is_lasting =
            ready["reason"] == "VerificationError" || self.age(&ready["lastTransitionTime"]) >= Some(FETCH_TIME);
        let has_failed = ready["status"] == "False" && is_lasting && !is_asked && !self.is_new;
        self.ask_if_due(source);
        let message = if has_failed { text(&ready["message"]) } else { "it has not fetched the release yet" };
        Some(source.says(if has_failed { Phase::Failed } else { Phase::Applying }, message))
    }

    /// A Kustomization or a HelmRelease, whose source has the artifact.
    fn flux(&mut self, object: &'a Object) -> (Phase, String) {
        let status = object.status();
        let ready = object.ready();
        let spec = &object.1["spec"];
        let (attempted, applied) = if object.0 == HELM_RELEASE {
            (&status["lastAttemptedRevisionDigest"], &status["history"][0]["ociDigest"])
        } else {
            (&status["lastAttemptedRevision"], &status["lastAppliedRevision"])
        };
        let is_current = self.is_ours(attempted) && ready["observedGeneration"] == object.1["metadata"]["generation"];
        if is_current && ready["status"] == "True" && self.is_ours(applied) {
            let is_unchecked = object.0 == KUSTOMIZATION && spec["wait"] != true && spec["healthChecks"].is_null();
            let note = object.says(Phase::Ready, "it checks no health, because it lacks `wait: true`");
            return if is_unchecked { note } else { (Phase::Ready, String::new()) };
        }
        if spec["suspend"] == true {
            return object.says(Phase::Staged, "it is suspended");
        }
        if self.is_new {
            self.ask_to_retry(object);
        }
        let is_waiting = ready["reason"] == "DependencyNotReady";
        let has_failed = is_current && ready["status"] == "False" && !is_waiting && !object.is_asked() && !self.is_new;
        let message = if is_current || is_waiting {
            text(&ready["message"])
        } else if ready["status"] == "Unknown" && !self.is_ours(attempted) && !attempted.is_null() {
            BUSY
        } else {
            "it has not begun yet"
        };
        object.says(if has_failed { Phase::Failed } else { Phase::Applying }, message)
    }

    fn argo(&mut self, object: &'a Object) -> (Phase, String) {
        let status = object.status();
        let operation = &status["operationState"];
        let health = &status["health"];
        let has_ours = |it: &Value| revisions(it).any(|it| self.is_ours(it));
        let is_compared = has_ours(&status["sync"]);
        let is_tried = has_ours(&operation["syncResult"]);
        let is_synced = is_compared && status["sync"]["status"] == "Synced";
        // Its health leaves out hooks, such as a migration or a smoke test.
        let has_failed = is_tried && ["Failed", "Error"].contains(&text(&operation["phase"]));
        let is_empty = items(&status["resources"]).is_empty();
        if is_synced && health["status"] == "Healthy" && operation["phase"] != "Running" && !has_failed && !is_empty {
            return (Phase::Ready, String::new());
        }
        let policy = &object.1["spec"]["syncPolicy"];
        let is_automated = !policy["automated"].is_null() && policy["automated"]["enabled"] != false;
        let is_pending = !object.1["operation"].is_null();
        if self.is_new {
            let mut patch = annotating(&json!({ REFRESH: "hard" }));
            // It never repeats a revision that has failed. A merge patch leaves out null.
            if has_failed && is_automated && !is_pending {
                let sync = json!({ "prune": policy["automated"]["prune"], "syncOptions": policy["syncOptions"] });
                patch["operation"] = json!({ "sync": sync });
            }
            self.wake.push((object, patch));
        }
        let error = items(&status["conditions"])
            .iter()
            .filter(|it| text(&it["type"]).ends_with("Error"))
            .find(|error| self.is_lasting(error));
        let (phase, message) = match text(&operation["phase"]) {
            _ if self.is_new || !object.annotation(REFRESH).is_null() => (Phase::Applying, "it has not begun yet"),
            _ if has_failed && is_pending => (Phase::Applying, "it tries again"),
            _ if has_failed => (Phase::Failed, text(&operation["message"])),
            "Running" => (Phase::Applying, text(&operation["message"])),
            _ if is_synced && health["status"] == "Degraded" => (Phase::Failed, "its resources are degraded"),
            _ if error.is_some() => (Phase::Failed, error.map_or("", |error| text(&error["message"]))),
            _ if is_synced && is_empty => {
                (Phase::Failed, "it has found no manifest in the artifact: correct its path, or set directory.recurse")
            }
            _ if is_compared && !is_synced && !is_automated => (Phase::Staged, "it waits for a person to sync it"),
            _ => (Phase::Applying, text(&health["status"])),
        };
        object.says(phase, message)
    }

    /// Whether an error of Argo CD is too old to come from a registry that restarts. A hard refresh skips Argo CD's own
    /// grace period for that case.
    fn is_lasting(&self, error: &Value) -> bool {
        self.age(&error["lastTransitionTime"]).is_none_or(|age| age >= FETCH_TIME)
    }

    /// Asks Flux to reconcile an object, unless it has been asked lately.
    fn ask_if_due(&mut self, object: &'a Object) {
        let is_due = self.age(object.annotation(REQUESTED_AT)).is_none_or(|age| !(0..WAKE_INTERVAL).contains(&age));
        if self.is_new || is_due && !object.is_asked() {
            self.wake.push((object, annotating(&json!({ REQUESTED_AT: self.now.to_string() }))));
        }
    }

    /// Asks Flux to reconcile an object, and to forget its failures.
    fn ask_to_retry(&mut self, object: &'a Object) {
        let mut annotations = json!({ REQUESTED_AT: self.now.to_string() });
        if object.0 == HELM_RELEASE {
            annotations[RESET_AT] = self.now.to_string().into();
        }
        self.wake.push((object, annotating(&annotations)));
    }

    /// In seconds.
    fn age(&self, time: &Value) -> Option<i64> {
        Some(self.now.as_second() - time.as_str()?.parse::<Timestamp>().ok()?.as_second())
    }

    /// Flux writes `TAG@DIGEST`.
    fn is_ours(&self, revision: &Value) -> bool {
        text(revision).ends_with(&self.digest)
    }
}

impl Object {
    /// Its namespace and name.
    pub fn key(&self) -> (&str, &str) {
        (text(&self.1["metadata"]["namespace"]), text(&self.1["metadata"]["name"]))
    }

    /// Whether it follows the registry of another mesh of the cluster.
    pub fn names_other_registry(&self, mesh: &NamespacedName) -> bool {
        let spec = self.1["spec"].to_string();
        let service = service_name(&mesh.name);
        let own = [":".to_owned(), format!(".{}.", mesh.namespace), format!(".{}:", mesh.namespace)];
        spec.contains("oci://peat-registry-") && !own.iter().any(|end| spec.contains(&format!("oci://{service}{end}")))
    }

    /// Whether it is a source or an Application that follows the tag `current` of the artifact's repository.
    pub(super) fn follows(&self, artifact: &Name) -> bool {
        let spec = &self.1["spec"];
        match self.0 {
            SOURCE => is_current_tag_of(artifact, &spec["url"], &spec["ref"]["tag"]),
            APPLICATION => {
                let mut sources = items(&spec["sources"]).iter().chain([&spec["source"]]);
                sources.any(|source| is_current_tag_of(artifact, &source["repoURL"], &source["targetRevision"]))
            }
            _ => false,
        }
    }

    pub(super) fn status(&self) -> &Value {
        &self.1["status"]
    }

    fn annotation(&self, name: &str) -> &Value {
        &self.1["metadata"]["annotations"][name]
    }

    fn condition(&self, kind: &str) -> &Value {
        items(&self.status()["conditions"]).iter().find(|condition| condition["type"] == kind).unwrap_or(&Value::Null)
    }

    fn ready(&self) -> &Value {
        self.condition("Ready")
    }

    /// Whether Flux has yet to follow a request to reconcile it.
    fn is_asked(&self) -> bool {
        let request = self.annotation(REQUESTED_AT);
        !request.is_null() && *request != self.status()["lastHandledReconcileAt"]
    }

    pub(super) fn is_fed_by(&self, source: &Self) -> bool {
        let reference = &self.1["spec"][if self.0 == HELM_RELEASE { "chartRef" } else { "sourceRef" }];
        let namespace = reference["namespace"].as_str().unwrap_or_else(|| self.key().0);
        reference["kind"] == SOURCE.name && (namespace, text(&reference["name"])) == source.key()
    }

    fn says(&self, phase: Phase, message: &str) -> (Phase, String) {
        let (namespace, name) = self.key();
        (phase, format!("{} {namespace}/{name}: {message}", self.0.name))
    }
}

fn annotating(annotations: &Value) -> Value {
    json!({ "metadata": { "annotations": annotations } })
}

/// Those in a record of Argo CD, which has one for each source of its Application.
pub(super) fn revisions(record: &Value) -> impl Iterator<Item = &Value> {
    items(&record["revisions"]).iter().chain([&record["revision"]])
}

pub(super) fn items(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}

pub(super) fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// Whether `url` and `tag` name the tag `current` of the artifact's repository, at any host.
fn is_current_tag_of(artifact: &Name, url: &Value, tag: &Value) -> bool {
    let path = url.as_str().and_then(|url| url.strip_prefix("oci://")?.trim_end_matches('/').split_once('/'));
    *tag == CURRENT && path.is_some_and(|(_, path)| path.parse().as_ref() == Ok(&artifact.repository))
}
