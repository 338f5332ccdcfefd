//! Limits for YAML from callers. A small text can take gigabytes through aliases, or minutes through nesting.

use granit_parser::{Event, Parser};
use serde::de::{DeserializeSeed, Deserializer, EnumAccess, Error, MapAccess, SeqAccess, VariantAccess as _, Visitor};
use std::cell::Cell;
use std::collections::BTreeMap;
use std::fmt;

/// The deepest nesting of lists and mappings.
pub const MAX_DEPTH: usize = 64;

/// The largest text, and the largest content with its aliases expanded.
pub const MAX_BYTES: usize = 4 << 20;

/// What each value counts in addition to its text.
const VALUE_BYTES: usize = 16;

/// The most brackets in a text whose nesting cannot be measured. This many are still read quickly.
const MAX_UNMEASURED: usize = 1000;

/// A text that must not be read.
#[derive(Debug, thiserror::Error)]
pub enum YamlError {
    /// Over [`MAX_DEPTH`].
    #[error("lists and mappings are nested more than {MAX_DEPTH} deep")]
    Deep,
    /// Over [`MAX_BYTES`].
    #[error("it has more than {} MiB with its aliases expanded", MAX_BYTES >> 20)]
    Large,
    /// The text is no YAML from this line on, and has too many brackets to look for the reason.
    #[error("line {0} is no YAML")]
    Line(usize),
    /// The text is no YAML. The error may quote it.
    #[error(transparent)]
    Syntax(serde_yaml::Error),
}

/// Checks in linear time that `serde_yaml` can read all documents of a text within the limits.
///
/// # Errors
/// [`YamlError`]
pub fn check(text: &str) -> Result<(), YamlError> {
    if text.len() > MAX_BYTES {
        return Err(YamlError::Large);
    }
    check_events(text)?;
    let bytes = Cell::new(0);
    let is_deep = Cell::new(false);
    let meter = Meter { bytes: &bytes, is_deep: &is_deep, depth: 0 };
    serde_yaml::Deserializer::from_str(text).try_for_each(|document| meter.deserialize(document)).map_err(
        |error| match (is_deep.get(), bytes.get() > MAX_BYTES) {
            (true, _) => YamlError::Deep,
            (_, true) => YamlError::Large,
            _ => YamlError::Syntax(error),
        },
    )
}

/// `serde_yaml` scans a whole document before it applies any limit, in a time that grows with the square of the depth.
/// It also parses a number again for each alias, and [`Meter`] does not see its length.
fn check_events(text: &str) -> Result<(), YamlError> {
    // These end a line in YAML 1.1, which `serde_yaml` reads, and not in 1.2.
    let text = text.replace(['\u{85}', '\u{2028}', '\u{2029}'], "\n");
    let mut bytes = 0;
    let mut open = Vec::new();
    let mut anchors = BTreeMap::new();
    for event in Parser::new_from_str(&text) {
        match event.map(|(event, _)| event) {
            Ok(Event::SequenceStart(_, anchor, _) | Event::MappingStart(_, anchor, _)) => open.push((anchor, bytes)),
            Ok(Event::SequenceEnd | Event::MappingEnd) => {
                anchors.extend(open.pop().map(|(anchor, start)| (anchor, bytes - start)))
            }
            Ok(Event::Scalar(value, _, anchor, _)) => {
                anchors.insert(anchor, value.len());
                bytes += value.len();
            }
            Ok(Event::Alias(anchor)) => bytes += anchors.get(&anchor).unwrap_or(&0),
            Ok(_) => {}
            // This parser is the stricter one, so `serde_yaml` decides if it safely can.
            Err(_) if text.matches(['[', '{']).count() <= MAX_UNMEASURED => break,
            // It looks ahead for keys, and may reach a limit of its own before it returns the first bracket.
            Err(error) if matches!(error.kind(), granit_parser::ErrorKind::RecursionLimitExceeded) => {
                return Err(YamlError::Deep);
            }
            Err(error) => return Err(YamlError::Line(error.marker().line())),
        }
        if open.len() > MAX_DEPTH {
            return Err(YamlError::Deep);
        } else if bytes > MAX_BYTES {
            return Err(YamlError::Large);
        }
    }
    Ok(())
}

