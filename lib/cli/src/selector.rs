//! The values of `--to`, which select the machines of a deployment or the sites of a delivery.
//!
//! | value | selects those |
//! |---|---|
//! | `*` | that exist |
//! | `aurora,boreas` | with one of these names |
//! | `kind=ship`, `label:kind=ship` | with this label |
//! | `kind=ship,region=north` | with both labels, as in kubectl |
//! | `label:kind=ship,label:region=north` | with either label |
//!
//! The last two differ because each was released with that meaning, by the plugin and by the agent.

/// What a label begins with in signed documents, and in the agent's first syntax.
pub const LABEL_PREFIX: &str = "label:";

/// The targets in one value of `--to`. It selects what any of them selects.
pub type Selector = Vec<Target>;

/// One part of a [`Selector`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Target {
    /// Every machine or site.
    All,
    /// The one with this name.
    Name(String),
    /// Those that have all of these labels. Never empty.
    Labels(Vec<Label>),
}

/// A label of a machine or a site.
#[derive(Debug, Clone, PartialEq, Eq)]
#[expect(missing_docs, reason = "the names say it all")]
pub struct Label {
    pub name: String,
    pub value: String,
}

/// Parses one value of `--to`.
///
/// # Errors
/// What to write instead.
pub fn parse(text: &str) -> Result<Selector, &'static str> {
    let mut selector = Selector::new();
    let mut follows_plain_label = false;
    let parts = split(text)?;
    let has_prefix = parts.iter().any(|part| part.starts_with(LABEL_PREFIX));
    for part in parts {
        let is_plain_label = part.contains('=') && !part.starts_with(LABEL_PREFIX);
        if is_plain_label && has_prefix {
            // Between plain labels a comma means "and", and between those with the prefix it means "or".
            return Err("write all labels with `label:`, or none");
        }
        if is_plain_label {
            let label = plain_label(&part)?;
            match selector.last_mut() {
                Some(Target::Labels(labels)) if follows_plain_label => {
                    if labels.iter().any(|other| other.name == label.name && other.value != label.value) {
                        return Err("a label has only one value: repeat --to for each");
                    }
                    labels.push(label);
                }
                _ => selector.push(Target::Labels(vec![label])),
            }
        } else if let Some(label) = part.strip_prefix(LABEL_PREFIX) {
            // Signed documents have this text as it was typed, so nothing is trimmed or checked.
            let (name, value) = label.split_once('=').ok_or("write a label as NAME=VALUE")?;
            selector.push(Target::Labels(vec![Label { name: name.to_owned(), value: value.to_owned() }]));
        } else if part == "*" {
            selector.push(Target::All);
        } else if is_set_requirement(&part) {
            return Err("`in`, `notin` and `!` are not supported: list the names, or repeat --to for each NAME=VALUE");
        } else {
            selector.push(Target::Name(part));
        }
        follows_plain_label = is_plain_label;
    }
    Ok(selector)
}

/// Splits a value of `--to` at its commas. After `label:`, a comma belongs to the label's value, unless another `label:`
/// follows it.
///
/// # Errors
/// What to write instead.
pub fn split(text: &str) -> Result<Vec<String>, &'static str> {
    let mut parts: Vec<String> = Vec::new();
    for part in text.split(',') {
        match parts.last_mut() {
            Some(label) if label.starts_with(LABEL_PREFIX) && !part.trim().starts_with(LABEL_PREFIX) => {
                if part.contains('=') {
                    return Err("a target has one label: write `label:` before each");
                }
                label.push(',');
                label.push_str(part);
            }
            _ if part.trim().is_empty() => return Err("a target is empty"),
            _ => parts.push(part.trim().to_owned()),
        }
    }
    Ok(parts)
}

/// Whether a part begins one of kubectl's `!ring`, `kind in (a,b)` and `name notin (a,b,c)`. Taken as names, the last
/// would select `b`, which it excludes.
fn is_set_requirement(part: &str) -> bool {
    let operator = part.split_once('(').and_then(|(before, _)| before.split_whitespace().nth(1));
    part.starts_with('!') || matches!(operator, Some("in" | "notin"))
}

/// Parses `NAME=VALUE`. kubectl's `!=` and `==`, and two labels without a comma, would select nothing, and are refused.
fn plain_label(text: &str) -> Result<Label, &'static str> {
    let (name, value) = text.split_once('=').unwrap_or_default();
    let name = name.trim();
    if name.is_empty() || name.ends_with('!') || value.contains('=') {
        return Err("write a label as NAME=VALUE");
    }
    Ok(Label { name: name.to_owned(), value: value.trim().to_owned() })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(pairs: &[(&str, &str)]) -> Target {
        let label = |(name, value): &(&str, &str)| Label { name: (*name).to_owned(), value: (*value).to_owned() };
        Target::Labels(pairs.iter().map(label).collect())
    }

    fn name(text: &str) -> Target {
        Target::Name(text.to_owned())
    }

    #[test]
    fn label_means_the_same_with_and_without_its_prefix() {
        assert_eq!(parse("kind=ship").unwrap(), [labels(&[("kind", "ship")])]);
        assert_eq!(parse("label:kind=ship"), parse("kind=ship"));
    }

    #[test]
    fn commas_keep_their_released_meanings() {
        assert_eq!(parse("a=1,b=").unwrap(), [labels(&[("a", "1"), ("b", "")])]);
        assert_eq!(parse("label:a=1,label:b=2").unwrap(), [labels(&[("a", "1")]), labels(&[("b", "2")])]);
        assert_eq!(parse("a, *,label:site=c,d").unwrap(), [name("a"), Target::All, labels(&[("site", "c,d")])]);
    }

    #[test]
    fn name_beside_a_plain_label_is_a_further_target() {
        assert_eq!(parse("a=1,aurora,b=2").unwrap(), [labels(&[("a", "1")]), name("aurora"), labels(&[("b", "2")])]);
    }

    #[test]
    fn doubtful_values_are_refused() {
        for text in ["", "a,", "=1", "a!=1", "a==1", "label:a", "label:a=1,b=2", "a=1,label:b=2", "a=1 b=2", "a=1,a=2"]
        {
            assert!(parse(text).is_err(), "{text}");
        }
    }

    #[test]
    fn sets_of_kubectl_are_not_taken_for_names() {
        for text in ["name notin (a,b,c)", "kind in(ship,buoy)", "a,!ring"] {
            assert!(parse(text).is_err(), "{text}");
        }
        assert_eq!(parse("Aurora (spare)").unwrap(), [name("Aurora (spare)")]);
    }
}
