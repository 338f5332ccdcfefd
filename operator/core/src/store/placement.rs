//! The fields of `spec.persistence` that fit the stores into a cluster: their metadata, and where they run.

use std::collections::BTreeMap;

use peat_crds::mesh::PersistenceSpec;
use peat_crds::names::{GROUP, annotation, label};
use serde_json::{Value, json};

use crate::names::is_dns_subdomain;

/// Most bytes of the value of a label, and of the name in a key.
const MAX_NAME: usize = 63;

/// The keys outside `peat.mesh/` that the operator sets itself.
const OWN_KEYS: [&str; 5] =
    [label::MANAGED_BY, label::PART_OF, label::NAME, label::COMPONENT, annotation::EVICTABLE_VOLUMES];

/// Finds metadata that the API server would refuse, or that would replace the operator's own.
pub(super) fn check(spec: &PersistenceSpec) -> Result<(), String> {
    check_entries("labels", &spec.labels, is_label_value)?;
    check_entries("annotations", &spec.annotations, |_| true)?;
    check_entries("nodeSelector", &spec.node_selector, is_label_value)?;
    for (field, entries) in [("labels", &spec.labels), ("annotations", &spec.annotations)] {
        if let Some(key) = entries.keys().find(|key| is_set_by_operator(key)) {
            return Err(format!("spec.persistence.{field} has {key}, which only the operator sets: remove it"));
        }
    }
    Ok(())
}

fn check_entries(field: &str, entries: &BTreeMap<String, String>, is_valid: fn(&str) -> bool) -> Result<(), String> {
    for (key, value) in entries {
        if !is_key(key) {
            return Err(format!(
                "spec.persistence.{field} has the key {key:?}: write one such as team or example.org/team"
            ));
        }
        if !is_valid(value) {
            let advice = format!("write up to {MAX_NAME} letters and digits, with `-`, `_` and `.` only between them");
            return Err(format!("spec.persistence.{field} has an invalid value for {key}: {advice}"));
        }
    }
    Ok(())
}

/// Whether only the operator sets the label or annotation with this key.
pub(crate) fn is_set_by_operator(key: &str) -> bool {
    OWN_KEYS.contains(&key) || key.split_once('/').is_some_and(|(prefix, _)| prefix == GROUP)
}

fn is_key(key: &str) -> bool {
    let name = match key.split_once('/') {
        Some((prefix, name)) if is_dns_subdomain(prefix) => name,
        Some(_) => return false,
        None => key,
    };
    !name.is_empty() && is_label_value(name)
}

fn is_label_value(text: &str) -> bool {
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
    if let Some(account) = &spec.service_account_name {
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
        assert!(check("annotations", "peat.mesh/inject", "coast").is_err());
        assert!(check("labels", "app.kubernetes.io/managed-by", "helm").is_err());
        assert_eq!(check("nodeSelector", "peat.mesh/role", "store"), Ok(()));
    }
}
