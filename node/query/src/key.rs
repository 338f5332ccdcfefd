//! One order of all JSON values, by which queries compare, lists sort and indexes are kept.
//!
//! A value's *key* is a string of bytes that sorts as the value does: null, false, true, numbers by value, strings by
//! bytes, lists by their elements, objects by their sorted members. No key begins with another one.

use super::time;
use peat_node_core::docs::value::Value;
use serde_json::Number;
use std::ops::{Bound, Range};

pub(super) type Key = Vec<u8>;

/// Ends a string, a list or an object.
const END: u8 = 0;
const NULL: u8 = 1;
const FALSE: u8 = 2;
const TRUE: u8 = 3;
const NUMBER: u8 = 4;
const STRING: u8 = 5;
const LIST: u8 = 6;
const OBJECT: u8 = 7;

/// The key of a field that a document lacks.
pub(super) const MISSING: u8 = 8;

/// Greater than the first byte of every key and of every id.
const BEYOND: u8 = 0xff;

pub(super) fn of(value: &Value) -> Key {
    let mut key = Key::new();
    write(value, &mut key);
    key
}

/// The keys of all values.
pub(super) fn present() -> Range<Key> {
    vec![NULL]..vec![MISSING]
}

/// The keys of the values of the same type that lie on one side of `value`.
pub(super) fn range(value: &Value, start: Bound<()>, end: Bound<()>) -> Range<Key> {
    let key = of(value);
    let start = match start {
        Bound::Included(()) => key.clone(),
        Bound::Excluded(()) => beyond(&key),
        Bound::Unbounded => vec![key[0]],
    };
    start..match end {
        Bound::Included(()) => beyond(&key),
        Bound::Excluded(()) => key,
        Bound::Unbounded => vec![key[0] + 1],
    }
}

/// Greater than `key` with any other key or id after it.
pub(super) fn beyond(key: &[u8]) -> Key {
    [key, &[BEYOND]].concat()
}

fn write(value: &Value, key: &mut Key) {
    match value {
        Value::Null => key.push(NULL),
        Value::Bool(truth) => key.push(if *truth { TRUE } else { FALSE }),
        Value::Number(number) => write_number(number, key),
        Value::String(text) => write_text(time::in_utc(text).as_deref().unwrap_or(text.as_bytes()), key),
        Value::Array(elements) => {
            key.push(LIST);
            elements.iter().for_each(|element| write(element, key));
            key.push(END);
        }
        Value::Packed(_) => write(&value.opened(), key),
        Value::Object(members) => {
            key.push(OBJECT);
            for (name, member) in members {
                write_text(name.as_bytes(), key);
                write(member, key);
            }
            key.push(END);
        }
    }
}

/// UTF-8 has no byte above 0xf4, so each can move up to make room for the end.
fn write_text(text: &[u8], key: &mut Key) {
    key.reserve(text.len() + 2);
    key.push(STRING);
    key.extend(text.iter().map(|byte| byte + 1));
    key.push(END);
}

/// The nearest double, and then how far an integer is from it: at most 1,024.
fn write_number(number: &Number, key: &mut Key) {
    // The sum turns -0.0 into 0.0.
    let double = number.as_f64().unwrap_or_default() + 0.0;
    let rest = number.as_i128().map_or(0, |integer| integer - double as i128);
    let bits = if double < 0.0 { !double.to_bits() } else { double.to_bits() | 1 << 63 };
    key.push(NUMBER);
    key.extend(bits.to_be_bytes());
    key.extend(((rest + 0x1000) as u16).to_be_bytes());
}
