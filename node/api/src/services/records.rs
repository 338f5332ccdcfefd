//! Typed messages such as `Node` and `Track`, stored as JSON documents.
//!
//! Stored form: snake_case keys, enums and 64-bit integers as numbers, absent optional fields as null. Reading is
//! lenient: a missing key or a value of the wrong type gives the default, and enums may be stored by name. Older
//! versions of the API called nodes platforms, so the keys and enum names of both are read.

use buffa::{EnumValue, Enumeration};
use peat_node_core::docs::Document;
use peat_node_query::{FieldPath, Projection};
use peat_proto::sidecar::peat::sidecar::v1 as proto;
use serde_json::{Map, Number, Value};

/// The keys of a field: the first one is written, the others are read if it is missing.
type Keys = &'static [&'static str];

/// A message that is stored as a document.
pub(super) trait Record: Default {
    /// The field of the `Put` request that has the record.
    const FIELD: &'static str;
    /// Records are written to the first collection and read from all.
    const COLLECTIONS: &'static [&'static str];
    /// The document id.
    fn id(&mut self) -> &mut String;
    /// Calls `visit` with every field but the id.
    fn fields(&mut self, visit: &mut dyn FnMut(Keys, &mut dyn Field));
}

/// A field with its JSON form.
pub(super) trait Field {
    /// Takes the value out of the record. Returns `None` for a number that is infinite or NaN.
    fn take_json(&mut self) -> Option<Value>;
    /// Sets the field from JSON, or to its default if the JSON has another type.
    fn set_json(&mut self, value: &Value);
}

impl Field for String {
    fn take_json(&mut self) -> Option<Value> {
        Some(std::mem::take(self).into())
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_str().unwrap_or_default().to_owned();
    }
}

impl Field for Option<String> {
    fn take_json(&mut self) -> Option<Value> {
        Some(self.take().into())
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_str().map(str::to_owned);
    }
}

impl Field for Vec<String> {
    fn take_json(&mut self) -> Option<Value> {
        Some(std::mem::take(self).into())
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_array().into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect();
    }
}

impl Field for f64 {
    fn take_json(&mut self) -> Option<Value> {
        Number::from_f64(*self).map(Value::Number)
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_f64().unwrap_or_default();
    }
}

impl Field for Option<f64> {
    fn take_json(&mut self) -> Option<Value> {
        self.as_mut().map_or(Some(Value::Null), Field::take_json)
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_f64();
    }
}

impl Field for u32 {
    fn take_json(&mut self) -> Option<Value> {
        Some((*self).into())
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_u64().and_then(|number| number.try_into().ok()).unwrap_or_default();
    }
}

impl Field for i64 {
    fn take_json(&mut self) -> Option<Value> {
        Some((*self).into())
    }

    fn set_json(&mut self, value: &Value) {
        *self = value.as_i64().unwrap_or_default();
    }
}

impl<E: Enumeration> Field for EnumValue<E> {
    fn take_json(&mut self) -> Option<Value> {
        Some(self.to_i32().into())
    }

    fn set_json(&mut self, value: &Value) {
        let by_name = |name: &str| E::from_proto_name(name).or_else(|| E::from_proto_name(&renamed_status(name)?));
        *self = match value {
            Value::String(name) => by_name(name).map_or_else(|| 0.into(), Into::into),
            _ => value.as_i64().and_then(|number| i32::try_from(number).ok()).unwrap_or_default().into(),
        };
    }
}

/// Converts the name of a node's status to that of a platform's, and the reverse.
fn renamed_status(name: &str) -> Option<String> {
    let renamed = |from, to| Some([to, name.strip_prefix(from)?].concat());
    renamed("NODE_STATUS_", "PLATFORM_STATUS_").or_else(|| renamed("PLATFORM_STATUS_", "NODE_STATUS_"))
}

/// A number is infinite or NaN, which JSON cannot represent.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{field} is not a finite number")]
pub(super) struct NotFinite {
    field: &'static str,
}

/// Converts a record to the document that stores it.
///
/// # Errors
/// [`NotFinite`] for the first such number.
pub(super) fn to_document(mut record: impl Record) -> Result<Document, NotFinite> {
    let mut map = Map::new();
    let mut not_finite = None;
    map.insert("id".to_owned(), std::mem::take(record.id()).into());
    record.fields(&mut |keys, field| {
        if let Some(value) = field.take_json() {
            map.insert(keys[0].to_owned(), value);
        } else {
            not_finite.get_or_insert(keys[0]);
        }
    });
    match not_finite {
        Some(field) => Err(NotFinite { field }),
        None => Ok(Document::from_map(map)),
    }
}

