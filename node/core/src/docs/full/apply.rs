//! Merges changes from a peer into a document.

use super::branches::{Branches, Incoming};
use super::validator::Validator;
use super::{FullDoc, FullError, catch_panic, to_document};
use crate::docs::full::received::{self, MAX_HEADS, Refusal};
use crate::docs::value_column;
use crate::docs::{Document, chunk, columns};
use automerge::{Automerge, Change, ChangeHash};
use std::collections::BTreeSet;

/// Largest history, in operations, that [`FullDoc::load_and_apply`] takes: it validates stored operations again.
const MAX_REPLAYED: usize = 1 << 10;

/// The result of merging changes.
#[derive(Debug, Default)]
pub struct Applied {
    /// The new changes, concatenated, to append to the saved document.
    pub added: Vec<u8>,
    /// The object that readers see now; none if nothing was new.
    pub document: Option<Document>,
    /// Whether changes were skipped because their dependencies are missing.
    pub gaps: bool,
    /// Whether the changes were carried over from a lower generation.
    pub(crate) is_rebased: bool,
    /// The two sides, if the changes were concurrent to local ones in a way that may need a correction.
    pub(in crate::docs) branches: Option<Branches>,
}

/// Validated changes to apply together.
#[derive(Default)]
struct ChangeBatch {
    changes: Vec<Change>,
    /// Those of the peer, as it encoded them.
    received_bytes: Vec<Vec<u8>>,
    /// Whether changes were skipped.
    gaps: bool,
    incoming: Incoming,
}

impl ChangeBatch {
    /// Adds the encoded change `bytes` if it is new and valid.
    fn add(&mut self, doc: &Automerge, validator: &mut Validator<'_>, bytes: &[u8]) -> Result<(), FullError> {
        let change = received::decode(bytes)?;
        if doc.get_change_meta_by_hash(&change.hash()).is_some() || validator.knows(&change.hash()) {
            return Ok(());
        }
        let content = received::decode_operations(&change)?;
        if validator.admit(&change, &content)? {
            self.incoming.add(&change, &content);
            self.received_bytes.push(bytes.to_vec());
            self.changes.push(change);
        } else {
            self.gaps = true;
        }
        Ok(())
    }
}

impl FullDoc {
    /// Merges encoded changes. Skips those with missing dependencies: once stored, they would be sent to peers that
    /// cannot use them.
    ///
    /// # Errors
    /// [`FullError::Decode`], [`FullError::Refused`] or [`FullError::Apply`]. The document must not be used any more.
    pub fn apply(&mut self, changes: &[impl AsRef<[u8]>]) -> Result<Applied, FullError> {
        let batch = catch_panic(|| {
            let mut batch = ChangeBatch::default();
            let mut validator = Validator::new(&self.doc);
            changes.iter().try_for_each(|change| batch.add(&self.doc, &mut validator, change.as_ref()))?;
            Ok(batch)
        })?;
        if batch.changes.is_empty() {
            return Ok(Applied { gaps: batch.gaps, ..Applied::default() });
        }
        let from = self.heads();
        self.add(from, batch)
    }

    /// [`FullDoc::load`] and [`FullDoc::apply`] in half the time: Automerge applies the changes of a small document
    /// faster together than one by one. Also returns the heads before. None if that would not be faster, if
    /// dependencies are missing, or if nothing is new.
    ///
    /// # Errors
    /// As for those two.
    pub fn load_and_apply(
        saved: &[u8],
        actor: [u8; 16],
        changes: &[impl AsRef<[u8]>],
    ) -> Result<Option<(Self, Vec<ChangeHash>, Applied)>, FullError> {
        let Some(ranges) = chunk::changes(saved) else { return Ok(None) };
        let mut doc = Self::new(actor);
        let found = catch_panic(|| {
            let stored = ranges.into_iter().map(|range| received::decode_stored(&saved[range]));
            let stored: Vec<Change> = stored.collect::<Result<_, _>>()?;
            if stored.iter().map(Change::len).sum::<usize>() > MAX_REPLAYED {
                return Ok(None);
            }
            let heads = heads(&stored);
            let mut batch = ChangeBatch::default();
            let mut validator = Validator::new(&doc.doc);
            for change in stored {
                batch.gaps |= !validator.admit(&change, &change.decode())?;
                batch.changes.push(change);
            }
            changes.iter().try_for_each(|change| batch.add(&doc.doc, &mut validator, change.as_ref()))?;
            Ok(Some((heads, batch)))
        })?;
        let Some((heads, batch)) = found.filter(|(_, batch)| !(batch.gaps || batch.received_bytes.is_empty())) else {
            return Ok(None);
        };
        let applied = doc.add(heads.clone(), batch)?;
        Ok(Some((doc, heads, applied)))
    }

