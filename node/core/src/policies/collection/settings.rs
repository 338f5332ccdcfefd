//! Lets each setting and each merge rule of a policy merge by itself.
//!
//! A policy stays one `latest` row, which earlier releases read and replace whole. Its member `changed` says when each
//! setting was last named. A row without that member has named them all, but must not cost documents: see
//! [`Settings::guarded`].

use super::{DELETION, Deletion, Policy, SOFT_DELETE_TTL, SPARED, Setting};
use crate::base::timestamp::Timestamp;
use crate::docs::Document;
use crate::docs::rules::MEMBER as RULES;
use serde_json::{Map, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// The member with the timestamps, and the one in it for all settings that it does not name.
const CHANGED: &str = "changed";
const OTHERS: &str = "*";

/// These members are one setting, because each decides what the others mean.
const DELETION_MEMBERS: [&str; 3] = [DELETION, SOFT_DELETE_TTL, SPARED];

/// Most timestamps of a policy, those of removed rules included. A write that needs more names all settings.
const MAX_TIMESTAMPS: usize = 256;

/// The settings of a collection. The name of a rule is its path.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Settings {
    values: BTreeMap<String, Value>,
    /// When they were last set or removed. Each is later than `others`.
    changed: BTreeMap<String, Timestamp>,
    others: Timestamp,
}

impl Settings {
    /// Reads a policy that was `written` then.
    pub(crate) fn read(policy: &Document, written: Timestamp) -> Self {
        let changed = policy.get(CHANGED);
        let members = changed.as_ref().and_then(Value::as_object).into_iter().flatten();
        let dated = |(name, stamp): (&String, &Value)| Some((name.clone(), Timestamp(stamp.as_u64()?).min(written)));
        let mut changed: BTreeMap<String, Timestamp> = members.filter_map(dated).collect();
        let others = changed.remove(OTHERS).unwrap_or(written);
        changed.retain(|_, stamp| *stamp > others);
        Self { values: values(policy), changed, others }
    }

    /// The policy as it is stored.
    pub(crate) fn to_document(&self) -> Document {
        let mut members = Map::new();
        let mut rules = Map::new();
        for (name, value) in &self.values {
            match value.as_object() {
                Some(group) if name == DELETION => members.extend(group.clone()),
                _ if name.starts_with('/') => drop(rules.insert(name.clone(), value.clone())),
                _ => drop(members.insert(name.clone(), value.clone())),
            }
        }
        if !rules.is_empty() {
            members.insert(RULES.to_owned(), rules.into());
        }
        let mut changed: Map<_, _> = self.changed.iter().map(|(name, stamp)| (name.clone(), stamp.0.into())).collect();
        changed.insert(OTHERS.to_owned(), self.others.0.into());
        members.insert(CHANGED.to_owned(), changed.into());
        Document::from_map(members)
    }

    /// Takes the values of `policy`. Those that differ, or that `patch` names, count as set at `stamp`.
    pub(crate) fn set(&mut self, policy: &Document, patch: Option<&Document>, stamp: Timestamp) {
        let old = std::mem::replace(&mut self.values, values(policy));
        let differing = old.keys().chain(self.values.keys()).filter(|name| old.get(*name) != self.values.get(*name));
        let named = patch.into_iter().flat_map(names);
        self.changed.extend(differing.cloned().chain(named).map(|name| (name, stamp)));
        if self.changed.len() > MAX_TIMESTAMPS {
            self.changed.clear();
            self.others = stamp;
        }
    }

    /// The later value of each setting.
    pub(crate) fn join(&self, other: &Self) -> Self {
        let others = self.others.max(other.others);
        let mut joined = Self { values: BTreeMap::new(), changed: BTreeMap::new(), others };
        let names: BTreeSet<&String> =
            [self, other].into_iter().flat_map(|side| side.values.keys().chain(side.changed.keys())).collect();
        for name in names {
            let winner = if self.rank(name) >= other.rank(name) { self } else { other };
            joined.values.extend(winner.values.get(name).map(|value| (name.clone(), value.clone())));
            if winner.changed_at(name) > others {
                joined.changed.insert(name.clone(), winner.changed_at(name));
            }
        }
        joined
    }

    /// The higher rank wins the setting `name`: the later change. The text of the value breaks a tie in the same way on
    /// all nodes.
    fn rank(&self, name: &str) -> (Timestamp, Option<String>) {
        (self.changed_at(name), self.values.get(name).map(Value::to_string))
    }

