//! What other programs put around and into their documents: CouchDB, PouchDB, MongoDB, GeoJSON and FHIR.

use super::json::Layout;
use super::record::Fields;
use buffa_types::google::protobuf::Timestamp;
use serde_json::{Number, Value};
use std::collections::{BTreeMap, HashMap, HashSet};
use std::hash::{BuildHasher as _, RandomState};

/// How often each thing was left out or converted, by the text of its note.
pub(super) type Tally = BTreeMap<&'static str, u64>;

/// A revision of CouchDB. Of two in conflict, its readers see the greater one.
pub(super) type Revision = (u64, String);

pub(super) const DELETED: &str = "deleted documents of CouchDB are left out";
pub(super) const DELETED_LATER: &str = "earlier revisions of those deleted documents are left out";
const DESIGN: &str = "design and local documents of CouchDB are left out";
const REVISIONS: &str = "the fields _rev and _revisions of CouchDB are left out";
const CONVERTED: &str =
    "MongoDB's $oid and $date become strings, its $numberInt, $numberLong and $numberDouble numbers";

/// The revisions that the tombstones in a dump of CouchDB delete. A dump has both if the database changed while it was
/// read, or if several dumps were joined.
///
/// A tombstone deletes only its own branch, so a conflicting revision stays alive.
#[derive(Default)]
pub(super) struct Deletions {
    hasher: RandomState,
    /// The hash of id and revision of each ancestor that a tombstone lists in `_revisions`.
    ancestors: HashSet<u64>,
    /// For the hash of an id, the place and the revision number of its last tombstone without `_revisions`. `_changes`
    /// shows such a tombstone only when no branch is alive, so it deletes the lower revisions before it.
    winners: HashMap<u64, (u64, u64)>,
}

impl Deletions {
    /// Adds `document` if it is a tombstone. `place`: the number of its record.
    pub(super) fn add(&mut self, place: u64, document: &Fields) {
        let Some((id, (number, _))) = document.get("_id").zip(revision(document)) else { return };
        if !is_tombstone(document) {
            return;
        }
        let Some(history) = document.get("_revisions").and_then(|revisions| revisions["ids"].as_array()) else {
            self.winners.insert(self.hasher.hash_one(id), (place, number));
            return;
        };
        // The history begins with the tombstone itself.
        for (number, hash) in (0..=number).rev().zip(history).skip(1) {
            self.ancestors.insert(self.hasher.hash_one((id, number, hash.as_str())));
        }
    }

    /// Whether a tombstone deletes `document`, which is not one itself. `place`: the number of its record.
    pub(super) fn has(&self, place: u64, document: &Fields) -> bool {
        let Some((id, (number, hash))) = document.get("_id").zip(revision(document)) else { return false };
        if is_tombstone(document) {
            return false;
        }
        let winner = self.winners.get(&self.hasher.hash_one(id));
        let precedes_winner = winner.is_some_and(|winner| place < winner.0 && number < winner.1);
        precedes_winner || self.ancestors.contains(&self.hasher.hash_one((id, number, Some(hash.as_str()))))
    }
}

/// The document in the field `inner` of a record, or else the record itself.
pub(super) fn document<'a>(record: &'a Fields, inner: Option<&str>) -> Option<&'a Fields> {
    inner.map_or(Some(record), |name| record.get(name)?.as_object())
}

fn revision(document: &Fields) -> Option<Revision> {
    let (number, hash) = document.get("_rev")?.as_str()?.split_once('-')?;
    Some((number.parse().ok()?, hash.to_owned()))
}

fn is_tombstone(document: &Fields) -> bool {
    document.get("_deleted") == Some(&Value::Bool(true))
}

