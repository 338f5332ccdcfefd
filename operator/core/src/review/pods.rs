//! The names, keys and images that a PeatMesh puts into pods and claims.
//!
//! The API server accepts any image, and any name in a volume. They count as faults if no pod can ever start with them.

use peat_crds::PeatMeshSpec;
use peat_crds::mesh::sidecar::KeyRef;
use peat_crds::mesh::{PersistenceSpec, Resources, SidecarSpec};

use super::faults::{Faults, quoted};
use crate::inject::image;
use crate::names::is_dns_subdomain;
use crate::store::is_label_key;

pub(super) fn check(spec: &PeatMeshSpec, faults: &mut Faults) {
    check_sidecar(&spec.sidecar, faults);
    let Some(stores) = spec.stores() else { return };
    check_stores(&stores, faults);
    if let Some(registry) = &spec.registry {
        for (field, name) in
            [("pushSecretName", &registry.push_secret_name), ("tlsSecretName", &registry.tls_secret_name)]
        {
            if let Some(name) = name {
                faults.object_name(&format!("spec.registry.{field}"), name);
            }
        }
    }
    if let Some(name) = spec.join.as_ref().and_then(|join| join.proxy.as_ref()?.secret_name.as_ref()) {
        faults.object_name("spec.join.proxy.secretName", name);
    }
}

/// Names that no Secret can have, where pods start without the Secret.
pub(super) fn warnings(spec: &PeatMeshSpec) -> Vec<String> {
    let pull_secrets = spec.sidecar.image_pull_secrets.iter().map(|secret| ("sidecar.imagePullSecrets", &secret.name));
    let invitation = spec.join.iter().map(|join| ("join.invitationSecretName", &join.invitation_secret_name));
    let invalid = pull_secrets.chain(invitation).filter(|(_, name)| !is_dns_subdomain(name));
    invalid
        .map(|(field, name)| format!("spec.{field} has {}, but no Secret can have this name", quoted(name)))
        .collect()
}

fn check_sidecar(sidecar: &SidecarSpec, faults: &mut Faults) {
    if let Some(image) = sidecar.image.as_ref().filter(|image| !image::is_reference(image)) {
        let advice = "write a reference such as registry.example.org/peat-node:1.0, in lower case and without a scheme";
        faults.add_value("spec.sidecar.image", image, advice);
    }
    for (index, volume) in sidecar.volumes.iter().enumerate() {
        if let Some(secret) = &volume.secret {
            faults.object_name(&format!("spec.sidecar.volumes[{index}].secret.secretName"), &secret.secret_name);
        }
        if let Some(map) = &volume.config_map {
            faults.object_name(&format!("spec.sidecar.volumes[{index}].configMap.name"), &map.name);
        }
    }
    for (index, variable) in sidecar.env.iter().enumerate() {
        let Some(source) = &variable.value_from else { continue };
        for (kind, reference) in
            [("secretKeyRef", &source.secret_key_ref), ("configMapKeyRef", &source.config_map_key_ref)]
        {
            if let Some(reference) = reference {
                check_key_ref(&format!("spec.sidecar.env[{index}].valueFrom.{kind}"), reference, faults);
            }
        }
    }
    check_resource_names("spec.sidecar.resources", &sidecar.resources, faults);
}

/// The schema checks the length and the characters of the key.
fn check_key_ref(field: &str, reference: &KeyRef, faults: &mut Faults) {
    let KeyRef { name, key } = reference;
    faults.object_name(&format!("{field}.name"), name);
    if key == "." || key.starts_with("..") {
        faults.add_value(&format!("{field}.key"), key, "a key must not be `.` or begin with `..`");
    }
}

fn check_stores(stores: &PersistenceSpec, faults: &mut Faults) {
    for (field, name) in [
        ("storageClassName", &stores.storage_class_name),
        ("serviceAccountName", &stores.service_account_name),
        ("priorityClassName", &stores.priority_class_name),
    ] {
        if let Some(name) = name.as_ref().filter(|name| !name.is_empty()) {
            faults.object_name(&format!("spec.persistence.{field}"), name);
        }
    }
    faults.annotation_size("spec.persistence.annotations", &stores.annotations);
    if let Some(resources) = &stores.resources {
        check_resource_names("spec.persistence.resources", resources, faults);
    }
}

