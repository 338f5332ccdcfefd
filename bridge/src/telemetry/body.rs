//! The two cases in which the hub opens the body of a request: an encoding that servers need not know, and status 413.

use crate::config::telemetry::Protocol;
use crate::stream::format::Message;
use flate2::Compression;
use flate2::read::{GzEncoder, MultiGzDecoder};
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, encode_key, encode_varint, skip_field};
use serde_json::Value;
use std::io::Read;

/// A body that is larger without compression stays as it is.
const MAX_PLAIN_BYTES: usize = 32 << 20;

/// Parsed JSON takes many times its size.
const MAX_JSON_BYTES: usize = 8 << 20;

const ENCODING: &str = "content-encoding";
const VERSION: &str = "x-prometheus-remote-write-version";

/// The numbers of the repeated fields that may be divided, from the request inwards. Both halves get all other fields.
///
/// Remote write has series and metadata, and in a series samples, exemplars and histograms. All signals of OTLP have
/// resources, scopes and items.
const REMOTE_WRITE_LISTS: &[&[u32]] = &[&[1, 3], &[2, 3, 4]];
const OTLP_LISTS: &[&[u32]] = &[&[1], &[2], &[2]];

/// The same in the JSON of OTLP.
const JSON_LISTS: &[&[&str]] = &[
    &["resourceMetrics", "resourceLogs", "resourceSpans"],
    &["scopeMetrics", "scopeLogs", "scopeSpans"],
    &["metrics", "logRecords", "spans"],
];

/// Replaces Zstandard, which vmagent and some collectors send, by the encoding that every server of the protocol takes.
pub(super) fn in_standard_encoding(protocol: Protocol, message: Message) -> Message {
    let is_zstd = message.header(ENCODING).is_some_and(|name| name.eq_ignore_ascii_case("zstd"));
    let plain = if is_zstd { decode(protocol, &message) } else { None };
    plain.and_then(|plain| encode(protocol, &message, &plain)).unwrap_or(message)
}

/// Two requests with the items of one. None if it has only one item, or cannot be read.
pub(super) fn halve(protocol: Protocol, message: &Message) -> Option<[Message; 2]> {
    let plain = decode(protocol, message)?;
    let is_json = message.header("content-type").is_some_and(|name| name.to_ascii_lowercase().contains("json"));
    let [first, second] = match protocol {
        Protocol::RemoteWrite => halve_protobuf(&plain, REMOTE_WRITE_LISTS)?,
        Protocol::Otlp if is_json && plain.len() > MAX_JSON_BYTES => return None,
        Protocol::Otlp if is_json => {
            halve_json(serde_json::from_slice(&plain).ok()?, JSON_LISTS)?.map(|half| half.to_string().into_bytes())
        }
        Protocol::Otlp => halve_protobuf(&plain, OTLP_LISTS)?,
    };
    Some([encode(protocol, message, &first)?, encode(protocol, message, &second)?])
}

fn decode(protocol: Protocol, message: &Message) -> Option<Vec<u8>> {
    let body = &message.payload[..];
    let default = if protocol == Protocol::RemoteWrite { "snappy" } else { "identity" };
    match message.header(ENCODING).unwrap_or(default).to_ascii_lowercase().as_str() {
        "identity" => Some(body.to_vec()),
        "gzip" => read_all(MultiGzDecoder::new(body)),
        "zstd" => read_all(zstd::Decoder::new(body).ok()?),
        "snappy" if snap::raw::decompress_len(body).ok()? <= MAX_PLAIN_BYTES => {
            snap::raw::Decoder::new().decompress_vec(body).ok()
        }
        _ => None,
    }
}

fn read_all(reader: impl Read) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    reader.take(MAX_PLAIN_BYTES as u64 + 1).read_to_end(&mut bytes).ok()?;
    (bytes.len() <= MAX_PLAIN_BYTES).then_some(bytes)
}

/// A request like `original` with another body.
fn encode(protocol: Protocol, original: &Message, plain: &[u8]) -> Option<Message> {
    let mut message = original.clone();
    message.headers.retain(|(name, _)| name != ENCODING && name != VERSION);
    let (payload, headers) = match protocol {
        Protocol::RemoteWrite => {
            (snap::raw::Encoder::new().compress_vec(plain).ok()?, &[(ENCODING, "snappy"), (VERSION, "0.1.0")][..])
        }
        Protocol::Otlp => (read_all(GzEncoder::new(plain, Compression::default()))?, &[(ENCODING, "gzip")][..]),
    };
    message.headers.extend(headers.iter().map(|(name, value)| ((*name).to_owned(), (*value).to_owned())));
    Some(Message { payload: payload.into(), ..message })
}

