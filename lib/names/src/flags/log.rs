//! The words of a log filter, for the programs and for the operator's check of a node's filter.

/// Whether `word` is a level of `tracing`, by name or by number.
pub fn is_level(word: &str) -> bool {
    ["off", "error", "warn", "info", "debug", "trace"].iter().any(|level| word.eq_ignore_ascii_case(level))
        || word.parse::<usize>().is_ok_and(|number| number <= 5)
}

/// The filter as all releases read it: without blanks around its parts, and with `warn` for `warning`.
pub fn normalise(filter: &str) -> String {
    let parts = filter.split(',').map(str::trim).map(|part| {
        let (module, level) = part.split_at(part.rfind('=').map_or(0, |at| at + 1));
        format!("{module}{}", if level.eq_ignore_ascii_case("warning") { "warn" } else { level })
    });
    parts.collect::<Vec<_>>().join(",")
}

/// The word that stands where the level should. `tracing` would take it for a module, and log nothing else.
pub fn typo(filter: &str) -> Option<&str> {
    if bare_words(filter).any(is_level) { None } else { bare_words(filter).find(|word| !is_module(word)) }
}

/// The directives of a filter that are one word, and so either a level or a module.
fn bare_words(filter: &str) -> impl Iterator<Item = &str> {
    filter.split(',').filter(|part| !part.is_empty() && !part.contains(['=', '[', ']', '{', '}']))
}

/// Whether a word looks like the name of a module, as in `RUST_LOG=peat_node`, and so is no misspelt level.
fn is_module(word: &str) -> bool {
    word.starts_with("peat") || word.contains(['_', ':'])
}

/// A part such as `info;iroh=warn`, which needs a comma. `tracing` would take it for one module, and log nothing.
pub fn lacks_comma(filter: &str) -> Option<&str> {
    filter.split(',').find(|part| part.contains([';', ' ']) && !part.contains(['[', ']']))
}
