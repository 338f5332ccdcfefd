//! Attachments: files that go from a folder of one node into the inboxes of others.
//!
//! A distribution is a file with targets, whose content travels like that of any other. The [`Sender`] puts it, and
//! learns its status from the receipts that each [`inbox`] writes. [`documents`] has what they store.

mod config;
mod copies;
mod documents;
mod folders;
mod inbox;
mod outbox;
mod record;
mod request;
mod sender;
mod sent_bundles;

pub use config::AttachmentConfig;
pub use documents::Status;
pub(crate) use documents::is_attachment;
pub use request::{AttachmentError, FileRequest, Request, Scope};
pub use sender::Sender;
pub use sent_bundles::{NodeReport, Report};

use crate::handle::{FileError, HandleError, NodeHandle};
use folders::Folders;
use peat_cli::output::ErrorChain;
use std::path::Path;
use std::time::Duration;
use tokio_util::sync::CancellationToken;
use tracing::warn;

const RETRY_PAUSE: Duration = Duration::from_secs(5);

/// Starts the parts that `config` turns on. They run until `stop`.
pub fn start(
    config: &AttachmentConfig,
    sender: Option<Sender>,
    (node, node_id): (&NodeHandle, &str),
    data_dir: &Path,
    stop: &CancellationToken,
) {
    if let Some(folder) = config.inbox.clone() {
        let handle = node.clone();
        let node_id = node_id.to_owned();
        let interval = config.inbox_interval;
        let contents = data_dir.join(peat_content::FOLDER);
        let journal = data_dir.join("inbox-last");
        let folders = Folders { inbox: folder, contents, journal };
        spawn("inbox", node, stop, move || inbox::run(handle.clone(), node_id.clone(), folders.clone(), interval));
    }
    let Some(sender) = sender else { return };
    if config.outbox_interval.is_some() {
        let sender = sender.clone();
        let data_dir = data_dir.to_owned();
        spawn("outbox", node, stop, move || outbox::run(sender.clone(), data_dir.clone()));
    }
    spawn("sender", node, stop, move || sender.clone().run());
}

/// Runs a part, and starts it again after a failure.
fn spawn<F>(part: &'static str, node: &NodeHandle, stop: &CancellationToken, run: impl Fn() -> F + Send + 'static)
where
    F: Future<Output = Result<(), FileError>> + Send,
{
    let node = node.clone();
    tokio::spawn(stop.clone().run_until_cancelled_owned(async move {
        node.wait_for_files().await;
        loop {
            let running = run();
            match running.await {
                Ok(()) | Err(FileError::Node(HandleError::Stopped)) => return,
                Err(FileError::Node(HandleError::ResyncRequired)) => continue,
                Err(error) => warn!(part, error = %ErrorChain(&error), "attachments have failed; the node tries again"),
            }
            tokio::time::sleep(RETRY_PAUSE).await;
        }
    }));
}
