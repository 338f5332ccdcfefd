//! Shapes of simulated documents: lists, nested objects, leaves that change their type, and patches.
//!
//! No edit removes a leaf, or an object with leaves, that must survive.

use super::{Node, World};
use peat_node_core::docs::Document;
use peat_node_core::docs::rules::{Rule, Rules};
use peat_node_core::docs::update::Update;
use peat_node_core::event::Edit;
use peat_node_core::ids::Key;
use rand::Rng;
use rand_chacha::ChaCha8Rng;
use serde_json::{Map, Value, json};
use std::fmt;

/// The object with leaves that must survive. Nobody replaces it.
const OBJECT: &str = "object";

/// The list whose elements must survive. Nobody removes one.
const LOG: &str = "log";

/// A leaf that some application wrote and nobody removes.
#[derive(Debug, Clone)]
pub(crate) struct Written {
    pub(crate) key: Key,
    /// The object that contains the leaf; none: the document itself.
    pub(crate) object: Option<&'static str>,
    pub(crate) leaf: String,
    pub(crate) value: u64,
    /// Whether the value was also added to the list [`LOG`].
    pub(crate) is_logged: bool,
}

/// How an application writes a leaf.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Shape {
    /// It adds the leaf to the document that it read, and puts that.
    Flat,
    /// It adds the leaf to an object in the document that it read, changes something else as well, and puts that.
    Deep,
    /// Like `Deep`, but as a patch, without reading.
    Patch,
}

impl World {
    /// How the next write is made.
    pub(super) fn shape(&mut self) -> Shape {
        if !self.second_rng.random_bool(self.scenario.structured) {
            return Shape::Flat;
        }
        [Shape::Deep, Shape::Patch][self.second_rng.random_range(0..2)]
    }

    /// The edit that writes `written` at `node`. `has_rules`: the node knows the [`merge_rules`] of the document.
    pub(super) fn edit(&mut self, node: Node, written: &Written, shape: Shape, has_rules: bool) -> Edit {
        let read = || self.document(node, &written.key).map(|document| document.to_map()).unwrap_or_default();
        let mut members = match shape {
            Shape::Flat | Shape::Deep => read(),
            Shape::Patch => Map::new(),
        };
        written.put_into(&mut members);
        if self.scenario.rate.is_some() && self.third_rng.random_bool(0.1) {
            let noise: String = (0..600).map(|_| format!("{:x}", self.third_rng.random::<u64>())).collect();
            members.insert("large".into(), noise.into());
        }
        match shape {
            Shape::Flat => {}
            Shape::Deep => {
                besides(&mut self.second_rng, &mut members);
                change_composites(written.value, &mut members);
            }
            Shape::Patch => {
                besides(&mut self.second_rng, &mut members);
                if has_rules {
                    return counting(written.value, members, !self.scenario.is_mixed);
                }
                return Edit::Merge { patch: Document::from_map(members), limit: usize::MAX };
            }
        }
        Edit::Put(Document::from_map(members))
    }
}

impl Written {
    /// Whether `document` contains it.
    pub(crate) fn is_in(&self, document: &Document) -> bool {
        let root = &document.to_map();
        let members = self.object.map_or(Some(root), |object| root.get(object)?.as_object());
        let is_in_log = || root.get(LOG).and_then(Value::as_array).is_some_and(|log| log.contains(&entry(self.value)));
        members.and_then(|members| members.get(&self.leaf)?.as_u64()) == Some(self.value)
            && (!self.is_logged || is_in_log())
    }

    pub(super) fn object_of(shape: Shape) -> Option<&'static str> {
        match shape {
            Shape::Flat => None,
            Shape::Deep | Shape::Patch => Some(OBJECT),
        }
    }

    fn put_into(&self, members: &mut Map<String, Value>) {
        let Some(object) = self.object else {
            members.insert(self.leaf.clone(), self.value.into());
            return;
        };
        let object = members.entry(object).or_insert_with(|| json!({}));
        if let Some(object) = object.as_object_mut() {
            object.insert(self.leaf.clone(), self.value.into());
        }
    }
}

impl fmt::Display for Written {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { object, leaf, value, .. } = self;
        object.map_or(Ok(()), |object| write!(f, "{object}/"))?;
        write!(f, "{leaf}={value}")
    }
}

