//! `application/grpc-web-text`: gRPC-Web in base64, for browser clients on XMLHttpRequest.
//!
//! connectrpc knows the binary form only, so headers and bodies are translated around it (PROTOCOL-WEB of gRPC,
//! RFC 4648 section 4). Each part of a response is encoded and padded separately, to be sent at once. For the same
//! reason a request may have padding in its middle.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use http::header::{ACCEPT, CONTENT_LENGTH, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue};
use hyper::body::Bytes;

const TEXT: &str = "application/grpc-web-text";
const BINARY: &str = "application/grpc-web";

/// Base64 characters that encode three bytes.
const GROUP: usize = 4;

/// Why a body is not valid text.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub(super) enum TextError {
    /// An invalid character or padding.
    #[error("the body is not valid base64, which {TEXT} requires")]
    InvalidBase64(#[source] base64::DecodeError),
    /// The last group is incomplete.
    #[error("the body is truncated: its base64 ends within a group of four characters")]
    Truncated,
}

/// Which directions of a call are text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct TextMode {
    pub(super) request: bool,
    pub(super) response: bool,
}

impl TextMode {
    /// Reads the mode from the request headers and rewrites them to the binary form.
    ///
    /// The response is text if `Accept` names text, or if the request is text and `Accept` does not name binary.
    pub(super) fn detect(headers: &mut HeaderMap) -> Self {
        let request = replace_content_type(headers, TEXT, BINARY);
        let accepts_text = accepted(headers).any(|media_type| media_type.starts_with(TEXT));
        let accepts_binary =
            accepted(headers).any(|media_type| media_type.starts_with(BINARY) && !media_type.starts_with(TEXT));
        Self { request, response: accepts_text || (request && !accepts_binary) }
    }

    /// Rewrites the response headers to this mode. Returns whether the body must be encoded.
    pub(super) fn apply_to_response(self, headers: &mut HeaderMap) -> bool {
        self.response && replace_content_type(headers, BINARY, TEXT)
    }
}

/// The media types of `Accept`, without parameters.
pub(super) fn accepted(headers: &HeaderMap) -> impl Iterator<Item = &str> {
    let values = headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    let media_types = values.flat_map(|value| value.split(','));
    media_types.map(|media_type| media_type.split(';').next().unwrap_or_default().trim())
}

/// Returns false, and changes nothing, if the content type does not begin with `from`.
fn replace_content_type(headers: &mut HeaderMap, from: &str, to: &str) -> bool {
    let value = headers.get(CONTENT_TYPE).and_then(|value| value.to_str().ok());
    let suffix = value.and_then(|value| value.strip_prefix(from));
    let Some(Ok(value)) = suffix.map(|suffix| HeaderValue::from_str(&format!("{to}{suffix}"))) else { return false };
    headers.insert(CONTENT_TYPE, value);
    // The length was that of the other form.
    headers.remove(CONTENT_LENGTH);
    true
}

/// Encodes one part of a response, with padding.
pub(super) fn encode(bytes: &[u8]) -> Bytes {
    STANDARD.encode(bytes).into()
}

/// Decodes a request body that arrives in parts of any size. Keeps at most three characters between two parts.
#[derive(Debug, Default)]
pub(super) struct Decoder(Vec<u8>);

impl Decoder {
    /// Returns the bytes of all groups that are complete.
    pub(super) fn decode(&mut self, text: &[u8]) -> Result<Bytes, TextError> {
        self.0.extend_from_slice(text);
        let complete = self.0.len() / GROUP * GROUP;
        let mut bytes = Vec::with_capacity(complete / GROUP * 3);
        let mut groups = &self.0[..complete];
        while !groups.is_empty() {
            // The client encoded the text after a padded group separately.
            let padding = groups.iter().position(|character| *character == b'=');
            let (part, rest) = groups.split_at(padding.map_or(groups.len(), |at| (at / GROUP + 1) * GROUP));
            STANDARD.decode_vec(part, &mut bytes).map_err(TextError::InvalidBase64)?;
            groups = rest;
        }
        self.0.drain(..complete);
        Ok(bytes.into())
    }

    /// Checks, at the end of the body, that no group is incomplete.
    pub(super) fn finish(&self) -> Result<(), TextError> {
        if self.0.is_empty() { Ok(()) } else { Err(TextError::Truncated) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn decode(parts: &[&str]) -> Result<Vec<u8>, TextError> {
        let mut decoder = Decoder::default();
        let mut bytes = Vec::new();
        for part in parts {
            bytes.extend(decoder.decode(part.as_bytes())?);
            assert!(decoder.0.len() < GROUP);
        }
        decoder.finish().map(|()| bytes)
    }

    #[test]
    fn decodes_parts_of_any_size_with_padding_anywhere() {
        assert_eq!(decode(&[]), Ok(vec![]));
        assert_eq!(decode(&["Zm9vYmFy"]), Ok(b"foobar".to_vec()));
        assert_eq!(decode(&["Z", "m9v", "", "YmF", "y"]), Ok(b"foobar".to_vec()));
        assert_eq!(decode(&["Zm8=Yg==YXI="]), Ok(b"fobar".to_vec()), "padding in the middle");
        assert_eq!(decode(&["Zm8", "=Yg=", "=YXI="]), Ok(b"fobar".to_vec()));
    }

    #[test]
    fn rejects_invalid_base64() {
        assert_eq!(decode(&["Zm9"]), Err(TextError::Truncated));
        for invalid in ["Zm9v\nYmFy", "Zm-_", "Z===", "=m9v", "Zm9=Z", "Zh==", "\u{e9}\u{e9}"] {
            assert!(decode(&[invalid, "AAAA"]).is_err(), "{invalid}");
        }
    }

    #[test]
    fn decodes_concatenated_encoded_parts() {
        for cut in 0..=5 {
            let (one, two) = b"\0\0\0\x02\xff".split_at(cut);
            let text = [encode(one), encode(two)].concat();
            assert_eq!(decode(&[std::str::from_utf8(&text).unwrap()]), Ok(b"\0\0\0\x02\xff".to_vec()));
        }
    }

    #[test]
    fn response_is_text_if_accepted_or_like_the_request() {
        for (content_type, accept, request, response, rewritten) in [
            ("application/grpc-web-text", None, true, true, "application/grpc-web"),
            ("application/grpc-web-text+proto", Some("*/*"), true, true, "application/grpc-web+proto"),
            ("application/grpc-web-text", Some("application/grpc-web"), true, false, "application/grpc-web"),
            ("application/grpc-web", Some("application/grpc-web-text;q=1"), false, true, "application/grpc-web"),
            ("application/grpc-web+proto", None, false, false, "application/grpc-web+proto"),
            ("application/json", None, false, false, "application/json"),
        ] {
            let mut headers = HeaderMap::new();
            headers.insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
            headers.extend(accept.map(|accept| (ACCEPT, HeaderValue::from_static(accept))));
            assert_eq!(TextMode::detect(&mut headers), TextMode { request, response }, "{content_type} {accept:?}");
            assert_eq!(headers[CONTENT_TYPE], rewritten);
        }
        let mut json = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        let mode = TextMode { request: false, response: true };
        assert!(!mode.apply_to_response(&mut json), "only gRPC-Web has a text form");
    }
}
