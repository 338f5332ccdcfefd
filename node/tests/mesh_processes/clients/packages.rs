//! The client libraries in `clients/`: builds their packages, installs them, and runs their own tests.

use super::{installed, run};
use peat_cluster::packages::Packages;
use peat_cluster::{apt, or_skip};
use std::path::{Path, PathBuf};
use std::process::Command;

const PYTHON: Packages = Packages {
    name: "python-client",
    files: &[("requirements.txt", include_str!("../../../../clients/python/tests/requirements.txt"))],
    install: Packages::PIP,
};
const TYPESCRIPT: Packages = Packages {
    name: "npm-client",
    files: &[
        ("package.json", include_str!("../../../../clients/typescript/package.json")),
        ("package-lock.json", include_str!("../../../../clients/typescript/package-lock.json")),
    ],
    install: Packages::NPM,
};

/// Runs a script in `clients/` with one of the `packages` that it needs.
async fn run_tests(script: &str, packages: &Packages, argument: &str, chromium: Option<PathBuf>) {
    // The tests make certificates with it.
    let Some(_) = or_skip(apt::tool("openssl").await) else { return };
    let Some(folder) = installed(packages).await else { return };
    let mut tests = Command::new("sh");
    tests.arg(Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients").join(script)).arg(folder.join(argument));
    tests.envs(chromium.map(|program| ("PEAT_CHROMIUM", program)));
    run(tests.env("PEAT_NODE_BINARY", env!("CARGO_BIN_EXE_peat-node")));
}

#[tokio::test(flavor = "multi_thread")]
async fn python_package_passes_its_tests() {
    run_tests("python/tests/run.sh", &PYTHON, "venv/bin/python", None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn typescript_package_passes_its_tests() {
    let chromium = or_skip(apt::tool("chromium").await);
    run_tests("typescript/test/run.sh", &TYPESCRIPT, "node_modules", chromium).await;
}
