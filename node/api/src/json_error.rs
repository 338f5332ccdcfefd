//! The field that is wrong in a JSON request. connectrpc names only its position.

use bytes::Bytes;
use connectrpc::{CodecFormat, ConnectError, Payload};
use serde_json::value::RawValue;
use std::collections::BTreeMap;

/// How connectrpc begins the errors of its decoder.
const DECODER: &str = "failed to decode JSON: ";

/// Larger requests are not kept while their call runs, and their errors are not explained.
const MAX_KEPT: usize = 16 * 1024;

/// Levels of a request that are searched. Documents are text in it.
const MAX_DEPTH: usize = 8;

/// The body of a JSON request, for [`explain`]. Empty if it is too large.
pub(super) fn keep(request: &Payload) -> Bytes {
    let is_kept = request.format() == CodecFormat::Json && request.bytes().len() <= MAX_KEPT;
    if is_kept { request.bytes().clone() } else { Bytes::new() }
}

/// Adds to an error of the decoder what `body` shows. Other errors stay as they are.
pub(super) fn explain(mut error: ConnectError, body: &[u8]) -> ConnectError {
    let Some(reason) = error.message.as_deref().and_then(|text| text.strip_prefix(DECODER)) else { return error };
    let text = match std::str::from_utf8(body) {
        Ok(text) if text.starts_with('\u{feff}') => {
            format!("{reason}, where the body has a byte order mark: remove it")
        }
        Ok(text) => {
            let field = offset(text, reason).map(|offset| path_at(text, offset)).filter(|path| !path.is_empty());
            let field = field.map(|path| format!("{path}: ")).unwrap_or_default();
            let is_object_for_text = reason.starts_with("invalid type: map, expected a string");
            let remedy =
                if is_object_for_text { ": send the object as text, in quotes and with \\\" for \"" } else { "" };
            format!("{field}{reason}{remedy}")
        }
        Err(invalid) => format!("{reason}: byte {} is not UTF-8", invalid.valid_up_to() + 1),
    };
    error.message = Some(format!("{DECODER}{text}"));
    error
}

/// The offset in `text` of an error that ends with `at line 1 column 42`.
fn offset(text: &str, reason: &str) -> Option<usize> {
    let (line, column) = reason.rsplit_once(" at line ")?.1.split_once(" column ")?;
    let lines_before = line.parse::<usize>().ok()?.checked_sub(1)?;
    let start: usize = text.split_inclusive('\n').take(lines_before).map(str::len).sum();
    Some(start + column.parse::<usize>().ok()?.checked_sub(1)?)
}

/// The path of the field with the byte at `offset`, such as `edits[0].putJson`. Empty if there is none.
fn path_at(mut text: &str, mut offset: usize) -> String {
    let mut path = String::new();
    for _ in 0..MAX_DEPTH {
        let start = |value: &str| value.as_ptr() as usize - text.as_ptr() as usize;
        let fields = serde_json::from_str::<BTreeMap<String, &RawValue>>(text).unwrap_or_default();
        let items = serde_json::from_str::<Vec<&RawValue>>(text).unwrap_or_default();
        let fields = fields.into_iter().map(|(name, value)| (format!(".{name}"), value.get()));
        let items = items.into_iter().enumerate().map(|(index, value)| (format!("[{index}]"), value.get()));
        let found = fields.chain(items).find(|(part, value)| {
            // The decoder stops at a value or, if it looks ahead, at the byte before that of a field.
            let first = start(value) - usize::from(part.starts_with('.'));
            (first..start(value) + value.len()).contains(&offset)
        });
        let Some((part, value)) = found else { break };
        path.push_str(&part);
        offset = offset.saturating_sub(start(value));
        text = value;
    }
    path.trim_start_matches('.').to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use connectrpc::codec::decode_json;
    use peat_proto::sidecar::peat::node::v1::WriteRequest;
    use peat_proto::sidecar::peat::sidecar::v1::{PutDocumentRequest, SubscribeRequest};

    fn message<T: serde::de::DeserializeOwned + std::fmt::Debug>(body: &[u8]) -> String {
        explain(decode_json::<T>(body).unwrap_err(), body).message.unwrap()
    }

    #[test]
    fn error_names_the_field_and_its_position() {
        let object = r#"{"edits":[{"docId":"1", "putJson": {"a":1}}]}"#;
        for (message, field, words) in [
            (message::<PutDocumentRequest>(br#"{"docId":"1","jsonData":{"a":1}}"#), "jsonData", "the object as text"),
            (
                message::<PutDocumentRequest>(b"{\n  \"collection\": \"t\",\n  \"docId\": 1\n}"),
                "docId",
                "line 3 column 12",
            ),
            (message::<SubscribeRequest>(br#"{"collections":"t"}"#), "collections", "expected a sequence"),
            (message::<WriteRequest>(br#"{"edits":[{},{"docId":[]}]}"#), "edits[1].docId", "line 1 column"),
            (message::<WriteRequest>(object.as_bytes()), "edits[0].putJson", "the object as text"),
        ] {
            assert!(message.starts_with(&format!("{DECODER}{field}: ")) && message.contains(words), "{message}");
        }
    }

    #[test]
    fn error_of_no_field_has_its_reason() {
        for (body, words) in [
            (&b"{'docId':1}"[..], "key must be a string at line 1 column 2"),
            (b"\xef\xbb\xbf{}", "byte order mark"),
            (b"{\"docId\":\"\xe9\"}", "byte 11 is not UTF-8"),
        ] {
            let message = message::<PutDocumentRequest>(body);
            assert!(message.starts_with(DECODER) && message.contains(words), "{message}");
        }
        let other = ConnectError::invalid_argument("doc_id is empty");
        assert_eq!(explain(other, b"{}").message.unwrap(), "doc_id is empty");
    }
}
