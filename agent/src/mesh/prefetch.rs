//! Pulls images ahead of the order that needs them, while there is a link to their registry.

use crate::clock::jitter;
use crate::manager::Manager;
use peat_agent_core::backoff::Backoff;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::progress::CommandProgress;
use peat_agent_core::record::CommandState;
use peat_agent_core::spec::Spec;
use std::sync::Arc;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

const RETRY: Backoff = Backoff { min: 1000, max: 5 * 60 * 1000, failures: 0 };

/// Retries until the images are pulled or it is dropped. It stores nothing: a restarted agent reads the command again.
#[derive(Debug)]
pub(super) struct Prefetch {
    pub(super) progress: watch::Receiver<CommandProgress>,
    _task: AbortOnDropHandle<()>,
}

impl Prefetch {
    pub(super) fn start(manager: Arc<Manager>, id: WorkloadId, spec: Spec) -> Self {
        let (sender, progress) = watch::channel(CommandProgress::EXECUTING);
        let task = tokio::spawn(async move {
            let mut backoff = RETRY;
            sender.send_replace(loop {
                match manager.prefetch(id.clone(), spec.clone()).await {
                    Ok(()) => break CommandProgress::COMPLETED,
                    Err(failure) if failure.cause.is_permanent() => {
                        break CommandProgress(CommandState::Failed, failure.message);
                    }
                    Err(failure) => sender.send_replace(CommandProgress(CommandState::Executing, failure.message)),
                };
                tokio::time::sleep(backoff.next_delay(jitter())).await;
            });
        });
        Self { progress, _task: AbortOnDropHandle::new(task) }
    }
}
