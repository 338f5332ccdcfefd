//! `cargo xtask statements`: fails when a source packs several steps into one statement.
//!
//! It finds three forms that clippy has no lint for. Tests may use all of them.

use anyhow::{Result, ensure};
use proc_macro2::{Delimiter, Group, Ident, Spacing, TokenStream, TokenTree};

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
        if let Some(name) = deciding_closure(statement) {
            findings.push(format!("the closure `{name}` decides something: make it a named function"));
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

/// The name in a statement that ends as `let name = |…| body;` does, if the body decides something.
fn deciding_closure(statement: &[TokenTree]) -> Option<&Ident> {
    // Blocks such as `if let … {}` have no semicolon, so they may precede the binding.
    (0..statement.len()).find_map(|start| {
        let (name, value) = binding(&statement[start..])?;
        decides(closure_body(value)?).then_some(name)
    })
}

/// The name and the value, if `tokens` begin as `let name = value` does, perhaps with `mut` or a type.
fn binding(tokens: &[TokenTree]) -> Option<(&Ident, &[TokenTree])> {
    let (name, rest) = match tokens {
        [keyword, ..] if !is_word(keyword, &["let"]) => return None,
        [_, modifier, TokenTree::Ident(name), rest @ ..] if is_word(modifier, &["mut"]) => (name, rest),
        [_, TokenTree::Ident(name), rest @ ..] => (name, rest),
        _ => return None,
    };
    // Anything else after the name makes it the start of a pattern, as in `Some(x)`.
    if !rest.first().is_some_and(|next| is_punct(next, '=') || is_punct(next, ':')) {
        return None;
    }
    let equals = rest.iter().position(|token| is_punct(token, '='))?;
    Some((name, &rest[equals + 1..]))
}

/// What follows the parameters, if `value` is a closure or a reference to one.
fn closure_body(value: &[TokenTree]) -> Option<&[TokenTree]> {
    let start = value.iter().position(|token| !is_punct(token, '&') && !is_word(token, &["mut", "async", "move"]))?;
    let (open, rest) = value[start..].split_first()?;
    if !is_punct(open, '|') {
        return None;
    }
    let close = rest.iter().position(|token| is_punct(token, '|'))?;
    Some(&rest[close + 1..])
}

/// Whether `tokens` branch or loop, at any depth.
fn decides(tokens: &[TokenTree]) -> bool {
    // `else` stands for `let … else`.
    const KEYWORDS: &[&str] = &["if", "else", "match", "for", "while", "loop", "return"];
    let has_keyword = tokens.iter().any(|token| is_word(token, KEYWORDS));
    let has_operator = tokens.windows(3).any(is_lazy_operator);
    let has_deciding_group = tokens.iter().any(|token| match token {
        TokenTree::Group(group) => decides(&Vec::from_iter(group.stream())),
        _ => false,
    });
    has_keyword || has_operator || has_deciding_group
}

/// Whether `tokens` are the end of an operand and then `&&` or `||`.
///
/// Without an operand before them, these are a double reference and a closure without parameters.
fn is_lazy_operator(tokens: &[TokenTree]) -> bool {
    let [before, TokenTree::Punct(first), second] = tokens else { return false };
    let ends_operand = match before {
        TokenTree::Punct(punct) => punct.as_char() == '?',
        _ => !is_word(before, &["mut", "async", "move"]),
    };
    let is_doubled = first.spacing() == Spacing::Joint && is_punct(second, first.as_char());
    ends_operand && is_doubled && matches!(first.as_char(), '&' | '|')
}

fn is_tuple(group: &Group) -> bool {
    group.delimiter() == Delimiter::Parenthesis && group.stream().into_iter().any(|token| is_punct(&token, ','))
}

/// Whether these arguments are a closure that begins with `|_|`.
fn ignores_item(arguments: &Group) -> bool {
    let tokens: Vec<TokenTree> = arguments.stream().into_iter().skip_while(|token| is_word(token, &["move"])).collect();
    let [open, TokenTree::Ident(name), close, ..] = &tokens[..] else { return false };
    is_punct(open, '|') && name == "_" && is_punct(close, '|')
}

fn is_word(token: &TokenTree, words: &[&str]) -> bool {
    matches!(token, TokenTree::Ident(ident) if words.iter().any(|word| ident == word))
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
    fn a_bound_closure_that_decides_is_found() {
        for body in [
            "let f = |x| if x { 1 } else { 2 };",
            "let mut f = move |x: u8| match x { _ => 1 };",
            "let f = async || { for x in y { g(x).await; } };",
            "let f = || { while x() {} };",
            "let f = || loop {};",
            "let f = || -> u8 { return 1; };",
            "let f = |x| { let Some(y) = x else { panic!() }; y };",
            "let f = |x| x.a && x.b;",
            "let f = |x| g(x)? || x.b;",
            "let f = |x| x.any(|y| y == 1 || y == 2);",
            "let f = |x| matches!(x, Some(y) if y > 1);",
            "let f: fn(bool) -> bool = |x| x && Y;",
            "let f = &mut |x| x && y;",
            "if let Some(x) = y { g(x); } let f = |x| x && y;",
        ] {
            assert_eq!(count(body), 1, "{body}");
        }
    }

    #[test]
    fn a_closure_that_only_abbreviates_is_left_alone() {
        for body in [
            "let f = |source| Error::Read { path, source };",
            "let f = || g(\"if a && b\");",
            "let f = |x| x.unwrap_or_else(|| 1).map_or_else(move || 2, g);",
            "let f = |x: &&str| g(&&x, |y: &&u8| y);",
            "let f = |x| x & &y | z;",
            "let f = |x| matches!(x, A | B);",
            "let f = |x| x + 1; if a && b { f(1); }",
            "let is_due = a || b;",
            "let any = x.any(|y| y.a && y.b);",
            "#[cfg(test)] mod tests { fn f() { let g = |x| x && y; } }",
        ] {
            assert_eq!(count(body), 0, "{body}");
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
