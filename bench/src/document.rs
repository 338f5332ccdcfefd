//! The document of all measurements: eight fields, about 190 bytes of JSON.

use automerge::transaction::Transactable;
use automerge::{AutomergeError, ROOT};

/// The text field, which makes up most of the document's size.
const NOTE: &str = "a line of text that brings the document to its size, and a little more beyond it";

/// The document as JSON, with `n` in the field `speed`.
pub(super) fn json(n: usize) -> String {
    format!(
        r#"{{"id":"n","name":"MV Aurora","type":"ferry","lat":54.123456,"lon":10.654321,"ready":true,"speed":{n},"note":"{NOTE}"}}"#
    )
}

/// Writes all eight fields into Automerge like the node does, with leaves under path keys.
pub(super) fn write<T: Transactable>(transaction: &mut T, n: usize) -> Result<(), AutomergeError> {
    transaction.put(ROOT, "/id", "n")?;
    transaction.put(ROOT, "/name", "MV Aurora")?;
    transaction.put(ROOT, "/type", "ferry")?;
    transaction.put(ROOT, "/lat", 54.123_456)?;
    transaction.put(ROOT, "/lon", 10.654_321)?;
    transaction.put(ROOT, "/ready", true)?;
    transaction.put(ROOT, "/note", NOTE)?;
    edit(transaction, n)
}

/// Sets the field `speed`.
pub(super) fn edit<T: Transactable>(transaction: &mut T, n: usize) -> Result<(), AutomergeError> {
    transaction.put(ROOT, "/speed", i64::try_from(n).unwrap_or(i64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn document_has_eight_fields() {
        let parsed: serde_json::Value = serde_json::from_str(&json(7)).unwrap();
        assert_eq!(parsed.as_object().map(serde_json::Map::len), Some(8));
        assert_eq!(parsed["speed"], 7);
    }
}
