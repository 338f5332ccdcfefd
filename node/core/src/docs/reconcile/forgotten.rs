//! Finds the fields that one side has removed so long ago that its history no longer has the removal.
//!
//! The other side still has such a field, and would bring it back. But a side that lacks a field, although it has had
//! the write of that field, has removed it.

use super::disputes::{Dispute, Shape, first_without_members};
use crate::base::timestamp::Timestamp;
use crate::docs::compaction::{Seen, Summary};
use crate::docs::full::Corrections;
use crate::docs::full::notes::{LostValue, LostValues};
use crate::docs::path;
use std::collections::BTreeSet;

/// The leaves to remove, and a conflict for each field that stays although a side may have removed it.
pub(super) fn removals(sides: &[Summary; 2], disputes: &[(String, Dispute)]) -> (Corrections, LostValues) {
    let mut removed = Corrections::new();
    let mut doubtful = LostValues::new();
    let decided = disputes.iter().filter(|(_, dispute)| *dispute != Dispute::Members);
    let decided: BTreeSet<&str> = decided.map(|(path, _)| path.as_str()).collect();
    for (remover, holder) in [(&sides[0], &sides[1]), (&sides[1], &sides[0])] {
        if remover.forgotten == Timestamp::default() || decided.contains("") {
            continue;
        }
        // Two nodes can write with the same timestamp, so that proves nothing here.
        let seen = remover.writers.has_seen(&holder.writers, |_| false);
        for field in unknown_fields(remover, holder) {
            let last = holder.written_at(field);
            // A later edit beats the removal, and a default loses anyway.
            let is_in_question = last <= remover.forgotten && last != Timestamp::DEFAULT;
            if !is_in_question || path::parents(field).any(|parent| decided.contains(parent)) {
                continue;
            }
            let writes = Vec::from_iter(path::subtree(&holder.written, field).map(|(_, written)| seen(*written)));
            if writes.iter().all(|write| *write == Seen::Yes) {
                // The true time is unknown. This one beats no write that the removal did not see.
                let leaves = path::subtree(&holder.written, field);
                removed.extend(leaves.map(|(key, written)| (key.clone(), (last.max(*written).next(), None))));
            } else if writes.iter().any(|write| *write != Seen::No) {
                doubtful.insert(LostValue { found: last, written: remover.forgotten, path: field.into(), json: None });
            }
        }
    }
    (removed, doubtful)
}

/// The fields and elements of `holder` of which `remover` has no trace, although it has the object around them.
fn unknown_fields<'a>(remover: &Summary, holder: &'a Summary) -> BTreeSet<&'a str> {
    let mut fields = BTreeSet::new();
    for (key, _) in holder.values.iter().filter(|(key, value)| value.is_some() && !remover.values.contains_key(*key)) {
        // The share of a counter goes only with its counter.
        if let Some((path, Shape::Unknown)) = first_without_members(&remover.values, key)
            && path::share(path).is_none()
        {
            fields.insert(path);
        }
    }
    fields
}
