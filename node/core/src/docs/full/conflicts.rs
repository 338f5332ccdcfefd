//! Concurrent writes that lost.

use super::FullDoc;
use super::assemble::stored_value;
use super::correct;
use super::leaves::{self, Leaves, Write};
use crate::base::timestamp::Timestamp;
use crate::docs::author::{self, Author};
use crate::docs::list_diff::common_elements;
use crate::docs::path;
use crate::docs::rules::{Rule, Rules};
use crate::docs::value::{Value, is_positional};
use automerge::ChangeHash;

/// A write of a field that lost against a concurrent one.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Conflict {
    /// The field or the element, as a JSON Pointer.
    pub path: String,
    /// The value that lost. None: the write removed it.
    pub json: Option<String>,
    /// The node that wrote, if the history still tells.
    pub author: Option<Author>,
    /// When it wrote.
    pub timestamp: Timestamp,
}

impl FullDoc {
    /// The writes of leaves that lost, by path and then by time.
    pub(in crate::docs) fn conflicts_of_leaves(&self, rules: &Rules) -> Vec<Conflict> {
        let leaves = self.leaves();
        let losers = |path: &String| {
            let losers = self.losers(&leaves, path, rules).into_iter().flatten();
            let conflict = |Write { change, value, actor, timestamp }| Conflict {
                path: path.clone(),
                json: value.or_else(|| self.object_after(change, &leaves, path)).as_ref().map(Value::to_json),
                author: author::of(&actor),
                timestamp,
            };
            losers.map(conflict).collect::<Vec<_>>()
        };
        leaves.keys().flat_map(losers).collect()
    }

    /// The object that `change` has written in place of the leaf `key`. Such a change removes the leaf, but not the field.
    fn object_after(&self, change: ChangeHash, leaves: &Leaves, key: &str) -> Option<Value> {
        // A shortcut: most fields have never had members.
        path::inside(leaves, key).next()?;
        stored_value(&leaves::read(&self.doc, Some(&[change])), key)
    }

    /// The writes of the leaf `key` that the visible one hides; none if it hides nothing.
    pub(super) fn losers(&self, leaves: &Leaves, key: &str, rules: &Rules) -> Option<Vec<Write>> {
        let is_hidden = || path::inside(leaves, key).any(|(_, leaf)| leaf.value.is_some());
        if !leaves.get(key)?.contested || path::share(key).is_some() || is_hidden() {
            return None;
        }
        let mut writes = leaves::writes(&self.doc, key, &self.heads());
        let winner = writes.pop()?;
        // Nobody wrote a correction or an expiry, and a default is meant to lose.
        writes.retain(|write| !correct::is_dated(&write.actor) && !write.timestamp.is_expiry());
        writes.retain(|write| write.timestamp != Timestamp::DEFAULT);
        writes.retain(|write| write.value != winner.value && !were_merged(write, &winner, rules.at(key)));
        (!writes.is_empty()).then_some(writes)
    }
}

/// Whether two concurrent writes are lists that merge by their elements, so that `write` has lost nothing. Positional
/// lists do not merge, but the winner may have grown from the loser.
fn were_merged(write: &Write, winner: &Write, rule: Option<Rule>) -> bool {
    match (&write.value, &winner.value, rule) {
        (Some(Value::Array(_)), Some(Value::Array(_)), Some(Rule::Set)) => true,
        (Some(Value::Array(lost)), Some(Value::Array(won)), None | Some(Rule::Counter | Rule::Keyed(_))) => {
            if !(is_positional(lost) && is_positional(won)) {
                return true;
            }
            won.len() > lost.len() && common_elements(lost, won).len() == lost.len()
        }
        _ => false,
    }
}
