//! `cargo xtask imports`: fails when sibling modules of a workspace crate import each other in a circle.
//!
//! An import counts for the two siblings whose subtrees it connects, at any depth. A parent and its child may import
//! each other, and tests may import anything.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::{Path, PathBuf},
};

use anyhow::{Context as _, Result, ensure};
use proc_macro2::{TokenStream, TokenTree};
use serde::Deserialize;

/// Checks every library and binary of the workspace.
pub(crate) fn run() -> Result<()> {
    let mut cycles = Vec::new();
    for source in crate_roots()? {
        let mut graph = Graph::default();
        graph.read_file(&source, &[]).with_context(|| format!("read the modules of {}", source.display()))?;
        cycles.extend(graph.cycles().iter().map(|cycle| format!("{}: {cycle}", source.display())));
    }
    ensure!(cycles.is_empty(), "sibling modules import each other:\n{}", cycles.join("\n"));
    Ok(())
}

/// `lib.rs` and `main.rs` of every member, relative to the root of the workspace.
fn crate_roots() -> Result<Vec<PathBuf>> {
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

/// Path of a module or an item below the crate's root.
type ModulePath = Vec<String>;

/// Where a module imports from a sibling.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Import {
    file: PathBuf,
    path: String,
}

/// Imports between the children of one module, by importing and imported child. One example of each is enough.
type Siblings = BTreeMap<(String, String), Import>;

/// Imports between siblings, by parent.
#[derive(Debug, Default)]
struct Graph {
    imports: BTreeMap<ModulePath, Siblings>,
}

impl Graph {
    /// Adds the module in `file`, and the modules that it declares.
    fn read_file(&mut self, file: &Path, module: &[String]) -> Result<()> {
        let path = crate::root()?.join(file);
        let text = std::fs::read_to_string(&path).with_context(|| format!("read {}", path.display()))?;
        let tokens = text.parse().map_err(|error| anyhow::anyhow!("parse {}: {error}", path.display()))?;
        for child in self.read(tokens, file, module) {
            // The root of a crate and `mod.rs` have their modules beside them, other files in a folder of their name.
            let is_beside = module.is_empty() || file.ends_with("mod.rs");
            let mut folder = if is_beside { file.with_file_name("") } else { file.with_extension("") };
            folder.extend(&child[module.len()..]);
            let flat = folder.with_extension("rs");
            let nested = folder.join("mod.rs");
            let source = if crate::root()?.join(&flat).exists() { flat } else { nested };
            self.read_file(&source, &child)?;
        }
        Ok(())
    }

    /// Adds the imports in `tokens`, and returns the modules declared there that have a file of their own.
    ///
    /// Tokens and not a syntax tree, which ends at the arguments of macros.
    fn read(&mut self, tokens: TokenStream, file: &Path, module: &[String]) -> Vec<ModulePath> {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut files = Vec::new();
        let mut rest = tokens.as_slice();
        while let [token, after @ ..] = rest {
            rest = after;
            match (token, after) {
                // `#[cfg(test)]`
                (TokenTree::Punct(_), [TokenTree::Group(attribute), item @ ..])
                    if attribute.stream().to_string().replace(' ', "") == "cfg(test)" =>
                {
                    rest = after_item(item);
                }
                (TokenTree::Ident(keyword), [TokenTree::Ident(name), body, item @ ..]) if keyword == "mod" => {
                    let child = [module, &[name.to_string()]].concat();
                    match body {
                        TokenTree::Group(body) => files.extend(self.read(body.stream(), file, &child)),
                        _ => files.push(child),
                    }
                    rest = item;
                }
                (TokenTree::Ident(start), [TokenTree::Punct(_), TokenTree::Punct(colon), path @ ..])
                    if (start == "crate" || start == "super") && colon.as_char() == ':' =>
                {
                    for path in paths(path) {
                        self.add(file, module, &start.to_string(), &path);
                    }
                    rest = path;
                }
                (TokenTree::Group(group), _) => files.extend(self.read(group.stream(), file, module)),
                _ => {}
            }
        }
        files
    }

    /// Adds the import of `start::path` by `module`, unless one of the two contains the other.
    fn add(&mut self, file: &Path, module: &[String], start: &str, path: &[String]) {
        // `start` may be followed by more `super`.
        let above = path.iter().take_while(|name| *name == "super").count();
        let base = if start == "crate" { 0 } else { module.len().saturating_sub(1 + above) };
        let target = [&module[..base], &path[above..]].concat();
        let common = module.iter().zip(&target).take_while(|(a, b)| a == b).count();
        if let (Some(from), Some(to)) = (module.get(common), target.get(common)) {
            let import = Import { file: file.to_owned(), path: format!("{start}::{}", path.join("::")) };
            let siblings = self.imports.entry(module[..common].to_vec()).or_default();
            siblings.entry((from.clone(), to.clone())).or_insert(import);
        }
    }

