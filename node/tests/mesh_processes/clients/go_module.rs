//! The Go client in `clients/go`, tested by its own tests with the node of this build.

use super::run;
use peat_cluster::packages::GO_ENV;
use peat_cluster::{apt, or_skip};
use std::path::Path;
use std::process::Command;

const TEST_FLAGS: [&str; 3] = ["-vet=off", "-count=1", "-timeout=50m"];

/// Runs a command for all packages of the module. It may begin with variables.
fn run_for_module(command: &[&str], flags: &[&str]) {
    let module = Path::new(env!("CARGO_MANIFEST_DIR")).join("../clients/go");
    let mut go = Command::new("env");
    go.args(GO_ENV).args(command).args(flags).arg("./...").current_dir(&module);
    run(go.env("PEAT_NODE_BINARY", env!("CARGO_BIN_EXE_peat-node")));
}

#[tokio::test]
async fn go_client_passes_its_tests() {
    let Some(_) = or_skip(apt::tool("go").await) else { return };
    run_for_module(&["go", "vet"], &[]);
    run_for_module(&["go", "test"], &TEST_FLAGS);
}

/// Long, because the race detector needs its own build of the standard library and of each dependency.
#[tokio::test]
#[ignore = "long"]
async fn tests_of_the_go_library_have_no_data_race() {
    // The race detector needs a C compiler.
    for program in ["go", "gcc"] {
        let Some(_) = or_skip(apt::tool(program).await) else { return };
    }
    // The tests build programs too. Without cgo, those find the standard library in the cache.
    run_for_module(&["CGO_ENABLED=1", "go", "test", "-race", "-exec=env CGO_ENABLED=0"], &TEST_FLAGS);
}
