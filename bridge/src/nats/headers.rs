//! The headers that cross. A server forwards any bytes as headers, and many clients disconnect at malformed ones.

use async_nats::datetime::DateTime;
use async_nats::{HeaderMap, HeaderName, HeaderValue};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

/// Headers that control the server, such as the one that empties a stream. They do not cross.
const CONTROL: &str = "nats-";

/// Has a line that is no valid header, in Base64.
const MALFORMED: &str = "Peat-Malformed-Header";

/// JetStream stores only one message with each value of this header. The receiver adds the site and the subject.
pub(super) const MESSAGE_ID: &str = "Nats-Msg-Id";

/// Has the publisher's id of a message from JetStream.
const ORIGINAL_ID: &str = "Peat-Original-Msg-Id";

pub(super) fn is_control(name: &str) -> bool {
    name.get(..CONTROL.len()).is_some_and(|start| start.eq_ignore_ascii_case(CONTROL))
}

fn crosses(name: &str) -> bool {
    name == MESSAGE_ID || !is_control(name)
}

/// Names a message of JetStream by its place, so that it has the same id when it is read again.
///
/// The publisher's id would not do: it may have been used again after hours, and a backlog arrives within seconds.
pub(super) fn identify(headers: &mut Vec<(String, String)>, stream: &str, sequence: u64, published: DateTime) {
    for (name, _) in headers.iter_mut().filter(|(name, _)| name == MESSAGE_ID) {
        ORIGINAL_ID.clone_into(name);
    }
    // A stream that is created again has the same name and numbers, and so may one on another server of the site.
    let nanoseconds = published.unix_timestamp_nanos();
    headers.push((MESSAGE_ID.to_owned(), format!("{stream}.{nanoseconds}.{sequence}")));
}

pub(super) fn to_pairs(headers: Option<&HeaderMap>) -> Vec<(String, String)> {
    let mut pairs = Vec::new();
    for (name, values) in headers.into_iter().flat_map(HeaderMap::iter) {
        pairs.extend(values.iter().map(|value| (name.to_string(), value.to_string())));
    }
    pairs.retain(|(name, _)| crosses(name));
    pairs
}

/// `block`: as on the wire, with the line of the version.
pub(super) fn parse(block: &[u8]) -> Vec<(String, String)> {
    let mut lines = block.split(|byte| *byte == b'\n').map(|line| line.strip_suffix(b"\r").unwrap_or(line)).peekable();
    // A status in this line controls clients, so JetStream removes it too.
    lines.next_if(|line| line.starts_with(b"NATS/1.0"));
    let mut headers = Vec::new();
    for line in lines.filter(|line| !line.is_empty()) {
        match parse_line(line) {
            Some((name, _)) if !crosses(name) => {}
            Some((name, value)) => headers.push((name.to_owned(), value.to_owned())),
            None => headers.push((MALFORMED.to_owned(), STANDARD.encode(line))),
        }
    }
    headers
}

fn parse_line(line: &[u8]) -> Option<(&str, &str)> {
    let (name, value) = str::from_utf8(line).ok()?.split_once(':')?;
    let value = value.trim_ascii();
    (name.parse::<HeaderName>().is_ok() && value.parse::<HeaderValue>().is_ok()).then_some((name, value))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn headers_at(nanoseconds: i128) -> Vec<(String, String)> {
        let published = async_nats::datetime::from_nanos(nanoseconds).unwrap();
        let mut headers = Vec::new();
        identify(&mut headers, "S", 1, published);
        headers
    }

    #[test]
    fn messages_of_two_servers_differ_in_their_ids_within_one_second() {
        assert_ne!(headers_at(1), headers_at(2));
    }
}
