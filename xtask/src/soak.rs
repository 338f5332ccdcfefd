//! `cargo xtask soak`: real nodes under mixed load, which must not grow in memory, disk or open files.
//!
//! The test program `mesh_processes` has the scenario, and runs it for 15 seconds by default.

use std::time::Duration;

use anyhow::{Context as _, Result, ensure};

/// How long to run.
#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Duration of the load, such as 90s, 20m or 1h.
    #[arg(long = "for", value_name = "TIME", value_parser = duration, default_value = "1h")]
    duration: Duration,
}

/// Runs the scenario.
pub(crate) async fn run(Args { duration }: Args) -> Result<()> {
    let mut test = crate::cargo::test(&["--test", "mesh_processes", "--", "under_mixed_load", "--nocapture"])?;
    let mut child = test.env("PEAT_SOAK_SECONDS", duration.as_secs().to_string()).spawn().context("start cargo")?;
    loop {
        tokio::select! {
            status = child.wait() => {
                ensure!(status.context("wait for cargo")?.success(), "a node grew, or the run was interrupted");
                return Ok(());
            }
            // The test gets the signal too and stops its nodes: wait for that.
            interrupted = tokio::signal::ctrl_c() => interrupted.context("listen for interrupts")?,
        }
    }
}

fn duration(text: &str) -> Result<Duration> {
    let time = peat_names::flags::value::duration(text).filter(|time| time.as_secs() >= 15);
    time.context("write a time of at least 15s, the shortest run that shows growth")
}
