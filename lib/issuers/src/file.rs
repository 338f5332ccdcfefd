//! The file of issuers, which may change while a process runs.

use crate::policy::Issuers;
use peat_files::{Checked, FileError, FileSource, WatchedFiles};
use std::path::Path;
use tokio::sync::watch;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

/// A file of issuers that was read.
#[derive(Debug)]
pub struct IssuersFile {
    files: WatchedFiles<Issuers>,
    issuers: Issuers,
}

impl IssuersFile {
    /// Reads the file that `flag` names.
    ///
    /// # Errors
    /// It cannot be read, or has an invalid line.
    pub fn open(flag: &'static str, path: &Path) -> Result<Self, FileError> {
        let parse = |[source]: [&FileSource; 1], [content]: [&[u8]; 1]| {
            Issuers::parse(source.text(content)?).map_err(|reason| FileError::content(source, reason))
        };
        let (files, issuers) = WatchedFiles::open([FileSource::new(flag, path)], Box::new(parse))?;
        Ok(Self { files, issuers })
    }

    /// Returns the issuers, and updates them until `stop`. Must be called within a Tokio runtime.
    pub fn follow(self, stop: CancellationToken) -> watch::Receiver<Issuers> {
        let (sender, receiver) = watch::channel(self.issuers);
        let apply = move |checked| {
            publish(&sender, checked);
            std::future::ready(())
        };
        tokio::spawn(async move { peat_files::follow("issuers", self.files, WatchedFiles::check, apply, &stop).await });
        receiver
    }
}

/// Publishes issuers that have changed. An invalid file leaves the earlier ones in force.
fn publish(sender: &watch::Sender<Issuers>, checked: Checked<Issuers>) {
    match checked.change {
        Some(Ok(issuers)) => {
            sender.send_replace(issuers);
            info!("the file of issuers has changed");
        }
        Some(Err(error)) => warn!(%error, "the file of issuers is not used; the earlier one still holds"),
        None => {}
    }
}