fn halve_protobuf(mut message: &[u8], lists: &[&[u32]]) -> Option<[Vec<u8>; 2]> {
    let (numbers, inner_lists) = lists.split_first()?;
    let mut shared = Vec::new();
    let mut items = Vec::new();
    while !message.is_empty() {
        let field = message;
        let (number, wire_type) = decode_key(&mut message).ok()?;
        skip_field(wire_type, number, &mut message, DecodeContext::default()).ok()?;
        let field = &field[..field.len() - message.len()];
        if wire_type == WireType::LengthDelimited && numbers.contains(&number) {
            items.push(field);
        } else {
            shared.extend_from_slice(field);
        }
    }
    let halves = match items[..] {
        [] => return None,
        [mut only] => {
            let (number, wire_type) = decode_key(&mut only).ok()?;
            decode_varint(&mut only).ok()?;
            halve_protobuf(only, inner_lists)?.map(|half| {
                let mut field = Vec::new();
                encode_key(number, wire_type, &mut field);
                encode_varint(half.len() as u64, &mut field);
                [field, half].concat()
            })
        }
        _ => <[_; 2]>::from(items.split_at(items.len() / 2)).map(<[_]>::concat),
    };
    Some(halves.map(|half| [&shared[..], &half].concat()))
}

fn halve_json(mut object: Value, lists: &[&[&str]]) -> Option<[Value; 2]> {
    let (names, inner_lists) = lists.split_first()?;
    let name = names.iter().find(|name| object[**name].is_array())?;
    let mut items = std::mem::take(object.get_mut(name)?.as_array_mut()?);
    let halves = if items.len() > 1 {
        let second = items.split_off(items.len() / 2);
        [items, second]
    } else {
        halve_json(items.pop()?, inner_lists)?.map(|half| vec![half])
    };
    Some(halves.map(|half| {
        let mut copy = object.clone();
        copy[*name] = half.into();
        copy
    }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn field(number: u8, content: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, content.len() as u8], content].concat()
    }

    /// The bodies of the smallest parts, in their order.
    fn parts(protocol: Protocol, message: &Message) -> Vec<Vec<u8>> {
        match halve(protocol, message) {
            Some(halves) => halves.iter().flat_map(|half| parts(protocol, half)).collect(),
            None => vec![decode(protocol, message).unwrap()],
        }
    }

    #[test]
    fn each_sample_keeps_its_labels_and_its_place() {
        let series = |label: &[u8], samples: &[&[u8]]| {
            field(1, &[field(1, label), samples.iter().flat_map(|sample| field(2, sample)).collect()].concat())
        };
        let plain = [series(b"a", &[b"1", b"2"]), series(b"b", &[b"3"])].concat();
        let headers = vec![(ENCODING.to_owned(), "ZSTD".to_owned())];
        let message =
            Message { payload: zstd::bulk::compress(&plain, 1).unwrap().into(), headers, ..Message::default() };
        let message = in_standard_encoding(Protocol::RemoteWrite, message);
        assert_eq!(snap::raw::Decoder::new().decompress_vec(&message.payload).unwrap(), plain);
        let expected = [series(b"a", &[b"1"]), series(b"a", &[b"2"]), series(b"b", &[b"3"])];
        assert_eq!(parts(Protocol::RemoteWrite, &message), expected);
    }

    #[test]
    fn each_record_keeps_its_resource_and_its_scope_in_both_forms() {
        let protobuf = |records: &[&[u8]]| {
            let scope = [field(1, b"scope"), records.iter().flat_map(|record| field(2, record)).collect()].concat();
            field(1, &[field(1, b"ship"), field(2, &scope)].concat())
        };
        let message = Message { payload: protobuf(&[b"1", b"2"]).into(), ..Message::default() };
        assert_eq!(parts(Protocol::Otlp, &message), [protobuf(&[b"1"]), protobuf(&[b"2"])]);

        let json = |records: &[u8]| {
            let scopes = json!([{"scope": "scope", "logRecords": records}]);
            json!({"resourceLogs": [{"resource": "ship", "scopeLogs": scopes}]}).to_string().into_bytes()
        };
        let headers = vec![("content-type".to_owned(), "application/json".to_owned())];
        let message = Message { payload: json(&[1, 2, 3]).into(), headers, ..Message::default() };
        assert_eq!(parts(Protocol::Otlp, &message), [json(&[1]), json(&[2]), json(&[3])]);
    }

    #[test]
    fn body_is_opened_only_up_to_its_limit() {
        for (bytes, is_opened) in [(MAX_PLAIN_BYTES, true), (MAX_PLAIN_BYTES + 1, false)] {
            let headers = vec![(ENCODING.to_owned(), "zstd".to_owned())];
            let payload = zstd::bulk::compress(&vec![0; bytes], 1).unwrap().into();
            assert_eq!(
                decode(Protocol::Otlp, &Message { payload, headers, ..Message::default() }).is_some(),
                is_opened
            );
        }
    }
}
