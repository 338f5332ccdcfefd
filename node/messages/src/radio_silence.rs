//! The switch that stops all traffic of a node, except on its free paths.

use peat_files::durable::{self, Mode};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};
use tokio::sync::watch;

/// The silence lasts while this file is in the data directory, so a restart does not break it.
///
/// It is empty, or has the seconds that are left. Only the time in which the node runs counts, so that no wrong clock
/// ends a silence early.
const FILE: &str = "radio-silence";

/// How often the file gets the time that is left.
const SAVE_INTERVAL: Duration = Duration::from_secs(60);

/// Clones share it.
#[derive(Debug, Clone, Default)]
pub struct RadioSilence {
    is_on: watch::Sender<bool>,
    /// Each receiver is a [`Sending`].
    sending: watch::Sender<()>,
    /// When the silence ends by itself.
    end: watch::Sender<Option<Instant>>,
    /// Locked while the silence and its file change.
    switch: Arc<Mutex<()>>,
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
        let left = std::fs::read_to_string(&file).ok().and_then(|text| text.strip_suffix('\n')?.parse().ok());
        Self {
            is_on: watch::Sender::new(file.try_exists().unwrap_or(true)),
            end: watch::Sender::new(left.and_then(|left| Instant::now().checked_add(Duration::from_secs(left)))),
            file: Some(file),
            ..Self::default()
        }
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
        let sending = Sending { _held: self.sending.subscribe() };
        if self.is_on() { None } else { Some(sending) }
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
        self.change(&self.lock(), is_on, None)
    }

    /// As [`Self::set`], for a silence that ends by itself while [`Self::count_down`] runs.
    ///
    /// # Errors
    /// It would not outlast a restart.
    pub fn begin_for(&self, time: Duration) -> io::Result<()> {
        self.change(&self.lock(), true, Instant::now().checked_add(time))
    }

    /// The time until the silence ends by itself.
    pub fn time_left(&self) -> Option<Duration> {
        self.end.borrow().map(|end| end.saturating_duration_since(Instant::now()))
    }

    /// Ends each silence when its time is over. Runs until it is dropped.
    pub async fn count_down(self) {
        let mut ends = self.end.subscribe();
        loop {
            ends.mark_unchanged();
            let pause = self.time_left().map(|left| left.min(SAVE_INTERVAL));
            tokio::select! {
                _ = ends.changed() => continue,
                () = tokio::time::sleep(pause.unwrap_or_default()), if pause.is_some() => {}
            }
            self.save_time_left().await;
        }
    }

    /// Records how long the next process keeps the silence, or ends it.
    pub async fn save_time_left(&self) {
        let silence = self.clone();
        // If the disk fails, the next process keeps the silence for the time that was saved last.
        let _ = tokio::task::spawn_blocking(move || silence.advance()).await;
    }

    fn advance(&self) -> io::Result<()> {
        let lock = self.lock();
        let end = *self.end.borrow();
        match end {
            Some(end) if end <= Instant::now() => self.change(&lock, false, None),
            Some(end) => self.change(&lock, true, Some(end)),
            None => Ok(()),
        }
    }

    fn lock(&self) -> MutexGuard<'_, ()> {
        self.switch.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn change(&self, _lock: &MutexGuard<'_, ()>, is_on: bool, end: Option<Instant>) -> io::Result<()> {
        self.end.send_replace(end);
        self.is_on.send_if_modified(|now| std::mem::replace(now, is_on) != is_on);
        let text = self.time_left().map(|left| format!("{}\n", left.as_secs() + 1)).unwrap_or_default();
        match &self.file {
            Some(file) if is_on => Ok(durable::replace(file, Mode::DEFAULT, text.as_bytes())?),
            Some(file) if file.try_exists()? => Ok(durable::remove(file)?),
            Some(_) | None => Ok(()),
        }
    }
}
