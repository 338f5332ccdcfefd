//! Rewrites JSON as canonical text without building its values, in about twice the memory of the text.

use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::Number;
use std::fmt::{self, Write as _};
use std::ops::Range;

/// How a double without a fraction is spelled.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Numbers {
    AsWritten,
    /// For comparisons, in which `2.0` is `2`.
    AsIntegers,
}

pub(super) fn rewrite(json: &str, numbers: Numbers) -> Result<String, serde_json::Error> {
    let mut text = String::with_capacity(json.len());
    let mut input = serde_json::Deserializer::from_str(json);
    Writer { text: &mut text, numbers }.deserialize(&mut input)?;
    input.end()?;
    Ok(text)
}

pub(super) fn write_string(string: &str, text: &mut String) {
    // Nearly all strings need no escapes.
    if string.bytes().any(|byte| byte < b' ' || byte == b'"' || byte == b'\\') {
        text.push_str(&serde_json::Value::from(string).to_string());
    } else {
        text.push('"');
        text.push_str(string);
        text.push('"');
    }
}

/// Appends one value to `text`.
struct Writer<'a> {
    text: &'a mut String,
    numbers: Numbers,
}

impl Writer<'_> {
    const fn inner(&mut self) -> Writer<'_> {
        Writer { text: self.text, numbers: self.numbers }
    }

    fn print<E>(self, value: impl fmt::Display) -> Result<(), E> {
        // Writing to a string does not fail.
        let _ = write!(self.text, "{value}");
        Ok(())
    }

    /// Ends an object or a list, each of whose parts is followed by a comma.
    fn close(&mut self, bracket: char) {
        if self.text.ends_with(',') {
            self.text.pop();
        }
        self.text.push(bracket);
    }

    /// Sorts the `members` that the text has from `start` on. Of those with one name, the last counts.
    fn sort(&mut self, start: usize, mut members: Vec<(String, Range<usize>)>) {
        members.reverse();
        members.sort_by(|one, other| one.0.cmp(&other.0));
        members.dedup_by(|one, other| one.0 == other.0);
        let unsorted = self.text.split_off(start);
        for (_, range) in members {
            self.text.push_str(&unsorted[range.start - start..range.end - start]);
        }
    }
}

impl<'de> DeserializeSeed<'de> for Writer<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, input: D) -> Result<(), D::Error> {
        input.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Writer<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a JSON value")
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        self.print("null")
    }

    fn visit_bool<E>(self, truth: bool) -> Result<(), E> {
        self.print(truth)
    }

    fn visit_i64<E>(self, integer: i64) -> Result<(), E> {
        self.print(integer)
    }

    fn visit_u64<E>(self, integer: u64) -> Result<(), E> {
        self.print(integer)
    }

    fn visit_f64<E>(self, double: f64) -> Result<(), E> {
        match Number::from_f64(double) {
            // Adding zero drops the sign of zero.
            Some(_) if self.numbers == Numbers::AsIntegers && double.fract() == 0.0 => self.print(double + 0.0),
            Some(number) => self.print(number),
            None => self.print("null"),
        }
    }

    fn visit_str<E>(self, string: &str) -> Result<(), E> {
        write_string(string, self.text);
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut input: A) -> Result<(), A::Error> {
        self.text.push('[');
        while input.next_element_seed(self.inner())?.is_some() {
            self.text.push(',');
        }
        self.close(']');
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut input: A) -> Result<(), A::Error> {
        self.text.push('{');
        let first = self.text.len();
        let mut members = Vec::new();
        while let Some(name) = input.next_key::<String>()? {
            let start = self.text.len();
            write_string(&name, self.text);
            self.text.push(':');
            input.next_value_seed(self.inner())?;
            self.text.push(',');
            members.push((name, start..self.text.len()));
        }
        if !members.is_sorted_by(|one, next| one.0 < next.0) {
            self.sort(first, members);
        }
        self.close('}');
        Ok(())
    }
}
