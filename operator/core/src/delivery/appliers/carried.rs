//! Releases that carry their own objects. The [root artifact](root) has a Kustomization for each, which applies its
//! HelmReleases.

use peat_delivery::{Name, Phase, root};

use super::{HELM_RELEASE, KUSTOMIZATION, Object, Reader, items, text};

const NO_CONSENT: &str =
    "the site has not consented: run `kubectl peat registry setup flux | kubectl apply -f -` there";

/// Seconds for which Helm may refuse a chart, as while the webhook or the CRD of another chart is starting.
const REFUSAL_TIME: i64 = 60;

impl<'a> Reader<'a> {
    /// Why Flux does not have the Kustomization for this artifact yet. `name`: that of the Kustomization.
    pub(super) fn root(&mut self, objects: &'a [Object], artifact: &Name, name: &str) -> Option<(Phase, String)> {
        let mut kustomizations = objects.iter().filter(|it| it.0 == KUSTOMIZATION);
        let root = Name::parse(root::REPOSITORY, "").ok()?;
        let source = objects.iter().find(|object| object.follows(&root));
        if let Some(listed) =
            kustomizations.find(|it| it.key().1 == name && it.1["spec"]["path"] == root::path(artifact))
        {
            // The root artifact may have suspended it, and the delivery be back since.
            if let Some(source) = source
                && listed.1["spec"]["suspend"] == true
            {
                self.ask_if_due(source);
            }
            return None;
        }
        let Some((source, applier)) =
            source.and_then(|source| Some((source, objects.iter().find(|it| it.is_fed_by(source))?)))
        else {
            return Some((Phase::Staged, NO_CONSENT.to_owned()));
        };
        if let Some(suspended) = [source, applier].into_iter().find(|object| object.1["spec"]["suspend"] == true) {
            return Some(suspended.says(Phase::Staged, "it is suspended"));
        }
        self.ask_if_due(source);
        Some(match [source, applier].into_iter().find(|object| object.ready()["status"] == "False") {
            Some(failing) => {
                self.ask_if_due(applier);
                failing.says(Phase::Applying, text(&failing.ready()["message"]))
            }
            None => applier.says(Phase::Applying, "it has not listed the release yet"),
        })
    }

    /// The state of a Kustomization of the root artifact, whose source has the release.
    ///
    /// It says only that a HelmRelease is not ready, and goes on saying so for a while after a retry.
    pub(super) fn carried(&mut self, objects: &'a [Object], kustomization: &'a Object) -> (Phase, String) {
        let own = self.flux(kustomization);
        let has_tried = self.is_ours(&kustomization.status()["lastAttemptedRevision"]);
        let releases =
            Vec::from_iter(objects.iter().filter(|it| it.0 == HELM_RELEASE && kustomization.has_applied(it)));
        // The Kustomization takes a suspended HelmRelease for healthy, although Helm has not seen its new spec.
        if let Some(suspended) = releases.iter().find(|release| has_tried && release.1["spec"]["suspend"] == true) {
            return suspended.says(Phase::Staged, "it is suspended");
        }
        // It stays healthy when that HelmRelease is resumed, until it looks again.
        if own.0 == Phase::Ready
            && let Some(behind) = releases.iter().find(|release| !release.has_run_helm())
        {
            return if behind.is_stalled() {
                behind.says(Phase::Failed, &behind.failure())
            } else {
                behind.says(Phase::Applying, "Helm has not applied it yet")
            };
        }
        if !has_tried || matches!(own.0, Phase::Ready | Phase::Staged) {
            return own;
        }
        if releases.is_empty() {
            // Its timeout is short, and it tries again. The deadline of the delivery decides.
            return if own.1.contains("timeout waiting for") { (Phase::Applying, own.1) } else { own };
        }
        if self.is_new {
            for release in &releases {
                self.ask_to_retry(release);
            }
            return own;
        }
        if own.0 == Phase::Failed && kustomization.ready()["reason"] != "HealthCheckFailed" {
            return own;
        }
        let unready = Vec::from_iter(releases.into_iter().filter(|release| release.ready()["status"] != "True"));
        let is_busy = |release: &&&Object| release.ready()["reason"] != "DependencyNotReady";
        match (unready.iter().find(|release| self.has_failed(release)), unready.iter().find(is_busy)) {
            // Until the Kustomization has failed, it may not have changed the HelmRelease yet.
            (Some(failed), _) if own.0 == Phase::Failed => failed.says(Phase::Failed, &failed.failure()),
            (_, Some(busy)) => busy.says(Phase::Applying, text(&busy.ready()["message"])),
            _ => (Phase::Applying, own.1),
        }
    }

    /// Whether a HelmRelease has failed. A failure does not count while a retry is pending, because the status is then
    /// still that of the earlier attempt.
    fn has_failed(&self, release: &Object) -> bool {
        (release.is_stalled() || self.is_refused(release)) && !release.is_asked()
    }

    /// Whether Helm keeps refusing to begin, as for a missing CRD, a wrong value or an object of another Helm release.
    ///
    /// Flux counts no failure unless Helm has stored a release, so it repeats such an action, and is never stalled.
    fn is_refused(&self, release: &Object) -> bool {
        let released = release.condition("Released");
        let is_current = released["observedGeneration"] == release.1["metadata"]["generation"];
        let is_lasting = self.age(&released["lastTransitionTime"]) >= Some(REFUSAL_TIME);
        released["status"] == "False" && release.ready()["status"] == "False" && is_current && is_lasting
    }
}

impl Object {
    fn is_observed(&self) -> bool {
        self.status()["observedGeneration"] == self.1["metadata"]["generation"]
    }

    /// Whether Helm has installed the present spec of a HelmRelease.
    fn has_run_helm(&self) -> bool {
        self.is_observed() && self.condition("Released")["status"] != "False"
    }

    /// Whether Flux has given up on that spec.
    fn is_stalled(&self) -> bool {
        self.is_observed() && self.condition("Stalled")["status"] == "True"
    }

    /// Why a HelmRelease has failed. After a rollback, its condition Ready says only that this has succeeded.
    fn failure(&self) -> String {
        let released = self.condition("Released");
        let stalled = self.condition("Stalled");
        let cause = text(&if released["status"] == "False" { released } else { self.ready() }["message"]);
        match text(&stalled["reason"]) {
            "MissingRollbackTarget" => format!("Flux knows no earlier release to roll back to: {cause}"),
            _ => cause.to_owned(),
        }
    }

    /// Whether it is the HelmRelease of a chart that `deliver` has packed.
    pub(in crate::delivery) fn is_carried(&self) -> bool {
        self.0 == HELM_RELEASE && !self.annotation(root::RELEASE_ANNOTATION).is_null()
    }

    /// Whether this Kustomization has `object` in its inventory.
    pub(in crate::delivery) fn has_applied(&self, object: &Self) -> bool {
        let (namespace, name) = object.key();
        let id = format!("{namespace}_{name}_{}_{}", object.0.group, object.0.name);
        items(&self.status()["inventory"]["entries"]).iter().any(|entry| entry["id"] == id)
    }
}
