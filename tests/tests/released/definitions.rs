//! Custom resources that an earlier release accepted are accepted by today's definitions.

use serde_json::{Value, json};

#[test]
fn definitions_accept_what_they_accepted() {
    let definitions: Vec<Value> = peat_crds::all().iter().map(|crd| serde_json::to_value(crd).unwrap()).collect();
    for release in super::releases() {
        for file in std::fs::read_dir(release.join("crds")).unwrap() {
            let text = std::fs::read_to_string(file.unwrap().path()).unwrap();
            let old: Value = serde_yaml::from_str(&text).unwrap();
            let name = old["metadata"]["name"].as_str().unwrap();
            let new = definitions.iter().find(|new| new["metadata"]["name"] == name);
            let new = new.unwrap_or_else(|| panic!("{name} of {} is gone", release.display()));
            let changes = breaking_changes(&old, new);
            assert!(changes.is_empty(), "{name} since {}:\n{}", release.display(), changes.join("\n"));
        }
    }
}

/// Why objects that the definition `old` accepts could be refused by `new`, or lose fields; one line for each change.
fn breaking_changes(old: &Value, new: &Value) -> Vec<String> {
    let mut changes = Vec::new();
    for field in ["group", "scope", "names"] {
        if old["spec"][field] != new["spec"][field] {
            changes.push(format!("spec.{field} was {} and is {}", old["spec"][field], new["spec"][field]));
        }
    }
    for old in elements(&old["spec"]["versions"]) {
        let version = old["name"].as_str().unwrap_or_default();
        match elements(&new["spec"]["versions"]).iter().find(|new| new["name"] == old["name"] && new["served"] == true)
        {
            Some(new) => {
                let [old, new] = [old, new].map(|version| &version["schema"]["openAPIV3Schema"]);
                compare(version, old, new, &mut changes);
            }
            None => changes.push(format!("version {version} is no longer served")),
        }
    }
    changes
}

/// Compares two OpenAPI schemas, and those below them. `path` is where they stand.
fn compare(path: &str, old: &Value, new: &Value, changes: &mut Vec<String>) {
    let mut differs =
        |keyword: &str| changes.push(format!("{path}: {keyword} was {} and is {}", old[keyword], new[keyword]));
    for keyword in ["type", "allOf", "anyOf", "oneOf", "not", "x-kubernetes-int-or-string"] {
        if old[keyword] != new[keyword] {
            differs(keyword);
        }
    }
    for keyword in ["nullable", "x-kubernetes-preserve-unknown-fields"] {
        if old[keyword] == true && new[keyword] != true {
            differs(keyword);
        }
    }
    for keyword in [
        "pattern",
        "format",
        "multipleOf",
        "exclusiveMinimum",
        "exclusiveMaximum",
        "uniqueItems",
        "x-kubernetes-list-type",
    ] {
        if !new[keyword].is_null() && old[keyword] != new[keyword] {
            differs(keyword);
        }
    }
    for keyword in ["maximum", "maxLength", "maxItems", "maxProperties"] {
        if new[keyword].as_f64().is_some_and(|new| old[keyword].as_f64().is_none_or(|old| new < old)) {
            differs(keyword);
        }
    }
    for keyword in ["minimum", "minLength", "minItems", "minProperties"] {
        if new[keyword].as_f64().is_some_and(|new| old[keyword].as_f64().is_none_or(|old| new > old)) {
            differs(keyword);
        }
    }
    if !new["enum"].is_null() {
        if old["enum"].is_null() {
            differs("enum");
        }
        let lost = elements(&old["enum"]).iter().filter(|value| !elements(&new["enum"]).contains(value));
        changes.extend(lost.map(|value| format!("{path}: the value {value} is no longer allowed")));
    }
    let required = elements(&new["required"]).iter().filter(|name| !elements(&old["required"]).contains(name));
    changes.extend(required.map(|name| format!("{path}: the field {name} is now required")));
    let rules = |schema: &Value| -> Vec<Value> {
        elements(&schema["x-kubernetes-validations"]).iter().map(|validation| validation["rule"].clone()).collect()
    };
    let old_rules = rules(old);
    // A rule that begins so holds for every object without that field.
    let is_about_new_field = |rule: &Value| {
        let field = rule.as_str().and_then(|rule| rule.strip_prefix("!has(self.")?.split_once(") || "));
        field.is_some_and(|(name, _)| old["properties"].get(name).is_none() && new["properties"].get(name).is_some())
    };
    // The same for a rule that a new field goes with a new value of another.
    let is_about_new_value = |rule: &Value| {
        let parts = rule.as_str().and_then(|rule| {
            let (name, rest) = rule.strip_prefix("has(self.")?.split_once(") == (self.")?;
            Some((name, rest.strip_suffix("')")?.split_once(" == '")?))
        });
        parts.is_some_and(|(name, (other, value))| {
            let values = elements(&old["properties"][other]["enum"]);
            old["properties"].get(name).is_none() && !values.is_empty() && !values.contains(&json!(value))
        })
    };
    // An old rule, perhaps for some keys of a map instead of all.
    let is_old = |rule: &Value| {
        let keys = "['cpu', 'memory', 'ephemeral-storage'].all(k, !(k in self.requests) || ";
        let for_all_keys = rule.as_str().map(|rule| json!(rule.replace(keys, "self.requests.all(k, ")));
        old_rules.contains(rule) || for_all_keys.is_some_and(|rule| old_rules.contains(&rule))
    };
    // An old rule with one more alternative accepts all that it accepted.
    let is_wider = |rule: &Value| {
        let parts = rule.as_str().and_then(|rule| rule.strip_suffix(')')?.rsplit_once(" || has(self."));
        parts
            .is_some_and(|(first, field)| old_rules.contains(&json!(first)) && field.chars().all(char::is_alphanumeric))
    };
    let is_harmless =
        |rule: &Value| is_old(rule) || is_wider(rule) || is_about_new_field(rule) || is_about_new_value(rule);
    let added = rules(new).into_iter().filter(|rule| !is_harmless(rule));
    changes.extend(added.map(|rule| format!("{path}: new validation rule {rule}")));

    for (name, old) in old["properties"].as_object().into_iter().flatten() {
        match new["properties"].get(name) {
            Some(new) => compare(&format!("{path}.{name}"), old, new, changes),
            None => changes.push(format!("{path}: the field {name:?} is gone")),
        }
    }
    for (keyword, mark) in [("items", "[]"), ("additionalProperties", "{}")] {
        match (&old[keyword], &new[keyword]) {
            (Value::Null, Value::Null) => {}
            (old, new) if old.is_object() && new.is_object() => compare(&format!("{path}{mark}"), old, new, changes),
            (old, new) if old == new => {}
            (old, new) => changes.push(format!("{path}: {keyword} was {old} and is {new}")),
        }
    }
}

