//! `cargo xtask statements`: fails when a source packs several steps into one statement.
//!
//! It finds two forms that clippy has no lint for. Tests may use both.

use anyhow::{Result, ensure};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};

use crate::sources;

/// Checks every library and binary of the workspace.
pub(crate) fn run() -> Result<()> {
    let mut findings = Vec::new();
    for root in sources::crate_roots()? {
        for module in sources::modules(&root)? {
            for finding in find(module.tokens) {
                findings.push(format!("{}: {finding}", module.file.display()));
            }
        }
    }
    ensure!(findings.is_empty(), "these statements have several steps:\n{}", findings.join("\n"));
    Ok(())
}

/// Describes each packed form in `tokens`, with its remedy.
fn find(tokens: TokenStream) -> Vec<String> {
    let tokens: Vec<TokenTree> = tokens.into_iter().collect();
    let mut findings = Vec::new();
    for statement in tokens.split_inclusive(|token| is_punct(token, ';')) {
        if let Some(values) = packed_values(statement) {
            findings.push(format!("give each value of `{values}` its own statement"));
        }
    }
    for (index, token) in tokens.iter().enumerate() {
        let TokenTree::Group(group) = token else { continue };
        if matches!(&tokens[..index], [.., TokenTree::Ident(method)] if method == "filter") && ignores_item(group) {
            findings.push(format!("write `filter{group}` with `if` or `match`"));
        }
        findings.extend(find(group.stream()));
    }
    findings
}

/// The right side of a statement that ends as `(a, b) = (x, y);` does, perhaps with types.
fn packed_values(statement: &[TokenTree]) -> Option<&Group> {
    let [.., TokenTree::Group(left), equals, TokenTree::Group(right), end] = statement else { return None };
    if !is_punct(equals, '=') || !is_punct(end, ';') || !is_tuple(left) || !is_tuple(right) {
        return None;
    }
    let is_packed = match &statement[..statement.len() - 4] {
        [] => true,
        // The statement follows a block.
        [.., TokenTree::Group(before)] => before.delimiter() == Delimiter::Brace,
        [.., TokenTree::Ident(keyword)] => keyword == "let",
        // `left` has the types. They belong to one value, unless its pattern is a tuple too.
        [.., TokenTree::Group(pattern), colon] => is_punct(colon, ':') && is_tuple(pattern),
        _ => false,
    };
    is_packed.then_some(right)
}

fn is_tuple(group: &Group) -> bool {
    group.delimiter() == Delimiter::Parenthesis && group.stream().into_iter().any(|token| is_punct(&token, ','))
}

/// Whether these arguments are a closure that begins with `|_|`.
fn ignores_item(arguments: &Group) -> bool {
    let tokens: Vec<TokenTree> = arguments.stream().into_iter().skip_while(is_move).collect();
    let [open, TokenTree::Ident(name), close, ..] = &tokens[..] else { return false };
    is_punct(open, '|') && name == "_" && is_punct(close, '|')
}

fn is_move(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Ident(keyword) if keyword == "move")
}

fn is_punct(token: &TokenTree, expected: char) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == expected)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::path::Path;

    fn count(body: &str) -> usize {
        let parsed = sources::Parsed::new(&format!("fn f() {{ {body} }}"), Path::new("lib.rs"), &[]).unwrap();
        parsed.modules.into_iter().map(|module| find(module.tokens).len()).sum()
    }

    #[test]
    fn packed_forms_are_found_at_any_depth() {
        for body in [
            "let (a, mut b) = (x(), y);",
            "let (a, b): (u8, u8) = (1, 2);",
            "(self.a, self.b) = (1, 2);",
            "if x { f(); } (a, b) = (1, 2);",
            "select! { _ = x => { let (a, b) = (1, 2); } }",
            "x.filter(|_| y)",
            "f(|| x.filter(move |_| !y).map(g))",
        ] {
            assert_eq!(count(body), 1, "{body}");
        }
    }

    #[test]
    fn one_value_and_tests_are_left_alone() {
        for body in [
            "let (a, b) = pair();",
            "let (a, b) = (x, y).into();",
            "let pair = (x, y);",
            "let pair: (u8, u8) = (x, y);",
            "*entry(a, b) = (x, y);",
            "let (Some(a), Some(b)) = (x, y) else { return };",
            "(a, b) == (x, y);",
            "x.filter(|it| it.is_empty()).map(|_| y)",
            "x.filter(|(_, b)| *b)",
            "#[cfg(test)] mod tests { fn f() { let (a, b) = (1, 2); } }",
        ] {
            assert_eq!(count(body), 0, "{body}");
        }
    }
}
