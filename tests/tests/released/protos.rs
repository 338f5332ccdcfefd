//! `buf breaking`: clients that were generated from the protos of a release keep working, and compiling.

use std::{path::Path, process::Command};

use peat_cluster::packages::Packages;
use tempfile::TempDir;

const BUF: Packages = Packages {
    name: "npm-buf",
    files: &[
        ("package.json", include_str!("buf/package.json")),
        ("package-lock.json", include_str!("buf/package-lock.json")),
    ],
    install: Packages::NPM,
};

#[tokio::test]
async fn protos_have_no_breaking_change() {
    let Some(packages) = peat_cluster::or_skip(BUF.ensure().await) else { return };
    let protos = with_default_options(&Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto"));
    for release in super::releases() {
        let released = with_default_options(&release.join("proto"));
        let mut buf = Command::new(packages.join("node_modules/.bin/buf"));
        let output = buf.arg("breaking").arg(protos.path()).arg("--against").arg(released.path()).output().unwrap();
        let breaking = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "since {}:\n{}", release.display(), String::from_utf8_lossy(&breaking));
    }
}

/// A copy in which each file states the namespaces that `protoc` gives it. `buf` compares only the text of an option.
fn with_default_options(protos: &Path) -> TempDir {
    let copy = TempDir::new().unwrap();
    copy_with_defaults(protos, copy.path());
    copy
}

fn copy_with_defaults(from: &Path, to: &Path) {
    std::fs::create_dir_all(to).unwrap();
    for entry in std::fs::read_dir(from).unwrap().map(Result::unwrap) {
        let target = to.join(entry.file_name());
        if entry.path().is_dir() {
            copy_with_defaults(&entry.path(), &target);
            continue;
        }
        let mut text = std::fs::read_to_string(entry.path()).unwrap();
        if let Some(package) = text.lines().find_map(|line| line.strip_prefix("package ")?.strip_suffix(';')) {
            let capitalised: Vec<String> =
                package.split('.').map(|part| part[..1].to_uppercase() + &part[1..]).collect();
            for (option, default) in [("java_package", package.to_owned()), ("csharp_namespace", capitalised.join("."))]
            {
                if !text.contains(&format!("option {option} ")) {
                    text += &format!("option {option} = \"{default}\";\n");
                }
            }
        }
        std::fs::write(target, text).unwrap();
    }
}