/// Converts the document `id` to a record.
pub(super) fn from_document<R: Record>(id: String, document: &Document) -> R {
    let mut record = R::default();
    record.fields(&mut |keys, field| {
        if let Some(value) = keys.iter().find_map(|key| document.get(key)) {
            field.set_json(&value);
        }
    });
    *record.id() = id;
    record
}

/// Reads only the fields that [`from_document`] needs.
pub(super) fn projection<R: Record>() -> Projection {
    let mut paths = Vec::new();
    R::default().fields(&mut |keys, _| paths.extend(keys.iter().flat_map(|key| FieldPath::parse(&format!("/{key}")))));
    Projection::new(&paths)
}

/// Whether documents of `collection` have a typed message with a field that is stored under `key`.
pub(super) fn has_field(collection: &str, key: &str) -> bool {
    fn is_field_of<R: Record>(key: &str) -> bool {
        let mut is_field = key == "id";
        R::default().fields(&mut |keys, _| is_field |= keys.contains(&key));
        is_field
    }
    match collection {
        "nodes" | "platforms" => is_field_of::<proto::Node>(key),
        "cells" => is_field_of::<proto::Cell>(key),
        "tracks" => is_field_of::<proto::Track>(key),
        _ => false,
    }
}

/// `Node` and `Platform` are the same type under two names.
macro_rules! node_record {
    ($message:ty, $field:literal, $collections:expr, $type:ident, $type_keys:expr) => {
        impl Record for $message {
            const FIELD: &'static str = $field;
            const COLLECTIONS: &'static [&'static str] = &$collections;

            fn id(&mut self) -> &mut String {
                &mut self.id
            }

            fn fields(&mut self, visit: &mut dyn FnMut(Keys, &mut dyn Field)) {
                visit($type_keys, &mut self.$type);
                visit(&["name"], &mut self.name);
                visit(&["status"], &mut self.status);
                visit(&["latitude"], &mut self.latitude);
                visit(&["longitude"], &mut self.longitude);
                visit(&["altitude_m"], &mut self.altitude_m);
                visit(&["readiness"], &mut self.readiness);
                visit(&["capabilities"], &mut self.capabilities);
                visit(&["unit_id"], &mut self.unit_id);
                visit(&["callsign"], &mut self.callsign);
            }
        }
    };
}

node_record!(proto::Node, "node", ["nodes", "platforms"], node_type, &["node_type", "platform_type"]);
node_record!(proto::Platform, "platform", ["platforms", "nodes"], platform_type, &["platform_type", "node_type"]);

impl Record for proto::Cell {
    const FIELD: &'static str = "cell";
    const COLLECTIONS: &'static [&'static str] = &["cells"];

    fn id(&mut self) -> &mut String {
        &mut self.id
    }

    fn fields(&mut self, visit: &mut dyn FnMut(Keys, &mut dyn Field)) {
        visit(&["name"], &mut self.name);
        visit(&["status"], &mut self.status);
        visit(&["node_count", "platform_count"], &mut self.node_count);
        visit(&["center_latitude"], &mut self.center_latitude);
        visit(&["center_longitude"], &mut self.center_longitude);
        visit(&["capabilities"], &mut self.capabilities);
        visit(&["formation_id"], &mut self.formation_id);
        visit(&["leader_id"], &mut self.leader_id);
    }
}

impl Record for proto::Track {
    const FIELD: &'static str = "track";
    const COLLECTIONS: &'static [&'static str] = &["tracks"];

    fn id(&mut self) -> &mut String {
        &mut self.id
    }

    fn fields(&mut self, visit: &mut dyn FnMut(Keys, &mut dyn Field)) {
        visit(&["source_node", "source_platform"], &mut self.source_node);
        visit(&["cell_id"], &mut self.cell_id);
        visit(&["formation_id"], &mut self.formation_id);
        visit(&["latitude"], &mut self.latitude);
        visit(&["longitude"], &mut self.longitude);
        visit(&["altitude_m"], &mut self.altitude_m);
        visit(&["cep_m"], &mut self.cep_m);
        visit(&["heading_deg"], &mut self.heading_deg);
        visit(&["speed_mps"], &mut self.speed_mps);
        visit(&["classification"], &mut self.classification);
        visit(&["confidence"], &mut self.confidence);
        visit(&["category"], &mut self.category);
    }
}

