//! The fields of `spec.persistence` that fit the stores into a cluster: their metadata, and where they run.

use std::collections::BTreeMap;

use peat_crds::mesh::PersistenceSpec;
use peat_crds::names::{GROUP, annotation, label};
use serde_json::{Value, json};

use crate::names::is_dns_subdomain;

/// Most bytes of the value of a label, and of the name in a key.
const MAX_NAME: usize = 63;
/// How to correct the key of a label or annotation.
pub(crate) const KEY_ADVICE: &str = "write a key such as team or example.org/team";
/// How to correct the value of a label.
pub(crate) const VALUE_ADVICE: &str = "write up to 63 letters and digits, with `-`, `_` and `.` only between them";

/// The labels outside `peat.mesh/` by which the operator recognises its own objects.
const OWNERSHIP_LABELS: [&str; 2] = [label::MANAGED_BY, label::COMPONENT];
/// `kubectl peat` takes a pod with this value of `app.kubernetes.io/name` for the operator.
const OPERATOR_NAME: &str = "peat-operator";

/// Finds metadata that the API server would refuse, or on which the operator depends.
pub(super) fn check(spec: &PersistenceSpec) -> Result<(), String> {
    check_entries("labels", &spec.labels, is_label_key, is_label_value)?;
    check_entries("annotations", &spec.annotations, is_annotation_key, |_| true)?;
    check_entries("nodeSelector", &spec.node_selector, is_label_key, is_label_value)?;
    if let Some(key) = spec.labels.keys().find(|key| is_set_by_operator(key)) {
        return Err(format!("spec.persistence.labels has {key}, by which the operator finds its objects: remove it"));
    }
    if spec.labels.get(label::NAME).is_some_and(|name| name == OPERATOR_NAME) {
        let key = label::NAME;
        return Err(format!(
            "spec.persistence.labels has {key}: {OPERATOR_NAME}, which selects the operator: change it"
        ));
    }
    if let Some(key) = spec.annotations.keys().find(|key| is_reserved_annotation(key)) {
        return Err(format!("spec.persistence.annotations has {key}, which only the operator sets: remove it"));
    }
    Ok(())
}

/// Whether only the operator may set this annotation on the pod of a store.
fn is_reserved_annotation(key: &str) -> bool {
    has_own_prefix(key) || key == annotation::EVICTABLE_VOLUMES
}

fn check_entries(
    field: &str,
    entries: &BTreeMap<String, String>,
    is_key: fn(&str) -> bool,
    is_value: fn(&str) -> bool,
) -> Result<(), String> {
    for (key, value) in entries {
        if !is_key(key) {
            return Err(format!("spec.persistence.{field} has the key {key:?}: {KEY_ADVICE}"));
        }
        if !is_value(value) {
            return Err(format!("spec.persistence.{field} has an invalid value for {key}: {VALUE_ADVICE}"));
        }
    }
    Ok(())
}

/// Whether only the operator sets the label with this key.
pub(crate) fn is_set_by_operator(key: &str) -> bool {
    OWNERSHIP_LABELS.contains(&key) || has_own_prefix(key)
}

fn has_own_prefix(key: &str) -> bool {
    key.split_once('/').is_some_and(|(prefix, _)| prefix == GROUP)
}

/// Whether `key` is what Kubernetes calls a qualified name.
pub(crate) fn is_label_key(key: &str) -> bool {
    let name = match key.split_once('/') {
        Some((prefix, name)) if is_dns_subdomain(prefix) => name,
        Some(_) => return false,
        None => key,
    };
    !name.is_empty() && is_label_value(name)
}

/// Unlike that of a label, its prefix may have capital letters.
pub(crate) fn is_annotation_key(key: &str) -> bool {
    is_label_key(&key.to_lowercase())
}

pub(crate) fn is_label_value(text: &str) -> bool {
    const MARKS: [char; 3] = ['-', '_', '.'];
    let has_valid_characters = text.chars().all(|c| c.is_ascii_alphanumeric() || MARKS.contains(&c));
    text.len() <= MAX_NAME && has_valid_characters && text.trim_matches(MARKS) == text
}

