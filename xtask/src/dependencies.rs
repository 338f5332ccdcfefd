//! Lets the clones on one machine compile their dependencies once. `make test` copies them by `dependencies/copy.sh`.

use std::{fs, path::Path};

use anyhow::{Context as _, Result};

/// Offers the dependencies of this clone, whose tests have just been built, to the next new one.
pub(crate) fn offer() -> Result<()> {
    link(&crate::cargo::target_dir(&crate::root()?), &peat_cluster::cache_root()?)
}

fn link(target: &Path, cache: &Path) -> Result<()> {
    let link = cache.join("last-build");
    // By a rename, because another run may do the same.
    let new = link.with_extension(std::process::id().to_string());
    let linked = fs::create_dir_all(cache)
        .and_then(|()| std::os::unix::fs::symlink(target.join("debug"), &new))
        .and_then(|()| fs::rename(&new, &link));
    linked.with_context(|| format!("write {}", link.display()))
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    /// Writes a program that prints `text`. Its dependency is one of xtask, so cargo has downloaded it.
    fn write_clone(folder: &Path, text: &str) {
        fs::create_dir_all(folder.join("src")).unwrap();
        let manifest = "package = { name = 'peat-sample', edition = '2024' }\ndependencies.hex = '0.4'\n[workspace]";
        fs::write(folder.join("Cargo.toml"), manifest).unwrap();
        fs::write(folder.join("src/main.rs"), format!("fn main() {{ print!({text:?}) }}")).unwrap();
    }

    /// Runs the program as `make test` runs xtask. Returns its output, and that of cargo.
    fn run(clone: &Path, caches: &Path) -> (String, String) {
        let mut shell = crate::cargo::without_package_env(Command::new("sh"));
        shell.args(["-ec", r#"sh -c "$1" && "$0" run --offline"#, env!("CARGO"), include_str!("dependencies/copy.sh")]);
        shell.current_dir(clone).env("XDG_CACHE_HOME", caches).env_remove("CARGO_TARGET_DIR");
        let output = shell.env("CARGO_TERM_COLOR", "never").output().unwrap();
        assert!(output.status.success(), "{output:?}");
        (String::from_utf8(output.stdout).unwrap(), String::from_utf8(output.stderr).unwrap())
    }

    #[test]
    fn second_clone_compiles_its_own_crates_and_no_dependency() {
        let folder = tempfile::tempdir().unwrap();
        let [first, second, caches] = ["first", "second", "caches"].map(|name| folder.path().join(name));
        write_clone(&first, "first");
        // Its sources are older than the first build, so cargo would take that build for theirs.
        write_clone(&second, "second");

        let (_, log) = run(&first, &caches);
        assert!(log.contains("Compiling hex"), "{log}");
        link(&first.join("target"), &caches.join("peat")).unwrap();
        let (text, log) = run(&second, &caches);
        assert_eq!(text, "second");
        assert!(!log.contains("Compiling hex"), "{log}");
    }

    #[test]
    fn script_knows_each_crate_of_the_workspace_by_its_name() {
        let packages = include_str!("../../Cargo.lock").split("[[package]]\n").skip(1);
        let own = Vec::from_iter(packages.filter(|package| !package.contains("\nsource = ")));
        assert!(!own.is_empty());
        for name in own.iter().filter_map(|package| package.lines().next()) {
            assert!(name.contains("peat") || name.contains("xtask"), "copy.sh would copy the crate with {name}");
        }
    }
}
