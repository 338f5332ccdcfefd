//! Keeps the memory of an edit in proportion to its document.
//!
//! Automerge 0.12 loads all values of a document into one buffer. An insertion copies the rest of that buffer into a
//! new one, and the old one keeps its capacity. So a thousand insertions into a megabyte, from front to back, hold half
//! a gigabyte. From back to front they copy each byte once, which [`divide`] makes use of.

use automerge::transaction::Transactable;
use automerge::{Automerge, AutomergeError, Change, ChangeHash, ObjId, ObjType, PatchLog, ROOT, ReadDoc as _};

/// The most bytes that one edit may copy. About half of that is held at its end.
const MOST_COPIED: usize = 16 << 20;

/// Automerge edits a buffer up to this size in place.
const SMALL_BUFFER: usize = 4096;

/// The most bytes that so many insertions copy, in a document of `bytes` that is not divided.
pub(super) const fn copied(bytes: usize, insertions: usize) -> usize {
    if bytes > SMALL_BUFFER { bytes.saturating_mul(insertions) } else { 0 }
}

/// Whether a document of `bytes` must be divided before so many insertions.
pub(super) const fn needs_division(bytes: usize, insertions: usize) -> bool {
    copied(bytes, insertions) > MOST_COPIED
}

/// Applies `changes`, which are in causal order, to a document of `bytes`.
pub(super) fn apply(doc: &mut Automerge, bytes: usize, changes: Vec<Change>) -> Result<(), AutomergeError> {
    if divide_for(doc, bytes, operations(&changes))? {
        // The writer may have inserted between elements that are deleted here.
        let base = changes.first().map(Change::deps).unwrap_or_default();
        let is_known = base.iter().all(|hash| doc.get_change_meta_by_hash(hash).is_some());
        if is_known && !base.is_empty() && base != doc.get_heads() {
            divide_at(doc, bytes, base)?;
        }
    }
    doc.apply_changes(changes)
}

pub(super) fn operations(changes: &[Change]) -> usize {
    changes.iter().map(Change::len).sum()
}

/// Divides a document of `bytes` if so many insertions need that, and says whether it did.
pub(super) fn divide_for(doc: &mut Automerge, bytes: usize, insertions: usize) -> Result<bool, AutomergeError> {
    let is_needed = needs_division(bytes, insertions);
    if is_needed {
        divide(doc, bytes)?;
    }
    Ok(is_needed)
}

/// Prepares a document of unknown size for an insertion at each of its values, and returns its bytes.
pub(super) fn divide_whole(doc: &mut Automerge) -> Result<usize, AutomergeError> {
    let bytes = doc.save_nocompress().len();
    divide_for(doc, bytes, doc.stats().num_ops as usize)?;
    Ok(bytes)
}

/// Cuts the values of a document of `bytes` into buffers of a few fields or elements each. It inserts a value at each
/// cut, from back to front, and rolls that back.
fn divide(doc: &mut Automerge, bytes: usize) -> Result<(), AutomergeError> {
    let cuts = cuts(doc, bytes, None);
    insert_at(&mut doc.transaction(), cuts)
}

/// [`divide`] by the fields and elements that the document had at `heads`.
fn divide_at(doc: &mut Automerge, bytes: usize, heads: &[ChangeHash]) -> Result<(), AutomergeError> {
    let cuts = cuts(doc, bytes, Some(heads));
    insert_at(&mut doc.transaction_at(PatchLog::inactive(), heads)?, cuts)
}

/// A place between two values.
enum Cut {
    AfterField(String),
    BeforeElement(ObjId, usize),
}

/// In the order of the values: first the fields, and then the lists by their age.
fn cuts(doc: &Automerge, bytes: usize, heads: Option<&[ChangeHash]>) -> Vec<Cut> {
    let step = (MOST_COPIED / bytes.max(1)).max(1);
    let fields = heads.map_or_else(|| doc.map_range(ROOT, ..), |heads| doc.map_range_at(ROOT, .., heads));
    let mut cuts = Vec::new();
    let mut lists = Vec::new();
    for (number, field) in fields.enumerate() {
        if number % step == step - 1 {
            cuts.push(Cut::AfterField(field.key.to_string()));
        }
        if field.conflict {
            let key = field.key.as_ref();
            let writes = heads.map_or_else(|| doc.get_all(ROOT, key), |heads| doc.get_all_at(ROOT, key, heads));
            lists.extend(writes.into_iter().flatten().filter(|(value, _)| value.is_object()).map(|(_, id)| id));
        } else if matches!(field.value, automerge::ValueRef::Object(_)) {
            lists.push(field.id());
        }
    }
    lists.retain(|id| doc.object_type(id).is_ok_and(|kind| kind == ObjType::List));
    lists.sort_unstable();
    let mut index = 0;
    for list in lists {
        let length = heads.map_or_else(|| doc.length(&list), |heads| doc.length_at(&list, heads));
        while index <= length {
            cuts.push(Cut::BeforeElement(list.clone(), index));
            index += step;
        }
        index -= length + 1;
    }
    cuts
}

/// The caller drops `edit`, which rolls it back.
fn insert_at(edit: &mut impl Transactable, cuts: Vec<Cut>) -> Result<(), AutomergeError> {
    for cut in cuts.into_iter().rev() {
        match cut {
            Cut::AfterField(key) => edit.put(ROOT, key + "\0", 0)?,
            Cut::BeforeElement(list, index) => edit.insert(&list, index, 0)?,
        }
    }
    Ok(())
}