    /// These settings, with which an earlier release replaces the `old` ones, corrected so that they cost no
    /// documents. `now`: the time of this node.
    pub(crate) fn guarded(&self, old: &Self, now: Duration) -> Self {
        let mut guarded = self.clone();
        if self.others <= old.others {
            // The other side has these settings already, or has replaced them.
            return guarded;
        }
        let Some(policy) = self.policy() else { return guarded };
        let Some(old_policy) = old.policy() else { return guarded };
        // Just after the write, so that nodes which only join keep the corrections too.
        let stamp = self.others.next();

        let mut replaced = self.differences(old);
        replaced.retain(|name| old.changed_at(name) < self.others);
        // A call mostly changes one setting. Further differences are changes that its node had not received.
        if replaced.len() > 1 {
            for name in replaced.into_iter().filter(|name| old.changed.contains_key(*name)) {
                let is_protection_lost = match name.as_str() {
                    DELETION => policy.shortens(&old_policy) || old_policy.deletion == Deletion::Immutable,
                    name => name.starts_with('/') && !self.values.contains_key(name),
                };
                if is_protection_lost && let Some(value) = old.values.get(name) {
                    guarded.values.insert(name.clone(), value.clone());
                    guarded.changed.insert(name.clone(), stamp);
                }
            }
        }

        // That release gives a shorter lifetime no undo time, and drops the one that is running.
        let spared = policy.sparing(&old_policy, self.others.wall(), None).filter(|spared| spared.until > now);
        if spared.is_some() && !guarded.changed.contains_key(DELETION) {
            let patch = Document::from_map(Policy { spared, ..policy }.patch(Setting::Deletion));
            let mut document = guarded.to_document();
            document.merge(&patch);
            guarded.set(&document, Some(&patch), stamp);
        }
        guarded
    }

    /// The names of the settings that `other` has with another value. The undo time does not count.
    fn differences<'a>(&'a self, other: &'a Self) -> Vec<&'a String> {
        let names: BTreeSet<&String> = self.values.keys().chain(other.values.keys()).collect();
        names.into_iter().filter(|name| self.compared_value(name) != other.compared_value(name)).collect()
    }

    /// The value of a setting without its undo time, which does not count as a difference.
    fn compared_value(&self, name: &str) -> Option<Value> {
        let mut value = self.values.get(name).cloned();
        if let Some(Value::Object(members)) = &mut value {
            members.remove(SPARED);
        }
        value
    }

    fn policy(&self) -> Option<Policy> {
        Policy::from_document(&self.to_document())
    }

    /// When the delete policy was last named.
    pub(crate) fn deletion_changed_at(&self) -> Timestamp {
        self.changed_at(DELETION)
    }

    /// When a setting was last named.
    pub(crate) fn last_change(&self) -> Timestamp {
        self.changed.values().copied().fold(self.others, Timestamp::max)
    }

    /// Grows with every join that brings something new.
    pub(crate) fn progress(&self) -> (Timestamp, u128) {
        (self.others, self.changed.values().map(|stamp| u128::from(stamp.0)).sum())
    }

    /// Gives the settings the timestamps that `corrected` has for theirs.
    pub(crate) fn redate(&mut self, corrected: &dyn Fn(Timestamp) -> Option<Timestamp>) {
        for stamp in self.changed.values_mut() {
            *stamp = corrected(*stamp).unwrap_or(*stamp);
        }
    }

    fn changed_at(&self, name: &str) -> Timestamp {
        self.changed.get(name).copied().unwrap_or(self.others)
    }
}

/// Whether a policy says when each setting was named.
pub(crate) fn has_timestamps(policy: &Document) -> bool {
    policy.members().contains_key(CHANGED)
}

/// The settings that a policy has.
fn values(policy: &Document) -> BTreeMap<String, Value> {
    let mut values = BTreeMap::new();
    let mut deletion = Map::new();
    for (name, value) in policy.to_map().iter().filter(|(name, value)| *name != CHANGED && !value.is_null()) {
        match value.as_object() {
            Some(rules) if name == RULES => values.extend(rules.clone()),
            _ if DELETION_MEMBERS.contains(&name.as_str()) => drop(deletion.insert(name.clone(), value.clone())),
            _ => drop(values.insert(name.clone(), value.clone())),
        }
    }
    values.insert(DELETION.to_owned(), deletion.into());
    values
}

/// The settings that a merge patch sets or removes.
fn names(patch: &Document) -> Vec<String> {
    let mut names = Vec::new();
    for (name, value) in &patch.to_map() {
        match value.as_object() {
            Some(rules) if name == RULES => names.extend(rules.keys().cloned()),
            _ if DELETION_MEMBERS.contains(&name.as_str()) => names.push(DELETION.to_owned()),
            _ => names.push(name.clone()),
        }
    }
    names
}