/// The layout of a file whose first object has these fields, and the field of each record that has its document.
pub(super) fn recognize(outline: &Fields) -> (Layout, Option<&'static str>) {
    let has = |name| outline.contains_key(name);
    let is = |name, text| outline.get(name).and_then(Value::as_str) == Some(text);
    let has_headers = is("name", "@cloudant/couchbackup") || (has("db_type") && has("db_info"));
    let (list, inner) = if has_headers || is_list_of_documents(outline, "docs") {
        ("docs", None)
    } else if is_list_of_documents(outline, "rows") && has("total_rows") {
        ("rows", Some("doc"))
    } else if is_list_of_documents(outline, "results") && has("last_seq") {
        ("results", Some("doc"))
    } else if is("type", "FeatureCollection") {
        ("features", None)
    } else if is("resourceType", "Bundle") {
        ("entry", Some("resource"))
    } else {
        return (Layout::default(), None);
    };
    (Layout { list: Some(list.to_owned()), has_headers, is_keyed: false }, inner)
}

/// Whether the field `name` is a list that may have the documents. An object with an id is itself a document.
fn is_list_of_documents(outline: &Fields, name: &str) -> bool {
    outline.get(name).is_some_and(Value::is_array) && !outline.contains_key("_id") && !outline.contains_key("id")
}

/// The document in a record, with its revision if it has one. None if it is no data.
pub(super) fn unwrap(
    mut record: Fields,
    inner: Option<&str>,
    tally: &mut Tally,
) -> Result<Option<(Fields, Option<Revision>)>, String> {
    let mut count = |note, times| *tally.entry(note).or_default() += times;
    let mut fields = match inner.map(|name| (name, record.remove(name))) {
        None => record,
        Some((_, Some(Value::Object(fields)))) => fields,
        Some(("doc", Some(Value::Null))) => {
            count(DELETED, 1);
            return Ok(None);
        }
        Some(("doc", _)) => return Err("the row has no `doc`: ask CouchDB for it with include_docs=true".to_owned()),
        Some((name, _)) => return Err(format!("the entry has no `{name}`")),
    };
    let Some(id) = fields.get("_id") else { return Ok(Some((fields, None))) };
    let revision = revision(&fields);
    let is_deleted = revision.is_some() && is_tombstone(&fields);
    if is_deleted || id.as_str().is_some_and(|id| id.starts_with("_design/") || id.starts_with("_local/")) {
        count(if is_deleted { DELETED } else { DESIGN }, 1);
        return Ok(None);
    }
    if revision.is_some() {
        fields.retain(|name, _| name != "_rev" && name != "_revisions");
        count(REVISIONS, 1);
    } else {
        count(CONVERTED, fields.values_mut().map(convert).sum());
    }
    Ok(Some((fields, revision)))
}

/// Replaces the wrappers of MongoDB's Extended JSON for which plain JSON has the same value. Returns their number.
fn convert(value: &mut Value) -> u64 {
    if let Some(plain) = plain(value) {
        *value = plain;
        return 1;
    }
    match value {
        Value::Array(elements) => elements.iter_mut().map(convert).sum(),
        Value::Object(members) => members.values_mut().map(convert).sum(),
        _ => 0,
    }
}

fn plain(wrapper: &Value) -> Option<Value> {
    let (name, value) = wrapper.as_object().filter(|members| members.len() == 1)?.iter().next()?;
    match (name.as_str(), value) {
        ("$oid" | "$date", Value::String(_)) => Some(value.clone()),
        ("$numberInt" | "$numberLong", Value::String(text)) => text.parse::<i64>().ok().map(Value::from),
        ("$numberDouble", Value::String(text)) => Number::from_f64(text.parse().ok()?).map(Value::Number),
        ("$date", _) => {
            let millis = value.as_i64().or_else(|| plain(value)?.as_i64())?;
            let seconds = millis.div_euclid(1000);
            let nanos = millis.rem_euclid(1000) as i32 * 1_000_000;
            // RFC 3339. It fails beyond the years 1 to 9999.
            serde_json::to_value(Timestamp { seconds, nanos, ..Default::default() }).ok()
        }
        _ => None,
    }
}
