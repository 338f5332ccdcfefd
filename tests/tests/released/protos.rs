//! `buf breaking`: clients that were generated from the protos of a release keep working, and compiling.

use std::{path::Path, process::Command};

use peat_cluster::packages::Packages;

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
    let protos = Path::new(env!("CARGO_MANIFEST_DIR")).join("../proto");
    for release in super::releases() {
        let mut buf = Command::new(packages.join("node_modules/.bin/buf"));
        let output = buf.arg("breaking").arg(&protos).arg("--against").arg(release.join("proto")).output().unwrap();
        let breaking = [output.stdout, output.stderr].concat();
        assert!(output.status.success(), "since {}:\n{}", release.display(), String::from_utf8_lossy(&breaking));
    }
}
