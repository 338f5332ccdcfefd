//! Conditional requests and ranges (RFC 9110, 13 and 14).

use http::header::{IF_MATCH, IF_NONE_MATCH, IF_RANGE, RANGE};
use http::{HeaderMap, StatusCode};
use std::ops::Range;

/// What a read gets of a file.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Answer {
    Whole,
    Part(Range<u64>),
    Nothing(StatusCode),
}

/// `tag`: the entity tag of the file, with its quotes.
pub(super) fn evaluate(headers: &HeaderMap, tag: &str, size: u64) -> Answer {
    let text = |name| headers.get(name).map(|value| value.to_str().unwrap_or_default());
    if text(IF_MATCH).is_some_and(|list| !names_tag(list, tag)) {
        return Answer::Nothing(StatusCode::PRECONDITION_FAILED);
    }
    if text(IF_NONE_MATCH).is_some_and(|list| names_tag(&list.replace("W/", ""), tag)) {
        return Answer::Nothing(StatusCode::NOT_MODIFIED);
    }
    if text(IF_RANGE).is_some_and(|known| known != tag) {
        return Answer::Whole;
    }
    match text(RANGE).and_then(|text| range(text, size)) {
        None => Answer::Whole,
        Some(range) if range.is_empty() => Answer::Nothing(StatusCode::RANGE_NOT_SATISFIABLE),
        Some(range) => Answer::Part(range),
    }
}

/// Whether a list of entity tags has `tag`, or the `*` that stands for any.
fn names_tag(list: &str, tag: &str) -> bool {
    list.split(',').any(|item| [tag, "*"].contains(&item.trim()))
}

/// None for anything but one range, which a server may ignore.
fn range(text: &str, size: u64) -> Option<Range<u64>> {
    let (first, last) = text.strip_prefix("bytes=")?.trim().split_once('-')?;
    if first.is_empty() {
        return Some(size.saturating_sub(last.parse().ok()?)..size);
    }
    let first: u64 = first.parse().ok()?;
    let last: u64 = if last.is_empty() { u64::MAX } else { last.parse().ok()? };
    Some(first..last.saturating_add(1).min(size))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_and_conditions_follow_the_standard() {
        let nothing = |status| Answer::Nothing(StatusCode::from_u16(status).unwrap());
        for (headers, answer) in [
            (&[("range", "bytes=0-0")][..], Answer::Part(0..1)),
            (&[("range", "bytes=4-")], Answer::Part(4..10)),
            (&[("range", "bytes=4-99")], Answer::Part(4..10)),
            (&[("range", "bytes=-3")], Answer::Part(7..10)),
            (&[("range", "bytes=-30")], Answer::Part(0..10)),
            (&[("range", "bytes=10-")], nothing(416)),
            (&[("range", "bytes=-0")], nothing(416)),
            (&[("range", "bytes=5-4")], nothing(416)),
            (&[("range", "bytes=0-1,4-5")], Answer::Whole),
            (&[("range", "bytes=4-"), ("if-range", "\"a\"")], Answer::Part(4..10)),
            (&[("range", "bytes=4-"), ("if-range", "\"b\"")], Answer::Whole),
            (&[("if-none-match", "\"b\", W/\"a\"")], nothing(304)),
            (&[("if-none-match", "\"b\""), ("if-match", "*")], Answer::Whole),
            (&[("if-match", "W/\"a\"")], nothing(412)),
        ] {
            let map = headers.iter().map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap())).collect();
            assert_eq!(evaluate(&map, "\"a\"", 10), answer, "{headers:?}");
        }
    }
}
