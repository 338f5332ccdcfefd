//! The Rust sources of the workspace as tokens, without their tests.
//!
//! Tokens and not a syntax tree, which ends at the arguments of macros.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, Result, ensure};
use proc_macro2::{Delimiter, Group, TokenStream, TokenTree};
use serde::Deserialize;

/// Path of a module or an item below the crate's root.
pub(crate) type ModulePath = Vec<String>;

/// The code of one module, without that of the modules in it.
pub(crate) struct Module {
    /// Relative to the root of the workspace.
    pub(crate) file: PathBuf,
    pub(crate) path: ModulePath,
    pub(crate) tokens: TokenStream,
}

/// `lib.rs` and `main.rs` of every member, relative to the root of the workspace.
pub(crate) fn crate_roots() -> Result<Vec<PathBuf>> {
    #[derive(Deserialize)]
    struct Metadata {
        packages: Vec<Package>,
    }
    #[derive(Deserialize)]
    struct Package {
        targets: Vec<Target>,
    }
    #[derive(Deserialize)]
    struct Target {
        kind: Vec<String>,
        src_path: PathBuf,
    }
    let root = crate::root()?;
    let mut cargo = crate::cargo::command();
    let output = cargo.current_dir(&root).args(["metadata", "--no-deps", "--format-version", "1"]).output();
    let output = output.context("start cargo metadata")?;
    ensure!(output.status.success(), "cargo metadata: {}", String::from_utf8_lossy(&output.stderr));
    let metadata: Metadata = serde_json::from_slice(&output.stdout).context("parse the output of cargo metadata")?;
    let targets = metadata.packages.into_iter().flat_map(|package| package.targets);
    let products = targets.filter(|target| target.kind.iter().any(|kind| kind == "lib" || kind == "bin"));
    products.map(|target| Ok(target.src_path.strip_prefix(&root)?.to_owned())).collect()
}

/// All modules of the crate that begins in the file `root`.
pub(crate) fn modules(root: &Path) -> Result<Vec<Module>> {
    read_file(root, &[]).with_context(|| format!("read the modules of {}", root.display()))
}

/// The module `path` in `file`, and all modules below it.
fn read_file(file: &Path, path: &[String]) -> Result<Vec<Module>> {
    let absolute = crate::root()?.join(file);
    let text = std::fs::read_to_string(&absolute).with_context(|| format!("read {}", absolute.display()))?;
    let Parsed { mut modules, declared } = Parsed::new(&text, file, path)?;
    for child in declared {
        // The root of a crate and `mod.rs` have their modules beside them, other files in a folder of their name.
        let is_beside = path.is_empty() || file.ends_with("mod.rs");
        let mut folder = if is_beside { file.with_file_name("") } else { file.with_extension("") };
        folder.extend(&child[path.len()..]);
        let flat = folder.with_extension("rs");
        let source = if crate::root()?.join(&flat).exists() { flat } else { folder.join("mod.rs") };
        modules.extend(read_file(&source, &child)?);
    }
    Ok(modules)
}

/// One file.
#[derive(Default)]
pub(crate) struct Parsed {
    /// Its own module, and those that it contains.
    pub(crate) modules: Vec<Module>,
    /// The modules that it declares, which have files of their own.
    pub(crate) declared: Vec<ModulePath>,
}

impl Parsed {
    /// Parses the `text` of `file`, which is the module `path`.
    pub(crate) fn new(text: &str, file: &Path, path: &[String]) -> Result<Self> {
        let tokens = text.parse().map_err(|error| anyhow::anyhow!("parse {}: {error}", file.display()))?;
        let mut parsed = Self::default();
        parsed.add_module(tokens, file, path);
        Ok(parsed)
    }

    fn add_module(&mut self, tokens: TokenStream, file: &Path, path: &[String]) {
        let tokens = self.own_code(tokens, file, path);
        self.modules.push(Module { file: file.to_owned(), path: path.to_vec(), tokens });
    }

    /// Returns `tokens` without tests and modules, and records those modules.
    fn own_code(&mut self, tokens: TokenStream, file: &Path, path: &[String]) -> TokenStream {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut own = Vec::new();
        let mut rest = tokens.as_slice();
        while let [token, after @ ..] = rest {
            rest = after;
            match (token, after) {
                (TokenTree::Punct(_), [TokenTree::Group(attribute), item @ ..])
                    if attribute.stream().to_string().replace(' ', "") == "cfg(test)" =>
                {
                    rest = after_item(item);
                }
                (TokenTree::Ident(keyword), [TokenTree::Ident(name), body, item @ ..]) if keyword == "mod" => {
                    let child = [path, &[name.to_string()]].concat();
                    match body {
                        TokenTree::Group(body) => self.add_module(body.stream(), file, &child),
                        _ => self.declared.push(child),
                    }
                    rest = item;
                }
                (TokenTree::Group(group), _) => {
                    let inner = self.own_code(group.stream(), file, path);
                    own.push(Group::new(group.delimiter(), inner).into());
                }
                _ => own.push(token.clone()),
            }
        }
        own.into_iter().collect()
    }
}

/// What follows the item at the start of `tokens`: an item ends with its body or a semicolon.
fn after_item(tokens: &[TokenTree]) -> &[TokenTree] {
    let end = tokens.iter().position(ends_item).map_or(tokens.len(), |index| index + 1);
    &tokens[end..]
}

/// Whether `token` is a body in braces or a semicolon.
fn ends_item(token: &TokenTree) -> bool {
    match token {
        TokenTree::Group(group) => group.delimiter() == Delimiter::Brace,
        TokenTree::Punct(punct) => punct.as_char() == ';',
        TokenTree::Ident(_) | TokenTree::Literal(_) => false,
    }
}
