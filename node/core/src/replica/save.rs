//! Turns changed documents into rows and history records, and updates index, cache and deadlines with them.
//!
//! The history of a `full` document is stored as a sequence of *records*. The first may be a *saved document*, which is
//! Automerge's compressed encoding of a whole history. Each further record has changes that were appended since.

use super::Replica;
use super::loaded::{Full, Latest, Loaded};
use crate::base::ids::Key;
use crate::docs::chunk;
use crate::docs::full::FullDoc;
use crate::docs::initial_change::InitialChange;
use crate::docs::lifecycle::Lifecycle;
use crate::docs::row::{self, HistoryLayout, Revision};
use crate::event::{History, Write};
use crate::replica::batch::PendingRows;

/// The new row of a `full` document.
pub(super) struct FullRow {
    pub(super) revision: Revision,
    /// How its history has been stored so far.
    pub(super) layout: HistoryLayout,
    /// The document as JSON; none if it is deleted.
    pub(super) text: Option<String>,
    /// Whether readers see a difference.
    pub(super) visible: bool,
}

impl Replica {
    /// Saves a `full` document with the new changes `added`. `text` is the document's JSON, if the caller has built it
    /// already.
    pub(super) fn save_full(
        &mut self,
        key: &Key,
        full: Full,
        added: Vec<u8>,
        text: Option<String>,
        visible: bool,
        batch: &mut PendingRows<'_>,
    ) {
        // The row has the JSON, so that readers never load the history.
        let text = full.lifecycle.is_live().then(|| text.unwrap_or_else(|| full.doc.document().to_json()));
        let mut layout = HistoryLayout { has_format_2: full.doc.has_format_2, ..full.layout };
        if !added.is_empty() && self.memory.check_fits(full.doc.weight().to_apply()).is_err() {
            // Appended changes take more memory to load than one saved document, and would exceed the memory budget
            // here. So the whole history is encoded again as a saved document.
            layout = layout.with_full_save();
        }
        let row = FullRow { revision: full.revision(), layout, text, visible };
        self.save_row(key, row, chunk::deflate_long(added), Some(&full.doc), batch);
        self.cache.put(key, full.doc);
    }

    /// Saves a document that consists of its first change, without loading it into Automerge. `replaces_live` says
    /// whether readers saw a document of another kind until now.
    pub(super) fn save_initial(
        &mut self,
        key: &Key,
        change: InitialChange,
        lifecycle: Lifecycle,
        text: String,
        replaces_live: bool,
        batch: &mut PendingRows<'_>,
    ) {
        let InitialChange { hash, bytes } = change;
        let revision = Revision::Full { heads: vec![hash], lifecycle };
        let text = lifecycle.is_live().then_some(text);
        let visible = replaces_live || text.is_some();
        self.save_row(key, FullRow { revision, layout: HistoryLayout::default(), text, visible }, bytes, None, batch);
    }

    /// Saves new timestamps of a `full` document whose history stays the same.
    pub(super) fn save_timestamps(&mut self, key: &Key, row: FullRow, batch: &mut PendingRows<'_>) {
        self.save_row(key, row, Vec::new(), None, batch);
    }

    /// Saves the row of a `full` document, and its new changes `added`. `doc` may be None only if `added` is empty or
    /// is the document's whole history.
    fn save_row(
        &mut self,
        key: &Key,
        row: FullRow,
        added: Vec<u8>,
        doc: Option<&FullDoc>,
        batch: &mut PendingRows<'_>,
    ) {
        let FullRow { revision, mut layout, text, visible } = row;
        // A batch has one write for each key. So this write replaces a pending write of the key, and takes over its
        // change event and its history records.
        let pending = batch.outputs.writes.remove(key);
        let visible = visible || pending.as_ref().is_some_and(|write| write.visible);
        // If a history consists mostly of long values, encoding it as a saved document takes long and saves no space.
        // So such a history stays a list of changes, as long as the memory budget allows loading it in that form.
        let shrinks = !doc.is_some_and(|doc| self.keeps_changes(doc));
        let encode_all = |added| self.whole_history(doc, added);
        let history = layout.add(added, pending.and_then(|write| write.history), shrinks, encode_all);
        let row = row::encode(&revision, layout, text.as_deref());
        self.record_row(key, &revision, text.is_some(), row.len());
        // The engine later sets `is_local` for the write of a local application, and `place` for the position of an
        // edit in an atomic write.
        batch.outputs.writes.insert(key.clone(), Write { row, history, visible, is_local: false, place: 0 });
    }

    /// Returns the whole encoded history of `doc`, whose new changes are `added`.
    fn whole_history(&self, doc: Option<&FullDoc>, added: Vec<u8>) -> Vec<u8> {
        match doc {
            // If `added` does not begin with a change, the caller has already encoded the whole document into it.
            Some(doc) if chunk::is_change(&added) => self.encode_history(doc),
            Some(_) | None => added,
        }
    }

    /// Saves a `latest` document.
    pub(super) fn save_latest(&mut self, key: &Key, latest: Latest, visible: bool, batch: &mut PendingRows<'_>) {
        self.uncache(key);
        let revision = latest.revision();
        let text = latest.text.as_deref().and_then(|text| std::str::from_utf8(text).ok());
        let row = row::encode(&revision, HistoryLayout::default(), text);
        self.record_row(key, &revision, text.is_some(), row.len());
        let pending = batch.outputs.writes.remove(key);
        let visible = visible || pending.as_ref().is_some_and(|write| write.visible);
        // If the document was a `full` one until now, the pending write has the removal of its history records, which
        // `drop_history` has queued.
        let history = pending.and_then(|write| write.history);
        batch.outputs.writes.insert(key.clone(), Write { row, history, visible, is_local: false, place: 0 });
    }

    /// Updates the replica's in-memory state for a saved row. `bytes` is the size of the encoded row.
    fn record_row(&mut self, key: &Key, revision: &Revision, is_live: bool, bytes: usize) {
        self.set_row(key, revision, is_live);
        self.unreadable.remove(key);
        self.memory.on_saved(bytes);
        self.quarantine.on_saved(key, revision, is_live);
    }

    /// Removes the history of `loaded`, if it has one, because a row of another kind replaces it.
    pub(super) fn drop_history_of(&self, key: &Key, loaded: &Loaded, batch: &mut PendingRows<'_>) {
        if let Loaded::Full(full) = loaded {
            self.drop_history(key, full, full.lifecycle.is_live(), batch);
        }
    }

    /// Removes the history records of `full`. The row in the queued write is a placeholder: the next save replaces the
    /// row and keeps the removal. `visible` says whether readers see a difference.
    pub(super) fn drop_history(&self, key: &Key, full: &Full, visible: bool, batch: &mut PendingRows<'_>) {
        let row = row::encode(&full.revision(), HistoryLayout::default(), None);
        let pending = batch.outputs.writes.remove(key);
        let visible = visible || pending.as_ref().is_some_and(|write| write.visible);
        let count = match pending.and_then(|write| write.history) {
            Some(History::Replace { records, .. }) => records,
            Some(History::Append { .. }) | None => full.layout.records,
        };
        let history = Some(History::Replace { saved: Vec::new(), records: count });
        batch.outputs.writes.insert(key.clone(), Write { row, history, visible, is_local: false, place: 0 });
    }
}
