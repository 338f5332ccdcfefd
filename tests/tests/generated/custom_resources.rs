//! `docs/reference/custom-resources.md`, from the schemas of the definitions.

use serde_json::Value;

use super::{code, page, table};

/// Fields of a pod's spec with many parts, which the reference of Kubernetes describes.
const OF_PODS: [&str; 2] = ["affinity", "topologySpreadConstraints"];

#[test]
fn reference_of_custom_resources_is_current() {
    let mut text = "# Custom resources\n\n".to_owned();
    for definition in peat_crds::all() {
        let spec = &serde_json::to_value(definition).unwrap()["spec"];
        let [group, kind, plural] = [&spec["group"], &spec["names"]["kind"], &spec["names"]["plural"]].map(string);
        let short: String =
            elements(&spec["names"]["shortNames"]).map(|name| format!(", `{}`", string(name))).collect();
        for version in elements(&spec["versions"]).filter(|it| it["name"] == peat_crds::names::STABLE_VERSION) {
            let schema = &version["schema"]["openAPIV3Schema"];
            text += &format!("## {kind}\n\n{}\n\n", string(&schema["description"]));
            text += &format!("`apiVersion: {group}/{}`; for kubectl `{plural}`{short}.\n\n", string(&version["name"]));
            for part in ["spec", "status"] {
                let mut rows = Vec::new();
                add_fields(part, &schema["properties"][part], &mut rows);
                text += &format!("### {kind} {part}\n\n");
                text += &table(["field", "type", "default", "description"], rows);
            }
        }
    }
    page("custom-resources", "the types in `crds/`", &text);
}

fn string(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}

fn elements(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// A row for each field below `schema`, the fields of objects behind their object.
fn add_fields(path: &str, schema: &Value, rows: &mut Vec<[String; 4]>) {
    for (name, field) in schema["properties"].as_object().into_iter().flatten() {
        let path = format!("{path}.{name}");
        let is_required = elements(&schema["required"]).any(|required| required == name.as_str());
        let default = match &field["default"] {
            Value::Null if is_required => "required".to_owned(),
            Value::Null => String::new(),
            Value::String(default) if !default.is_empty() => code(default),
            default => code(&default.to_string()),
        };
        rows.push([code(&path), type_name(field), default, description(field)]);
        if OF_PODS.contains(&name.as_str()) {
            continue;
        }
        add_fields(&path, field, rows);
        add_fields(&format!("{path}[]"), &field["items"], rows);
        add_fields(&format!("{path}.*"), &field["additionalProperties"], rows);
    }
}

fn type_name(schema: &Value) -> String {
    match schema["type"].as_str() {
        Some("array") => format!("list of {}", type_name(&schema["items"])),
        Some("object") if schema["additionalProperties"].is_object() => {
            format!("map of {}", type_name(&schema["additionalProperties"]))
        }
        Some(name) => name.to_owned(),
        None if schema["x-kubernetes-int-or-string"] == true => "integer or string".to_owned(),
        None => "any".to_owned(),
    }
}

/// The description with the allowed values, and the message of each validation rule.
fn description(schema: &Value) -> String {
    let mut sentences = vec![string(&schema["description"]).to_owned()];
    let values: Vec<String> = elements(&schema["enum"]).map(|value| code(string(value))).collect();
    if !values.is_empty() {
        sentences.push(format!("One of {}.", values.join(", ")));
    }
    let rules =
        elements(&schema["x-kubernetes-validations"]).map(|rule| string(&rule["message"]).trim_end_matches('.'));
    sentences.extend(rules.map(|message| format!("Rule: {message}.")));
    sentences.join(" ")
}
