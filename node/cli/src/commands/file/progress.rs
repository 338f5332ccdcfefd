//! The progress of one file, on the last line of the terminal.

use peat_cli::output::size;
use std::io::{self, IsTerminal as _, Write as _};
use std::time::{Duration, Instant};

/// Least time between two updates on a terminal, and elsewhere, where each is a line.
const INTERVALS: (Duration, Duration) = (Duration::from_millis(200), Duration::from_secs(10));

pub(super) struct Progress {
    name: String,
    updated: Instant,
    is_terminal: bool,
}

impl Progress {
    pub(super) fn new(name: &str) -> Self {
        Self { name: name.to_owned(), updated: Instant::now(), is_terminal: io::stderr().is_terminal() }
    }

    pub(super) fn show(&mut self, action: &str, done: u64, total: Option<u64>) {
        let (interval, start, end) =
            if self.is_terminal { (INTERVALS.0, "\r\x1b[K", "") } else { (INTERVALS.1, "", "\n") };
        if self.updated.elapsed() >= interval {
            self.updated = Instant::now();
            let total = total.map(|total| format!(" of {}", size(total))).unwrap_or_default();
            // The transfer goes on if the terminal is gone.
            let _ = write!(io::stderr(), "{start}{}: {action}, {}{total}{end}", self.name, size(done));
        }
    }
}

impl Drop for Progress {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "\r\x1b[K");
        }
    }
}
