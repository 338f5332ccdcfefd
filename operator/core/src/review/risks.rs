//! Edits that are valid, but may cost documents, strand a site, or protect less than they seem to.

use peat_crds::mesh::federation::{ExposeSpec, ServiceType};
use peat_crds::{PeatMesh, PeatMeshSpec, PeatPeer};

use crate::node_flags::is_variable;

const NO_STORES: &str = "the PeatMesh has no stores, so its documents are lost with its last pod. To keep them, set spec.profile to Production";
const SITES_UNRESTRICTED: &str = "without the profile Production, each site may change and delete all documents";
const BALANCERS_RELEASED: &str = "spec.expose.type: NodePort releases the load balancers, which may get other \
                                  addresses if you undo this edit. Offline sites know only the current addresses";
const RELAY_CHANGED: &str = "sites of 26ef62f5 or earlier switch to a new spec.expose.relay at once. If it is wrong, \
                             those without UDP cannot reconnect. Test the new URL and CA, or upgrade the sites first";
const POD_RIGHTS: &str = "spec.podRights restricts running pods at once, but other clusters accept their earlier \
                          certificates until those expire. Rolling the operator back to 26ef62f5 lifts all restrictions";
const RIGHT_LOST: &str = "a day after a site has lost a right to read, it removes its copies of those documents. Back \
                          up the hub now, because a restored hub cannot get them back from that site";
const STORE_KEY_ADDED: &str = "the stores encrypt their databases at their next start, and undoing this edit does not \
                               decrypt them. From then on, they start only with that key, so keep a copy of it";
const STORE_KEY_REMOVED: &str = "a store that has started with PEAT_NODE_STORE_KEY_FILE does not start without it. If \
                                 one crashes now, put the variable back";
const DOCUMENT_KEY_ADDED: &str = "documents that are written with the encryption key stay encrypted if this edit is \
                                  undone, and nodes without the key see only ciphertext. Keep a copy of it";
const DOCUMENT_KEY_REMOVED: &str =
    "without the encryption key, applications see only ciphertext of the documents that were written with it";

/// `old`: the stored PeatMesh, unless it is being created.
pub(super) fn of_mesh(new: &PeatMesh, old: Option<&PeatMesh>) -> Vec<String> {
    let mut risks = Vec::new();
    if new.spec.stores().is_none() {
        risks.push(NO_STORES);
    }
    if let Some(old) = old {
        if old.spec.pod_rights.is_empty() && !new.spec.pod_rights.is_empty() {
            risks.push(POD_RIGHTS);
        }
        risks.extend(of_keys(&new.spec, &old.spec));
        if old.status.as_ref().is_some_and(|status| status.hub.is_some()) {
            risks.extend(of_hub(&new.spec, &old.spec));
        }
    }
    risks.into_iter().map(str::to_owned).collect()
}

/// Removing a key is not refused, because it is the only repair if the key has never reached a node.
fn of_keys(new: &PeatMeshSpec, old: &PeatMeshSpec) -> Vec<&'static str> {
    let mut risks = Vec::new();
    let has_store_key = |spec| sets_flag(spec, "store-key-file");
    if new.stores().is_some() && has_store_key(new) != has_store_key(old) {
        risks.push(if has_store_key(new) { STORE_KEY_ADDED } else { STORE_KEY_REMOVED });
    }
    if has_document_key(new) != has_document_key(old) {
        risks.push(if has_document_key(new) { DOCUMENT_KEY_ADDED } else { DOCUMENT_KEY_REMOVED });
    }
    risks
}

/// Whether the nodes encrypt documents. They take the key either as a value or from a file.
fn has_document_key(spec: &PeatMeshSpec) -> bool {
    sets_flag(spec, "encryption-key") || sets_flag(spec, "encryption-key-file")
}

fn sets_flag(spec: &PeatMeshSpec, flag: &str) -> bool {
    spec.sidecar.env.iter().any(|variable| is_variable(&variable.name, flag))
}

fn of_hub(new: &PeatMeshSpec, old: &PeatMeshSpec) -> Vec<&'static str> {
    let mut risks = Vec::new();
    if old.is_production() && !new.is_production() {
        risks.push(SITES_UNRESTRICTED);
    }
    if new.is_production() && (!old.is_production() || shared(old).iter().any(|entry| !shared(new).contains(entry))) {
        risks.push(RIGHT_LOST);
    }
    if let (Some(new), Some(old)) = (&new.expose, &old.expose) {
        risks.extend(of_gateways(new, old));
    }
    risks
}

fn shared(spec: &PeatMeshSpec) -> &[String] {
    spec.sites.as_ref().map_or(&[], |sites| &sites.shared)
}

