//! Sets `PEAT_VERSION_LINE`, the text of `--version`: the version, and the commit of an optimised build.
//!
//! Other builds name no commit, because each new one would compile most of the workspace again.

use std::env;
use std::path::Path;
use std::process::Command;

fn main() -> Result<(), env::VarError> {
    let version = env::var("CARGO_PKG_VERSION")?;
    // The Dockerfile copies no `.git`, so it takes the commit as an argument.
    println!("cargo::rerun-if-env-changed=PEAT_COMMIT");
    let mut commit = env::var("PEAT_COMMIT").ok().filter(|commit| !commit.is_empty());
    if commit.is_none() && env::var("PROFILE")? == "release" {
        commit = checked_out_commit();
    }
    match commit {
        Some(commit) => println!("cargo::rustc-env=PEAT_VERSION_LINE={version} ({commit})"),
        None => println!("cargo::rustc-env=PEAT_VERSION_LINE={version}"),
    }
    Ok(())
}

fn checked_out_commit() -> Option<String> {
    // An archive of the sources may be unpacked inside another repository.
    if !Path::new("../../.git").exists() {
        return None;
    }
    // A checkout changes the first file, and a commit the second.
    for file in ["HEAD", "logs/HEAD"] {
        println!("cargo::rerun-if-changed={}", git(&["rev-parse", "--git-path", file])?);
    }
    git(&["rev-parse", "--short=8", "HEAD"])
}

fn git(args: &[&str]) -> Option<String> {
    let output = Command::new("git").args(args).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
