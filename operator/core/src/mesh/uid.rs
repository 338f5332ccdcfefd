//! Selects the UID that labels and names of a mesh's objects have.
//!
//! It is the UID of its PeatMesh. A PeatMesh that is deleted and created again under its name gets another UID, but
//! running pods name the first one in their labels, volumes and certificates. So the mesh keeps the first one.

use std::collections::{BTreeMap, BTreeSet};

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use crate::names::{NamespacedName, is_dns_subdomain};

/// The UIDs that objects in the cluster name, and the meshes that these belong to.
#[derive(Debug, Default)]
pub struct KnownUids<'a> {
    objects: BTreeSet<&'a str>,
    /// With the mesh, unless the Secret was restored without its annotation.
    authorities: BTreeMap<&'a str, Option<&'a NamespacedName>>,
    /// With creation time and mesh of the oldest pod.
    pods: BTreeMap<&'a str, (Option<&'a Time>, &'a NamespacedName)>,
}

impl<'a> KnownUids<'a> {
    /// Adds the UID of an existing PeatMesh.
    pub fn add_object(&mut self, uid: &'a str) {
        self.objects.insert(uid);
    }

    /// Adds the UID in the label of a certificate authority.
    pub fn add_authority(&mut self, uid: &'a str, mesh: Option<&'a NamespacedName>) {
        self.authorities.insert(uid, mesh);
    }

    /// Adds the UID in the label of a pod that was injected for `mesh`.
    pub fn add_pod(&mut self, uid: &'a str, mesh: &'a NamespacedName, created: Option<&'a Time>) {
        let oldest = self.pods.entry(uid).or_insert((created, mesh));
        if created < oldest.0 {
            *oldest = (created, mesh);
        }
    }

    /// The UID of `mesh`. `own`: of its PeatMesh.
    ///
    /// Only the operator can write authorities, so they come first. They are missing after an uninstall, or if only the
    /// pods were restored from a backup.
    pub fn of_mesh(&self, mesh: &NamespacedName, own: &'a str) -> &'a str {
        if self.authorities.contains_key(own) {
            return own;
        }
        let by_authority = self.authorities.iter().find(|(_, owner)| **owner == Some(mesh)).map(|(uid, _)| *uid);
        by_authority.or_else(|| self.by_pods(mesh, own)).unwrap_or(own)
    }

    fn by_pods(&self, mesh: &NamespacedName, own: &str) -> Option<&'a str> {
        if self.pods.contains_key(own) {
            return None;
        }
        let of_mesh = self.pods.iter().filter(|(uid, (_, named))| *named == mesh && self.is_free(uid));
        of_mesh.min_by_key(|(_, (created, _))| *created).map(|(uid, _)| *uid)
    }

    /// Whether a mesh may take over a UID from the labels of pods. It must belong to no other mesh or CA, and be valid in
    /// the names of objects.
    fn is_free(&self, uid: &str) -> bool {
        let has_owner = self.objects.contains(uid) || self.authorities.get(uid).copied().flatten().is_some();
        !has_owner && is_dns_subdomain(uid)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::conditions::tests::at;

    fn key(name: &str) -> NamespacedName {
        NamespacedName::new("coast", name)
    }

    #[test]
    fn mesh_created_again_keeps_the_uid_of_its_authority() {
        let (harbour, pier) = (key("harbour"), key("pier"));
        let mut known = KnownUids::default();
        known.add_object("second");
        known.add_authority("first", Some(&harbour));
        assert_eq!(known.of_mesh(&harbour, "second"), "first");
        assert_eq!(known.of_mesh(&pier, "second"), "second");
        known.add_authority("second", Some(&harbour));
        assert_eq!(known.of_mesh(&harbour, "second"), "second");
    }

    #[test]
    fn without_an_authority_the_oldest_pod_decides() {
        let (harbour, pier, times) = (key("harbour"), key("pier"), [at(0), at(1), at(2)]);
        let mut known = KnownUids::default();
        known.add_object("second");
        known.add_pod("late", &harbour, Some(&times[2]));
        known.add_pod("first", &pier, Some(&times[1]));
        known.add_pod("first", &harbour, Some(&times[0]));
        assert_eq!(known.of_mesh(&harbour, "second"), "first");
        assert_eq!(known.of_mesh(&pier, "third"), "third");
        known.add_pod("second", &harbour, Some(&times[2]));
        assert_eq!(known.of_mesh(&harbour, "second"), "second");
    }

    #[test]
    fn pods_cannot_name_the_uid_of_another_mesh() {
        let (harbour, pier, time) = (key("harbour"), key("pier"), at(0));
        let mut known = KnownUids::default();
        for uid in ["object", "authority", "Not/A/Name"] {
            known.add_pod(uid, &harbour, Some(&time));
        }
        known.add_object("object");
        known.add_authority("authority", Some(&pier));
        assert_eq!(known.of_mesh(&harbour, "second"), "second");
    }
}
