//! Encrypted documents: ciphertext that this node stores and replicates without reading it.
//!
//! An envelope is `ENC:v1:`, possibly a format number and a key id, and base64. The text of its row is
//! ` {"value":"ENC:v1:…"}`, with a leading blank. The text of other documents is canonical and never starts with a
//! blank, so neither is mistaken for the other.

/// Start of every envelope.
pub const PREFIX: &str = "ENC:v1:";

const HEAD: &str = r#" {"value":""#;
const TAIL: &str = r#""}"#;

/// An encrypted document. Its row is always `latest`, because there are no fields to merge.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Encrypted(String);

impl Encrypted {
    /// Wraps an envelope; none for any other text.
    pub fn new(envelope: String) -> Option<Self> {
        is_envelope(&envelope).then_some(Self(envelope))
    }

    /// The envelope.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The text of its row.
    pub(crate) fn to_text(&self) -> String {
        [HEAD, &self.0, TAIL].concat()
    }
}

/// The envelope in the text of a row; none if that is a document.
pub(crate) fn envelope(text: &str) -> Option<&str> {
    text.strip_prefix(HEAD)?.strip_suffix(TAIL).filter(|envelope| is_envelope(envelope))
}

fn is_envelope(text: &str) -> bool {
    text.strip_prefix(PREFIX).is_some_and(|body| body.bytes().all(is_envelope_byte))
}

/// An envelope has fields in base64, with colons between them.
const fn is_envelope_byte(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || matches!(byte, b'+' | b'/' | b'=' | b':')
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::docs::Document;

    #[test]
    fn envelope_round_trips_and_documents_are_not_envelopes() {
        for ciphertext in ["ENC:v1:AA+/=", "ENC:v1:2:0a1b2c3d:AA+/="] {
            let text = Encrypted::new(ciphertext.to_owned()).unwrap().to_text();
            assert_eq!(envelope(&text), Some(ciphertext));
            let document = Document::parse(&text).unwrap().to_json();
            assert_eq!(document, format!(r#"{{"value":"{ciphertext}"}}"#));
            assert_eq!(envelope(&document), None, "a document with the same content is not encrypted");
        }
        for other in ["", "ENC:v2:AA", "ENC:v1:\"", "AA"] {
            assert_eq!(Encrypted::new(other.to_owned()), None);
        }
    }
}
