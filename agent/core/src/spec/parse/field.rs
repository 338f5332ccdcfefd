//! Parses the values of single fields. The callers add the field's path to an error.

use super::SpecError;
use crate::spec::{MACHINE_VARIABLE, Stability};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;
use std::ops::RangeInclusive;

/// Longest part of a wrong value in an error.
const MAX_SHOWN: usize = 64;

/// Most entries of a list.
const MAX_ITEMS: usize = 10_000;

/// Most memory of a workload in MiB, and most space of a disk in GiB. Later products of them fit into 64 bits.
pub(super) const MAX_SIZE: i64 = 1 << 24;

/// The longest time in a spec.
pub(super) const MAX_SECONDS: i64 = 24 * 60 * 60;

/// Adds its place to an error, from the inside out.
pub(super) trait At<T> {
    fn at(self, place: impl Display) -> Result<T, SpecError>;
}

impl<T> At<T> for Result<T, SpecError> {
    fn at(self, place: impl Display) -> Self {
        self.map_err(|SpecError { field, reason }| {
            let separator = if field.is_empty() || field.starts_with('[') { "" } else { "." };
            SpecError { field: format!("{place}{separator}{field}"), reason }
        })
    }
}

pub(super) fn error(reason: impl Into<String>) -> SpecError {
    SpecError { field: String::new(), reason: reason.into() }
}

pub(super) fn missing(right: impl Display) -> SpecError {
    error(format!("it is missing: write {right}"))
}

pub(super) fn wrong(value: &str, right: impl Display) -> SpecError {
    if value.is_empty() {
        return missing(right);
    }
    let shown: String = value.chars().take(MAX_SHOWN).collect();
    let cause = if value.contains(MACHINE_VARIABLE) { ", because this field takes no variable there" } else { "" };
    error(format!("{shown:?} cannot be used{cause}: write {right}"))
}

/// Refuses YAML over the limits of [`crate::yaml`]. The caller judges its syntax.
pub(super) fn yaml_limits(text: &str) -> Result<(), SpecError> {
    match crate::yaml::check(text) {
        Ok(()) | Err(crate::yaml::YamlError::Syntax(_)) => Ok(()),
        Err(limit) => Err(error(limit.to_string())),
    }
}

/// Parses all items of a list.
pub(super) fn each<T, U>(items: &[T], parse: impl Fn(&T) -> Result<U, SpecError>) -> Result<Vec<U>, SpecError> {
    if items.len() > MAX_ITEMS {
        return Err(error(format!("it has {} entries: write at most {MAX_ITEMS}", items.len())));
    }
    items.iter().enumerate().map(|(index, item)| parse(item).at(format_args!("[{index}]"))).collect()
}

/// Fails if a text is there twice.
pub(super) fn distinct<'a>(texts: impl IntoIterator<Item = &'a str>) -> Result<(), SpecError> {
    let mut seen = BTreeSet::new();
    match texts.into_iter().find(|text| !seen.insert(*text)) {
        Some(text) => Err(error(format!("{text:?} is there twice: use each only once"))),
        None => Ok(()),
    }
}

pub(super) fn number<T: TryFrom<i64>>(value: impl Into<i64>, range: RangeInclusive<i64>) -> Result<T, SpecError> {
    let value = value.into();
    let right = format_args!("a number from {} to {}", range.start(), range.end());
    let number = if range.contains(&value) { T::try_from(value).ok() } else { None };
    number.ok_or_else(|| wrong(&value.to_string(), right))
}

/// The fields `stable_seconds` and `deadline_seconds`.
pub(super) fn stability(stable: i32, deadline: i32) -> Result<Stability, SpecError> {
    let stable_seconds = number(stable, 0..=MAX_SECONDS).at("stable_seconds")?;
    let deadline_seconds = number(deadline, 0..=MAX_SECONDS).at("deadline_seconds")?;
    if (1..=stable).contains(&deadline) {
        return Err(wrong(&deadline.to_string(), "more than `stable_seconds`, which it includes"))
            .at("deadline_seconds");
    }
    Ok(Stability { stable_seconds, deadline_seconds })
}

/// A word without regard to its case, and to `-` or `_`.
pub(super) fn word(text: &str) -> String {
    text.to_ascii_lowercase().replace('_', "-")
}

/// A name at Docker or libvirt, which may become a part of a path.
pub(super) fn name(text: &str) -> Result<String, SpecError> {
    let is_valid = (2..=255).contains(&text.len())
        && text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-'));
    let right = "2 to 255 letters, digits, '_', '.' or '-', beginning with a letter or digit";
    if is_valid { Ok(text.to_owned()) } else { Err(wrong(text, right)) }
}

/// An absolute path, without needless parts.
pub(super) fn path(text: &str) -> Result<String, SpecError> {
    let parts: Vec<_> = text.split('/').filter(|part| !matches!(*part, "" | ".")).collect();
    if text.starts_with('/') && !parts.contains(&"..") && !text.contains(char::is_control) {
        Ok(format!("/{}", parts.join("/")))
    } else {
        Err(wrong(text, "an absolute path without '..'"))
    }
}

/// Docker cannot mount over the root of a container.
pub(super) fn mount_path(text: &str) -> Result<String, SpecError> {
    path(text).and_then(|path| if path == "/" { Err(wrong(text, "a path below '/'")) } else { Ok(path) })
}

/// Text that may have secrets, so that errors do not show it.
pub(super) fn text(text: &str) -> Result<String, SpecError> {
    if text.contains('\0') { Err(error("it has a NUL character: remove it")) } else { Ok(text.to_owned()) }
}

pub(super) fn texts(items: &[String]) -> Result<Vec<String>, SpecError> {
    each(items, |item| text(item))
}

/// Environment variables.
pub(super) fn variables<'a>(
    variables: impl IntoIterator<Item = (&'a String, &'a String)>,
) -> Result<BTreeMap<String, String>, SpecError> {
    let sorted: BTreeMap<_, _> = variables.into_iter().collect();
    sorted.into_iter().map(|(name, value)| variable(name, value)).collect()
}

/// Checks one environment variable. The error shows a name only up to a misplaced `=`, because a value follows it,
/// which may be a secret.
fn variable(name: &str, value: &str) -> Result<(String, String), SpecError> {
    let shown = name.split('=').next().unwrap_or_default();
    if shown.is_empty() || shown != name || name.contains('\0') {
        return Err(wrong(shown, "a name without '='"));
    }
    Ok((name.to_owned(), text(value).at(format_args!("[{name}]"))?))
}

/// Decodes base64, also in several lines, if it has text. Anything else is taken as it is.
///
/// The two cannot be confused: YAML mappings, scripts and cloud-init's other formats all have characters that base64 does
/// not have, such as `:` and `#`.
pub(super) fn base64_or_text(text: &str) -> String {
    let joined: String = text.lines().map(str::trim).collect();
    let decoded = BASE64.decode(joined).ok().and_then(|bytes| String::from_utf8(bytes).ok());
    decoded.filter(|text| !is_binary(text)).unwrap_or_else(|| text.to_owned())
}

/// Whether decoded bytes have control characters. A plain word may be valid base64 by chance, and must not be decoded.
fn is_binary(text: &str) -> bool {
    text.contains(|c: char| c.is_control() && !c.is_ascii_whitespace())
}
