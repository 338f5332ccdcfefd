//! Schema fragments and CEL rules that the derive cannot express.

use k8s_openapi::apiextensions_apiserver::pkg::apis::apiextensions::v1::{
    CustomResourceDefinition, CustomResourceDefinitionVersion, JSON, JSONSchemaProps, JSONSchemaPropsOrArray,
    JSONSchemaPropsOrBool,
};
use kube::core::Rule;
use schemars::{Schema, SchemaGenerator, json_schema};
use serde_json::json;

use crate::names;

/// A resource quantity. The fragment of `k8s-openapi` repeats 40 lines of description at every use.
pub(crate) fn quantity(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "x-kubernetes-int-or-string": true,
        "pattern": "^(\\+|-)?(([0-9]+(\\.[0-9]*)?)|(\\.[0-9]+))(([KMGTPE]i)|[numkMGTPE]|([eE](\\+|-)?(([0-9]+(\\.[0-9]*)?)|(\\.[0-9]+))))?$",
        "maxLength": 32,
    })
}

/// Requires a size in bytes with a unit. A number alone would mostly be a mistake.
pub(crate) fn is_size() -> Rule {
    Rule::new("self.matches('^[0-9]{1,6}([.][0-9]{1,3})?([KMGT]i|[kMGT])$')").message(
        "write a size such as 500Mi or 2G: up to six digits, and one of the units Ki, Mi, Gi, Ti, k, M, G and T",
    )
}

/// A map from resource name to quantity. Its size is bounded, because the API server estimates the cost of CEL rules.
pub(crate) fn quantities(generator: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 8,
        "additionalProperties": quantity(generator),
    })
}

/// Rejects environment variables that the operator sets itself, such as the identity of the pod.
pub(crate) fn env_is_not_reserved() -> Rule {
    not_reserved("e.name")
}

/// As [`env_is_not_reserved`], for a list of names.
pub(crate) fn names_are_not_reserved() -> Rule {
    not_reserved("e")
}

/// Requires exactly one of two fields.
pub(crate) fn either(one: &str, other: &str) -> Rule {
    let rule = Rule::new(format!("has(self.{one}) != has(self.{other})"));
    rule.message(format!("write either {one} or {other}: exactly one of the two").as_str())
}

/// A collection, a partition of it, a partition of all collections, or everything.
pub(crate) const RIGHT: &str = r"^(\*|[A-Za-z0-9_][A-Za-z0-9._/-]*)(:[A-Za-z0-9_][A-Za-z0-9._-]*)?$";

fn not_reserved(name: &str) -> Rule {
    let reserved = names::env::INJECTED.map(|name| format!("'{name}'")).join(", ");
    Rule::new(format!("self.all(e, !({name} in [{reserved}]))")).message(
        "this environment variable is set by the injector; use the field for it (spec.sidecar.logLevel for \
         PEAT_NODE_LOG_LEVEL), or leave it out",
    )
}

/// Rejects ports on which the sidecar cannot serve the API.
pub(crate) fn api_port() -> Rule {
    let admin = names::port::NODE_ADMIN;
    Rule::new(format!("self == 0 || self >= 1024 && self != {admin}"))
        .message(format!("write 0, or a port from 1024 on; {admin} is for health and metrics").as_str())
}

/// Rejects requests above limits: the API server would reject every injected pod.
///
/// The operator checks other resources. A rule for all would cost more than Kubernetes 1.33 allows.
pub(crate) fn requests_within_limits() -> Rule {
    Rule::new(
        "!has(self.requests) || !has(self.limits) || \
         ['cpu', 'memory', 'ephemeral-storage'].all(k, !(k in self.requests) || !(k in self.limits) || \
         quantity(string(self.requests[k])).compareTo(quantity(string(self.limits[k]))) <= 0)",
    )
    .message("a request is above its limit; write requests that are at most the limits of the same name")
}

/// Requires a duration within two bounds, all in Go notation.
pub(crate) fn duration_between(least: &str, most: &str, example: &str) -> Rule {
    Rule::new(format!("duration(self) >= duration('{least}') && duration(self) <= duration('{most}')")).message(
        format!("write a duration from {least} to {most} in hours, minutes and seconds, such as {example}").as_str(),
    )
}

/// Makes `spec` optional, for a kind whose fields all have defaults. The derive makes it required.
pub(crate) fn with_optional_spec(mut definition: CustomResourceDefinition) -> CustomResourceDefinition {
    const SPEC: &str = "spec";
    for version in &mut definition.spec.versions {
        let Some(schema) = version.schema.as_mut().and_then(|s| s.open_api_v3_schema.as_mut()) else { continue };
        schema.required = schema.required.take().map(|names| names.into_iter().filter(|name| name != SPEC).collect());
        schema.required.take_if(|names: &mut Vec<String>| names.is_empty());
        if let Some(spec) = schema.properties.as_mut().and_then(|properties| properties.get_mut(SPEC)) {
            spec.default = Some(JSON(json!({})));
        }
    }
    definition
}

/// Gives a new object a status of no generation. Without any status, kstatus takes it for up to date.
pub(crate) fn with_initial_status(mut definition: CustomResourceDefinition) -> CustomResourceDefinition {
    let versions = definition.spec.versions.iter_mut();
    let fields =
        versions.filter_map(|version| version.schema.as_mut()?.open_api_v3_schema.as_mut()?.properties.as_mut());
    for status in fields.filter_map(|fields| fields.get_mut("status")) {
        status.default = Some(JSON(json!({"observedGeneration": -1})));
    }
    definition
}

/// Also serves the schema as `v1`. Objects are never stored in that version, so that the CRDs can be rolled back (ADR 63).
pub(crate) fn with_stable_version(mut definition: CustomResourceDefinition) -> CustomResourceDefinition {
    if let Some(stored) = definition.spec.versions.first().cloned() {
        let name = names::STABLE_VERSION.to_owned();
        definition.spec.versions.push(CustomResourceDefinitionVersion { name, storage: false, ..stored });
    }
    definition
}

/// Removes `nullable` from every field; the derive sets it for each `Option`.
///
/// With it, the API server keeps an explicit null, and `has()` in CEL is true for it: `podRef: null` would count as a
/// `podRef`. Without it, the API server drops nulls before it evaluates rules.
pub(crate) fn without_nullable(mut definition: CustomResourceDefinition) -> CustomResourceDefinition {
    for version in &mut definition.spec.versions {
        if let Some(schema) = version.schema.as_mut().and_then(|s| s.open_api_v3_schema.as_mut()) {
            remove_nullable(schema);
        }
    }
    definition
}

fn remove_nullable(schema: &mut JSONSchemaProps) {
    schema.nullable = None;
    schema.properties.iter_mut().flat_map(|p| p.values_mut()).for_each(remove_nullable);
    match &mut schema.items {
        Some(JSONSchemaPropsOrArray::Schema(item)) => remove_nullable(item),
        Some(JSONSchemaPropsOrArray::Schemas(items)) => items.iter_mut().for_each(remove_nullable),
        None => {}
    }
    match &mut schema.additional_properties {
        Some(JSONSchemaPropsOrBool::Schema(value)) => remove_nullable(value),
        Some(JSONSchemaPropsOrBool::Bool(_)) | None => {}
    }
}
