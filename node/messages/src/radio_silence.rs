//! The switch that stops all traffic of a node, except on its free paths.

use peat_files::durable::{self, Mode};
use std::io;
use std::path::{Path, PathBuf};
use tokio::sync::watch;

/// The silence lasts while this file is in the data directory, so a restart does not break it.
const FILE: &str = "radio-silence";

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RadioSilence {
    is_on: watch::Sender<bool>,
    /// Each receiver is a [`Sending`].
    sending: watch::Sender<()>,
    /// None: the operator decides.
    file: Option<PathBuf>,
}

/// Held by a task that sends through a socket of its own. The silence has begun once all are dropped.
#[derive(Debug)]
pub struct Sending {
    _held: watch::Receiver<()>,
}

impl RadioSilence {
    /// That of a machine. If the file cannot be looked at, the node stays silent.
    pub fn of_machine(data_dir: &Path) -> Self {
        let file = data_dir.join(FILE);
        Self { is_on: watch::Sender::new(file.try_exists().unwrap_or(true)), file: Some(file), ..Self::default() }
    }

    /// Whether a caller may switch it.
    pub const fn is_of_machine(&self) -> bool {
        self.file.is_some()
    }

    /// Whether the node is silent now.
    pub fn is_on(&self) -> bool {
        *self.is_on.borrow()
    }

    /// Has each change.
    pub fn subscribe(&self) -> watch::Receiver<bool> {
        self.is_on.subscribe()
    }

    /// Resolves when it has this state.
    pub async fn wait_for(&self, is_on: bool) {
        let _ = self.subscribe().wait_for(|now| *now == is_on).await;
    }

    /// None during a silence.
    pub fn may_send(&self) -> Option<Sending> {
        // In this order, a silence that begins meanwhile waits for it.
        Some(Sending { _held: self.sending.subscribe() }).filter(|_| !self.is_on())
    }

    /// Resolves when no task is sending any more, or when there is no silence.
    pub async fn settle(&self) {
        tokio::select! {
            () = self.sending.closed() => {}
            () = self.wait_for(false) => {}
        }
    }

    /// Takes effect at once on the sockets of the mesh, and elsewhere when [`Self::settle`] resolves.
    ///
    /// # Errors
    /// It would not outlast a restart.
    pub fn set(&self, is_on: bool) -> io::Result<()> {
        self.is_on.send_if_modified(|now| std::mem::replace(now, is_on) != is_on);
        match &self.file {
            Some(file) if is_on => Ok(durable::replace(file, Mode::DEFAULT, &[])?),
            Some(file) if file.try_exists()? => Ok(durable::remove(file)?),
            Some(_) | None => Ok(()),
        }
    }
}
