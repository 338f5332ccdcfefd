//! Derives edits of a spec from the schema of its CRD.
//!
//! Each field is removed, emptied, and given other valid values and near misses. A new field enters by itself. If no
//! generated value suits it, a test fails until [`Samples::of`] has one.

use std::net::SocketAddr;

use serde_json::{Map, Value, json};

/// Fields whose parts are those of Kubernetes, and which [`edits`] varies as a whole.
const WHOLE: [&str; 4] = [
    "persistence.affinity",
    "persistence.tolerations",
    "persistence.topologySpreadConstraints",
    "injection.allowedNamespaces.selector",
];

/// One changed field.
#[derive(Debug, Clone)]
pub(super) struct Edit {
    /// Its path in the spec, such as `sidecar.env[].name`.
    pub(super) field: String,
    /// Null if it is removed.
    pub(super) value: Value,
    /// The whole spec afterwards.
    pub(super) spec: Value,
}

/// Values that a schema cannot tell.
pub(super) struct Samples {
    /// An address on loopback at which nothing answers.
    pub(super) address: SocketAddr,
    /// A key that no site has.
    pub(super) key: String,
}

impl Samples {
    /// Values for `field`. The first is valid; the others pass the schema, and may still be wrong.
    fn of(&self, field: &str) -> Option<Vec<Value>> {
        let Self { address, key } = self;
        let variable = |name: &str, value: &str| json!([{ "name": name, "value": value }]);
        let name = field.rsplit('.').next().unwrap_or_default();
        Some(match (field, name) {
            ("sidecar.env", _) => vec![
                variable("TYPO", "1"),
                variable("PEAT_NODE_FILES", "none"),
                variable("PEAT_NODE_FILES", "false"),
                variable("PEAT_NODE_QUOTA_BYTES", "0"),
                variable("PEAT_NODE_STORE_KEY_FILE", "/typo"),
            ],
            ("sidecar.env[].valueFrom", _) => vec![json!({ "secretKeyRef": { "name": "typo", "key": "typo" } })],
            ("sidecar.volumes[]", _) => vec![json!({ "name": "typo", "secret": { "secretName": "typo" } })],
            ("sidecar.hold[]", _) => vec![json!("typo"), json!("logs:"), json!("all")],
            ("sidecar.logLevel", _) => vec![json!("debug"), json!("inof"), json!("info,iroh=loud")],
            ("sidecar.apiPort", _) => vec![json!(1024), json!(0), json!(1023), json!(11205)],
            ("persistence.affinity", _) => {
                let term = json!({ "matchExpressions": [{ "key": "typo", "operator": "Exists" }] });
                vec![
                    json!({ "nodeAffinity": { "requiredDuringSchedulingIgnoredDuringExecution": { "nodeSelectorTerms": [term] } } }),
                ]
            }
            ("persistence.tolerations", _) => {
                ["Exists", "Typo"].map(|operator| json!([{ "key": "typo", "operator": operator }])).into()
            }
            ("persistence.topologySpreadConstraints", _) => [1, 0]
                .map(|skew| json!([{ "topologyKey": "typo", "maxSkew": skew, "whenUnsatisfiable": "DoNotSchedule" }]))
                .into(),
            ("injection.allowedNamespaces.selector", _) => ["Exists", "Typo"]
                .map(|operator| json!({ "matchExpressions": [{ "key": "typo", "operator": operator }] }))
                .into(),
            ("registry.clusterIP", _) => vec![json!("127.0.0.2")],
            ("sites.issuers[]", _) => vec![json!(format!("typo {key}"))],
            ("updates.windows[]", _) => vec![json!("02:00-04:00")],
            ("site.invitation.notAfter" | "join.radioSilenceUntil", _) => {
                vec![json!("2001-01-01T00:00:00Z"), json!("9999-12-31T23:59:59Z")]
            }
            ("site.key" | "site.invitation.publicKey" | "sites.revoked[]" | "external.endpointID", _) => {
                // No point of the curve has the second one.
                vec![json!(key), json!(format!("02{}", "00".repeat(31)))]
            }
            (_, "operator") => ["Exists", "In", "NotIn", "Equal", "Gt", "exists"].map(Value::from).into(),
            (_, "effect") => ["NoExecute", "NoSchedule", "NoSchedul"].map(Value::from).into(),
            (_, "whenUnsatisfiable") => ["DoNotSchedule", "ScheduleAnyway", "DoNotschedule"].map(Value::from).into(),
            (_, "nodeAffinityPolicy" | "nodeTaintsPolicy") => ["Honor", "Ignore", "honor"].map(Value::from).into(),
            (_, "weight") => [1, 100, 0, 101].map(Value::from).into(),
            (_, "addresses[]" | "standbyAddresses[]") => vec![json!(address), json!("127.0.0.1:99999")],
            (_, "url" | "relayURL") => vec![json!(format!("http://{address}"))],
            (_, "ca") => vec![json!("-----BEGIN CERTIFICATE-----")],
            (_, "budget") => vec![json!("0k")],
            (_, "size" | "sizeLimit") => vec![json!("64Mi"), json!("63Mi"), json!("2Gi")],
            (_, "certificateTTL" | "siteCertificateTTL" | "expiryGrace" | "firstSyncTimeout") => {
                vec![json!("1m"), json!("9s")]
            }
            (_, "requests" | "limits" | "maxResources") => {
                vec![json!({ "memory": "64Mi" }), json!({ "memory": "64m" }), json!({ "cpus": "1" })]
            }
            (_, _) => return None,
        })
    }

