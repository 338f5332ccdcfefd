//! `cargo xtask imports`: fails when sibling modules of a workspace crate import each other in a circle.
//!
//! An import counts for the two siblings whose subtrees it connects, at any depth. A parent and its child may import
//! each other, and tests may import anything.

use std::{
    collections::{BTreeMap, BTreeSet, VecDeque},
    path::{Path, PathBuf},
};

use anyhow::{Result, ensure};
use proc_macro2::{TokenStream, TokenTree};

use crate::sources::{self, Module, ModulePath};

/// Checks every library and binary of the workspace.
pub(crate) fn run() -> Result<()> {
    let mut cycles = Vec::new();
    for source in sources::crate_roots()? {
        let graph = Graph::of(sources::modules(&source)?);
        cycles.extend(graph.cycles().iter().map(|cycle| format!("{}: {cycle}", source.display())));
    }
    ensure!(cycles.is_empty(), "sibling modules import each other:\n{}", cycles.join("\n"));
    Ok(())
}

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
    fn of(modules: Vec<Module>) -> Self {
        let mut graph = Self::default();
        for Module { file, path, tokens } in modules {
            graph.read(tokens, &file, &path);
        }
        graph
    }

    /// Adds the imports in `tokens`.
    fn read(&mut self, tokens: TokenStream, file: &Path, module: &[String]) {
        let tokens: Vec<TokenTree> = tokens.into_iter().collect();
        let mut rest = tokens.as_slice();
        while let [token, after @ ..] = rest {
            rest = after;
            match (token, after) {
                (TokenTree::Ident(start), [TokenTree::Punct(_), TokenTree::Punct(colon), path @ ..])
                    if (start == "crate" || start == "super") && colon.as_char() == ':' =>
                {
                    for path in paths(path) {
                        self.add(file, module, &start.to_string(), &path);
                    }
                    rest = path;
                }
                (TokenTree::Group(group), _) => self.read(group.stream(), file, module),
                _ => {}
            }
        }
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

/// The paths that a tree such as `a::{b, c::d}` stands for.
fn paths(tokens: &[TokenTree]) -> Vec<ModulePath> {
    match tokens {
        [TokenTree::Group(group), ..] => {
            let tokens: Vec<TokenTree> = group.stream().into_iter().collect();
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

/// Whether `token` separates the trees of a group.
fn is_comma(token: &TokenTree) -> bool {
    matches!(token, TokenTree::Punct(punct) if punct.as_char() == ',')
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
        let mut parsed = Vec::new();
        for (path, source) in modules {
            let module: ModulePath = path.split("::").map(str::to_owned).collect();
            parsed.extend(sources::Parsed::new(source, Path::new(path), &module).unwrap().modules);
        }
        Graph::of(parsed).cycles()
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
