//! Shows on standard error how many bytes were read.

use std::io::{self, IsTerminal as _, Read, Write as _};
use std::time::{Duration, Instant};

use peat_cli::output::size;

/// Least time between two updates: of the line on a terminal, and by a new line elsewhere.
const TERMINAL_INTERVAL: Duration = Duration::from_millis(200);
const LOG_INTERVAL: Duration = Duration::from_secs(10);

/// A reader that shows its progress.
pub(crate) struct Progress<R> {
    source: R,
    action: &'static str,
    bytes: u64,
    total: Option<u64>,
    updated: Instant,
    is_terminal: bool,
}

impl<R> Progress<R> {
    pub(crate) fn new(source: R, action: &'static str, total: Option<u64>) -> Self {
        Self { source, action, bytes: 0, total, updated: Instant::now(), is_terminal: io::stderr().is_terminal() }
    }
}

impl<R: Read> Read for Progress<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let read = self.source.read(buffer)?;
        self.bytes += read as u64;
        let (interval, end) = if self.is_terminal { (TERMINAL_INTERVAL, "\x1b[K\r") } else { (LOG_INTERVAL, "\n") };
        if self.updated.elapsed() >= interval {
            self.updated = Instant::now();
            let total = self.total.map(|total| format!(" of {}", size(total))).unwrap_or_default();
            // The work goes on if the terminal is gone.
            let _ = write!(io::stderr(), "{} {}{total}{end}", self.action, size(self.bytes));
        }
        Ok(read)
    }
}

impl<R> Drop for Progress<R> {
    fn drop(&mut self) {
        if self.is_terminal {
            let _ = write!(io::stderr(), "\x1b[K");
        }
    }
}
