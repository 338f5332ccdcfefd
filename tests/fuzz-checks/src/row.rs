//! The node's startup and its readers accept the same rows, and a row has a document unless it is deleted.

use peat_node_core::RowSummary;
use peat_node_core::docs::row::RowView;
use peat_node_core::ids::{Collection, Key};

/// Panics if the property above does not hold.
pub fn check(bytes: &[u8]) {
    let collection = Collection::parse("ferries").expect("a name");
    let key = Key::new(&collection, "one").expect("a key");
    let loads = RowSummary::read(key, bytes).is_ok();
    let view = RowView::parse(bytes);
    assert_eq!(loads, view.is_ok(), "a start and a reader see the same");
    if let Ok(view) = view
        && let Ok(document) = view.document()
    {
        assert_eq!(document.is_some(), view.is_live());
    }
}
