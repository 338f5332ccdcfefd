//! Runs the control plane that the test processes of a stage share, and with `--operator` their operator.
//!
//! It prints one line with the variables that they need, and ends when its standard input is closed.

use std::io::Write as _;

use anyhow::{Context as _, Result};
use peat_cluster::Cluster;
use peat_tests::envtest::operator::RunningOperator;

#[tokio::main]
async fn main() -> Result<()> {
    let cluster = Cluster::shared_envtest().await?;
    let mut variables = vec![format!("PEAT_CONTROL_PLANE={}", cluster.name().context("the cluster has no name")?)];
    if std::env::args().any(|argument| argument == "--operator") {
        variables.push(RunningOperator::shared().await?.variable());
    }
    writeln!(std::io::stdout(), "{}", variables.join(" "))?;
    std::io::copy(&mut std::io::stdin(), &mut std::io::sink())?;
    Ok(())
}
