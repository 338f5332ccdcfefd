//! Files that cargo does not read repeat the version of the workspace.

use peat_test_kit::shell::read;
use regex::Regex;

const COPIES: [&str; 13] = [
    "Dockerfile",
    "README.md",
    "charts/peat-agent/Chart.yaml",
    "charts/peat-bridge/Chart.yaml",
    "charts/peat-node/Chart.yaml",
    "charts/peat-operator/Chart.yaml",
    "charts/peat-operator/charts/peat-crds/Chart.yaml",
    "clients/python/pyproject.toml",
    "clients/typescript/package.json",
    "docs/kubernetes/node-chart.md",
    "examples/README.md",
    "examples/compose.yaml",
    "examples/peat-agent.compose.yaml",
];

#[test]
fn every_copy_of_the_version_is_that_of_cargo_toml() {
    let copy = Regex::new(r#"(?:\b(?:version|appVersion)"?(?::| =) "?|peat-[a-z]+[-:_])(\d+\.\d+\.\d+(?:-rc\.\d+)?)"#)
        .unwrap();
    let is_current = |path: &&str| {
        let text = read(path);
        copy.is_match(&text) && copy.captures_iter(&text).all(|found| found[1] == *env!("CARGO_PKG_VERSION"))
    };
    let outdated: Vec<_> = COPIES.into_iter().filter(|path| !is_current(path)).collect();
    assert!(outdated.is_empty(), "write the version {} into {outdated:?}", env!("CARGO_PKG_VERSION"));
}