impl Record for proto::Command {
    const FIELD: &'static str = "command";
    const COLLECTIONS: &'static [&'static str] = &["commands"];

    fn id(&mut self) -> &mut String {
        &mut self.id
    }

    fn fields(&mut self, visit: &mut dyn FnMut(Keys, &mut dyn Field)) {
        visit(&["target_id"], &mut self.target_id);
        visit(&["command_type"], &mut self.command_type);
        visit(&["status"], &mut self.status);
        visit(&["created_at"], &mut self.created_at);
        visit(&["expires_at"], &mut self.expires_at);
        visit(&["payload_json"], &mut self.payload_json);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read<R: Record>(json: &str) -> R {
        from_document("one".to_owned(), &Document::parse(json).unwrap())
    }

    #[test]
    fn platform_is_stored_as_documented_and_reads_back_equal() {
        let platform = proto::Platform {
            id: "one".into(),
            platform_type: "ferry".into(),
            name: "Aurora".into(),
            status: proto::PlatformStatus::PLATFORM_STATUS_BUSY.into(),
            latitude: 59.5,
            capabilities: vec!["tow".into()],
            callsign: Some(String::new()),
            ..Default::default()
        };
        let stored = to_document(platform.clone()).unwrap();
        assert_eq!(
            stored.to_json(),
            r#"{"altitude_m":0.0,"callsign":"","capabilities":["tow"],"id":"one","latitude":59.5,"longitude":0.0,"name":"Aurora","platform_type":"ferry","readiness":0.0,"status":2,"unit_id":null}"#
        );
        assert_eq!(from_document::<proto::Platform>("one".into(), &stored), platform);
    }

    #[test]
    fn other_types_read_back_equal() {
        let track = proto::Track {
            id: "one".into(),
            source_node: "n".into(),
            cell_id: Some("c".into()),
            altitude_m: Some(0.0),
            speed_mps: Some(3.25),
            classification: "vehicle".into(),
            confidence: 0.9,
            category: proto::TrackCategory::TRACK_CATEGORY_AIR.into(),
            ..Default::default()
        };
        assert_eq!(from_document::<proto::Track>("one".into(), &to_document(track.clone()).unwrap()), track);
        let command = proto::Command {
            id: "one".into(),
            target_id: "n".into(),
            command_type: "stop".into(),
            status: 77.into(),
            created_at: i64::MIN,
            expires_at: 1_700_000_000,
            payload_json: r#"{"a":1}"#.into(),
            ..Default::default()
        };
        assert_eq!(from_document::<proto::Command>("one".into(), &to_document(command.clone()).unwrap()), command);
        let cell = proto::Cell {
            id: "one".into(),
            node_count: u32::MAX,
            leader_id: Some("n".into()),
            status: proto::CellStatus::CELL_STATUS_OFFLINE.into(),
            ..Default::default()
        };
        assert_eq!(from_document::<proto::Cell>("one".into(), &to_document(cell.clone()).unwrap()), cell);
    }

    #[test]
    fn older_keys_and_enum_names_are_read() {
        assert_eq!(read::<proto::Node>(r#"{"platform_type":"ferry"}"#).node_type, "ferry");
        assert_eq!(read::<proto::Platform>(r#"{"platform_type":"a","node_type":"b"}"#).platform_type, "a");
        assert_eq!(read::<proto::Cell>(r#"{"platform_count":3}"#).node_count, 3);
        assert_eq!(read::<proto::Track>(r#"{"source_platform":"s"}"#).source_node, "s");
        let node: proto::Node = read(r#"{"status":"PLATFORM_STATUS_BUSY"}"#);
        assert_eq!(node.status, proto::NodeStatus::NODE_STATUS_BUSY);
        let platform: proto::Platform = read(r#"{"status":"NODE_STATUS_OFFLINE"}"#);
        assert_eq!(platform.status, proto::PlatformStatus::PLATFORM_STATUS_OFFLINE);
    }

    #[test]
    fn invalid_values_give_defaults() {
        let node: proto::Node = read(
            r#"{"id":7,"node_type":["x"],"status":"NODE_STATUS_DEGRADED","latitude":"north","capabilities":[1,"tow"],"unit_id":5}"#,
        );
        assert_eq!(node.id, "one");
        assert_eq!(node.node_type, "");
        assert_eq!(node.status, proto::NodeStatus::NODE_STATUS_DEGRADED);
        assert_eq!((node.latitude, node.unit_id), (0.0, None));
        assert_eq!(node.capabilities, ["tow"]);
        let node: proto::Node = read(r#"{"status":"NO_SUCH","altitude_m":4}"#);
        assert_eq!((node.status.to_i32(), node.altitude_m), (0, 4.0));
    }

    #[test]
    fn error_names_the_field_that_is_not_finite() {
        let node = proto::Node { longitude: f64::NAN, ..Default::default() };
        assert_eq!(to_document(node).unwrap_err().to_string(), "longitude is not a finite number");
        let track = proto::Track { cep_m: Some(f64::INFINITY), ..Default::default() };
        assert_eq!(to_document(track).unwrap_err().to_string(), "cep_m is not a finite number");
    }
}
