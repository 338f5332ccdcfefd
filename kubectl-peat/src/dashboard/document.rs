//! The dashboard as one HTML document with its style and scripts. The server and `--output` use the same one.

use std::io;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use jiff::Timestamp;
use peat_serve::page;
use serde_json::json;
use sha2::{Digest as _, Sha256};

use super::view::View;

/// The JavaScript modules, each after those that it imports.
const MODULES: [&str; 7] = [
    page::ELEMENTS,
    include_str!("page/parts.js"),
    include_str!("page/filter.js"),
    include_str!("page/findings.js"),
    include_str!("page/picture.js"),
    include_str!("page/tables.js"),
    include_str!("page/page.js"),
];

/// The document that the server sends. It has no data: its script asks for that with the token.
pub(super) fn live() -> String {
    assemble("null")
}

/// A document that has its data.
pub(crate) fn snapshot(view: &View, read_at: Timestamp) -> io::Result<String> {
    let data = serde_json::to_string(&json!({ "readAt": read_at.as_millisecond(), "view": view }))?;
    // In JSON this character occurs only within strings. Without it, no text can end the element.
    Ok(assemble(&data.replace('<', "\\u003c")))
}

/// The Content Security Policy: only the document's own script and style, and requests to its own server.
pub(super) fn policy() -> String {
    let hash = |text: String| STANDARD.encode(Sha256::digest(text));
    format!(
        "default-src 'none'; script-src 'sha256-{}'; style-src 'sha256-{}'; img-src data:; connect-src 'self'; \
         base-uri 'none'; form-action 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
        hash(script()),
        hash(style()),
    )
}

fn assemble(data: &str) -> String {
    include_str!("page/index.html")
        .replace("{policy}", &policy())
        .replace("{icon}", &format!("data:image/svg+xml;base64,{}", STANDARD.encode(page::ICON)))
        .replace("<!-- style -->", &format!("<style>{}</style>", style()))
        .replace("<!-- script -->", &format!(r#"<script type="module">{}</script>"#, script()))
        // The data comes last, so that nothing in it is taken for a placeholder.
        .replace("<!-- data -->", &format!(r#"<script type="application/json" id="snapshot">{data}</script>"#))
}

/// All modules as one, because a file cannot import others. So each import must stand on one line, and no two modules
/// may declare the same name.
fn script() -> String {
    join(MODULES.iter().flat_map(|module| module.lines()).filter(|line| !line.starts_with("import ")))
}

fn style() -> String {
    join(page::STYLE.lines().chain(include_str!("page/style.css").lines()))
}

/// Browsers hash a text with these line ends, whichever a checkout has.
fn join<'a>(lines: impl Iterator<Item = &'a str>) -> String {
    Vec::from_iter(lines).join("\n")
}
