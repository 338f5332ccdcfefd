//! The end of the log, in memory. A site or a machine sends it through the mesh, because nobody may be there to read it.

use std::collections::VecDeque;
use std::fmt::{self, Write as _};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, SystemTime};
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::Layer;
use tracing_subscriber::fmt::format::Writer;
use tracing_subscriber::fmt::time::{FormatTime as _, SystemTime as Clock};
use tracing_subscriber::layer::Context;

/// Most bytes of all lines, and of one.
const MAX_BYTES: usize = 96 * 1024;
const MAX_LINE_BYTES: usize = 1024;

/// How many different errors are kept, and the most bytes of each.
const MAX_ERRORS: usize = 3;
const MAX_ERROR_BYTES: usize = 160;

/// An error that is repeated keeps its time for so long. A new time would cost a report.
const REPEAT_TIME: Duration = Duration::from_secs(3600);

/// The module that logs failed dials. Errors reach the hub only over a connection, so these would be outdated.
const DIALS: &str = "peat_node_transport::dial";

/// A warning or an error of the log, without its fields.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LoggedError {
    /// When it occurred. Later repetitions change that at most once an hour.
    pub time: SystemTime,
    /// Its message.
    pub message: String,
}

#[derive(Debug, Default)]
struct Recent {
    lines: VecDeque<String>,
    bytes: usize,
    /// The latest is first.
    errors: VecDeque<LoggedError>,
}

static RECENT: Mutex<Recent> = Mutex::new(Recent { lines: VecDeque::new(), bytes: 0, errors: VecDeque::new() });

fn lock() -> MutexGuard<'static, Recent> {
    RECENT.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The last lines of the levels `info`, `warn` and `error`.
pub fn lines() -> String {
    lock().lines.iter().map(String::as_str).collect()
}

/// The last warnings and errors with different messages, the latest first.
pub fn errors() -> Vec<LoggedError> {
    lock().errors.clone().into()
}

impl Recent {
    fn add_line(&mut self, mut line: String) {
        line.truncate(line.floor_char_boundary(MAX_LINE_BYTES));
        line.push('\n');
        line.shrink_to_fit();
        self.bytes += line.len();
        self.lines.push_back(line);
        while self.bytes > MAX_BYTES
            && let Some(oldest) = self.lines.pop_front()
        {
            self.bytes -= oldest.len();
        }
    }

    fn add_error(&mut self, message: &str, time: SystemTime) {
        let message = &message[..message.floor_char_boundary(MAX_ERROR_BYTES)];
        let is_recent = |error: &LoggedError| time.duration_since(error.time).is_ok_and(|age| age < REPEAT_TIME);
        if self.errors.iter().any(|error| error.message == message && is_recent(error)) {
            return;
        }
        self.errors.retain(|error| error.message != message);
        self.errors.push_front(LoggedError { time, message: message.to_owned() });
        self.errors.truncate(MAX_ERRORS);
    }
}

/// Records the events of the log.
#[derive(Debug)]
pub struct Recorder;

impl<S: Subscriber> Layer<S> for Recorder {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        let level = *event.metadata().level();
        if level > Level::INFO {
            return;
        }
        let mut text = Text::default();
        event.record(&mut text);
        let mut line = String::new();
        // Writing to a string does not fail.
        let _ = Clock.format_time(&mut Writer::new(&mut line));
        let _ = write!(line, " {level} {}: {}{}", event.metadata().target(), text.message, text.fields);
        let mut recent = lock();
        recent.add_line(line);
        if level <= Level::WARN && event.metadata().target() != DIALS {
            recent.add_error(&text.message, SystemTime::now());
        }
    }
}

#[derive(Default)]
struct Text {
    message: String,
    fields: String,
}

impl Visit for Text {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let _ = match field.name() {
            "message" => write!(self.message, "{value:?}"),
            name => write!(self.fields, " {name}={value:?}"),
        };
    }

    fn record_error(&mut self, field: &Field, error: &(dyn std::error::Error + 'static)) {
        self.record_debug(field, &format_args!("{}", crate::output::ErrorChain(error)));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn repeated_error_changes_the_list_once_an_hour() {
        let mut recent = Recent::default();
        let mut log = |message: &str, minute: u64| {
            recent.add_error(message, SystemTime::UNIX_EPOCH + Duration::from_secs(minute * 60));
            let minute =
                |error: &LoggedError| error.time.duration_since(SystemTime::UNIX_EPOCH).unwrap().as_secs() / 60;
            Vec::from_iter(recent.errors.iter().map(|error| format!("{}{}", error.message, minute(error)))).join(" ")
        };
        let lists = [("a", 0), ("b", 1), ("a", 59), ("a", 60), ("c", 61), ("d", 62)].map(|(text, at)| log(text, at));
        assert_eq!(lists, ["a0", "b1 a0", "b1 a0", "a60 b1", "c61 a60 b1", "d62 c61 a60"]);
    }

    #[test]
    fn lines_are_bounded() {
        let mut recent = Recent::default();
        (0..1000).for_each(|number| recent.add_line(format!("{number} {}", "ä".repeat(5000))));
        assert!(recent.lines.iter().map(String::len).sum::<usize>() <= MAX_BYTES);
        assert!(recent.lines.back().unwrap().starts_with("999 ä"));
    }
}
