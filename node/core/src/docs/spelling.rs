//! Compares numbers by value. Python writes `2.0`, and JavaScript reads that and writes `2`, which is no edit.

use super::rules::{Rule, Rules};
use super::value::{Map, Numbers, Packed, Value};
use super::{Document, path};
use serde_json::Number;
use std::collections::{HashMap, HashSet};

/// Whether canonical JSON may have a number that some languages write as an integer.
pub(crate) fn may_have_whole_double(json: &str) -> bool {
    [".0,", ".0}", ".0]", "e+"].iter().any(|end| json.contains(end))
}

/// Whether two values differ at most in the spelling of numbers.
pub(super) fn is_equal(one: &Value, other: &Value) -> bool {
    match (one, other) {
        (Value::Number(one), Value::Number(other)) => one == other || digits(one) == digits(other),
        (Value::Array(one), Value::Array(other)) => {
            one.len() == other.len() && one.iter().zip(other).all(|(one, other)| is_equal(one, other))
        }
        (Value::Object(one), Value::Object(other)) => {
            let is_in_other = |(name, member)| other.get(name).is_some_and(|other| is_equal(member, other));
            one.len() == other.len() && one.iter().all(is_in_other)
        }
        (Value::Packed(_), _) | (_, Value::Packed(_)) => {
            one == other
                || first_differ_in_spelling(&one.text(), &other.text()) && as_integers(one) == as_integers(other)
        }
        _ => one == other,
    }
}

/// Whether the first difference between two canonical texts may be the spelling of a number. That is far quicker to
/// find than whether all are.
fn first_differ_in_spelling(one: &str, other: &str) -> bool {
    let common = one.bytes().zip(other.bytes()).take_while(|(one, other)| one == other).count();
    let start = common - one.as_bytes()[..common].iter().rev().take_while(is_in_number).count();
    [one, other].into_iter().any(|text| {
        let number = Vec::from_iter(text.as_bytes()[start..].iter().take_while(is_in_number).copied());
        number.ends_with(b".0") || number.contains(&b'e')
    })
}

/// Whether a number in canonical JSON can have this byte.
fn is_in_number(byte: &&u8) -> bool {
    byte.is_ascii_digit() || b"+-.e".contains(byte)
}

/// The number without an exponent, a needless fraction or the sign of zero.
pub(super) fn digits(number: &Number) -> String {
    match number.as_f64() {
        Some(double) if number.is_f64() => (double + 0.0).to_string(),
        Some(_) | None => number.to_string(),
    }
}

impl Document {
    /// Whether it has a number that other languages write as an integer.
    pub(crate) fn has_whole_double(&self) -> bool {
        self.members().values().any(has_whole_double)
    }

    /// The same document, with the spelling of `stored` for each field and element whose value stays. Counters become
    /// integers.
    pub(crate) fn spelled_as(&self, stored: &Self, rules: &Rules) -> Self {
        Self::from_members(respell_members(self.members(), Some(stored.members()), "", rules))
    }
}

fn has_whole_double(value: &Value) -> bool {
    match value {
        Value::Number(number) => number.is_f64() && number.as_f64().is_some_and(|double| double.fract() == 0.0),
        Value::Array(elements) => elements.iter().any(has_whole_double),
        Value::Object(members) => members.values().any(has_whole_double),
        Value::Packed(packed) => may_have_whole_double(packed.text()),
        Value::Null | Value::Bool(_) | Value::String(_) => false,
    }
}

fn respell_members(wanted: &Map, stored: Option<&Map>, path: &str, rules: &Rules) -> Map {
    let member = |(name, value): (&String, &Value)| {
        let path = || format!("{path}/{}", path::escape(name));
        (name.clone(), respell(value, stored.and_then(|stored| stored.get(name)), &path, rules))
    };
    wanted.iter().map(member).collect()
}

