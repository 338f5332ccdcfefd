//! Pulls images ahead of the order that needs them, while there is a link to their registry.

use crate::manager::Manager;
use peat_agent_core::command::State;
use peat_agent_core::id::WorkloadId;
use peat_agent_core::spec::Spec;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use tokio_util::task::AbortOnDropHandle;

/// Time until the second attempt. It doubles with each failure.
const MIN_DELAY: Duration = Duration::from_secs(1);
const MAX_DELAY: Duration = Duration::from_secs(5 * 60);

/// Tries until it has the images, or is dropped. Nothing is stored: a restarted agent finds the command again.
#[derive(Debug)]
pub(super) struct Prefetch {
    result: watch::Receiver<(State, String)>,
    _task: AbortOnDropHandle<()>,
}

impl Prefetch {
    pub(super) fn start(manager: Arc<Manager>, id: WorkloadId, spec: Spec) -> Self {
        let (sender, result) = watch::channel((State::Executing, String::new()));
        let task = tokio::spawn(async move {
            let mut delay = MIN_DELAY;
            let result = loop {
                match manager.prefetch(id.clone(), spec.clone()).await {
                    Ok(()) => break (State::Completed, String::new()),
                    Err(failure) if failure.cause.is_permanent() => break (State::Failed, failure.message),
                    Err(failure) => sender.send_replace((State::Executing, failure.message)),
                };
                tokio::time::sleep(delay).await;
                delay = (delay * 2).min(MAX_DELAY);
            };
            sender.send_replace(result);
        });
        Self { result, _task: AbortOnDropHandle::new(task) }
    }

    /// How far it is, with the last failure.
    pub(super) fn result(&self) -> (State, String) {
        self.result.borrow().clone()
    }
}
