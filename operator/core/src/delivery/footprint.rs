//! Which artifacts of a repository Flux and Argo CD have applied, and in which namespaces.

use std::collections::BTreeSet;

use peat_delivery::Name;

use super::appliers::{APPLICATION, HELM_RELEASE, Object, items, revisions, text};

/// Each revision ends with the digest of an artifact.
#[derive(Debug, Default)]
pub(super) struct Footprint<'a> {
    /// For each object that applies the repository: the last revision that has succeeded.
    pub(super) applied: Vec<&'a str>,
    /// The revisions that may be applied in part, or may be next.
    pub(super) begun: Vec<&'a str>,
    pub(super) namespaces: BTreeSet<&'a str>,
    kustomizations: Vec<&'a Object>,
}

impl<'a> Footprint<'a> {
    /// Adds the objects that follow the repository of `artifact`.
    pub(super) fn add(&mut self, objects: &'a [Object], artifact: &Name) {
        for object in objects.iter().filter(|object| object.follows(artifact)) {
            if object.0 == APPLICATION {
                self.add_application(object);
                continue;
            }
            self.begun.push(text(&object.status()["artifact"]["revision"]));
            for applier in objects.iter().filter(|other| other.is_fed_by(object)) {
                if applier.0 == HELM_RELEASE {
                    self.add_helm_release(applier);
                } else {
                    self.add_kustomization(applier);
                }
            }
        }
    }

    /// The HelmReleases of other deliveries. Their pods may have the same namespace and the same image.
    pub(super) fn other_charts(&self, objects: &'a [Object]) -> Vec<&'a Object> {
        let is_own = |release: &Object| self.kustomizations.iter().any(|it| it.has_applied(release));
        objects.iter().filter(|object| object.is_carried() && !is_own(object)).collect()
    }

    fn add_kustomization(&mut self, object: &'a Object) {
        self.kustomizations.push(object);
        let status = object.status();
        self.applied.push(text(&status["lastAppliedRevision"]));
        self.begun.push(text(&status["lastAttemptedRevision"]));
        for entry in items(&status["inventory"]["entries"]) {
            // The id is NAMESPACE_NAME_GROUP_KIND.
            let id = text(&entry["id"]);
            let namespace = id.strip_prefix('_').and_then(|rest| rest.strip_suffix("__Namespace"));
            self.namespaces.extend(namespace.or_else(|| id.split('_').next()));
        }
    }

    fn add_helm_release(&mut self, object: &'a Object) {
        let status = object.status();
        // The newest comes first.
        let history = items(&status["history"]);
        let succeeded = history.iter().find(|it| ["deployed", "superseded"].contains(&text(&it["status"])));
        self.applied.extend(succeeded.map(|snapshot| text(&snapshot["ociDigest"])));
        self.begun.push(text(&status["lastAttemptedRevisionDigest"]));
        self.namespaces.extend(history.first().map(|snapshot| text(&snapshot["namespace"])));
    }

    fn add_application(&mut self, object: &'a Object) {
        let status = object.status();
        // It has only syncs that have succeeded, the newest last.
        self.applied.extend(items(&status["history"]).last().into_iter().flat_map(revisions).map(text));
        self.begun.extend(revisions(&status["operationState"]["syncResult"]).map(text));
        self.namespaces.extend(items(&status["resources"]).iter().map(|resource| text(&resource["namespace"])));
    }
}
