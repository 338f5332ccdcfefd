//! Commands that change no workload, and run beside the others: pulls ahead of an order, and requests for output.

use super::seal::{self, SealError};
use crate::clock::jitter;
use crate::manager::Manager;
use peat_agent_core::command::LogRequest;
use peat_agent_core::failure::Failure;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::progress::CommandProgress;
use peat_agent_core::record::CommandState;
use peat_agent_core::spec::Spec;
use peat_backoff::{Backoff, with_jitter};
use serde_json::Value;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

const RETRY: Backoff = Backoff::new(Duration::from_secs(1), Duration::from_secs(300));

const LOG_TIMEOUT: Duration = Duration::from_secs(120);

/// The progress of a task, and the sealed output that it answers with.
pub(super) type Report = (CommandProgress, Option<Value>);

/// Runs until it is done or dropped. It stores nothing: a restarted agent reads the command again.
#[derive(Debug)]
pub(super) struct Task {
    pub(super) report: watch::Receiver<Report>,
    _task: AbortOnDropHandle<()>,
}

impl Task {
    /// Retries until the images are pulled.
    pub(super) fn prefetch(manager: Arc<Manager>, id: WorkloadId, revision: String, spec: Spec) -> Self {
        let (sender, report) = watch::channel((CommandProgress::EXECUTING, None));
        let task = tokio::spawn(async move {
            let mut backoff = RETRY;
            let set = |progress| drop(sender.send_replace((progress, None)));
            loop {
                match manager.prefetch(id.clone(), revision.clone(), spec.clone()).await {
                    Ok(()) => return set(CommandProgress::COMPLETED),
                    Err(failure) if failure.cause.is_permanent() => {
                        return set(CommandProgress(CommandState::Failed, failure.message));
                    }
                    Err(failure) => set(CommandProgress(CommandState::Executing, failure.message)),
                }
                tokio::time::sleep(with_jitter(backoff.next_delay(), jitter())).await;
            }
        });
        Self { report, _task: AbortOnDropHandle::new(task) }
    }

    /// Seals an output as the answer to the command with this id.
    pub(super) fn answer(
        command: String,
        request: LogRequest,
        output: impl Future<Output = Result<Vec<u8>, Failure>> + Send + 'static,
    ) -> Self {
        let (sender, report) = watch::channel((CommandProgress::EXECUTING, None));
        let answer = async move {
            let output = tokio::time::timeout(LOG_TIMEOUT, output).await;
            let output = output.map_err(|_| "reading the output took too long".to_owned())?.map_err(|it| it.message)?;
            seal::seal_reply(&request.reply_key, &command, &output).map_err(|error: SealError| error.to_string())
        };
        let task = tokio::spawn(async move {
            sender.send_replace(match answer.await {
                Ok(sealed) => (CommandProgress::COMPLETED, Some(sealed)),
                Err(reason) => (CommandProgress(CommandState::Failed, reason), None),
            });
        });
        Self { report, _task: AbortOnDropHandle::new(task) }
    }
}
