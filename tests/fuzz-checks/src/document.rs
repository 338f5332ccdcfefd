//! A parsed document prints canonically, and Automerge returns it unchanged.
//!
//! Input: a document and, after a line feed, an optional merge patch.

use peat_node_core::docs::{Document, full::FullDoc, initial_change};
use peat_node_core::timestamp::Timestamp;

const ACTOR: [u8; 16] = [1; 16];

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    let (document, patch) = text.split_once('\n').unwrap_or((text, ""));
    let Ok(mut document) = Document::parse(document) else { return };
    check_round_trip(&document);
    if let Ok(patch) = Document::parse(patch) {
        document.merge(&patch);
        let once = document.clone();
        document.merge(&patch);
        assert_eq!(document, once, "a patch that is made twice is made once");
        check_round_trip(&document);
    }
}

fn check_round_trip(document: &Document) {
    let text = document.to_json();
    let read = Document::parse_exact(&text).expect("what was printed may be written");
    assert_eq!((&read, read.to_json()), (document, text.clone()));
    let mut full = FullDoc::new(ACTOR);
    if full.put(document, Timestamp(1)).is_err() {
        return;
    }
    assert_eq!(full.document().to_json(), text, "Automerge gives what it was given");
    let Ok(Some(first)) = initial_change::encode(document, ACTOR, Timestamp(1)) else { return };
    if let Some((_, read)) = initial_change::decode(&first.bytes) {
        assert_eq!(read.to_json(), text, "so does the first change without it");
    }
}