fn respell(wanted: &Value, stored: Option<&Value>, path: &dyn Fn() -> String, rules: &Rules) -> Value {
    if let Some(old) = stored.filter(|old| is_equal(wanted, old)) {
        return old.clone();
    }
    if wanted.is_packed() && !has_whole_double(wanted) && !stored.is_some_and(has_whole_double) {
        return wanted.clone();
    }
    let stored = stored.map(Value::opened);
    let respelled = match (&*wanted.opened(), stored.as_deref()) {
        (Value::Object(members), old) => {
            respell_members(members, old.and_then(Value::as_object), &path(), rules).into()
        }
        (Value::Array(elements), Some(Value::Array(old))) => match rules.at(&path()) {
            Some(Rule::Keyed(pointer)) => respell_by_key(elements, old, &pointer).into(),
            _ => respell_elements(elements, old).into(),
        },
        (Value::Number(number), _) if rules.at(&path()) == Some(Rule::Counter) => {
            digits(number).parse::<i64>().map_or_else(|_| wanted.clone(), Value::from)
        }
        _ => wanted.clone(),
    };
    if wanted.is_packed() { respelled.packed() } else { respelled }
}

/// The fields of these elements merge, so each keeps its spelling.
fn respell_by_key(wanted: &[Value], stored: &[Value], pointer: &str) -> Vec<Value> {
    let key = |element: &Value| element.find(path::names(pointer)).map(|key| as_integers(&key));
    let by_key: HashMap<Option<Value>, &Value> = stored.iter().map(|element| (key(element), element)).collect();
    let element =
        |element: &Value| respell(element, by_key.get(&key(element)).copied(), &String::new, &Rules::default());
    wanted.iter().map(element).collect()
}

/// Elements may have moved, so they are found by their values.
fn respell_elements(wanted: &[Value], stored: &[Value]) -> Vec<Value> {
    let exact: HashSet<&Value> = stored.iter().collect();
    let by_value: HashMap<Value, &Value> = stored.iter().map(|element| (as_integers(element), element)).collect();
    let mut respelled = Vec::with_capacity(wanted.len());
    for element in wanted {
        let old = if exact.contains(element) { None } else { by_value.get(&as_integers(element)).copied() };
        respelled.push(old.unwrap_or(element).clone());
    }
    respelled
}

/// Equal for values that [are equal](is_equal).
fn as_integers(value: &Value) -> Value {
    match value {
        Value::Number(number) if has_whole_double(value) => {
            digits(number).parse::<Number>().map_or_else(|_| value.clone(), Value::Number)
        }
        Value::Array(elements) => Value::Array(elements.iter().map(as_integers).collect()),
        Value::Object(members) => {
            Value::Object(members.iter().map(|(name, member)| (name.clone(), as_integers(member))).collect())
        }
        Value::Packed(packed) if has_whole_double(value) => {
            Packed::canonical(packed.text(), Numbers::AsIntegers).map_or_else(|_| value.clone(), Value::Packed)
        }
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Packed(_) => value.clone(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_values_that_stay_take_the_stored_spelling() {
        let rules = Rules::new(vec![("/stock/*".to_owned(), Rule::Counter)]).unwrap();
        for (stored, wanted, expected) in [
            (r#"{"a":2.0,"b":3}"#, r#"{"a":2,"b":3.0,"c":4.0}"#, r#"{"a":2.0,"b":3,"c":4.0}"#),
            (r#"{"a":{"b":-0.0,"c":1.0}}"#, r#"{"a":{"b":0,"c":2}}"#, r#"{"a":{"b":-0.0,"c":2}}"#),
            (r#"{"l":[{"n":5.0},1.0]}"#, r#"{"l":[7,1,{"n":5}]}"#, r#"{"l":[7,1.0,{"n":5.0}]}"#),
            (r#"{"a":1.2345678901234568e18}"#, r#"{"a":1234567890123456800}"#, r#"{"a":1.2345678901234568e+18}"#),
            (r#"{"a":9007199254740992.0}"#, r#"{"a":9007199254740993}"#, r#"{"a":9007199254740993}"#),
            ("{}", r#"{"stock":{"oil":20.0,"tar":0.5}}"#, r#"{"stock":{"oil":20,"tar":0.5}}"#),
        ] {
            let [stored, wanted] = [stored, wanted].map(|json| Document::parse(json).unwrap());
            assert!(may_have_whole_double(&stored.to_json()) || wanted.has_whole_double());
            assert_eq!(wanted.spelled_as(&stored, &rules).to_json(), expected);
            let pack = |it: &Document| it.members().iter().map(|(name, it)| (name.clone(), it.packed())).collect();
            let [stored, wanted] = [&stored, &wanted].map(pack).map(Document::from_members);
            assert_eq!(wanted.spelled_as(&stored, &rules).to_json(), expected, "packed");
        }
    }
}