    /// Descriptions of enough cycles to contain every import that is part of one.
    fn cycles(&self) -> Vec<String> {
        let mut cycles = Vec::new();
        for (parent, imports) in &self.imports {
            let parent = if parent.is_empty() { "the crate".to_owned() } else { parent.join("::") };
            let mut described = BTreeSet::new();
            for (from, to) in imports.keys() {
                if described.contains(&(from, to)) {
                    continue;
                }
                let Some(way_back) = shortest_path(imports, to, from) else { continue };
                let mut cycle = format!("cycle in {parent}");
                let mut importer = from;
                for imported in way_back {
                    let Import { file, path } = &imports[&(importer.clone(), imported.clone())];
                    cycle += &format!("\n    {importer} -> {imported}: {} uses {path}", file.display());
                    described.insert((importer, imported));
                    importer = imported;
                }
                cycles.push(cycle);
            }
        }
        cycles
    }
}

/// What follows the item at the start of `tokens`: an item ends with its body or a semicolon.
fn after_item(tokens: &[TokenTree]) -> &[TokenTree] {
    let is_end = |token: &TokenTree| match token {
        TokenTree::Group(group) => group.delimiter() == proc_macro2::Delimiter::Brace,
        TokenTree::Punct(punct) => punct.as_char() == ';',
        TokenTree::Ident(_) | TokenTree::Literal(_) => false,
    };
    let end = tokens.iter().position(is_end).map_or(tokens.len(), |index| index + 1);
    &tokens[end..]
}

/// The paths that a tree such as `a::{b, c::d}` stands for.
fn paths(tokens: &[TokenTree]) -> Vec<ModulePath> {
    match tokens {
        [TokenTree::Group(group), ..] => {
            let tokens: Vec<TokenTree> = group.stream().into_iter().collect();
            let is_comma = |token: &TokenTree| matches!(token, TokenTree::Punct(punct) if punct.as_char() == ',');
            tokens.split(is_comma).filter(|tree| !tree.is_empty()).flat_map(paths).collect()
        }
        [TokenTree::Ident(name), TokenTree::Punct(a), TokenTree::Punct(b), rest @ ..]
            if a.as_char() == ':' && b.as_char() == ':' =>
        {
            let rest = paths(rest).into_iter();
            rest.map(|path| [vec![name.to_string()], path].concat()).collect()
        }
        [TokenTree::Ident(name), ..] if name != "self" => vec![vec![name.to_string()]],
        // `self`, `*`, or the type arguments of `::<T>`.
        _ => vec![Vec::new()],
    }
}

/// The modules on the shortest way along imports from one sibling to another, both included.
fn shortest_path<'a>(imports: &'a Siblings, from: &'a String, to: &String) -> Option<Vec<&'a String>> {
    let mut seen = BTreeSet::from([from]);
    let mut queue = VecDeque::from([vec![from]]);
    while let Some(path) = queue.pop_front() {
        let last = *path.last()?;
        if last == to {
            return Some(path);
        }
        for (_, next) in imports.keys().filter(|(importer, _)| importer == last) {
            if seen.insert(next) {
                queue.push_back([path.as_slice(), &[next]].concat());
            }
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cycles among modules `(path, source)`.
    fn cycles(modules: &[(&str, &str)]) -> Vec<String> {
        let mut graph = Graph::default();
        for (path, source) in modules {
            let module: ModulePath = path.split("::").map(str::to_owned).collect();
            graph.read(source.parse().unwrap(), Path::new(path), &module);
        }
        graph.cycles()
    }

    #[test]
    fn cycle_names_a_file_and_a_path_for_each_arrow() {
        let found = cycles(&[
            ("a::deep", "use crate::{b::{B, C}, other::D};"),
            ("b", "fn f() { select! { x = super::c::f() => {} } }"),
            ("c", "impl C { fn f(a: crate::a::A) {} }"),
        ]);
        let arrows = "a -> b: a::deep uses crate::b::B\n    b -> c: b uses super::c::f\n    c -> a: c uses crate::a::A";
        assert_eq!(found, [format!("cycle in the crate\n    {arrows}")]);
    }

    #[test]
    fn cycle_below_the_root_names_its_parent() {
        let found = cycles(&[("p::a", "use super::b::B;"), ("p::b::c", "use super::super::a::A;")]);
        assert!(found[0].starts_with("cycle in p\n"), "{found:?}");
    }

    #[test]
    fn parent_and_child_may_import_each_other() {
        assert!(cycles(&[("a", "use self::b::B; mod b { use super::A; }"), ("a::b", "use crate::a::A;")]).is_empty());
    }

    #[test]
    fn tests_may_import_anything() {
        let test = "#[cfg(test)] use crate::b::B; #[cfg(test)] mod tests { use crate::b::B; }";
        assert!(cycles(&[("a", test), ("b", "use crate::a::A;")]).is_empty());
    }
}
