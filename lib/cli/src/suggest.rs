//! The word that was probably meant, for "did you mean".

/// The word of `known` with the fewest edits from `word`. None if all are too different.
///
/// A word counts as similar if at most a third of its letters differ, or if one of the two contains the other.
pub fn nearest<'a>(word: &str, known: impl IntoIterator<Item = &'a str>) -> Option<&'a str> {
    let word = plain(word);
    let similar = known.into_iter().filter_map(|known| {
        let other = plain(known);
        let (short, long) = if word.len() < other.len() { (&word, &other) } else { (&other, &word) };
        let edits = distance(&word, &other);
        let is_typo = edits <= (long.len() / 3).max(1);
        let is_part = short.len() >= 3 && long.contains(short);
        // Of equally near words, the one with the longest common beginning.
        let differs_at = word.bytes().zip(other.bytes()).take_while(|(a, b)| a == b).count();
        (is_typo || is_part).then_some(((edits, usize::MAX - differs_at), known))
    });
    similar.min_by_key(|(rank, _)| *rank).map(|(_, known)| known)
}

/// How many letters must be added, removed, replaced or swapped to make one word of the other.
pub fn distance(a: &str, b: &str) -> usize {
    strsim::osa_distance(a, b)
}

/// A name in lower case, with `-` for `_`.
pub(crate) fn plain(name: &str) -> String {
    name.to_lowercase().replace('_', "-")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn suggestion_is_the_nearest_word_in_any_order() {
        let known = ["digest", "delete", "get", "put", "start", "status", "stop", "log-level", "data-dir", "env"];
        for (word, near) in [
            ("delet", Some("delete")),
            ("del", Some("delete")),
            ("digets", Some("digest")),
            ("pt", Some("put")),
            ("statsu", Some("status")),
            ("strat", Some("start")),
            ("LOG_LEVEL", Some("log-level")),
            ("data", Some("data-dir")),
            ("environment", Some("env")),
            ("frobnicate", None),
            ("x", None),
            ("", None),
        ] {
            assert_eq!((nearest(word, known), nearest(word, known.into_iter().rev())), (near, near), "{word}");
        }
    }
}
