//! The operator's command line, as a process.

use std::process::Command;

#[test]
fn invalid_flag_is_named_and_exits_with_64() {
    let mut operator = Command::new(env!("CARGO_BIN_EXE_peat-operator"));
    let output = operator.args(["--log-format", "yaml"]).output().unwrap();
    let error = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(64), "{error}");
    assert!(error.contains("'yaml' for '--log-format"), "{error}");
}

#[test]
fn empty_variable_is_unset_and_no_filter_hides_why_the_operator_exits() {
    let mut operator = Command::new(env!("CARGO_BIN_EXE_peat-operator"));
    operator.env_clear().env("PEAT_OPERATOR_LOG_FORMAT", "").env("KUBECONFIG", "/nowhere");
    let output = operator.args(["--namespace=a", "--sidecar-image=b", "--log-level=peat_node=info"]).output().unwrap();
    assert!(String::from_utf8_lossy(&output.stderr).contains("cannot configure a client"), "{output:?}");
}
