//! Links between pages, and the pages that programs, charts and comments name.

use std::{fs, path::Path, process::Command};

use regex::Regex;

/// The anchors that GitHub gives the headings of a page.
fn anchors(page: &str) -> impl Iterator<Item = String> {
    let headings = page.split("```").step_by(2).flat_map(str::lines).filter(|line| line.starts_with('#'));
    headings.map(|line| {
        let title = line.trim_start_matches('#').trim().to_lowercase().replace(' ', "-");
        title.chars().filter(|&c| c.is_alphanumeric() || c == '-' || c == '_').collect()
    })
}

#[test]
fn every_link_leads_to_a_file_and_heading() {
    let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("..");
    let relative = Regex::new(r"\]\(([^)#: ]*)(?:#([^)]+))?\)").unwrap();
    let from_root = Regex::new(r"(?:^|[^/\w])(docs/[\w/-]+\.md)(?:#([\w-]+))?").unwrap();
    let files = Command::new("git").arg("ls-files").current_dir(&root).output().unwrap().stdout;
    let (mut checked, mut broken) = (0, Vec::new());
    for name in String::from_utf8(files).unwrap().lines() {
        let file = root.join(name);
        let Ok(text) = fs::read_to_string(&file) else { continue };
        let (links, folder) =
            if name.ends_with(".md") { (&relative, file.parent().unwrap()) } else { (&from_root, root.as_path()) };
        for link in links.captures_iter(&text) {
            let target = if link[1].is_empty() { file.clone() } else { folder.join(&link[1]) };
            let has = |anchor: &str| anchors(&fs::read_to_string(&target).unwrap()).any(|found| found == anchor);
            if !target.exists() || link.get(2).is_some_and(|anchor| !has(anchor.as_str())) {
                broken.push(format!("{name}: {}", &link[0]));
            }
            checked += 1;
        }
    }
    assert!(checked > 100 && broken.is_empty(), "of {checked} links: {broken:#?}");
}
