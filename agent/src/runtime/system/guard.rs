//! `peat-agent guard`: switches the services to a requested revision, and back unless that is confirmed.
//!
//! It is a service of its own, and always the binary of the package, so that no revision can break it.

use super::folder::{Folder, OUTPUT};
use super::{INTERVAL, systemd};
use crate::clock::now;
use crate::runtime::MAX_OUTPUT;
use peat_agent_core::upgrade::{Step, SwitchAttempt};
use std::io;
use std::path::PathBuf;
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

/// Returns when no trial is open.
///
/// # Errors
/// Of the directory. systemd then starts it again, and it goes on at the same step.
pub async fn run(dir: PathBuf) -> io::Result<()> {
    let folder = Folder(dir);
    let started = now().seconds();
    while let Some((step, attempt)) = folder.attempt()? {
        match step {
            Step::Requested => {
                folder.advance(Step::Requested, Step::Switched)?;
                info!(revision = attempt.revision, "switching");
                folder.switch(Some(&attempt.revision))?;
                systemd::restart_services().await;
                watch(&folder, &attempt).await?;
            }
            // The revision itself may have caused that, and the deadline of this trial is lost.
            Step::Switched => {
                folder.give_up("its trial was interrupted, as by a power cut");
                sleep(INTERVAL).await;
            }
            Step::Reverting => {
                warn!(revision = attempt.revision, "switching back");
                folder.switch(attempt.previous.as_deref())?;
                let log = systemd::journal(300, started).await.unwrap_or_default();
                folder.note(OUTPUT, &log[log.ceil_char_boundary(log.len().saturating_sub(MAX_OUTPUT))..]);
                systemd::restart_services().await;
                folder.advance(Step::Reverting, Step::Failed)?;
            }
            Step::Failed => break,
        }
    }
    Ok(())
}

/// Returns when the trial is confirmed or given up.
async fn watch(folder: &Folder, attempt: &SwitchAttempt) -> io::Result<()> {
    let switched = Instant::now();
    while folder.attempt()?.is_some_and(|(step, _)| step == Step::Switched) {
        if let Some(reason) = attempt.failure(&systemd::services().await, switched.elapsed()) {
            folder.give_up(&reason);
        }
        sleep(INTERVAL).await;
    }
    Ok(())
}
