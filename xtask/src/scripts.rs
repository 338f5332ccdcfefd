//! `cargo xtask scripts`: linters and type checkers for what is not Rust, and the links of the manual.
//!
//! `go vet` needs generated code, so the test of the Go client runs it.

use std::{
    fs,
    path::{Path, PathBuf},
    process::Command,
};

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{
    packages::{self, Packages},
    unless_unsupported,
};

/// ruff, ty and ShellCheck as Python packages, which have their binaries.
const PYTHON: Packages = Packages {
    name: "python-linters",
    files: &[("requirements.txt", include_str!("scripts/requirements.txt"))],
    install: Packages::PIP,
};
const NPM: Packages = Packages {
    name: "npm-linters",
    files: &[
        ("package.json", include_str!("scripts/package.json")),
        ("package-lock.json", include_str!("scripts/package-lock.json")),
    ],
    install: Packages::NPM,
};

/// A page of the documentation that prints programs.
const PAGE: &str = "docs/apps/first-application.md";
/// Flags for the scripts of the node's page and the dashboard, which browsers run as they are.
const TSC: &str = "--noEmit --allowJs --checkJs --strict false --target esnext --module esnext \
                   --moduleResolution bundler --lib esnext,dom,dom.iterable xtask/src/scripts/page.d.ts";

/// Runs every tool that this machine can have, and fails if one has a complaint.
pub(crate) async fn run() -> Result<()> {
    let root = crate::root()?;
    let python = save("python", "app.py")?;
    let typescript = save("typescript", "app.ts")?;
    let mut failed = Vec::new();
    let mut check = |program: PathBuf, args: &[&str], files: &[String]| {
        failed.extend(complaining_tool(&root, &program, args, files));
    };
    if let Some(folder) = unless_unsupported("ruff, ty and shellcheck", PYTHON.ensure().await)? {
        let bin = folder.join("venv/bin");
        let files = [tracked(&["*.py"])?, vec![python.clone()]].concat();
        check(bin.join("ruff"), &["check", "--no-cache", "--line-length=120"], &files);
        let sources = [
            "clients/python/src",
            "bench/limits",
            "bench/links",
            "bench/queries.py",
            "bench/tables.py",
            "bench/transactions.py",
        ]
        .map(str::to_owned);
        check(
            bin.join("ty"),
            &["check", "--extra-search-path=clients/python/src"],
            &[&sources[..], &[python]].concat(),
        );
        check(bin.join("shellcheck"), &[], &tracked(&["*.sh", ".ci/run"])?);
        if let Some(folder) = unless_unsupported("actionlint", packages::actionlint().await)? {
            let shellcheck = format!("-shellcheck={}", bin.join("shellcheck").display());
            check(folder.join("actionlint"), &[&shellcheck], &tracked(&[".github/workflows/*"])?);
        }
    }
    if let Some(folder) = unless_unsupported("biome and tsc", NPM.ensure().await)? {
        let bin = folder.join("node_modules/.bin");
        check(
            bin.join("biome"),
            &["lint", "--diagnostic-level=error"],
            &[tracked(&["*.js", "*.mjs", "*.ts"])?, vec![typescript]].concat(),
        );
        check(bin.join("tsc"), &TSC.split(' ').collect::<Vec<_>>(), &tracked(&["*/page/*.js", "*/page/*.d.ts"])?);
    }
    check("make".into(), &["--silent", "docs"], &[]);
    check("gofmt".into(), &["-d"], &tracked(&["*.go"])?);
    ensure!(failed.is_empty(), "complaints of {}", failed.join(", "));
    Ok(())
}

/// Runs a tool, and returns its name if it fails or cannot be started.
fn complaining_tool(root: &Path, program: &Path, args: &[&str], files: &[String]) -> Option<String> {
    let status = Command::new(program).current_dir(root).args(args).args(files).status();
    if status.is_ok_and(|end| end.success()) {
        return None;
    }
    Some(program.file_name().unwrap_or_default().to_string_lossy().into_owned())
}

/// The files in git that match one of `patterns`, relative to the root.
fn tracked(patterns: &[&str]) -> Result<Vec<String>> {
    let output = Command::new("git").current_dir(crate::root()?).args(["ls-files", "--"]).args(patterns).output();
    let output = output.context("start git")?;
    ensure!(output.status.success(), "git ls-files: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8(output.stdout)?.lines().map(str::to_owned).collect())
}

/// Saves the program that [`PAGE`] prints in `language`, and returns its path.
fn save(language: &str, name: &str) -> Result<String> {
    let root = crate::root()?;
    let page = fs::read_to_string(root.join(PAGE)).with_context(|| format!("read {PAGE}"))?;
    let fence = format!("```{language}\n");
    let blocks = page.split(&fence).skip(1).filter_map(|rest| rest.split("```").next());
    let program: String = blocks.collect();
    ensure!(!program.is_empty(), "{PAGE} has no program in {language}");
    let path = Path::new("target/scripts").join(name);
    fs::create_dir_all(root.join("target/scripts")).context("create target/scripts")?;
    fs::write(root.join(&path), program).with_context(|| format!("write {}", path.display()))?;
    Ok(path.display().to_string())
}