fn entry(value: u64) -> Value {
    format!("entry {value}").into()
}

/// Adds to the log, moves one of its elements, moves a position, and adds, edits or removes a member. It takes no random
/// numbers, so that earlier seeds keep their faults.
fn change_composites(value: u64, members: &mut Map<String, Value>) {
    let mut log = members.get(LOG).and_then(Value::as_array).cloned().unwrap_or_default();
    log.push(entry(value));
    log.rotate_left(usize::from(value.is_multiple_of(3)));
    members.insert(LOG.into(), log.into());
    members.insert("position".into(), json!([value, value]));
    match members.get_mut("member").and_then(Value::as_object_mut) {
        Some(_) if value.is_multiple_of(2) => members.remove("member"),
        Some(member) => member.insert(format!("field-{}", value % 5), value.into()),
        None => members.insert("member".into(), json!({ "name": value })),
    };
}

pub(super) fn merge_rules() -> Option<Rules> {
    let rules = [("/count", Rule::Counter), ("/counted", Rule::Set), ("/pair", Rule::Whole)];
    Rules::new(rules.map(|(path, rule)| (path.to_owned(), rule)).into()).ok()
}

/// Applies the patch `members`, adds one to a counter and `value` to a set, and writes one half of a pair.
/// `counts`: all nodes know counters.
fn counting(value: u64, mut members: Map<String, Value>, counts: bool) -> Edit {
    let halves = if value.is_multiple_of(2) { [Some(value), None] } else { [None, Some(value)] };
    members.insert("pair".into(), json!({ "even": halves[0], "odd": halves[1] }));
    let mut update = Update::default();
    update.patch = Document::from_map(members);
    // Both paths are valid.
    update.append("/counted".into(), Value::from(value)).unwrap_or_default();
    if counts {
        update.increment("/count".into(), 1).unwrap_or_default();
    }
    Edit::Update { update, limit: usize::MAX }
}

/// A field of `document` with a value that neither [`change_composites`] nor [`counting`] writes.
pub(crate) fn invented_field(document: &Document) -> Option<&'static str> {
    let members = document.to_map();
    let field = |name| members.get(name);
    let list = |name| field(name).and_then(Value::as_array);
    let has_twice = |log: &Vec<Value>| (1..log.len()).any(|at| log[..at].contains(&log[at]));
    let faults = [
        (LOG, list(LOG).is_some_and(has_twice)),
        ("position", list("position").is_some_and(|position| !matches!(&position[..], [x, y] if x == y))),
        ("count", field("count").and_then(Value::as_u64) != list("counted").map(|counted| counted.len() as u64)),
        ("pair", field("pair").and_then(Value::as_object).is_some_and(|pair| pair.len() != 1)),
        ("member", field("member").is_some_and(|member| member.get("name").is_none())),
    ];
    faults.into_iter().find_map(|(field, is_invented)| is_invented.then_some(field))
}

/// Changes something that need not survive.
fn besides(rng: &mut ChaCha8Rng, members: &mut Map<String, Value>) {
    match rng.random_range(0..3) {
        0 => change_list(rng, members),
        1 => {
            let outer = rng.random_range(0..2);
            let inner = rng.random_range(0..3);
            members.insert("nested".into(), json!({ format!("o{outer}"): { format!("i{inner}"): number(rng) } }));
        }
        _ => {
            let value = match rng.random_range(0..4) {
                0 => number(rng),
                1 => json!({ "a": number(rng), "b": [number(rng)] }),
                2 => json!([{ "a": number(rng) }, [number(rng)]]),
                _ => json!({}),
            };
            members.insert("any".into(), value);
        }
    }
}

/// Inserts or removes one list element. A patch cannot address elements, so its list is new.
fn change_list(rng: &mut ChaCha8Rng, members: &mut Map<String, Value>) {
    let mut list = members.get("list").and_then(Value::as_array).cloned().unwrap_or_default();
    let at = rng.random_range(0..=list.len());
    if at < list.len() && (list.len() > 8 || rng.random_bool(0.3)) {
        list.remove(at);
    } else {
        list.insert(at, number(rng));
    }
    members.insert("list".into(), list.into());
}

fn number(rng: &mut ChaCha8Rng) -> Value {
    rng.random_range(0..1_000_u32).into()
}