/// Adds to the spec of a store's pod where it runs, and as which account. `selector` selects the stores of the mesh.
pub(super) fn apply(pod: &mut Value, spec: &PersistenceSpec, selector: &Value) {
    let mut node_selector = spec.node_selector.clone();
    node_selector.insert("kubernetes.io/os".to_owned(), "linux".to_owned());
    pod["nodeSelector"] = json!(node_selector);
    pod["tolerations"] = json!(spec.tolerations);
    pod["priorityClassName"] = json!(spec.priority_class_name.as_deref().unwrap_or_default());
    pod["topologySpreadConstraints"] = json!(spread(spec, selector));
    if let Some(affinity) = &spec.affinity {
        pod["affinity"] = json!(affinity);
    }
    if let Some(account) = spec.service_account_name.as_ref().filter(|name| !name.is_empty()) {
        pod["serviceAccountName"] = json!(account);
        // The API server would fill this alias itself, and restore the name from it after the field is removed.
        pod["serviceAccount"] = json!(account);
    }
}

fn spread(spec: &PersistenceSpec, selector: &Value) -> Vec<Value> {
    let mut constraints: Vec<Value> = spec.topology_spread_constraints.iter().map(|own| json!(own)).collect();
    if constraints.is_empty() {
        for key in ["kubernetes.io/hostname", label::ZONE] {
            constraints.push(json!({"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "ScheduleAnyway"}));
        }
    }
    for constraint in constraints.iter_mut().filter(|constraint| constraint.get("labelSelector").is_none()) {
        constraint["labelSelector"] = selector.clone();
    }
    constraints
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_follows_the_rules_of_the_api_server_and_leaves_that_of_the_operator_alone() {
        let check = |field: &str, key: &str, value: &str| {
            super::check(&serde_json::from_value(json!({ field: { key: value } })).unwrap())
        };
        let longest = "a".repeat(63);
        let too_long = "a".repeat(64);
        for (key, value) in [("team", ""), ("example.org/Team_1", "a-b.c"), (&longest, &longest)] {
            assert_eq!(check("labels", key, value), Ok(()), "{key}");
        }
        for (key, value) in
            [("", "a"), ("a b", "a"), ("A/b", "a"), ("a/", "a"), (&too_long, "a"), ("a", &too_long), ("a", "-a")]
        {
            assert!(check("labels", key, value).is_err_and(|error| error.contains("persistence.labels")), "{key}");
        }
        assert_eq!(check("annotations", "note", "any text"), Ok(()));
        assert_eq!(check("annotations", "Example.org/note", ""), Ok(()));
        assert!(check("annotations", "a b", "").is_err());
    }

    #[test]
    fn only_metadata_on_which_the_operator_depends_is_reserved() {
        for (field, key, value, is_reserved) in [
            ("labels", label::STORE, "a", true),
            ("labels", label::MESH_UID, "a", true),
            ("labels", label::MANAGED_BY, "Helm", true),
            ("labels", label::COMPONENT, "database", true),
            ("labels", label::NAME, "peat-operator", true),
            ("labels", label::NAME, "ferries", false),
            ("labels", label::PART_OF, "harbour", false),
            ("labels", "app.kubernetes.io/instance", "harbour", false),
            ("annotations", annotation::INJECT, "coast", true),
            ("annotations", annotation::EVICTABLE_VOLUMES, "data", true),
            ("annotations", label::MANAGED_BY, "Helm", false),
            ("nodeSelector", "peat.mesh/role", "store", false),
        ] {
            let result = check(&serde_json::from_value(json!({ field: { key: value } })).unwrap());
            assert_eq!(result.is_err_and(|error| error.contains(key)), is_reserved, "{field} {key}: {value}");
        }
    }

    #[test]
    fn empty_account_and_priority_class_are_not_set() {
        let pod = |spec: Value| {
            let mut pod = json!({});
            apply(&mut pod, &serde_json::from_value(spec).unwrap(), &json!({}));
            pod
        };
        assert_eq!(pod(json!({"serviceAccountName": "", "priorityClassName": ""})), pod(json!({})));
        assert_eq!(pod(json!({"serviceAccountName": "a"}))["serviceAccountName"], "a");
    }
}
