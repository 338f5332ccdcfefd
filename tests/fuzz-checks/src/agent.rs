//! A response of the UDS agent maps to documents that can be stored, or is an error.
//!
//! Input: a response body, which is decoded as that of each of the three endpoints.

use peat_node_core::docs::Document;
use peat_uds::StatusCollection;
use peat_uds::documents::DocumentMapper;

/// Maximum size of a document in bytes.
const LIMIT: usize = 2048;

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    let mapper = DocumentMapper::new("aurora", StatusCollection::Platforms, LIMIT).unwrap();
    for map in [DocumentMapper::map_status, DocumentMapper::map_deployed, DocumentMapper::map_pulled] {
        let Ok(mapped) = map(&mapper, bytes, 1_800_000_000) else { continue };
        assert!(bytes.trim_ascii_start().starts_with(b"{"), "an answer is an object");
        for (key, document) in &mapped.documents {
            assert!(key.doc_id().split(':').next() == Some("aurora"), "{key:?}");
            let text = document.to_json();
            assert!(text.len() <= LIMIT, "{key:?}");
            assert_eq!(Document::parse(&text).as_ref().ok(), Some(document));
        }
    }
}