fn elements(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

/// The changes between two schemas of the field `spec`.
fn spec_changes(old: &Value, new: &Value) -> Vec<String> {
    let definition = |spec: &Value| {
        let schema = json!({ "openAPIV3Schema": { "type": "object", "properties": { "spec": spec } } });
        json!({ "spec": { "versions": [{ "name": "v1", "served": true, "schema": schema }] } })
    };
    breaking_changes(&definition(old), &definition(new))
}

#[test]
fn wider_schema_is_no_breaking_change() {
    let old = json!({ "type": "object", "required": ["a"], "properties": { "a": { "type": "string", "maxLength": 5, "enum": ["x"] } } });
    let new = json!({ "type": "object", "x-kubernetes-validations": [{ "rule": "!has(self.b) || has(self.a)" }], "properties": {
        "a": { "type": "string", "maxLength": 6, "enum": ["x", "y"], "description": "new" }, "b": { "type": "string" },
    } });
    assert!(spec_changes(&old, &new).is_empty());
}

#[test]
fn lost_field_value_and_version_are_named() {
    let old = json!({ "type": "object", "properties": { "a": { "type": "string" }, "b": { "type": "string", "enum": ["x", "y"] } } });
    let new = json!({ "type": "object", "properties": { "b": { "type": "string", "enum": ["y"] } } });
    assert_eq!(
        spec_changes(&old, &new),
        ["v1.spec: the field \"a\" is gone", "v1.spec.b: the value \"x\" is no longer allowed"]
    );
    let without_versions = json!({ "spec": {} });
    let old = json!({ "spec": { "versions": [{ "name": "v1" }] } });
    assert_eq!(breaking_changes(&old, &without_versions), ["version v1 is no longer served"]);
}

#[test]
fn tighter_schema_is_named() {
    let old = json!({ "type": "array", "items": { "type": "object", "properties": { "a": { "type": "integer", "minimum": 1 } } } });
    let new = json!({ "type": "array", "maxItems": 2, "items": { "type": "object", "required": ["a"],
        "x-kubernetes-validations": [{ "rule": "!has(self.a) || self.a < 9" }],
        "properties": { "a": { "type": "integer", "minimum": 2 } },
    } });
    let expected = [
        "v1.spec: maxItems was null and is 2",
        "v1.spec[]: the field \"a\" is now required",
        "v1.spec[]: new validation rule \"!has(self.a) || self.a < 9\"",
        "v1.spec[].a: minimum was 1 and is 2",
    ];
    assert_eq!(spec_changes(&old, &new), expected);
}
