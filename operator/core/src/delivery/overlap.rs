//! Releases that share names. A site has one registry, in which a tag names one image.

use peat_crds::delivery::{PeatDeliveryStatus, ReleaseStatus};
use peat_delivery::{CURRENT, root};

use super::spec::{Delivery, Labels};
use super::status::Verdict;

impl Delivery {
    /// Why it must wait for an older delivery. `sites`: the labels of each.
    pub fn conflict(&self, older: &Self, sites: &[&Labels]) -> Option<Verdict> {
        let helm_releases =
            |it: &Self| Vec::from_iter(it.names.iter().filter_map(|it| root::helm_release(it.repository.as_str())));
        let artifact = &self.names[0].repository;
        let shared = match helm_releases(self).into_iter().find(|name| helm_releases(older).contains(name)) {
            Some(name) => format!("installs the Helm release {name}"),
            None if *artifact == older.names[0].repository => format!("sets {artifact}:{CURRENT}"),
            None => return None,
        };
        let advice =
            "change that delivery instead, remove it with `kubectl peat delivery delete`, or select other sites";
        let message = format!("delivery {} {shared} at the same site: {advice}", older.name);
        self.shares_a_site(older, sites).then_some(("Conflict", message))
    }

    /// Why pods may run another image than the release has.
    pub fn warning(
        &self,
        status: &PeatDeliveryStatus,
        all: &[(&Self, &PeatDeliveryStatus)],
        sites: &[&Labels],
    ) -> Option<String> {
        if self.is_withdrawn {
            return None;
        }
        let release = status.release.as_ref()?;
        self.names[1..].iter().filter(|name| name.digest.is_none()).find_map(|name| {
            let prefix = format!("{name}@");
            let own = release.names.iter().find(|it| it.starts_with(&prefix))?;
            let differs = |other: &ReleaseStatus| resolves_otherwise(other, &prefix, own);
            for (other, other_status) in all {
                let has_other_digest = other.name != self.name && other_status.release.as_ref().is_some_and(differs);
                if has_other_digest && self.shares_a_site(other, sites) {
                    return Some(format!(
                        "delivery {} has another {name}, and a site serves the later one",
                        other.name
                    ));
                }
            }
            let advice = "Kubernetes nodes keep the earlier image unless imagePullPolicy is Always";
            status.rollback_target().is_some_and(differs).then(|| format!("{name} has moved, and {advice}"))
        })
    }

    fn shares_a_site(&self, other: &Self, sites: &[&Labels]) -> bool {
        !self.is_withdrawn && !other.is_withdrawn && sites.iter().any(|site| self.selects(site) && other.selects(site))
    }
}

/// Whether a release resolves the name in `prefix` to another digest than `own`.
fn resolves_otherwise(other: &ReleaseStatus, prefix: &str, own: &str) -> bool {
    other.names.iter().any(|it| it != own && it.starts_with(prefix))
}