    /// Applies validated changes. `from`: the heads without those of the peer.
    fn add(
        &mut self,
        from: Vec<ChangeHash>,
        ChangeBatch { changes, received_bytes, gaps, incoming }: ChangeBatch,
    ) -> Result<Applied, FullError> {
        let bytes_before = self.bytes;
        let operations = value_column::operations(&changes);
        self.changes += changes.len();
        self.has_format_2 |= changes.iter().any(|change| columns::has_packed(change.raw_bytes()));
        self.bytes += changes.iter().map(|change| change.raw_bytes().len()).sum::<usize>();
        let (branches, document) = catch_panic(|| {
            value_column::apply(&mut self.doc, bytes_before, changes)
                .map_err(|error| FullError::Apply(Box::new(error)))?;
            if !from.is_empty() {
                self.release_unused(operations);
            }
            let heads = self.heads();
            if heads.len() > MAX_HEADS {
                return Err(Refusal::Heads.into());
            }
            let leaves = self.leaves();
            Ok((incoming.branches(&from, &heads, &leaves), to_document(leaves)))
        })?;
        let added = received_bytes.concat();
        self.recent_changes.record(from, received_bytes);
        Ok(Applied { document: Some(document), added, gaps, is_rebased: false, branches })
    }
}

/// The heads of a document of these changes, ascending.
fn heads(changes: &[Change]) -> Vec<ChangeHash> {
    let mut heads: BTreeSet<ChangeHash> = changes.iter().map(Change::hash).collect();
    changes.iter().flat_map(Change::deps).for_each(|dep| {
        heads.remove(dep);
    });
    heads.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::timestamp::Timestamp;

    fn put(doc: &mut FullDoc, json: &str, timestamp: u64) -> Vec<u8> {
        doc.put(&Document::parse(json).unwrap(), Timestamp(timestamp)).unwrap().unwrap()
    }

    #[test]
    fn load_and_apply_equals_load_then_apply() {
        let mut peer = FullDoc::new([1; 16]);
        let first = put(&mut peer, r#"{"a":1,"list":[1,2]}"#, 1);
        let mut ours = FullDoc::load(&first, [2; 16]).unwrap();
        let saved = [first.clone(), put(&mut ours, r#"{"a":2,"list":[1,2]}"#, 2)].concat();
        let received_bytes = [first, put(&mut peer, r#"{"a":1,"b":{"c":3},"list":[2]}"#, 3)];
        let (at_once, before, applied) = FullDoc::load_and_apply(&saved, [3; 16], &received_bytes).unwrap().unwrap();
        assert_eq!(before, ours.heads());
        let in_turn = ours.apply(&received_bytes).unwrap();
        assert_eq!(applied.document.unwrap().to_json(), r#"{"a":2,"b":{"c":3},"list":[2]}"#);
        assert_eq!((at_once.heads(), at_once.changes()), (ours.heads(), ours.changes()));
        assert_eq!((applied.added, in_turn.added), (received_bytes[1].clone(), received_bytes[1].clone()));
        assert_eq!(at_once.document(), ours.document());
    }

    #[test]
    fn load_and_apply_declines_without_news_or_dependencies() {
        let mut peer = FullDoc::new([1; 16]);
        let changes: Vec<_> = (1..4).map(|n| put(&mut peer, &format!(r#"{{"a":{n}}}"#), n)).collect();
        let read = |changes: &[Vec<u8>], saved: &[u8]| FullDoc::load_and_apply(saved, [2; 16], changes).unwrap();
        assert!(read(&changes[..1], &changes[0]).is_none(), "already applied");
        assert!(read(&changes[2..], &changes[0]).is_none(), "a dependency is missing");
        assert!(read(&changes, &peer.save()).is_none(), "a saved document, not changes");
        assert!(read(&changes[1..], &changes[0]).is_some());
    }

    #[test]
    fn change_with_a_wrong_checksum_is_rejected() {
        let mut first = put(&mut FullDoc::new([1; 16]), r#"{"a":1}"#, 1);
        assert!(FullDoc::load(&first, [2; 16]).is_ok());
        first[5] ^= 1;
        assert!(FullDoc::load(&first, [2; 16]).is_err());
        assert!(FullDoc::load_and_apply(&first, [2; 16], &[&first]).is_err());
        assert!(FullDoc::new([2; 16]).apply(&[&first]).is_err(), "rejected from a peer too");
    }
}