/// Visits every value, also through aliases, and keeps none.
#[derive(Clone, Copy)]
struct Meter<'a> {
    bytes: &'a Cell<usize>,
    is_deep: &'a Cell<bool>,
    depth: usize,
}

impl Meter<'_> {
    fn add<E: Error>(self, bytes: usize) -> Result<(), E> {
        self.bytes.set(self.bytes.get() + bytes);
        self.is_deep.set(self.depth > MAX_DEPTH);
        if self.bytes.get() > MAX_BYTES || self.is_deep.get() { Err(E::custom("over the limit")) } else { Ok(()) }
    }

    const fn inner(self) -> Self {
        Self { depth: self.depth + 1, ..self }
    }
}

impl<'de> DeserializeSeed<'de> for Meter<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        self.add(VALUE_BYTES)?;
        deserializer.deserialize_any(self)
    }
}

/// Accepts scalars that take no memory of their own.
macro_rules! accept {
    ($($method:ident($($value:ty)?)),*) => {$(
        fn $method<E>(self $(, _: $value)?) -> Result<(), E> {
            Ok(())
        }
    )*};
}

impl<'de> Visitor<'de> for Meter<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    accept!(visit_none(), visit_unit(), visit_bool(bool), visit_f64(f64));
    accept!(visit_i64(i64), visit_u64(u64), visit_i128(i128), visit_u128(u128));

    fn visit_str<E: Error>(self, text: &str) -> Result<(), E> {
        self.add(text.len())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<(), A::Error> {
        while list.next_element_seed(self.inner())?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<(), A::Error> {
        while map.next_entry_seed(self.inner(), self.inner())?.is_some() {}
        Ok(())
    }

    /// A value with a tag, such as `!reset`.
    fn visit_enum<A: EnumAccess<'de>>(self, tagged: A) -> Result<(), A::Error> {
        tagged.variant_seed(self)?.1.newtype_variant_seed(self)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn nested(open: &str, close: &str, depth: usize) -> String {
        format!("{}a{}", open.repeat(depth), close.repeat(depth))
    }

    #[test]
    fn deep_nesting_is_refused_in_every_form() {
        let by_aliases: String = (1..100).map(|level| format!("a{level}: &a{level} [*a{}]\n", level - 1)).collect();
        for text in [
            nested("[", "]", MAX_DEPTH + 1),
            nested("[", "]", 200_000),
            nested("[", "", 200_000),
            nested("{a: ", "}", 100_000),
            nested("[\"]\", ", "]", 100_000),
            nested("- ", "", 100_000),
            format!("a: b\n---\n{}", nested("[", "]", 200_000)),
            format!("# \u{85}{}", nested("[", "]", 200_000)),
            format!("a0: &a0 b\n{by_aliases}"),
            "&a [*a]".to_owned(),
        ] {
            assert!(matches!(check(&text), Err(YamlError::Deep)), "{:?}: {:?}", &text[..7], check(&text));
        }
        check(&nested("[", "]", MAX_DEPTH)).unwrap();
    }

    #[test]
    fn aliases_count_with_their_content() {
        let repeated = |value: &str, count| format!("a: &a {value}\nb: [{}]", "*a,".repeat(count));
        let long = "x".repeat(300_000);
        let doubling: String =
            (1..40).map(|level| format!("a{level}: &a{level} [*a{0}, *a{0}]\n", level - 1)).collect();
        for text in [
            repeated(&long, 20_000),
            repeated(&format!("!tag {long}"), 20_000),
            repeated(&format!("{{? {long} : b}}"), 20_000),
            repeated(&format!("[{}]", "[],".repeat(1000)), 20_000),
            repeated(&format!("0.{}", "1".repeat(300_000)), 20_000),
        ] {
            assert!(matches!(check(&text), Err(YamlError::Large)), "{}: {:?}", &text[..12], check(&text));
        }
        assert!(check(&format!("a0: &a0 b\n{doubling}")).is_err());
        check(&repeated(&long, 10)).unwrap();
    }

    #[test]
    fn what_compose_files_use_is_accepted() {
        for text in
            ["", "a: &a {b: 1.5}\nc: {<<: *a, d: !reset null, e: !override [1]}\n---\nf: ~", "a: [\n1,\n]\nb: \"x\ny\""]
        {
            check(text).unwrap();
        }
    }
}
