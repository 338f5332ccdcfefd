//! Fields of a JSON request that its message does not have. The decoder drops them, and with them a misspelt condition.
//!
//! `peat.node.v1` refuses them where that could change what a call does or returns. All others are logged once.

use buffa_descriptor::{DescriptorPool, FieldDescriptor, FieldKind, MessageDescriptor, SingularKind};
use connectrpc::{CodecFormat, ConnectError, Payload};
use peat_cli::suggest::nearest;
use peat_proto::sidecar::peat::node::v1::NODE_SERVICE_NAME;
use serde::de::{Deserializer as _, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

/// Messages that only name something. Further fields are harmless in them, unless they resemble a real one.
const TOLERANT: [&str; 3] = ["peat.node.v1.Reference", "peat.node.v1.PeersRequest", "peat.node.v1.SetLogLevelRequest"];

/// What other databases call a field, in lower case and without `_`.
const SYNONYMS: [(&str, &[&str]); 7] = [
    ("ifAbsent", &["ifnotexists", "ifnonematch", "ifmissing", "createonly"]),
    ("ifVersion", &["ifmatch", "rev", "etag"]),
    ("pageSize", &["limit", "max", "count"]),
    ("pageToken", &["offset", "skip", "cursor", "after"]),
    ("query", &["filter", "where", "selector"]),
    ("orderBy", &["sort", "sortby"]),
    ("docId", &["id", "key"]),
];

/// Levels of JSON that are checked. No valid request has more: a query has up to three for each of its 16.
const MAX_DEPTH: usize = 50;

/// Most fields that are logged, and most characters of each.
const MAX_LOGGED: usize = 100;
const SHOWN_CHARS: usize = 60;

#[derive(Debug, Default)]
pub(super) struct UnknownFields {
    descriptors: Arc<DescriptorPool>,
    logged: Mutex<BTreeSet<String>>,
}

impl UnknownFields {
    pub(super) fn new(descriptors: Arc<DescriptorPool>) -> Self {
        Self { descriptors, logged: Mutex::default() }
    }

    /// Checks a request of `procedure`, which is `/SERVICE/METHOD`. Invalid JSON is left to the decoder.
    pub(super) fn check(&self, procedure: &str, request: &Payload) -> Result<(), ConnectError> {
        let input = || {
            let (service, method) = procedure.trim_start_matches('/').split_once('/')?;
            let message = self.descriptors.service_by_name(service)?.method(method)?.input();
            let message = self.descriptors.message(message);
            let is_strict = service == NODE_SERVICE_NAME;
            Some((Walk { fields: self, message, is_strict, depth: 0 }, str::from_utf8(request.bytes()).ok()?))
        };
        let fault =
            (request.format() == CodecFormat::Json).then(input).flatten().and_then(|(walk, json)| walk.value(json));
        fault.map_or(Ok(()), |fault| Err(ConnectError::invalid_argument(fault.strip_prefix('.').unwrap_or(&fault))))
    }

    fn log_once(&self, field: String) {
        let mut logged = self.logged.lock().unwrap_or_else(PoisonError::into_inner);
        if logged.len() < MAX_LOGGED && logged.insert(field.clone()) {
            drop(logged);
            tracing::warn!(field, "a request has a field that this node does not know, and ignores");
        }
    }
}

/// Checks a message, or a list of them. Its result is the first fault, which begins with the path from here.
#[derive(Clone, Copy)]
struct Walk<'a> {
    fields: &'a UnknownFields,
    message: &'a MessageDescriptor,
    is_strict: bool,
    depth: usize,
}

impl Walk<'_> {
    fn value(self, json: &str) -> Option<String> {
        let inner = Self { depth: self.depth + 1, ..self };
        (self.depth < MAX_DEPTH).then(|| serde_json::Deserializer::from_str(json).deserialize_any(inner).ok())??
    }

    /// `seen`: the numbers of the fields before this one.
    fn member(self, name: &str, json: &str, seen: &mut BTreeSet<u32>) -> Option<String> {
        let Some(field) = self.message.field_by_name(name) else { return self.unknown(name, json) };
        if json != "null" && !seen.insert(field.number()) && self.is_strict {
            return Some(format!(".{name} is given twice"));
        }
        let (FieldKind::Singular(SingularKind::Message(inner)) | FieldKind::List(SingularKind::Message(inner))) =
            field.kind()
        else {
            return None;
        };
        let message = self.fields.descriptors.message(inner);
        // The decoder would take the elements of a list for the fields of a message.
        if self.is_strict && json.starts_with('[') && matches!(field.kind(), FieldKind::Singular(_)) {
            return Some(format!(".{name} is a list, but must be an object: see {}", message.full_name()));
        }
        // The well-known types have forms of their own in JSON.
        let fault = message.full_name().starts_with("peat.").then(|| Self { message, ..self }.value(json))??;
        Some(format!(".{name}{fault}"))
    }

    fn unknown(self, name: &str, json: &str) -> Option<String> {
        let name: String = name.chars().take(SHOWN_CHARS).flat_map(char::escape_debug).collect();
        let message = self.message.full_name();
        // Without its time, a collection would expire after an hour, for good.
        let is_time = ["ttl", "expir", "retention", "maxage"].iter().any(|word| name.to_lowercase().contains(word));
        if is_time && json != "null" && message == "peat.sidecar.v1.CollectionConfig" {
            return Some(format!(".{name} is unknown: the time after which documents expire is softDeleteTtlSecs"));
        }
        if self.is_strict && json != "null" {
            let known: Vec<_> = self.message.fields().iter().map(FieldDescriptor::json_name).collect();
            let plain = name.to_lowercase().replace(['_', '$'], "");
            let synonym = SYNONYMS.iter().find(|(field, others)| known.contains(field) && others.contains(&&*plain));
            let meant = synonym.map(|(field, _)| *field).or_else(|| nearest(&name, known.iter().copied()));
            if meant.is_some() || !TOLERANT.contains(&message) {
                let advice = meant.map(|field| format!("did you mean {field}? ")).unwrap_or_default();
                let known = if known.is_empty() { "no fields".to_owned() } else { known.join(", ") };
                return Some(format!(".{name} is unknown: {advice}{message} has {known}"));
            }
        }
        self.fields.log_once(format!("{message}.{name}"));
        None
    }
}

// Both read to the end, because the parser fails otherwise.
impl<'de> Visitor<'de> for Walk<'_> {
    type Value = Option<String>;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a message")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut object: A) -> Result<Self::Value, A::Error> {
        let mut fault = None;
        let mut seen = BTreeSet::new();
        while let Some((name, value)) = object.next_entry::<String, &RawValue>()? {
            fault = fault.or_else(|| self.member(&name, value.get(), &mut seen));
        }
        Ok(fault)
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
        let mut fault = None;
        let mut index = 0;
        while let Some(element) = list.next_element::<&RawValue>()? {
            fault = fault.or_else(|| Some(format!("[{index}]{}", self.value(element.get())?)));
            index += 1;
        }
        Ok(fault)
    }
}