/// The operator checks the amounts, and the names without a domain. Each resource with a domain has a limit.
fn check_resource_names(field: &str, resources: &Resources, faults: &mut Faults) {
    for name in resources.limits.keys().filter(|name| name.contains('/') && !is_label_key(name)) {
        faults.add(&format!("{field}.limits"), &format!("has {}: write a name such as example.org/gpu", quoted(name)));
    }
}

#[cfg(test)]
mod tests {
    use super::super::faults::assert_rows;
    use super::*;

    #[test]
    fn each_name_must_be_one_that_an_object_can_have() {
        for (spec, field) in [
            ("persistence: {storageClassName: VALUE}", "spec.persistence.storageClassName is"),
            ("persistence: {serviceAccountName: VALUE}", "spec.persistence.serviceAccountName is"),
            ("persistence: {priorityClassName: VALUE}", "spec.persistence.priorityClassName is"),
            ("sidecar: {volumes: [{name: a, secret: {secretName: VALUE}}]}", "volumes[0].secret.secretName is"),
            ("sidecar: {volumes: [{name: a, configMap: {name: VALUE}}]}", "volumes[0].configMap.name is"),
            ("sidecar: {env: [{name: A, valueFrom: {secretKeyRef: {name: VALUE, key: k}}}]}", "secretKeyRef.name is"),
            ("sidecar: {env: [{name: A, valueFrom: {configMapKeyRef: {name: VALUE, key: k}}}]}", "MapKeyRef.name is"),
            ("registry: {tlsSecretName: VALUE}", "spec.registry.tlsSecretName is"),
            ("registry: {pushSecretName: VALUE}", "spec.registry.pushSecretName is"),
            ("join: {invitationSecretName: a, proxy: {secretName: VALUE}}", "spec.join.proxy.secretName is"),
        ] {
            let longest = "a".repeat(253);
            let too_long = "a".repeat(254);
            assert_rows(spec, &[("fast-ssd", "Fast_SSD", field), ("a.b", "a..b", field), (&longest, &too_long, field)]);
        }
    }

    #[test]
    fn names_of_the_stores_may_be_empty() {
        for field in ["storageClassName", "serviceAccountName", "priorityClassName"] {
            assert_rows(&format!("persistence: {{{field}: VALUE}}"), &[("''", "' '", field)]);
        }
    }

    #[test]
    fn images_keys_resources_and_annotations_follow_kubernetes() {
        assert_rows(
            "sidecar: {image: 'VALUE'}",
            &[("a.example/b:1", "https://a.example/b:1", "spec.sidecar.image is")],
        );
        assert_rows(
            "sidecar: {env: [{name: A, valueFrom: {secretKeyRef: {name: a, key: 'VALUE'}}}]}",
            &[(".a", ".", "secretKeyRef.key is"), ("a..", "..a", "secretKeyRef.key is")],
        );
        for parent in ["sidecar", "persistence"] {
            let spec = format!("{parent}: {{resources: {{limits: {{VALUE: 1}}}}}}");
            assert_rows(&spec, &[("a.example/gpu", "a.example/gpu/1", &format!("spec.{parent}.resources.limits has"))]);
        }
        let text = |bytes| "a".repeat(bytes);
        assert_rows(
            "persistence: {annotations: {k: VALUE}}",
            &[(&text(262_143), &text(262_144), "annotations is too large")],
        );
    }

    #[test]
    fn impossible_secret_that_no_pod_needs_gets_a_warning() {
        for (spec, expected) in [
            ("sidecar: {imagePullSecrets: [{name: my-keys}]}", 0),
            ("sidecar: {imagePullSecrets: [{name: My_Keys}]}", 1),
            ("join: {invitationSecretName: a.b}", 0),
            ("join: {invitationSecretName: a..b}", 1),
        ] {
            assert_eq!(warnings(&serde_yaml::from_str(spec).unwrap()).len(), expected, "{spec}");
        }
    }
}
