//! `cargo xtask policy`: licences and banned crates by cargo-deny, releases that are not final, and lock files.

use std::path::Path;

use anyhow::{Context as _, Result, ensure};
use peat_cluster::{packages::Packages, unless_unsupported};

/// cargo-deny as a Python package, which has its binary: compiling it would take minutes.
const CARGO_DENY: Packages = Packages {
    name: "cargo-deny",
    files: &[("requirements.txt", include_str!("policy/requirements.txt"))],
    install: Packages::PIP,
};

/// Crates that are used before their final release. hexane is a part of automerge, whose final releases need it.
/// bollard-stubs, the types of bollard, has no others: the version of Docker's API stands after `rc`.
const NOT_FINAL: &[&str] = &["hexane", "bollard-stubs"];

/// Workspaces with a lock file of their own. No test builds them, so only this check finds an outdated lock file.
const OTHER_WORKSPACES: [&str; 2] = ["fuzz", "bench/src/peers/iroh_docs"];

/// Runs every check.
pub(crate) async fn run() -> Result<()> {
    let root = crate::root()?;
    for folder in OTHER_WORKSPACES {
        check_lock_file(&root.join(folder))?;
    }
    let lock_file = std::fs::read_to_string(root.join("Cargo.lock")).context("read Cargo.lock")?;
    let unfinished = prereleases(&lock_file);
    ensure!(unfinished.is_empty(), "not a final release: {}", unfinished.join(", "));
    let folder = unless_unsupported("cargo-deny", CARGO_DENY.ensure().await)?;
    folder.map_or(Ok(()), |folder| cargo_deny(&folder, &root, &["bans", "licenses", "sources"]))
}

/// Not a part of [`run`], so that a new advisory does not stop other work.
pub(crate) async fn advisories() -> Result<()> {
    cargo_deny(&CARGO_DENY.ensure().await?, &crate::root()?, &["advisories"])
}

fn cargo_deny(folder: &Path, root: &Path, checks: &[&str]) -> Result<()> {
    let mut deny = crate::cargo::without_package_env(std::process::Command::new(folder.join("venv/bin/cargo-deny")));
    let status = deny.current_dir(root).args(["--locked", "check"]).args(checks).status();
    ensure!(status.context("start cargo-deny")?.success(), "cargo-deny found crates that deny.toml does not allow");
    Ok(())
}

/// Fails when the lock file of a workspace lacks a dependency of its manifests.
fn check_lock_file(workspace: &Path) -> Result<()> {
    let output = crate::cargo::command().current_dir(workspace).args(["update", "--workspace", "--locked"]).output();
    let output = output.context("start cargo update")?;
    let message = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "run `cargo update --workspace` in {}: {message}", workspace.display());
    Ok(())
}

/// The dependencies in a lock file whose version is a pre-release: it has a hyphen before any plus sign. Cargo writes a
/// line with the name of each crate, then one with its version, and then its source, which our own crates lack.
fn prereleases(lock_file: &str) -> Vec<String> {
    let dependencies = lock_file.split("[[package]]\n").filter(|package| package.contains("\nsource = "));
    let packages = dependencies.filter_map(|package| {
        let mut lines = package.lines().map(|line| line.trim_end_matches('"'));
        Some((lines.next()?.strip_prefix("name = \"")?, lines.next()?.strip_prefix("version = \"")?))
    });
    let is_final = |version: &str| !version.split('+').next().is_some_and(|version| version.contains('-'));
    let unfinished = packages.filter(|(name, version)| !is_final(version) && !NOT_FINAL.contains(name));
    unfinished.map(|(name, version)| format!("{name} {version}")).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prerelease_is_found_and_build_metadata_is_not() {
        let package =
            |name, version| format!("[[package]]\nname = \"{name}\"\nversion = \"{version}\"\nsource = \"x\"\n");
        let own = "[[package]]\nname = \"xtask\"\nversion = \"1.0.0-rc.1\"\n";
        let lock_file =
            package("iroh", "1.0.0-rc.1") + &package("hexane", "1.0.0-alpha.5") + &package("wasi", "0.11.1+a-b");
        assert_eq!(prereleases(&(lock_file + own)), ["iroh 1.0.0-rc.1"]);
    }
}