fn of_gateways(new: &ExposeSpec, old: &ExposeSpec) -> Vec<&'static str> {
    let mut risks = Vec::new();
    if old.kind == ServiceType::LoadBalancer && new.kind == ServiceType::NodePort {
        risks.push(BALANCERS_RELEASED);
    }
    if old.relay.is_some() && old.relay != new.relay {
        risks.push(RELAY_CHANGED);
    }
    risks
}

/// The risk of an edit of a PeatPeer.
pub(super) fn of_site(new: &PeatPeer, old: &PeatPeer) -> Option<String> {
    let kept = readable(new);
    let has_lost_right = readable(old).iter().any(|entry| !kept.contains(entry) && !kept.contains(&"*"));
    has_lost_right.then(|| RIGHT_LOST.to_owned())
}

fn readable(peer: &PeatPeer) -> Vec<&str> {
    let lists = peer.spec.site.iter().flat_map(|site| [&site.read, &site.write]).flatten();
    lists.flatten().map(String::as_str).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn edit_of_a_hub_gets_the_warning_of_its_risk() {
        let mesh = |spec: &str, is_hub: bool| {
            let mut mesh = PeatMesh::new("a", serde_yaml::from_str(&format!("{{persistence: {{}}, {spec}}}")).unwrap());
            mesh.status.get_or_insert_default().hub = is_hub.then(Default::default);
            mesh
        };
        let relay = "expose: {relay: {url: 'https://a'}}";
        let shared = "profile: Production, sites: {shared: [a]}";
        for (old, new, expected) in [
            ("profile: Production", "", Some(SITES_UNRESTRICTED)),
            ("", "profile: Production", Some(RIGHT_LOST)),
            (shared, "profile: Production", Some(RIGHT_LOST)),
            ("profile: Production", shared, None),
            ("expose: {}", "expose: {type: NodePort}", Some(BALANCERS_RELEASED)),
            ("expose: {type: NodePort}", "expose: {}", None),
            (relay, "expose: {relay: {url: 'https://b'}}", Some(RELAY_CHANGED)),
            (relay, "expose: {}", Some(RELAY_CHANGED)),
            ("expose: {}", relay, None),
        ] {
            assert_eq!(of_mesh(&mesh(new, true), Some(&mesh(old, true))), Vec::from_iter(expected), "{old} to {new}");
            assert!(of_mesh(&mesh(new, false), Some(&mesh(old, false))).is_empty(), "{old} to {new}, without sites");
        }
        let restricted = mesh("podRights: [{namespace: a}]", false);
        assert_eq!(of_mesh(&restricted, Some(&mesh("", false))), [POD_RIGHTS]);
        assert!(of_mesh(&restricted, Some(&restricted)).is_empty() && of_mesh(&restricted, None).is_empty());
    }

    #[test]
    fn key_that_comes_or_goes_gets_a_warning() {
        let mesh = |name: &str| {
            let spec = format!("{{persistence: {{}}, sidecar: {{env: [{{name: {name}, value: a}}]}}}}");
            PeatMesh::new("a", serde_yaml::from_str(&spec).unwrap())
        };
        for (old, new, expected) in [
            ("TZ", "PEAT_NODE_STORE_KEY_FILE", Some(STORE_KEY_ADDED)),
            ("PEAT_NODE_STORE_KEY_FILE", "TZ", Some(STORE_KEY_REMOVED)),
            ("PEAT_SIDECAR_STORE_KEY_FILE", "PEAT_NODE_STORE_KEY_FILE", None),
            ("TZ", "PEAT_NODE_ENCRYPTION_KEY_FILE", Some(DOCUMENT_KEY_ADDED)),
            ("PEAT_NODE_ENCRYPTION_KEY", "TZ", Some(DOCUMENT_KEY_REMOVED)),
            ("PEAT_NODE_ENCRYPTION_KEY", "PEAT_NODE_ENCRYPTION_KEY_FILE", None),
        ] {
            assert_eq!(of_mesh(&mesh(new), Some(&mesh(old))), Vec::from_iter(expected), "{old} to {new}");
        }
    }

    #[test]
    fn site_that_loses_a_right_to_read_gets_a_warning() {
        let site = |site: &str| {
            let spec = format!("{{type: Site, meshRef: {{namespace: a, name: b}}, site: {{{site}}}}}");
            PeatPeer::new("aurora", serde_yaml::from_str(&spec).unwrap())
        };
        for (old, new, is_lost) in [
            ("read: [a, b]", "read: [a]", true),
            ("write: [a]", "", true),
            ("write: [a]", "read: [a]", false),
            ("read: [a]", "read: ['*']", false),
            ("", "read: [a]", false),
        ] {
            assert_eq!(of_site(&site(new), &site(old)).is_some(), is_lost, "{old} to {new}");
        }
    }
}