    /// The same, or those that `schema` suggests.
    fn values(&self, field: &str, schema: &Value) -> Vec<Value> {
        if let Some(values) = self.of(field).or_else(|| schema["enum"].as_array().cloned()) {
            return values;
        }
        match schema["type"].as_str() {
            Some("boolean") => vec![json!(true), json!(false)],
            Some("integer") => {
                let least = schema["minimum"].as_f64().unwrap_or(1.0) as i64;
                let most = schema["maximum"].as_f64().unwrap_or(7.0) as i64;
                [least, most, least - 1, most + 1].map(Value::from).into()
            }
            Some("array") => vec![json!([self.first(&format!("{field}[]"), &schema["items"])])],
            Some("object") if schema["properties"].is_null() => {
                vec![json!({ "typo": "typo" }), json!({ "a typo": "a typo" })]
            }
            Some("object") => {
                let required = schema["required"].as_array().into_iter().flatten().filter_map(Value::as_str);
                let members = required
                    .map(|name| (name.to_owned(), self.first(&child(field, name), &schema["properties"][name])));
                vec![Value::Object(members.collect())]
            }
            _ => vec![json!("typo")],
        }
    }

    fn first(&self, field: &str, schema: &Value) -> Value {
        self.values(field, schema).swap_remove(0)
    }
}

/// What a rule demands of the siblings of `field`, as a merge patch of their object.
fn companions(field: &str) -> Value {
    match field {
        "injection.allowedNamespaces.selector" => json!({ "from": "Selector" }),
        "registry.pushSecretName" => json!({ "tlsSecretName": "typo" }),
        "sidecar.volumes[].configMap" => json!({ "secret": null }),
        "sidecar.env[].valueFrom.configMapKeyRef" => json!({ "secretKeyRef": null }),
        "site.key" => json!({ "invitation": null }),
        _ => json!({}),
    }
}

fn child(field: &str, name: &str) -> String {
    if field.is_empty() { name.to_owned() } else { format!("{field}.{name}") }
}

/// All edits that change `spec`, which is that of an object of this `kind`.
pub(super) fn edits(kind: &str, spec: &Value, samples: &Samples) -> Vec<Edit> {
    let mut edits = edits_inside("", &schema_of(kind), spec, samples);
    edits.retain(|edit| edit.spec != *spec);
    edits
}

/// The edits of the parts of this field of `spec.persistence`. The `spec` of each is the new value of the field.
pub(super) fn parts_of_persistence(name: &str, samples: &Samples) -> Vec<Edit> {
    let schema = &schema_of("PeatMesh")["properties"]["persistence"]["properties"][name];
    edits_inside(&child("persistence", name), schema, &Value::Null, samples)
}

fn schema_of(kind: &str) -> Value {
    let definition = peat_crds::all().into_iter().find(|definition| definition.spec.names.kind == kind);
    json!(definition)["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"]["spec"].take()
}

/// The edits of `field` and of its parts. The `spec` of each is the new value of `field`.
fn edits_of(field: &str, schema: &Value, present: &Value, samples: &Samples) -> Vec<Edit> {
    let mut values = samples.values(field, schema);
    let start = if present.is_null() { values[0].clone() } else { present.clone() };
    match &values[0] {
        Value::String(valid) => values.extend([json!(format!("{valid} ")), json!("")]),
        Value::Array(_) => values.push(json!([])),
        Value::Object(_) => values.push(json!({})),
        Value::Null | Value::Bool(_) | Value::Number(_) => {}
    }
    if !present.is_null() {
        values.push(Value::Null);
    }
    values.dedup();
    let mut edits =
        Vec::from_iter(values.into_iter().map(|value| Edit { field: field.to_owned(), spec: value.clone(), value }));
    if !WHOLE.contains(&field) {
        edits.extend(edits_inside(field, schema, &start, samples));
    }
    edits
}

/// The edits of the members of an object, or of an element of a list. `start`: the value of `field` that they change.
fn edits_inside(field: &str, schema: &Value, start: &Value, samples: &Samples) -> Vec<Edit> {
    let mut edits = Vec::new();
    if schema["type"] == "array" {
        for edit in edits_of(&format!("{field}[]"), &schema["items"], &Value::Null, samples) {
            edits.push(Edit { spec: json!([edit.spec]), ..edit });
        }
    }
    for (name, schema) in schema["properties"].as_object().into_iter().flatten() {
        let member = child(field, name);
        for edit in edits_of(&member, schema, &start[name], samples) {
            let mut members: Map<String, Value> = start.as_object().cloned().unwrap_or_default();
            members.extend(companions(&member).as_object().cloned().unwrap_or_default());
            members.insert(name.clone(), edit.spec.clone());
            members.retain(|_, value| !value.is_null());
            edits.push(Edit { spec: Value::Object(members), ..edit });
        }
    }
    edits
}
